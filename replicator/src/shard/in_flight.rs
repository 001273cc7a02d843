//! A write under way, and what follows from its outcome.

use alloc::vec::Vec;

use super::work::{Refused, Work};
use crate::{
    ids::{NamespaceId, RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, StreamKey},
    stream::seeds::Place,
    task::{Category, HistoryTask, TaskKey},
};

/// A write under way.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The slot that waits for it, if it is about a workflow.
    pub(super) workflow: Option<WorkflowKey>,
    /// No id that it draws is lower.
    pub(super) lowest: TaskId,
    /// Tasks that are in the queues once it is durable.
    pub(super) tasks: Vec<HistoryTask>,
    /// Whether the namespace was active elsewhere when it was decided, so that its tasks were not offered to workers.
    pub(super) is_unoffered: bool,
    /// Tasks that leave the queues with it.
    pub(super) completed: Vec<(Category, TaskKey)>,
    /// Replication tasks that it adds.
    pub(super) rows: Vec<BacklogTask>,
    /// Peers' tasks that it applies.
    pub(super) applied: Vec<(StreamKey, TaskId)>,
    /// What was decided, to be decided again if the write fails. Requests are not among it: they are answered.
    pub(super) works: Vec<Work>,
    /// Runs that it writes for a peer's full resend.
    pub(super) seeded: Vec<(StreamKey, RunKey)>,
    /// With the shard's own record: watermarks of peers that have gaps. They count when the record is durable.
    pub(super) record: Option<Vec<(StreamKey, TaskId)>>,
    /// A peer's task that it puts into quarantine.
    pub(super) refused: Option<Refused>,
    /// The removed runs that it reports to a peer, up to this one.
    pub(super) removed: Option<(StreamKey, Place)>,
    /// Namespaces of which it proves that the new side has everything, because the shard is still ours.
    pub(super) drained: Vec<Drain>,
}

impl InFlight {
    /// A write that draws no ids of replication tasks, and holds none back.
    pub(super) fn without_ids() -> Self {
        Self { lowest: TaskId(i64::MAX), ..Self::default() }
    }
}

/// One pause of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Drain {
    pub(super) namespace: NamespaceId,
    /// The number of the pause among those of the shard.
    pub(super) pause: u64,
}
