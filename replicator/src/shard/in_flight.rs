//! A write in flight, and the effects that depend on its outcome.

use alloc::vec::Vec;

use super::{
    receiver::RecordedGaps,
    work::{RejectedTask, Work},
};
use crate::{
    ids::{NamespaceId, RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, StreamKey},
    stream::resync::RemovalCursor,
    task::{Category, HistoryTask, TaskKey},
};

/// A write in flight.
#[derive(Debug, Default)]
pub(super) struct InFlightWrite {
    /// The slot that waits for the write, if it is a workflow's.
    pub(super) workflow: Option<WorkflowKey>,
    /// A lower bound on the task ids that the write allocates.
    pub(super) min_task_id: TaskId,
    /// Tasks that enter the queues once the write is durable.
    pub(super) tasks: Vec<HistoryTask>,
    /// Whether the namespace or the run was active elsewhere at decision time, so that the tasks were not dispatched.
    pub(super) is_undispatched: bool,
    /// Tasks that the write removes from the queues.
    pub(super) completed: Vec<(Category, TaskKey)>,
    /// Replication tasks that the write adds.
    pub(super) replication_tasks: Vec<BacklogTask>,
    /// Peers' tasks that the write applies.
    pub(super) applied: Vec<(StreamKey, TaskId)>,
    /// The work to decide again if the write fails. Requests are not included: they get an error reply.
    pub(super) work_to_retry: Vec<Work>,
    /// Runs for which the write adds the tasks of a peer's resync.
    pub(super) resynced_runs: Vec<(StreamKey, RunKey)>,
    /// Set if the write includes the shard record.
    pub(super) record_gaps: Option<RecordedGaps>,
    /// A peer's task that the write quarantines.
    pub(super) quarantined: Option<RejectedTask>,
    /// The stream to which the write replicates removed runs, and the last of those runs.
    pub(super) last_removal: Option<(StreamKey, RemovalCursor)>,
    /// The pauses that the write proves drained, by proving that this host still owns the shard.
    pub(super) drained: Vec<PauseId>,
}

impl InFlightWrite {
    /// A write that allocates no replication task ids, and so does not hold back the replication queue.
    pub(super) fn without_task_ids() -> Self {
        Self { min_task_id: TaskId(i64::MAX), ..Self::default() }
    }
}

/// Identifies one pause of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct PauseId {
    pub(super) namespace: NamespaceId,
    /// The number of the pause within the shard.
    pub(super) number: u64,
}
