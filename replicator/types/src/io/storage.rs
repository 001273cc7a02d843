//! What a shard reads and writes.

use alloc::{boxed::Box, string::String, vec::Vec};

use bytes::Bytes;
use proto::temporal::{api::common::v1::WorkflowExecution, server::api::adminservice::v1 as admin};

use crate::{
    history::Branch,
    ids::{
        BranchId, ClusterId, EventId, NamespaceId, RangeId, RecordVersion, RunId, RunKey, ShardId, StoreIncarnation,
        TaskId, WorkflowId, WorkflowKey,
    },
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::VersionHistoryItem,
};

/// Identifies a transaction. Transactions of one shard may commit in any order; one workflow has at most one in flight.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct TransactionId(pub u64);

/// One atomic, conditional write.
#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    /// Identifies the transaction in `handle_commit`.
    pub id: TransactionId,
    /// The shard that writes.
    pub shard: ShardId,
    /// Condition: the shard is still owned under this range id, else [`CommitOutcome::ShardOwnershipLost`].
    pub range: RangeId,
    /// The current-run pointer of the workflow, if the transaction is about one.
    pub current: Option<CurrentWrite>,
    /// Runs that change.
    pub runs: Vec<RunWrite>,
    /// Batches that are added.
    pub history: Vec<HistoryWrite>,
    /// Tasks that are added.
    pub tasks: Vec<HistoryTask>,
    /// Tasks that are done.
    pub completed: Vec<(Category, TaskKey)>,
    /// Replication tasks up to and including this one are no longer needed.
    pub replicated: Option<TaskId>,
    /// Visibility records that change.
    pub visibility: Vec<VisibilityWrite>,
    /// Runs whose visibility record is deleted, although they stay. Each is also put by `runs`.
    pub hidden: Vec<RunKey>,
    /// The shard's own record, if it changes.
    pub shard_state: Option<Bytes>,
}

impl Transaction {
    /// Creates an empty transaction.
    #[must_use]
    pub fn new(id: TransactionId, shard: ShardId, range: RangeId) -> Self {
        Self {
            id,
            shard,
            range,
            current: None,
            runs: Vec::new(),
            history: Vec::new(),
            tasks: Vec::new(),
            completed: Vec::new(),
            replicated: None,
            visibility: Vec::new(),
            hidden: Vec::new(),
            shard_state: None,
        }
    }

    /// The runs that the transaction removes.
    pub fn removed(&self) -> impl Iterator<Item = &RunKey> {
        let removals = self.runs.iter().filter(|write| matches!(write.change, RunChange::Delete { .. }));
        removals.map(|write| &write.run)
    }
}

/// Condition on and change of a workflow's current-run pointer.
#[derive(Clone, Debug, PartialEq)]
pub struct CurrentWrite {
    /// The workflow.
    pub workflow: WorkflowKey,
    /// Condition: the pointer names this run; `None`: there is no pointer. Else [`CommitOutcome::ConditionFailed`].
    pub expected: Option<RunId>,
    /// The pointer afterwards; `None` removes it.
    pub next: Option<RunId>,
}

/// Change of one run's stored state.
#[derive(Clone, Debug, PartialEq)]
pub struct RunWrite {
    /// The run.
    pub run: RunKey,
    /// Condition: the stored record version; `None`: the run must not exist. Else [`CommitOutcome::ConditionFailed`].
    pub expected: Option<RecordVersion>,
    /// The change.
    pub change: RunChange,
}

/// A change to a stored run.
#[derive(Clone, Debug, PartialEq)]
pub enum RunChange {
    /// Replace the record and change some items.
    Put {
        /// The new record version.
        record: RecordVersion,
        /// The run's own record.
        state: Bytes,
        /// Pending items that were added or changed.
        upserts: Vec<(ItemKey, Bytes)>,
        /// Pending items that were removed.
        deletes: Vec<ItemKey>,
    },
    /// Remove the run, its items, its visibility record and these branches of history.
    Delete {
        /// Branches of the run.
        branches: Vec<Branch>,
    },
}

/// The key of a row that is stored next to a run's record, so that the cost of a write depends on what changed and not
/// on how much is pending.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ItemKey {
    /// The kind of item.
    pub kind: ItemKind,
    /// The key within the kind: an event id as eight big-endian bytes, or text.
    pub key: Bytes,
}

/// Kinds of items. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ItemKind {
    /// How the run was started; written once.
    Start = 1,
    /// A pending activity, by its scheduled event.
    Activity = 2,
    /// A pending timer, by its started event.
    Timer = 3,
    /// The request id of a signal.
    SignalRequest = 4,
    /// An input that was reapplied to the run from a losing branch, by its origin.
    Reapplied = 5,
    /// A pending external (a child, signal, cancellation or parent notification), by its initiating event.
    PendingExternal = 6,
    /// A pending Nexus operation, by its scheduled event.
    Operation = 7,
    /// A callback, by its number.
    Callback = 8,
    /// An update, by its update id.
    Update = 12,
    /// The outcome of an input of a losing branch of the run, by its origin.
    InputOutcome = 16,
}

impl ItemKind {
    /// All kinds.
    pub const ALL: [Self; 10] = [
        Self::Start,
        Self::Activity,
        Self::Timer,
        Self::SignalRequest,
        Self::Reapplied,
        Self::PendingExternal,
        Self::Operation,
        Self::Callback,
        Self::Update,
        Self::InputOutcome,
    ];
}

/// A batch that is added to a branch.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryWrite {
    /// The tree of the branch.
    pub tree: RunId,
    /// The branch that stores the batch.
    pub branch: BranchId,
    /// First event of the batch.
    pub node: EventId,
    /// The id after the batch's last event.
    pub next: EventId,
    /// Identifies the write. Of two batches at the same node, the higher id wins.
    pub transaction: TaskId,
    /// The previous write on this branch.
    pub previous: TaskId,
    /// The events, in their original encoding.
    pub events: Bytes,
}

/// Change of a visibility record.
#[derive(Clone, Debug, PartialEq)]
pub enum VisibilityWrite {
    /// Add or replace.
    Put(Box<VisibilityRecord>),
}

/// The visibility record of a run, which list and count queries read.
#[derive(Clone, Debug, PartialEq)]
pub struct VisibilityRecord {
    /// The run.
    pub run: RunKey,
    /// Its type.
    pub workflow_type: String,
    /// Queue it was started on.
    pub task_queue: String,
    /// `temporal.api.enums.v1.WorkflowExecutionStatus`.
    pub status: i32,
    /// When it was started.
    pub start_time: Timestamp,
    /// When its first workflow task was or will be ready.
    pub execution_time: Timestamp,
    /// When it closed.
    pub close_time: Option<Timestamp>,
    /// The number of events; set once the run has closed.
    pub history_length: i64,
    /// The history size in bytes; set once the run has closed.
    pub history_size: i64,
    /// The number of transactions; set once the run has closed.
    pub state_transitions: i64,
    /// An encoded `temporal.api.common.v1.Memo`.
    pub memo: Bytes,
    /// An encoded `temporal.api.common.v1.SearchAttributes`.
    pub search_attributes: Bytes,
    /// The run that started it as a child.
    pub parent: Option<WorkflowExecution>,
    /// The root of its tree of child workflows.
    pub root: Option<WorkflowExecution>,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CommitOutcome {
    /// The write is durable.
    Committed,
    /// A run or pointer was not as expected. Nothing was written.
    ConditionFailed,
    /// Another owner has acquired the shard. Nothing was written.
    ShardOwnershipLost,
    /// The store cannot write now. Nothing was written; the same transaction may be tried again later.
    Unavailable,
    /// The transaction may or may not have been written.
    Unknown,
}

/// Identifies a read.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LoadId(pub u64);

/// A read.
#[derive(Clone, Debug, PartialEq)]
pub enum Load {
    /// Acquire the shard: increment its range id and read its record.
    AcquireShard {
        /// Whether the new range id must be above any ever issued, including those issued after the backup from which
        /// the store was restored.
        skip_ahead: bool,
    },
    /// The current-run pointer of a workflow, and the stored state of its current run.
    Current(WorkflowKey),
    /// The stored state of one run.
    Run(RunKey),
    /// Tasks of a queue after `after`, oldest first, at most `limit`.
    Tasks {
        /// The queue.
        category: Category,
        /// Exclusive; `None` is the beginning.
        after: Option<TaskKey>,
        /// The maximum number of tasks.
        limit: usize,
    },
    /// Replication tasks after `after` with their events, at most `limit`.
    Backlog {
        /// Exclusive.
        after: TaskId,
        /// The maximum number of tasks.
        limit: usize,
    },
    /// Runs of a namespace after `after`, ordered by workflow id and run id, at most `limit`. The result may include
    /// runs of other shards; the workflow id determines the shard.
    Runs {
        /// The namespace.
        namespace: NamespaceId,
        /// Exclusive; `None` is the beginning.
        after: Option<(WorkflowId, RunId)>,
        /// The maximum number of runs.
        limit: usize,
    },
    /// The batches of a local branch from event `first` up to but excluding `end`, oldest first; both are batch
    /// boundaries. Returns at least one batch, and no more than fit comfortably in memory.
    Branch {
        /// The workflow that the branch's tree belongs to.
        workflow: WorkflowKey,
        /// The branch.
        branch: Branch,
        /// First event.
        first: EventId,
        /// Exclusive.
        end: EventId,
    },
    /// Missing events to fetch from a peer, between `after` and `before` (both exclusive; `None` is unbounded).
    PeerHistory {
        /// The peer.
        from: ClusterId,
        /// The run.
        run: RunKey,
        /// The last local event before the gap.
        after: Option<VersionHistoryItem>,
        /// The first known event after the gap.
        before: Option<VersionHistoryItem>,
    },
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum Loaded {
    /// To [`Load::AcquireShard`].
    Shard {
        /// The new range id.
        range: RangeId,
        /// The shard's record; empty for a new shard.
        state: Bytes,
        /// The current store incarnation.
        store_incarnation: StoreIncarnation,
    },
    /// To [`Load::Current`].
    Current(Option<StoredRun>),
    /// To [`Load::Current`]: the workflow has no runs at all, so none needs to be loaded. A store that cannot determine
    /// this reports that there is no current run.
    NoRuns,
    /// To [`Load::Run`].
    Run(Option<StoredRun>),
    /// To [`Load::Tasks`]. Fewer than the limit: the queue holds no more.
    Tasks(Vec<HistoryTask>),
    /// To [`Load::Backlog`].
    Backlog(Vec<BacklogTask>),
    /// To [`Load::Runs`]. Fewer than the limit: there are no more.
    Runs(Vec<RunKey>),
    /// To [`Load::Branch`].
    Branch {
        /// The batches, in their original encoding.
        batches: Vec<Bytes>,
        /// First event that remains to be read; `None` if the range is complete.
        next: Option<EventId>,
    },
    /// To [`Load::PeerHistory`]: batches, oldest first, with the version history of their branch.
    PeerHistory(Box<admin::GetWorkflowExecutionRawHistoryV2Response>),
    /// The peer reports that it has no such run. That alone does not prove that the run was removed.
    PeerNotFound,
    /// To [`Load::Branch`]: the stored events are damaged.
    Damaged(String),
    /// The read failed and may be retried.
    Failed(String),
}

/// The stored form of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredRun {
    /// The run.
    pub run: RunKey,
    /// Its record version.
    pub record: RecordVersion,
    /// Its record.
    pub state: Bytes,
    /// Its items.
    pub items: Vec<(ItemKey, Bytes)>,
}

/// A replication task with the events that it refers to.
#[derive(Clone, Debug, PartialEq)]
pub struct BacklogTask {
    /// The task.
    pub task: HistoryTask,
    /// Its batches; empty when the run is gone or the task has no events.
    pub events: Vec<Bytes>,
    /// First batch of the run that it started.
    pub new_run_events: Option<Bytes>,
    /// Whether `events` is empty because they are damaged. The peer must not conclude that the run is gone.
    pub is_damaged: bool,
}
