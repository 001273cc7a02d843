//! The contract of a visibility index.

use replicator::{
    ids::{NamespaceId, RangeId, RunKey, ShardId},
    io::VisibilityRecord,
};
use store::{
    StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Serves list and count queries as [`store::Store`] does, though a write may become visible only a moment after it was
/// accepted.
pub trait Index: Send + Sync + 'static {
    /// Writes entries durably. Each is for a different run. After a failure, any of them may have been written.
    ///
    /// An entry never replaces one that a later owner of its shard wrote.
    fn write<'a>(&'a self, entries: &'a [Entry]) -> StoreFuture<'a, Result<(), Unavailable>>;

    /// Lists a page of runs.
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>>;

    /// Counts the matching runs.
    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query)
    -> StoreFuture<'a, Result<Count, VisibilityError>>;

    /// Closes the index. Nothing more is written.
    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The state of a run to write to an index.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The run.
    pub run: RunKey,
    /// `None` if the run was deleted.
    pub record: Option<VisibilityRecord>,
    /// Orders the entries of the run.
    pub version: Version,
}

/// Identifies one round of writes by the owner of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    /// The shard.
    pub shard: ShardId,
    /// The range id under which the shard is owned.
    pub range: RangeId,
    /// Higher than that of every earlier round, including those under earlier ranges.
    pub number: i64,
}
