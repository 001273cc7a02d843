//! The mark of a database that has a new primary, and that nobody has compared with its peers yet.
//!
//! The mark is a document that names the store incarnation. So a restore voids the mark, like a comparison that finds nothing lost.

use bytes::Bytes;
use replicator_types::ids::StoreIncarnation;

use crate::{Store, Unavailable};

/// The name of the document.
pub const DOCUMENT: &str = "switchover";

/// The content of the mark.
#[must_use]
pub fn mark(incarnation: StoreIncarnation) -> Bytes {
    incarnation.number().to_string().into()
}

/// A mark that was found.
#[derive(Debug)]
pub struct Unverified {
    version: i64,
}

impl Unverified {
    /// The mark of a store, if it has one.
    ///
    /// # Errors
    ///
    /// If the store is unavailable.
    pub async fn find(store: &dyn Store) -> Result<Option<Self>, Unavailable> {
        let expected = mark(store.store_incarnation().await?);
        let found = store.document(DOCUMENT).await?;
        Ok(found.filter(|(_, content)| *content == expected).map(|(version, _)| Self { version }))
    }

    /// Removes the mark, unless another process has renewed it. That process then makes a comparison of its own.
    ///
    /// # Errors
    ///
    /// If the store is unavailable.
    pub async fn clear(self, store: &dyn Store) -> Result<(), Unavailable> {
        store.put_document(DOCUMENT, Some(self.version), Bytes::new()).await.map(drop)
    }
}
