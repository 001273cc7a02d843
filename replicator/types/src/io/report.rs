//! Events that a shard reports about itself.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::enums::v1::{TaskQueueType, TimeoutType, WorkflowExecutionStatus};

use super::CommitOutcome;
use crate::{
    ids::{ClusterId, NamespaceId, RangeId, RunId, RunKey, TaskId, WorkflowKey},
    time::Timestamp,
    version::{FailoverVersion, VersionHistory},
};

/// An event for metrics and logs. None needs a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// Too many hidden runs have waited for a member, or for too long. They are erased without it.
    MemberEvicted {
        /// The namespace.
        namespace: NamespaceId,
        /// The member.
        cluster: ClusterId,
    },
    /// A recovery goes on without the resync of a cluster that has left the namespace. Runs that only it knows as closed may reopen.
    FormerMemberSilent {
        /// The namespace.
        namespace: NamespaceId,
        /// The cluster.
        cluster: ClusterId,
    },
    /// The shard is ready to process requests.
    Ready {
        /// Its range.
        range: RangeId,
        /// The number of tasks in its queues.
        tasks: usize,
    },
    /// Another host acquired the shard, or the outcome of a write is unknown. The shard is being reacquired.
    OwnershipLost {
        /// The commit outcome that revealed it.
        outcome: CommitOutcome,
    },
    /// A stored run was not in the state that this shard expected, and is reloaded.
    ConditionFailed {
        /// The workflow.
        workflow: Option<WorkflowKey>,
    },
    /// A namespace has become active in this cluster.
    Promoted {
        /// The namespace.
        namespace: NamespaceId,
        /// Its version.
        version: FailoverVersion,
        /// The number of streams on which the previous active cluster had not yet announced that it is quiesced.
        unheard: usize,
    },
    /// A peer's task is durable here.
    Applied {
        /// The peer.
        from: ClusterId,
        /// The task's namespace.
        namespace: NamespaceId,
        /// When the peer wrote the task.
        written: Timestamp,
    },
    /// A peer's state after the same events differs from ours.
    DigestDiffers {
        /// The run.
        run: RunKey,
        /// The peer.
        from: ClusterId,
    },
    /// A peer's task cannot be applied. It is quarantined, and blocks later tasks of its run.
    Quarantined {
        /// The peer.
        from: ClusterId,
        /// The task.
        task: TaskId,
        /// The run, if the task names one.
        run: Option<RunKey>,
        /// Why the task cannot be applied.
        reason: String,
    },
    /// A task left quarantine: it was finally applied, or an operator skipped it.
    Released {
        /// The peer.
        from: ClusterId,
        /// The task.
        task: TaskId,
        /// Its run.
        run: RunKey,
    },
    /// A peer has deleted tasks that it had not sent. A resync is requested from it.
    Gap {
        /// The peer.
        from: ClusterId,
        /// Whether this shard has never acknowledged a task of the peer, as when one of the two was just added.
        is_new: bool,
    },
    /// A peer was disconnected for longer than tasks are retained for it. It is notified, and will request a resync.
    GapAnnounced {
        /// The peer.
        to: ClusterId,
        /// Whether the peer has never acknowledged anything, as when it was just added.
        is_new: bool,
    },
    /// The replication queue lacks tasks that this shard has written. A Meridian peer gets a gap, and is resynced.
    QueueLacksTasks {
        /// The peer whose stream has found that.
        to: ClusterId,
    },
    /// The store has lost writes of this shard. The shard decides nothing more, and the driver must begin a new store incarnation.
    RolledBack {
        /// The peer that has received a lost task; `None` if the store itself shows the loss.
        seen_by: Option<ClusterId>,
        /// A task id that the shard would use again, or a task that it lacks.
        task: TaskId,
    },
    /// A peer sends tasks of a namespace whose record has not arrived. The tasks are dropped, and a resync is requested
    /// once the namespace is known.
    UnknownNamespace {
        /// The namespace.
        namespace: NamespaceId,
        /// The peer.
        from: ClusterId,
    },
    /// The store was restored from a backup. A resync is requested from every cluster.
    Restored {
        /// The number of namespaces that wait for the resync.
        namespaces: usize,
    },
    /// After a restore of the store, the other clusters have sent all their data of a namespace.
    Recovered {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// The record or the items of a run do not match their checksums.
    Damaged {
        /// The run.
        run: RunKey,
    },
    /// A run cannot be read, and is therefore missing from the resync of a peer.
    UnreadableRun {
        /// The run.
        run: RunKey,
        /// The peer.
        to: ClusterId,
        /// Why the run cannot be read.
        reason: String,
    },
    /// Two clusters wrote different branches of a run, and the branch with the higher version replaced the current one.
    Conflict {
        /// The run.
        run: RunKey,
        /// The new current branch.
        won: VersionHistory,
        /// The previous current branch.
        lost: VersionHistory,
    },
    /// Events of a run were found to be on a branch that is not current.
    EventsLost {
        /// The run.
        run: RunKey,
        /// The number of events.
        events: i64,
        /// Their size in bytes.
        bytes: i64,
        /// The version of the first of the events, and the last version of the branch that won. The failovers between the two
        /// tell whether the events can have been acknowledged. `None` if this cluster has abandoned the events by itself.
        versions: Option<(FailoverVersion, FailoverVersion)>,
    },
    /// This cluster has decided something that the metrics of workflows count. A standby does not report it again.
    Decided {
        /// The run's namespace.
        namespace: NamespaceId,
        /// The task queue of the workflow, or of the activity if the decision is about one.
        task_queue: String,
        /// What was decided.
        milestone: Milestone,
    },
    /// The history of a run has exceeded the warning threshold.
    HistoryLimitWarning {
        /// The run.
        run: RunKey,
        /// The measure that exceeded the threshold.
        measure: Measure,
        /// Its current value.
        now: i64,
    },
    /// The payloads in the state of a run have exceeded the warning threshold.
    StateLimitWarning {
        /// The run.
        run: RunKey,
        /// Their size.
        bytes: usize,
    },
    /// A run was terminated because its history exceeded the limit, or would have.
    HistoryLimitExceeded {
        /// The run.
        run: RunKey,
        /// The measure that exceeded the limit.
        measure: Measure,
        /// The value that it had, or would have had.
        now: i64,
    },
    /// Inputs of losing branches were reapplied to the current run, where possible.
    Reapplied {
        /// The run that has the losing branches.
        from: RunKey,
        /// The workflow's current run.
        into: Option<RunId>,
        /// The number of inputs that were reapplied.
        given: usize,
        /// The number of inputs that the current run already had.
        known: usize,
        /// The number of inputs that cannot be reapplied because the workflow is closed.
        lost: usize,
    },
}

/// A step of a workflow, of one of its tasks, or of a schedule.
#[derive(Clone, Debug, PartialEq)]
pub enum Milestone {
    /// A run has closed.
    Closed {
        /// The run's workflow type.
        workflow_type: String,
        /// How the run has closed.
        status: WorkflowExecutionStatus,
    },
    /// A worker's poll has started a task.
    TaskStarted {
        /// Whether it is a workflow task or an activity.
        kind: TaskQueueType,
        /// The time since this attempt was due.
        waited: Duration,
    },
    /// An attempt of a task has timed out.
    TaskTimedOut {
        /// Whether it is a workflow task or an activity.
        kind: TaskQueueType,
        /// Which timeout has expired.
        timeout: TimeoutType,
    },
    /// A schedule has dealt with actions.
    ScheduleActed(ScheduleTally),
}

/// What has become of actions in one decision of a schedule.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ScheduleTally {
    /// Their workflow has started.
    pub started: u64,
    /// Their workflow could not be started.
    pub refused: u64,
    /// They were later than the catch-up window allows.
    pub missed: u64,
    /// The overlap policy has dropped them.
    pub skipped: u64,
    /// The buffer was full.
    pub dropped: u64,
    /// How late each automatic action has started.
    pub delays: Vec<Duration>,
}

/// One of the two measures of a history.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Measure {
    /// Bytes.
    Size,
    /// Events.
    Count,
}
