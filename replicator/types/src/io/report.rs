//! What a shard reports of itself.

use alloc::string::String;

use super::CommitOutcome;
use crate::{
    ids::{ClusterId, NamespaceId, RangeId, RunId, RunKey, TaskId, WorkflowKey},
    time::Timestamp,
    version::{FailoverVersion, VersionHistory},
};

/// Happenings that operators count or read. None of them needs an answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// The shard decides from now on.
    Ready {
        /// Its range.
        range: RangeId,
        /// Tasks that its queues hold.
        tasks: usize,
    },
    /// Another host took the shard, or the outcome of a write is unknown. The shard is being acquired again.
    OwnershipLost {
        /// What showed it.
        outcome: CommitOutcome,
    },
    /// A run was not stored as this shard thought. It is read again.
    ConditionFailed {
        /// The workflow.
        workflow: Option<WorkflowKey>,
    },
    /// A namespace is active here from now on.
    Promoted {
        /// The namespace.
        namespace: NamespaceId,
        /// Its version.
        version: FailoverVersion,
        /// Streams on which the old active cluster had not yet said that it writes no more.
        unheard: usize,
    },
    /// A peer's task is durable here.
    Applied {
        /// The peer.
        from: ClusterId,
        /// When it wrote the task.
        written: Timestamp,
    },
    /// A peer's state after the same events differs from ours.
    DigestDiffers {
        /// The run.
        run: RunKey,
        /// The peer.
        from: ClusterId,
    },
    /// A peer's task cannot be applied. It is in quarantine, and later tasks of its run wait behind it.
    Refused {
        /// The peer.
        from: ClusterId,
        /// The task.
        task: TaskId,
        /// The run, if the task names one.
        run: Option<RunKey>,
        /// Why.
        reason: String,
    },
    /// A task left quarantine: it was applied after all, or an operator skipped it.
    Released {
        /// The peer.
        from: ClusterId,
        /// The task.
        task: TaskId,
        /// Its run.
        run: RunKey,
    },
    /// A peer has deleted tasks that it had not sent. It is asked for a full resend.
    Gap {
        /// The peer.
        from: ClusterId,
        /// Whether this shard has never acknowledged a task of the peer, as when one of the two was just added.
        is_new: bool,
    },
    /// A peer was disconnected for longer than tasks are kept for it. It is told so, and will ask for a full resend.
    GapTold {
        /// The peer.
        to: ClusterId,
        /// Whether the peer has never acknowledged anything, as when it was just added.
        is_new: bool,
    },
    /// A peer sends tasks of a namespace whose record does not arrive. The tasks are dropped. Once the namespace is
    /// known, a full resend of it is asked for.
    Forsaken {
        /// The namespace.
        namespace: NamespaceId,
        /// The peer.
        from: ClusterId,
    },
    /// The store was restored from a backup. Every cluster is asked for a full resend.
    Restored {
        /// So many namespaces wait for that.
        namespaces: usize,
    },
    /// The other clusters have sent all that they have of a namespace after the store was restored.
    Recovered {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// A run cannot be read, and so is missing from the full resend to a peer.
    Untold {
        /// The run.
        run: RunKey,
        /// The peer.
        to: ClusterId,
        /// Why.
        reason: String,
    },
    /// Two branches of a run were written in two clusters, and the current one gave way to that of the higher version.
    Conflict {
        /// The run.
        run: RunKey,
        /// The branch that is current.
        won: VersionHistory,
        /// The branch that was.
        lost: VersionHistory,
    },
    /// Events of a run were found to be on a branch that is not current.
    Lost {
        /// The run.
        run: RunKey,
        /// How many.
        events: i64,
        /// Their bytes.
        bytes: i64,
    },
    /// The history of a run has grown beyond the size of which operators are warned.
    Grown {
        /// The run.
        run: RunKey,
        /// By which measure.
        measure: Measure,
        /// What there is of it.
        now: i64,
    },
    /// A run was terminated because its history was too large, or would have become so.
    Outgrown {
        /// The run.
        run: RunKey,
        /// By which measure.
        measure: Measure,
        /// What there was of it, or would have been.
        now: i64,
    },
    /// Inputs of losing branches were applied to the current run, where possible.
    Reapplied {
        /// The run whose branches they are on.
        from: RunKey,
        /// The workflow's current run.
        into: Option<RunId>,
        /// Inputs that were applied.
        given: usize,
        /// Inputs that it had already.
        known: usize,
        /// Inputs that cannot be applied any more, because the workflow is over.
        lost: usize,
    },
}

/// One of the two measures of a history.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Measure {
    /// Bytes.
    Size,
    /// Events.
    Count,
}
