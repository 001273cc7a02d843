//! Tracks which runs wrote the events of a reset run, whose history shares a prefix with its base run.
//!
//! Each reset is recorded as a failed workflow task event that names the base run and the new run. The history itself
//! therefore shows which run wrote each event range, and when the run itself was created.

use alloc::vec::Vec;

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause,
    history::v1::{WorkflowExecutionStartedEventAttributes, WorkflowTaskFailedEventAttributes},
};

use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{EventId, RunId, TaskId},
    time::Timestamp,
    version::FailoverVersion,
    workflow::state::event_context::EventContext,
};

/// The resets on a run's current branch, oldest first. Empty for a run that was not created by a reset.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Lineage {
    resets: Vec<Reset>,
}

/// One reset.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Reset {
    /// The event that records the reset.
    pub event: EventId,
    /// Time of the event.
    pub time: Timestamp,
    /// Version of the event.
    pub version: FailoverVersion,
    /// Task id of the event. Orders runs of the same version by creation.
    pub task_id: TaskId,
    /// The run that wrote the events between the previous reset and this one. The run that was reset may merely share
    /// them.
    pub base: RunId,
    /// The run that the reset created.
    pub run: RunId,
}

impl Reset {
    /// The reset that an event records, if any.
    pub(in crate::workflow) fn from_event(
        at: EventContext,
        attributes: &WorkflowTaskFailedEventAttributes,
    ) -> Option<Self> {
        let is_reset = attributes.cause() == WorkflowTaskFailedCause::ResetWorkflow;
        let [base, run] = [&attributes.base_run_id, &attributes.new_run_id].map(|id| RunId::parse(id).ok());
        let (base, run) = (base.filter(|_| is_reset)?, run?);
        Some(Self { event: at.event, time: at.time, version: at.version, task_id: TaskId(0), base, run })
    }
}

impl Lineage {
    /// Read from storage.
    #[must_use]
    pub fn new(resets: Vec<Reset>) -> Self {
        Self { resets }
    }

    /// All resets, oldest first.
    #[must_use]
    pub fn resets(&self) -> &[Reset] {
        &self.resets
    }

    /// The reset that created `run`, if any.
    #[must_use]
    pub fn reset_that_created(&self, run: RunId) -> Option<&Reset> {
        self.resets.iter().rfind(|reset| reset.run == run)
    }

    /// The run in which an event of `run` was first written.
    #[must_use]
    pub fn original_run(&self, run: RunId, event: EventId) -> RunId {
        let next = self.resets.iter().find(|reset| event < reset.event);
        next.map_or(run, |reset| reset.base)
    }

    /// Record the event if it is a reset. `start`: the first event of the history.
    pub(in crate::workflow) fn apply(&mut self, event: &HistoryEvent, start: &WorkflowExecutionStartedEventAttributes) {
        let Some(Attributes::WorkflowTaskFailedEventAttributes(failed)) = &event.attributes else { return };
        let at = EventContext::from_event(event, EventId(event.event_id));
        if let Some(reset) = at.ok().and_then(|at| Reset::from_event(at, failed)) {
            let writer =
                self.resets.last().map(|last| last.run).or(RunId::parse(&start.original_execution_run_id).ok());
            self.resets.push(Reset { task_id: TaskId(event.task_id), base: writer.unwrap_or(reset.base), ..reset });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_range_maps_to_the_run_that_wrote_it() {
        let [first, second, third] = [1, 2, 3].map(|byte| RunId::from_bytes([byte; 16]));
        let reset = |event, base, run| Reset {
            event: EventId(event),
            time: Timestamp(event),
            version: FailoverVersion(1),
            task_id: TaskId(event),
            base,
            run,
        };
        let lineage = Lineage::new([reset(4, first, second), reset(9, second, third)].into());
        for (event, writer) in [(1, first), (3, first), (4, second), (8, second), (9, third), (20, third)] {
            assert_eq!(lineage.original_run(third, EventId(event)), writer, "event {event}");
        }
        assert_eq!(lineage.reset_that_created(third).map(|reset| reset.event), Some(EventId(9)));
        assert_eq!(Lineage::default().original_run(first, EventId(7)), first);
        assert_eq!(Lineage::default().reset_that_created(first), None);
    }
}
