//! The contract of an index.

use replicator::{
    ids::{NamespaceId, RangeId, RunKey, ShardId},
    io::VisibilityRecord,
};
use store::{
    Answer, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Answers lists and counts as [`store::Store`] does, though it may show a write only a moment after it took it.
pub trait Index: Send + Sync + 'static {
    /// Write entries durably. Each is of another run. After a failure any of them may have been written.
    ///
    /// An entry never replaces one that a later owner of its shard wrote.
    fn write<'a>(&'a self, entries: &'a [Entry]) -> Answer<'a, Result<(), Unavailable>>;

    /// A page of runs.
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> Answer<'a, Result<Page, VisibilityError>>;

    /// How many there are.
    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>>;

    /// Nothing more is written.
    fn close(&self) -> Answer<'_, ()> {
        Box::pin(async {})
    }
}

/// What an index is to say of a run.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The run.
    pub run: RunKey,
    /// `None`: it was removed.
    pub record: Option<VisibilityRecord>,
    /// Orders the entries of the run.
    pub version: Version,
}

/// One round of writes by the owner of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Version {
    /// The shard.
    pub shard: ShardId,
    /// Under which it is owned.
    pub range: RangeId,
    /// Higher than those of all rounds before, also under earlier ranges.
    pub number: i64,
}
