//! How far each namespace of a stream has got, ahead of the stream's watermark.
//!
//! The watermark waits for the tasks of every namespace, so one namespace's backlog would delay the confirmations of all others.
//! But a source sends the tasks of one namespace in order. So the target also acknowledges a *position* for each namespace, and the
//! source keeps the tasks that no position has passed.
//!
//! ```text
//!   queue      a1 a2 b3 a4 b5       a is large, and only a1 has been sent
//!   target     a1 b3 b5             the watermark is 2, and the position of b is 6
//! ```

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use proto::meridian::replication::v1::LanePosition;

use crate::ids::{NamespaceId, TaskId};

/// The target's side.
#[derive(Debug, Default)]
pub(super) struct Received(BTreeMap<NamespaceId, ReceivedLane>);

#[derive(Debug, Default)]
struct ReceivedLane {
    /// The stream has carried every task of the namespace below this id.
    below: TaskId,
    /// The position that was last acknowledged.
    acknowledged: TaskId,
    /// The source waits for the acknowledgement of the tasks below this id.
    awaited_below: TaskId,
}

impl Received {
    pub(super) fn on_task(&mut self, namespace: NamespaceId, task: TaskId) {
        let lane = self.0.entry(namespace).or_default();
        lane.below = lane.below.max(task.next());
    }

    /// Records that the source waits for all that it has sent.
    pub(super) fn on_awaited(&mut self) {
        self.0.values_mut().for_each(|lane| lane.awaited_below = lane.below);
    }

    /// The id below which the stream has carried every task of a namespace, if that is above the watermark.
    pub(super) fn below(&self, namespace: NamespaceId) -> TaskId {
        self.0.get(&namespace).map_or(TaskId(0), |lane| lane.below)
    }

    /// Whether the source waits for a task that has been finished and is not acknowledged yet.
    pub(super) fn is_awaited(&self, namespace: NamespaceId, task: TaskId) -> bool {
        self.0.get(&namespace).is_some_and(|lane| task < lane.awaited_below)
    }

    /// The positions that have advanced, and are above the watermark. `first_pending`: a namespace's first unfinished task.
    pub(super) fn take_advanced(
        &mut self,
        watermark: TaskId,
        first_pending: impl Fn(NamespaceId) -> Option<TaskId>,
    ) -> Vec<LanePosition> {
        self.0.retain(|_, lane| watermark < lane.below);
        let advanced = self.0.iter_mut().filter_map(|(namespace, lane)| {
            let position = first_pending(*namespace).map_or(lane.below, |first| first.min(lane.below));
            let is_new = watermark.max(lane.acknowledged) < position;
            lane.acknowledged = lane.acknowledged.max(position);
            let namespace_id = bytes::Bytes::copy_from_slice(namespace.as_bytes());
            is_new.then_some(LanePosition { namespace_id, below_task_id: position.0 })
        });
        advanced.collect()
    }
}

/// The source's side: the tasks of each namespace that were sent and are not finished.
#[derive(Debug, Default)]
pub(super) struct Unfinished(BTreeMap<NamespaceId, UnfinishedLane>);

#[derive(Debug, Default)]
struct UnfinishedLane {
    /// Oldest first, with their sizes in bytes.
    tasks: VecDeque<(TaskId, usize)>,
    bytes: usize,
}

impl Unfinished {
    pub(super) fn on_sent(&mut self, namespace: NamespaceId, task: TaskId, bytes: usize) {
        let lane = self.0.entry(namespace).or_default();
        lane.tasks.push_back((task, bytes));
        lane.bytes += bytes;
    }

    pub(super) fn first(&self, namespace: NamespaceId) -> Option<TaskId> {
        Some(self.0.get(&namespace)?.tasks.front()?.0)
    }

    pub(super) fn bytes(&self, namespace: NamespaceId) -> usize {
        self.0.get(&namespace).map_or(0, |lane| lane.bytes)
    }

    /// Handles a position. Returns the tasks that it has passed.
    pub(super) fn on_position(&mut self, namespace: NamespaceId, below: TaskId) -> Vec<TaskId> {
        self.0
            .get_mut(&namespace)
            .map(|lane| core::iter::from_fn(|| lane.pop_below(below)).collect())
            .unwrap_or_default()
    }

    pub(super) fn on_watermark(&mut self, below: TaskId) {
        self.0.retain(|_, lane| {
            while lane.pop_below(below).is_some() {}
            !lane.tasks.is_empty()
        });
    }
}

impl UnfinishedLane {
    fn pop_below(&mut self, below: TaskId) -> Option<TaskId> {
        let (task, bytes) = *self.tasks.front().filter(|(task, _)| *task < below)?;
        self.tasks.pop_front();
        self.bytes -= bytes;
        Some(task)
    }
}
