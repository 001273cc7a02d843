//! The kinds of task, each naming the event and version it was generated from, so that it can be recognised as stale.

use alloc::{boxed::Box, string::String};

use bytes::Bytes;

use crate::{
    history::Branch,
    ids::{ClusterId, EventId, RunId, RunKey},
    task::{Category, Quarantined, Removal, TaskKey, Tombstone},
    time::Timestamp,
    version::{Base, FailoverVersion, VersionHistory},
};

/// A task as it rests in a queue.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryTask {
    /// Its place in the queue.
    pub key: TaskKey,
    /// The run it is about.
    pub run: RunKey,
    /// Version of the event or item that caused it.
    pub version: FailoverVersion,
    /// What to do.
    pub kind: TaskKind,
}

impl HistoryTask {
    /// Whether it is sent to a cluster that has the namespace.
    #[must_use]
    pub fn is_for(&self, cluster: ClusterId) -> bool {
        let TaskKind::Replication(task) = &self.kind else { return false };
        task.to().is_none_or(|to| to == cluster)
    }
}

/// What a task is for.
#[derive(Clone, Debug, PartialEq)]
pub enum TaskKind {
    /// Hand something to matching.
    Transfer(TransferTask),
    /// Do something when its time has come.
    Timer(TimerTask),
    /// Tell other clusters.
    Replication(ReplicationTask),
    /// Apply a peer's task, which could not be applied so far.
    Quarantined(Box<Quarantined>),
    /// The run has branches that lost, or lost itself. There is nothing to do: operators find it here.
    Diverged,
    /// There is nothing to do: this stands for a run that was removed.
    Tombstone(Box<Tombstone>),
    /// Bring a change of the run to lists that are apart from the store. The core neither writes nor reads these.
    Visibility(Bytes),
}

impl TaskKind {
    /// The queue that holds tasks of this kind.
    #[must_use]
    pub fn category(&self) -> Category {
        match self {
            Self::Transfer(_) => Category::Transfer,
            Self::Timer(_) => Category::Timer,
            Self::Replication(_) => Category::Replication,
            Self::Quarantined(_) => Category::Quarantine,
            Self::Diverged => Category::Divergence,
            Self::Tombstone(_) => Category::Tombstone,
            Self::Visibility(_) => Category::Visibility,
        }
    }
}

/// A task for matching. It stays in its queue until the worker's start is durable, so that matching keeps no store.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TransferTask {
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
    /// Inputs of a losing branch have to be applied to the current run. Not for matching: the active cluster does it by
    /// itself. It is in this queue because it has to be done at once.
    Reapply,
    /// A caller deleted the run, and it has to be removed. Not for matching either; the cluster that the caller asked
    /// does it, active or not.
    Delete,
    /// The run wants something of other workflows. Its state says what.
    Call,
}

/// A task with a time. What is due is read from state when it fires; the task only says where to look.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimerTask {
    /// A started workflow task was not completed.
    WorkflowTaskStartToClose {
        /// Its scheduled event.
        scheduled: EventId,
        /// Its attempt.
        attempt: i32,
    },
    /// No worker took a sticky workflow task.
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
    /// The retention of the closed run is over.
    Retention,
    /// The closed run has to go to the archives of its namespace. The task is done when it is there.
    Archive,
}

/// A task for other clusters. It has everything that they get, except the events. So the run itself is not needed to
/// send it.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicationTask {
    /// Events were written.
    History(Box<HistoryStretch>),
    /// An activity changed without an event.
    SyncActivity {
        /// When the transaction was decided.
        written: Timestamp,
        /// Its scheduled event.
        scheduled: EventId,
        /// What the peer gets: an encoded `temporal.server.api.replication.v1.SyncActivityTaskAttributes`.
        attributes: Bytes,
        /// The one cluster that it is for; `None`: every peer.
        to: Option<ClusterId>,
    },
    /// The run was removed.
    Deletion {
        /// When the transaction was decided.
        written: Timestamp,
        /// The run, as it was.
        removal: Box<Removal>,
        /// The one cluster that it is for; `None`: every peer.
        to: Option<ClusterId>,
    },
}

impl ReplicationTask {
    /// The one cluster that it is for; `None`: every peer.
    #[must_use]
    pub fn to(&self) -> Option<ClusterId> {
        match self {
            Self::History(stretch) => stretch.to,
            Self::SyncActivity { to, .. } | Self::Deletion { to, .. } => *to,
        }
    }
}

/// A batch of events that a transaction wrote, and the run that it started, if it did.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryStretch {
    /// When the transaction was decided.
    pub written: Timestamp,
    /// The batch.
    pub batch: WrittenBatch,
    /// The run that was started in the same transaction, with its first batch.
    pub new_run: Option<(RunId, WrittenBatch)>,
    /// With the first batch of a run that a reset made: the run whose history it shares up to there.
    pub base: Option<Base>,
    /// In a resend: whether the run ends with this batch, and its workflow has no current run.
    pub is_past: bool,
    /// The one cluster that it is for; `None`: every peer.
    pub to: Option<ClusterId>,
}

/// Where a batch is stored, and how its run was afterwards.
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenBatch {
    /// Branch that holds it.
    pub branch: Branch,
    /// Version history of the branch, up to the end of the transaction.
    pub versions: VersionHistory,
    /// First event, inclusive.
    pub first: EventId,
    /// After the last event.
    pub next: EventId,
    /// Request that started the run. Only the first batch has it; else empty.
    pub start_request_id: String,
    /// Request that made the run by a reset. Only the first batch of a full resend has it; else the base has it.
    pub reset_request_id: String,
    /// Digest of the run's state after the transaction
    /// (`MutableState::digest`), for the peer to compare. Only the last task
    /// of a transaction has it.
    pub digest: Option<u64>,
}
