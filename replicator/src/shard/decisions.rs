//! What a turn works on, and the decisions that it returns to the shard.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use super::{
    erasure::RemovalReason,
    work::{InboundTask, Work},
};
use crate::{
    history::LoadedRanges,
    ids::{RunId, RunKey, TaskId},
    io::{BacklogTask, CallId, Dispatch, OutboundId, Output, Reply, Report, RequestId, StreamKey},
    task::{Category, ExpiredBranch, Removal, TaskKey},
    version::{Gap, VersionHistoryItem},
    workflow::transaction::{draft::Run, postponed::Postponed},
};

/// The loaded state of a workflow, which its slot lends to a turn.
pub(super) struct WorkingSet {
    pub(super) runs: BTreeMap<RunId, Box<Run>>,
    pub(super) current: Option<RunId>,
    /// Runs that were looked up and do not exist.
    pub(super) absent: BTreeSet<RunId>,
    /// The event ranges that were read for the next work item.
    pub(super) loaded_ranges: LoadedRanges,
    /// The scans that were made for it.
    pub(super) scans: crate::workflow::resets::scan::Scans,
    /// For each run, the gap of the last completed fetch.
    pub(super) fetched: BTreeMap<RunId, Gap>,
}

/// What a turn produces besides the draft.
#[derive(Default)]
pub(super) struct Decisions {
    /// Replies to the requests that were decided.
    pub(super) replies: Vec<(RequestId, Reply)>,
    /// Tasks to dispatch to matching.
    pub(super) dispatches: Vec<Dispatch>,
    /// Peers' tasks that were applied or needed no change. They are acknowledged afterwards.
    pub(super) applied: Vec<(StreamKey, TaskId)>,
    /// Callers' tasks that were applied or needed no change.
    pub(super) requested: Vec<(RequestId, Box<InboundTask>)>,
    /// Reports for operators.
    pub(super) reports: Vec<Report>,
    /// The work to decide again if the write fails. Requests are not included.
    pub(super) work_to_retry: Vec<Work>,
    /// Timers that fired. They are removed from their queue in the same transaction as their effects.
    pub(super) fired_timers: Vec<TaskKey>,
    /// Runs to be removed.
    pub(super) deletions: Vec<Deletion>,
    /// Peers' branches that cannot be merged with this cluster's, because one of the two was removed.
    pub(super) expired_branches: Vec<(RunId, ExpiredBranch)>,
    /// Tasks that leave quarantine.
    pub(super) released: Vec<TaskKey>,
    /// Peers' tasks whose run has quarantined tasks. They are quarantined, too.
    pub(super) to_quarantine: Vec<InboundTask>,
    /// Replication tasks that resend events, with those events.
    pub(super) resync_tasks: Vec<BacklogTask>,
    /// Runs whose resync tasks this turn writes, or that need none.
    pub(super) resynced_runs: Vec<(StreamKey, RunKey)>,
    /// Calls of the workflow's runs that have completed.
    pub(super) completed_calls: Vec<CallId>,
    /// Requests to Nexus handlers and callback receivers that have completed.
    pub(super) completed_deliveries: Vec<OutboundId>,
    /// New outbound calls and requests of both kinds.
    pub(super) outbound: Vec<Output>,
    /// Whether one waits for it; `None` if none was decided.
    pub(super) awaits_writer: Option<bool>,
    /// Why the turn stopped early, if it did.
    pub(super) stop: Option<StopReason>,
}

/// Why a turn stops early.
pub(super) enum StopReason {
    /// The work is decided again after a read, or after the write of this turn.
    Postponed(Work, Postponed),
    /// The missing events between the two ends of the gap must be fetched first.
    MissingEvents(Box<InboundTask>, Gap),
    /// Another run of the workflow must be fetched first, from the start or following this event.
    MissingRunEnd(Box<InboundTask>, RunId, Option<VersionHistoryItem>),
    /// A peer's task left the draft inconsistent. All other work is decided again without it.
    Rejected(Box<InboundTask>, String),
}

/// A run that is to be removed.
pub(super) struct Deletion {
    pub(super) run: RunId,
    /// The task that triggered the removal and completes with it, unless the run tracks that task itself.
    pub(super) completed_task: Option<(Category, TaskKey)>,
    /// The removal to record; `None` derives it from the run's current state.
    pub(super) removal: Option<Removal>,
    /// Why the run is removed.
    pub(super) reason: RemovalReason,
}
