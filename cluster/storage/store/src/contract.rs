//! The contract of a store.

use std::{collections::BTreeMap, future::Future, pin::Pin};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{
        BranchId, EventId, NamespaceId, RangeId, RecordVersion, RunId, ShardId, StoreIncarnation, TaskId, WorkflowId,
        WorkflowKey,
    },
    io::{CommitOutcome, Load, Loaded, Transaction, VisibilityRecord},
    time::Timestamp,
};
use uuid::Uuid;

use crate::{
    errors::Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// The future returned by a store method.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The persistent state of one cluster, shared by all of its shards.
///
/// # Rules
///
/// *Durable before acknowledged.* An acknowledged write survives a crash of the process or the machine. An in-memory
/// store keeps every other rule.
///
/// *Atomic and independent.* A transaction is written entirely or not at all. Queued transactions may share one write
/// and one fsync, but if one of them fails its conditions, the others are still written.
///
/// ```text
///   commit A ─┐                     ┌─► A Committed
///   commit B ─┼─► one group, fsync ─┼─► B ConditionFailed, nothing of it written
///   commit C ─┘                     └─► C Committed
/// ```
///
/// *Order of checks.* The range id first ([`CommitOutcome::ShardOwnershipLost`]), then the current-run pointer and
/// every record version ([`CommitOutcome::ConditionFailed`]). Each transaction in a group sees the earlier ones.
///
/// *Read your writes.* An acknowledged write is visible to every read that starts afterwards.
///
/// *Explicit unknown outcomes.* [`CommitOutcome::Unknown`] is only returned when the outcome is unknown.
/// [`Unavailable`] means that nothing was written and the same call may be retried. The store recovers automatically
/// when the cause is gone.
///
/// # A transaction
///
/// A transaction covers runs of one workflow, which the core keeps in one slot, and their queues. Its history is stored
/// in trees of that workflow. A tree may be older than its run and may outlive it: a run created by a reset shares the
/// tree of its base run. The current-run pointer refers to a stored run: that run already exists or is written with the
/// pointer (otherwise [`CommitOutcome::ConditionFailed`]), and the pointer is deleted with it. Replication tasks have a
/// fire time of zero. A visibility record belongs to a stored run.
///
/// # Reading history
///
/// Of several batches at one node, the one with the highest transaction id wins. In addition, a batch is valid only if
/// its `previous` is zero or the transaction id of the preceding batch. All others are leftovers of superseded writes.
/// The valid batches must be contiguous from the first requested event.
///
/// # Deleting
///
/// Deleting a run removes its record, items, visibility record and the given branches. If another branch of the tree
/// still reads from one of these, the part before the fork is kept. When the last branch of a tree is deleted, nothing
/// of the tree remains.
pub trait Store: Send + Sync + 'static {
    /// Write a transaction, if its conditions hold.
    ///
    /// # Panics
    ///
    /// If the transaction violates the rules above, so that a violated invariant stops the shard that caused it.
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>>;

    /// Perform a read. [`Load::AcquireShard`] also writes: it raises the range id ([`RangeId::next`], from 0), which
    /// fences every transaction with a lower one, whenever it was sent. [`Load::PeerHistory`] is not a store read and
    /// fails. A failed read returns [`Loaded::Failed`].
    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded>;

    /// The range id of every shard that has been acquired, in one request. It may lack an acquisition that is still in progress.
    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>>;

    /// Read the batches of a branch in `first..end`, oldest first: at least one, and otherwise at most `max_events`
    /// events. `first` must be the start of a batch.
    fn read_history<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>>;

    /// Read the batches of a branch that start in `first..end`, newest first: at least one, and otherwise at most
    /// `max_events` events. `end` must be the end of a batch.
    fn read_history_reverse<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>>;

    /// List the runs of a namespace that match a filter ([`crate::visibility::filter`]): open runs first, then by close
    /// time, newest first. A page size of 0 or above [`crate::visibility::MAX_PAGE_SIZE`] means that maximum. Pages do
    /// not shift when runs are added.
    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>>;

    /// Count the runs of a namespace that match a filter, grouped if the query has `GROUP BY`.
    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query)
    -> StoreFuture<'a, Result<Count, VisibilityError>>;

    /// Scan up to `limit` stored runs of a namespace after the run `after`, ordered by workflow id and run id. A
    /// shorter result is the last page. Used to compare clusters: the order is the same in all of them, whatever their
    /// number of shards.
    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>>;

    /// The branches that have batches in a tree. A repair needs them if the run's record no longer names them.
    fn branches<'a>(
        &'a self,
        _shard: ShardId,
        _workflow: &'a WorkflowKey,
        _tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<BranchId>, Unavailable>> {
        Box::pin(async { Err(Unavailable("this store does not list branches".into())) })
    }

    /// How the rows that lists read compare with a visibility record.
    fn compare_visibility<'a>(&'a self, _record: &'a VisibilityRecord) -> StoreFuture<'a, Result<Listed, Unavailable>> {
        Box::pin(async { Ok(Listed::Elsewhere) })
    }

    /// All namespaces, and the notification version that the next write must expect.
    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>>;

    /// One namespace.
    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>>;

    /// Change namespaces if the notification version is still `expected`. The same write appends to the namespace
    /// replication queue, so that a crash cannot separate the two.
    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>>;

    /// Append to the namespace replication queue. Returns the id of the last message; ids are consecutive from 0.
    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>>;

    /// Messages of the namespace replication queue with ids above `after` (-1: all), oldest first, at most `limit`.
    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>>;

    /// Id of the last message that was ever appended; -1 if there was none.
    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>>;

    /// Each cluster's acknowledged position in the namespace replication queue.
    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>>;

    /// Record that a cluster has received the namespace replication queue up to and including `id`. The position never
    /// moves back. `None`: the cluster was removed, and no message has to be kept for it.
    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>>;

    /// Delete messages of the namespace replication queue up to and including `id`.
    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>>;

    /// All cluster records, ordered by name.
    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>>;

    /// Write a cluster record if its version is `expected` (`None`: it does not exist). Returns the new version, or
    /// `None` on a version mismatch.
    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>>;

    /// Remove a cluster record. Returns whether it existed.
    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>>;

    /// The size of the tables and their indexes in bytes, if the database tells it.
    fn size(&self) -> StoreFuture<'_, Result<Option<i64>, Unavailable>> {
        Box::pin(async { Ok(None) })
    }

    /// A document of the cluster, with its version; `None` if it does not exist.
    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>>;

    /// Replace a whole document if its version is `expected` (`None`: it does not exist). Returns the new version, or
    /// `None` on a version mismatch.
    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>>;

    /// The registered processes of this cluster, ordered by id.
    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>>;

    /// Insert or replace the record of a process.
    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>>;

    /// Remove the records of these processes.
    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>>;

    /// Why a power cut may lose writes that the database has acknowledged, as a clause, if a reason was found when the store was
    /// opened. Only the store of the database itself answers, and no layer above it.
    fn durability_risk(&self) -> Option<String> {
        None
    }

    /// The store incarnation, which changes when the store is restored from a backup.
    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>>;

    /// Record a new store incarnation, after the store was found to have gone back in time. The caller must reopen the
    /// store.
    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>>;

    /// Count a process start and return the cluster's identity: the id assigned at its first start, and the number of
    /// starts including this one. Called once per start.
    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>>;

    /// Flush queued writes and close. Later calls return [`Unavailable`].
    fn close(&self) -> StoreFuture<'_, ()>;
}

/// What a store has of a visibility record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Listed {
    /// The record and its search attributes. The number of state transitions is not compared: it grows without a write of the record.
    Equal,
    /// Rows with other values.
    Different,
    /// No record.
    Missing,
    /// The store keeps no visibility records.
    Elsewhere,
}

/// Why history could not be read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HistoryError {
    /// The branch does not exist, or has no events in the range. It may have been deleted.
    NotFound,
    /// Events are missing in the middle. An operator has to act; the text says which ones.
    DataLoss(String),
    /// A transient failure; retry.
    Unavailable(Unavailable),
}

/// A page of history.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HistoryPage {
    /// Batches, in the order of the read.
    pub batches: Vec<StoredBatch>,
    /// The continuation point: the next `first`, or the next `end` for a reverse read. `None`: this is the last page.
    pub next: Option<EventId>,
}

/// A stored batch of events.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StoredBatch {
    /// The range of its events.
    pub node: Node,
    /// The id of the transaction that added it.
    pub transaction: TaskId,
    /// The events, as first written.
    pub events: Bytes,
}

/// A stored run, without its items.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ScannedRun {
    /// The workflow id.
    pub workflow: WorkflowId,
    /// The run id.
    pub run: RunId,
    /// The record version, which counts the run's writes.
    pub record: RecordVersion,
    /// The encoded state.
    pub state: Bytes,
    /// Whether this is the workflow's current run.
    pub is_current: bool,
}

/// The position of a batch in its branch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Node {
    /// First event.
    pub first: EventId,
    /// The event id after the last event.
    pub next: EventId,
}

/// A stored namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NamespaceRecord {
    /// The namespace id.
    pub id: NamespaceId,
    /// The record.
    pub record: Bytes,
    /// The notification version of the write that stored it.
    pub notification: i64,
}

/// All namespaces.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NamespaceTable {
    /// The notification version: counts namespace writes, and is what the next write must expect.
    pub notification: i64,
    /// Ordered by id.
    pub namespaces: Vec<NamespaceRecord>,
}

/// Change of a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NamespaceWrite {
    /// Add or replace.
    Put(NamespaceId, Bytes),
    /// Remove.
    Delete(NamespaceId),
}

/// The outcome of a namespace write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NamespacesWritten {
    /// The write is durable.
    Committed {
        /// The new notification version, which the next write must expect.
        notification: i64,
    },
    /// Another change came first. Nothing was written; read again.
    Conflict,
    /// The write may or may not have been applied; read again.
    Unknown,
}

/// A stored cluster record.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClusterRecord {
    /// The cluster name.
    pub name: String,
    /// The version, which counts the record's writes.
    pub version: i64,
    /// The record.
    pub record: Bytes,
}

/// The stored record of a process of this cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberRecord {
    /// The process id, new at each start.
    pub id: Uuid,
    /// The time of the last write, by the process's own clock.
    pub heartbeat: Timestamp,
    /// The record.
    pub record: Bytes,
}

/// The identity of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Identity {
    /// Generated at the cluster's first start.
    pub id: Uuid,
    /// Starts so far, this one included.
    pub incarnation: i64,
}
