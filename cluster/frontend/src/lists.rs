//! The part of the store that the frontend needs: visibility queries.

use std::sync::Arc;

use replicator::ids::NamespaceId;
use store::{
    Answer, Store,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Lists and counts runs. See [`Store`] for the guarantees of each call.
pub trait Lists: Send + Sync + 'static {
    /// Returns a page of the runs that match a query.
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> Answer<'a, Result<Page, VisibilityError>>;

    /// Counts the runs that match a query.
    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>>;
}

impl Lists for Arc<dyn Store> {
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> Answer<'a, Result<Page, VisibilityError>> {
        Store::list(&**self, namespace, query, page_size, token)
    }

    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>> {
        Store::count(&**self, namespace, query)
    }
}
