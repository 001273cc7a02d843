//! The kinds of task. Each task records the event and version that generated it, so that a stale task can be
//! recognised.

use alloc::{boxed::Box, string::String};

use bytes::Bytes;

use crate::{
    history::Branch,
    ids::{ClusterId, EventId, RunId, RunKey},
    task::{Category, ExpiredBranch, Offer, Quarantined, Removal, TaskKey, Tombstone},
    time::Timestamp,
    version::{Base, FailoverVersion, VersionHistory},
};

/// A task in a queue.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryTask {
    /// The task's position in the queue.
    pub key: TaskKey,
    /// The run it is about.
    pub run: RunKey,
    /// Version of the event or item that caused it.
    pub version: FailoverVersion,
    /// What to do.
    pub kind: TaskKind,
}

impl HistoryTask {
    /// What the task offers to workers, if anything.
    #[must_use]
    pub fn offer(&self) -> Option<&Offer> {
        if let TaskKind::Transfer(TransferTask::Dispatch(offer)) = &self.kind { Some(offer) } else { None }
    }

    /// Whether the task is replicated to `cluster`, given that the cluster has the namespace.
    #[must_use]
    pub fn is_for(&self, cluster: ClusterId) -> bool {
        let TaskKind::Replication(task) = &self.kind else { return false };
        task.to().is_none_or(|to| to == cluster)
    }
}

/// What a task is for.
#[derive(Clone, Debug, PartialEq)]
pub enum TaskKind {
    /// Dispatch work to matching.
    Transfer(TransferTask),
    /// Act at a given time.
    Timer(TimerTask),
    /// Replicate to other clusters.
    Replication(ReplicationTask),
    /// Apply a peer's task, which could not be applied so far.
    Quarantined(Box<Quarantined>),
    /// The run has losing branches, or lost itself. Never executed: it lets operators find the run.
    Diverged,
    /// Marks a run that was removed. Never executed.
    Tombstone(Box<Tombstone>),
    /// The run diverged, and one side was removed. Never executed: it is for the conflict report, and expires
    /// like a tombstone.
    ExpiredBranch(Box<ExpiredBranch>),
    /// A tombstone or an expired branch that is stored by its workflow.
    Overflow(Box<Overflow>),
    /// Write a change of the run to separate visibility stores. The core neither writes nor reads these tasks.
    Visibility(Bytes),
    /// A row of this queue that is damaged. A store returns it in the place of the task, and a shard never gets it.
    Unreadable(Category),
}

impl TaskKind {
    /// Whether the task is stored in a form that the shard must replace.
    #[must_use]
    pub fn needs_migration(&self) -> bool {
        matches!(self, Self::Transfer(TransferTask::Outdated(_)))
    }

    /// The queue that holds tasks of this kind.
    #[must_use]
    pub fn category(&self) -> Category {
        match self {
            Self::Transfer(_) => Category::Transfer,
            Self::Timer(_) => Category::Timer,
            Self::Replication(_) => Category::Replication,
            Self::Quarantined(_) => Category::Quarantine,
            Self::Diverged => Category::Divergence,
            Self::Tombstone(_) | Self::ExpiredBranch(_) => Category::Tombstone,
            Self::Overflow(_) => Category::TombstoneOverflow,
            Self::Visibility(_) => Category::Visibility,
            Self::Unreadable(category) => *category,
        }
    }
}

/// What a row of the overflow queue holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Overflow {
    /// The time that the task's key would have had.
    pub expires_at: Timestamp,
    /// The task.
    pub kind: TaskKind,
}

/// A task for matching. It stays in its queue until the worker's start is durable, so matching needs no storage.
#[derive(Clone, Debug, PartialEq)]
pub enum TransferTask {
    /// A workflow task or an activity waits for a worker.
    Dispatch(Box<Offer>),
    /// The same, as releases 0.1 and 0.2 stored it. The shard replaces such a task with [`Self::Dispatch`], which needs the run.
    Outdated(OutdatedDispatch),
    /// Inputs of a losing branch must be reapplied to the current run. The active cluster executes this task itself,
    /// without matching. It is in this queue because it is due immediately.
    Reapply,
    /// A caller deleted the run, and it must be removed. The cluster that received the request executes this task
    /// itself, whether or not it is active.
    Delete,
    /// The run has requests to other workflows, which are recorded in its state.
    Call,
}

/// A task for matching that names neither its task queue nor its time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OutdatedDispatch {
    /// A workflow task waits for a worker.
    Workflow {
        /// Its scheduled event.
        scheduled: EventId,
        /// Its attempt.
        attempt: i32,
    },
    /// An activity waits for a worker.
    Activity {
        /// Its scheduled event.
        scheduled: EventId,
        /// Its attempt.
        attempt: i32,
    },
}

/// A task with a fire time. It only triggers a check: what is due is read from the run's state when it fires.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimerTask {
    /// A started workflow task was not completed.
    WorkflowTaskStartToClose {
        /// Its scheduled event.
        scheduled: EventId,
        /// Its attempt.
        attempt: i32,
    },
    /// No worker started a sticky workflow task.
    WorkflowTaskScheduleToStart {
        /// Its scheduled event.
        scheduled: EventId,
        /// Its attempt.
        attempt: i32,
    },
    /// The earliest of all timeouts of the run's activities.
    ActivityTimeout,
    /// An activity's next attempt is due.
    ActivityRetry {
        /// Its scheduled event.
        scheduled: EventId,
        /// The attempt that is due.
        attempt: i32,
    },
    /// The earliest of the run's timers.
    UserTimer,
    /// The first workflow task of a delayed run is due.
    WorkflowBackoff,
    /// The run timeout has passed.
    RunTimeout,
    /// The execution timeout of the chain of runs has passed.
    ExecutionTimeout,
    /// The retention of the closed run has expired.
    Retention,
    /// The closed run must be written to the archives of its namespace. The task completes once it is archived.
    Archive,
}

/// A task for other clusters. It contains everything that they receive except the events, so it can be sent without
/// loading the run.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicationTask {
    /// Events were written.
    History(Box<HistoryReplicationTask>),
    /// An activity changed without an event. Between Meridian clusters, also: callbacks finished, or signals were buffered.
    SyncActivity {
        /// When the transaction was decided.
        written: Timestamp,
        /// Its scheduled event.
        scheduled: EventId,
        /// What the peer gets: an encoded `temporal.server.api.replication.v1.SyncActivityTaskAttributes`.
        attributes: Bytes,
        /// The only target cluster; `None`: every peer.
        to: Option<ClusterId>,
    },
    /// The run was removed.
    Deletion {
        /// When the transaction was decided.
        written: Timestamp,
        /// The run at the time of its removal.
        removal: Box<Removal>,
        /// The only target cluster; `None`: every peer.
        to: Option<ClusterId>,
    },
}

impl ReplicationTask {
    /// The only target cluster; `None`: every peer.
    #[must_use]
    pub fn to(&self) -> Option<ClusterId> {
        match self {
            Self::History(task) => task.to,
            Self::SyncActivity { to, .. } | Self::Deletion { to, .. } => *to,
        }
    }

    /// Makes a cluster the only target.
    pub fn address_to(&mut self, cluster: ClusterId) {
        match self {
            Self::History(task) => task.to = Some(cluster),
            Self::SyncActivity { to, .. } | Self::Deletion { to, .. } => *to = Some(cluster),
        }
    }
}

/// Replicates a batch of events that a transaction wrote, and the run that it started, if any.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryReplicationTask {
    /// When the transaction was decided.
    pub written: Timestamp,
    /// The batch.
    pub batch: WrittenBatch,
    /// The run that was started in the same transaction, with its first batch.
    pub new_run: Option<(RunId, WrittenBatch)>,
    /// Set with the first batch of a run created by a reset: the run with which it shares the preceding history.
    pub base: Option<Base>,
    /// In a resync: whether the run ends with this batch, and its workflow has no current run.
    pub is_past: bool,
    /// The only target cluster; `None`: every peer.
    pub to: Option<ClusterId>,
}

/// The location of a stored batch, and the state of its run after the write.
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenBatch {
    /// Branch that holds it.
    pub branch: Branch,
    /// Version history of the branch, up to the end of the transaction.
    pub versions: VersionHistory,
    /// First event, inclusive.
    pub first: EventId,
    /// The id after the last event.
    pub next: EventId,
    /// The request that started the run. Set only for the first batch; otherwise empty.
    pub start_request_id: String,
    /// The reset request that created the run. Set only for the first batch of a resync; otherwise it is in the base.
    pub reset_request_id: String,
    /// The encoded record of the run's chain. Set only for the first batch.
    pub chain_record: Bytes,
    /// Digest of the run's state after the transaction
    /// (`MutableState::digest`), for the peer to compare. Only the last task
    /// of a transaction has it.
    pub digest: Option<u64>,
}
