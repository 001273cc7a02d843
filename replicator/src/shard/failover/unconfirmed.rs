//! The writes of one namespace that its synchronous replica has not confirmed yet.
//!
//! They are tracked by workflow, so that reading a workflow does not wait for the writes of others. A *watermark* is
//! confirmed when the replica has applied every replication task below it.

use alloc::collections::BTreeMap;

use crate::ids::{TaskId, WorkflowId};

/// The watermarks that a workflow's outputs wait for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Watermarks {
    /// Covers its events, except the start of a workflow task.
    pub(super) events: Option<TaskId>,
    /// Covers all its writes.
    pub(super) writes: Option<TaskId>,
}

/// The unconfirmed writes.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    /// Any workflow may have unconfirmed writes below this.
    floor: Option<TaskId>,
    by_workflow: BTreeMap<WorkflowId, Watermarks>,
    /// The same workflows, by [`Watermarks::writes`].
    in_order: BTreeMap<TaskId, WorkflowId>,
}

impl Unconfirmed {
    /// Treats every write below a watermark as unconfirmed.
    pub(super) fn assume_below(&mut self, watermark: TaskId) {
        let newest = self.in_order.keys().next_back().copied();
        *self = Self { floor: self.floor.max(newest).max(Some(watermark)), ..Self::default() };
    }

    /// Records a durable replication task.
    pub(super) fn add(&mut self, workflow: &WorkflowId, task: TaskId, has_events: bool) {
        let known = self.by_workflow.entry(workflow.clone()).or_default();
        let watermark = task.next().max(known.writes.unwrap_or_default());
        if let Some(before) = known.writes.replace(watermark) {
            self.in_order.remove(&before);
        }
        known.events = known.events.max(has_events.then_some(watermark));
        self.in_order.insert(watermark, workflow.clone());
        if MAX_WORKFLOWS < self.in_order.len() {
            self.assume_below(watermark);
        }
    }

    pub(super) fn of(&self, workflow: &WorkflowId) -> Watermarks {
        let Watermarks { events, writes } = self.by_workflow.get(workflow).copied().unwrap_or_default();
        Watermarks { events: events.max(self.floor), writes: writes.max(self.floor) }
    }

    /// Forgets what is confirmed.
    pub(super) fn confirm(&mut self, is_confirmed: impl Fn(TaskId) -> bool) {
        self.floor.take_if(|floor| is_confirmed(*floor));
        while let Some(first) = self.in_order.first_entry().filter(|first| is_confirmed(*first.key())) {
            self.by_workflow.remove(&first.remove());
        }
    }

    /// Whether a write is known to be unconfirmed, and not only assumed.
    pub(super) fn has_writes(&self) -> bool {
        !self.in_order.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.floor.is_none() && !self.has_writes()
    }
}

/// Timers keep writing while the replica is missing. Beyond this many workflows, all wait for the newest write.
const MAX_WORKFLOWS: usize = 4_096;

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_workflow_waits_for_its_own_writes_only() {
        let (mut unconfirmed, [one, other]) = (Unconfirmed::default(), ["one", "other"].map(WorkflowId::from));
        unconfirmed.add(&one, TaskId(3), true);
        unconfirmed.add(&one, TaskId(7), false);
        assert_eq!(unconfirmed.of(&one), Watermarks { events: Some(TaskId(4)), writes: Some(TaskId(8)) });
        assert_eq!(unconfirmed.of(&other), Watermarks::default());
        unconfirmed.confirm(|watermark| watermark.0 <= 7);
        assert!(unconfirmed.has_writes());
        unconfirmed.confirm(|watermark| watermark.0 <= 8);
        assert!(unconfirmed.is_empty() && unconfirmed.by_workflow.is_empty());
    }

    #[test]
    fn beyond_the_bound_no_write_is_forgotten() {
        let mut unconfirmed = Unconfirmed::default();
        (0..5_000).for_each(|id| unconfirmed.add(&id.to_string().as_str().into(), TaskId(id), true));
        assert!(unconfirmed.by_workflow.len() <= MAX_WORKFLOWS);
        assert!((0..5_000).all(|id| Some(TaskId(id)) < unconfirmed.of(&id.to_string().as_str().into()).events));
    }
}
