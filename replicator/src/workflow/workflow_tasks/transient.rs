//! Transient workflow tasks, whose events are written only when their outcome is recorded.

use super::workflow_task::WorkflowTask;
use crate::{
    history::event::Attributes,
    workflow::{request::view, transaction::draft::Transition},
};

/// Write the events of a task that has none yet, because its outcome has to be recorded.
pub(in crate::workflow) fn record_transient(transition: &mut Transition<'_>, task: &WorkflowTask) {
    if !task.is_transient() {
        return;
    }
    let scheduled = view::scheduled_attributes(&transition.run.state, task);
    transition.record_at(task.scheduled_time, Attributes::WorkflowTaskScheduledEventAttributes(scheduled));
    if let Some(start) = &task.started {
        let started = view::started_attributes(task, start);
        transition.record_at(start.time, Attributes::WorkflowTaskStartedEventAttributes(started));
    }
}
