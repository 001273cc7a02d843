//! Workflow task failures and timeouts, and scheduling the next attempt.
//!
//! Only the first of consecutive failures is written. A transient attempt that fails is replaced by the next one.

use proto::{
    meridian::persistence::v1::run::ReportedProblem,
    temporal::api::{
        enums::v1::{TimeoutType, WorkflowTaskFailedCause},
        failure::v1::Failure,
        history::v1::{WorkflowTaskFailedEventAttributes, WorkflowTaskTimedOutEventAttributes},
    },
};

use super::{problems, speculative, workflow_task::WorkflowTask};
use crate::{history::event::Attributes, ids::EventId, workflow::transaction::draft::Transition};

/// Record that the started workflow task failed, and schedule the next one.
pub(in crate::workflow) fn fail(
    transition: &mut Transition<'_>,
    cause: WorkflowTaskFailedCause,
    failure: Option<Failure>,
    identity: &str,
) {
    end_started(transition, cause, failure, identity);
    problems::count(transition, ReportedProblem::WorkflowTaskFailedCause(cause.into()));
    schedule_next(transition);
}

/// Record that the pending workflow task timed out, and schedule the next one.
pub(in crate::workflow) fn time_out(transition: &mut Transition<'_>, kind: TimeoutType) {
    transition.note_workflow_task_timeout(kind);
    speculative::record(transition, "");
    let task = pending(transition).clone();
    if task.is_transient() {
        next_transient(transition);
    } else {
        let attributes = WorkflowTaskTimedOutEventAttributes {
            scheduled_event_id: task.scheduled.0,
            started_event_id: task.started.map_or(EventId::NONE, |start| start.event).0,
            timeout_type: kind.into(),
        };
        transition.record(Attributes::WorkflowTaskTimedOutEventAttributes(attributes));
    }
    // A task that its sticky worker has not taken in time says nothing about the workflow.
    if kind != TimeoutType::ScheduleToStart {
        problems::count(transition, ReportedProblem::WorkflowTaskTimeoutType(kind.into()));
    }
    transition.clear_sticky();
    schedule_next(transition);
}

/// End the workflow task if one is started, without scheduling another.
pub(in crate::workflow) fn end_started(
    transition: &mut Transition<'_>,
    cause: WorkflowTaskFailedCause,
    failure: Option<Failure>,
    identity: &str,
) {
    if transition.run.state.workflow_task.pending.as_ref().is_none_or(|task| task.started.is_none()) {
        return;
    }
    speculative::record(transition, identity);
    let task = pending(transition);
    let Some(start) = &task.started else { return };
    if task.is_transient() {
        next_transient(transition);
    } else {
        let attributes = WorkflowTaskFailedEventAttributes {
            scheduled_event_id: task.scheduled.0,
            started_event_id: start.event.0,
            cause: cause.into(),
            failure,
            identity: identity.into(),
            ..WorkflowTaskFailedEventAttributes::default()
        };
        transition.record(Attributes::WorkflowTaskFailedEventAttributes(attributes));
    }
    transition.clear_sticky();
}

/// Drop the transient task, to be replaced by one with events, because the history has changed since it was scheduled.
pub(in crate::workflow) fn forget_transient(transition: &mut Transition<'_>) {
    if transition.run.state.workflow_task.pending.as_ref().is_some_and(WorkflowTask::is_transient) {
        transition.run.state.workflow_task.forget_streak();
        transition.run.changes.note_update();
    }
}

/// Flush the events that were buffered during the task, and schedule the next task.
pub(in crate::workflow) fn schedule_next(transition: &mut Transition<'_>) {
    // Queries and updates that this task carried go with the next one.
    for query in transition.run.queries.values_mut() {
        query.sent_with = None;
    }
    transition.run.updates.sent.clear();
    // Inputs are refused for one task only. Otherwise a run whose tasks keep failing would take none.
    transition.run.updates.is_closing = false;
    if transition.flush_buffered() {
        forget_transient(transition);
    }
    transition.schedule_workflow_task();
}

/// The transient attempt has ended. Schedule the next one, with the id that its scheduled event would have.
fn next_transient(transition: &mut Transition<'_>) {
    let state = &mut transition.run.state;
    let last_event = state.next_event_id().previous();
    let base = state.execution.start.task_timeout();
    state.workflow_task.schedule_transient(last_event, transition.now, transition.version, base);
    transition.run.changes.note_update();
}

fn pending<'a>(transition: &'a Transition<'_>) -> &'a WorkflowTask {
    transition.run.state.workflow_task.pending.as_ref().expect("a workflow task is pending")
}
