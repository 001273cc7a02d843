//! What a shard reads and writes.

use alloc::{boxed::Box, string::String, vec::Vec};

use bytes::Bytes;
use proto::temporal::{api::common::v1::WorkflowExecution, server::api::adminservice::v1 as admin};

use crate::{
    history::Branch,
    ids::{
        BranchId, ClusterId, EventId, Life, NamespaceId, RangeId, RecordVersion, RunId, RunKey, ShardId, TaskId,
        WorkflowId, WorkflowKey,
    },
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::VersionHistoryItem,
};

/// Identifies a transaction. Transactions of one shard may commit in any order; one workflow has at most one in flight.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct TransactionId(pub u64);

/// One atomic, conditional write: all of it or nothing.
#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    /// Names it in `handle_commit`.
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
    /// The shard's own record, if it changes.
    pub shard_state: Option<Bytes>,
}

impl Transaction {
    /// A transaction that does nothing yet.
    #[must_use]
    pub fn of(id: TransactionId, shard: ShardId, range: RangeId) -> Self {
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
            shard_state: None,
        }
    }

    /// Runs that it removes.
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
    /// What becomes of it.
    pub change: RunChange,
}

/// What becomes of a stored run.
#[derive(Clone, Debug, PartialEq)]
pub enum RunChange {
    /// Replace the record and change some items.
    Put {
        /// Record version from now on.
        record: RecordVersion,
        /// The run's own record.
        state: Bytes,
        /// Pending items that were added or changed.
        upserts: Vec<(ItemKey, Bytes)>,
        /// Pending items that are gone.
        deletes: Vec<ItemKey>,
    },
    /// Remove the run, its items, its visibility record and these branches of history.
    Delete {
        /// Branches of the run.
        branches: Vec<Branch>,
    },
}

/// A row of a run beside its record, so that a write costs what changed and not what is pending.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ItemKey {
    /// What it is.
    pub kind: ItemKind,
    /// Which one: an event id as eight big-endian bytes, or text.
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
    /// Something from a losing branch that the run has, by its origin.
    Reapplied = 5,
    /// Something between the run and another workflow, by the event that began it.
    Tie = 6,
    /// A pending Nexus operation, by its scheduled event.
    Operation = 7,
    /// A callback, by its number.
    Callback = 8,
    /// An update, by its own id.
    Update = 12,
    /// What became of an input of a losing branch of the run, by its origin.
    Fate = 16,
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
    /// After its last event.
    pub next: EventId,
    /// The write; of two batches at one node the higher counts.
    pub transaction: TaskId,
    /// The write before it on this branch.
    pub previous: TaskId,
    /// The events, as first written.
    pub events: Bytes,
}

/// Change of a visibility record.
#[derive(Clone, Debug, PartialEq)]
pub enum VisibilityWrite {
    /// Add or replace.
    Put(Box<VisibilityRecord>),
}

/// What lists and counts see of a run.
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
    /// Events; known once it closed.
    pub history_length: i64,
    /// Bytes of history; known once it closed.
    pub history_size: i64,
    /// Transactions; known once it closed.
    pub state_transitions: i64,
    /// Caller's notes: an encoded `temporal.api.common.v1.Memo`.
    pub memo: Bytes,
    /// An encoded `temporal.api.common.v1.SearchAttributes`.
    pub search_attributes: Bytes,
    /// The run that started it as a child.
    pub parent: Option<WorkflowExecution>,
    /// The run at the top of its family.
    pub root: Option<WorkflowExecution>,
}

/// What became of a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CommitOutcome {
    /// It is durable.
    Committed,
    /// A run or pointer was not as expected. Nothing was written.
    ConditionFailed,
    /// Another owner has taken the shard. Nothing was written.
    ShardOwnershipLost,
    /// The store cannot write now. Nothing was written; the same transaction may be tried again later.
    Unavailable,
    /// It may or may not have been written.
    Unknown,
}

/// Identifies a read.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LoadId(pub u64);

/// A read.
#[derive(Clone, Debug, PartialEq)]
pub enum Load {
    /// Take over the shard: raise its range id and read its record.
    AcquireShard {
        /// Whether the new range id has to be above any that was ever given, even after the backup from which the store
        /// was restored.
        leaps: bool,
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
        /// At most so many.
        limit: usize,
    },
    /// Replication tasks after `after` with their events, at most `limit`.
    Backlog {
        /// Exclusive.
        after: TaskId,
        /// At most so many.
        limit: usize,
    },
    /// Runs of a namespace after `after`, in the order of workflow id and run id, at most `limit`. The answer has those
    /// of all shards; the workflow id shows the shard.
    Runs {
        /// The namespace.
        namespace: NamespaceId,
        /// Exclusive; `None` is the beginning.
        after: Option<(WorkflowId, RunId)>,
        /// At most so many.
        limit: usize,
    },
    /// Batches of a branch of ours that make up events `first` to before `end`, oldest first; both lie where batches begin.
    /// At least one batch, and no more than fit into memory at ease.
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
    /// Events that a peer has and we miss: after `after`, before `before` (either end exclusive; `None` is open).
    PeerHistory {
        /// The peer.
        from: ClusterId,
        /// The run.
        run: RunKey,
        /// Last event that we have.
        after: Option<VersionHistoryItem>,
        /// First event that we have again.
        before: Option<VersionHistoryItem>,
    },
}

/// What a read found.
#[derive(Clone, Debug, PartialEq)]
pub enum Loaded {
    /// To [`Load::AcquireShard`].
    Shard {
        /// The range id from now on.
        range: RangeId,
        /// The shard's record; empty for a new shard.
        state: Bytes,
        /// Which life of the store this is.
        life: Life,
    },
    /// To [`Load::Current`].
    Current(Option<StoredRun>),
    /// To [`Load::Current`]: the workflow has no run at all, so that none needs to be asked for. A store that cannot tell
    /// says that there is no current one.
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
        /// The batches, as first written.
        batches: Vec<Bytes>,
        /// First event of what is left to be read; `None`: this was all.
        next: Option<EventId>,
    },
    /// To [`Load::PeerHistory`]: batches, oldest first, with the version history of their branch.
    PeerHistory(Box<admin::GetWorkflowExecutionRawHistoryV2Response>),
    /// The peer says that it has no such run. Nothing is deleted because of it.
    PeerNotFound,
    /// The read failed; it may be tried again.
    Failed(String),
}

/// A run as it rests in the store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredRun {
    /// The run.
    pub run: RunKey,
    /// How often it was written.
    pub record: RecordVersion,
    /// Its record.
    pub state: Bytes,
    /// Its items.
    pub items: Vec<(ItemKey, Bytes)>,
}

/// A replication task with the events that it names.
#[derive(Clone, Debug, PartialEq)]
pub struct BacklogTask {
    /// The task.
    pub task: HistoryTask,
    /// Its batches; empty when the run is gone or the task has no events.
    pub events: Vec<Bytes>,
    /// First batch of the run that it started.
    pub new_run_events: Option<Bytes>,
}
