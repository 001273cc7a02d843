//! The part of the store that the frontend needs: visibility queries.

use std::sync::Arc;

use replicator::ids::NamespaceId;
use store::{
    Store, StoreFuture,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Lists and counts runs. See [`Store`] for the guarantees of each call.
pub trait VisibilityReader: Send + Sync + 'static {
    /// Returns a page of the runs that match a query.
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>>;

    /// Counts the runs that match a query.
    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query)
    -> StoreFuture<'a, Result<Count, VisibilityError>>;
}

impl VisibilityReader for Arc<dyn Store> {
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Store::list(&**self, namespace, query, page_size, token)
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Store::count(&**self, namespace, query)
    }
}
