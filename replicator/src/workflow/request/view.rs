//! The view of a run that readers of its history need.

use alloc::{boxed::Box, vec, vec::Vec};

use proto::temporal::api::{
    enums::v1::TaskQueueKind,
    history::v1::{WorkflowTaskScheduledEventAttributes, WorkflowTaskStartedEventAttributes},
    taskqueue::v1::TaskQueue,
};

use super::find;
use crate::{
    history::event::{Attributes, EventType, HistoryEvent},
    ids::EventId,
    io::{Call, Failure, Request, Response, RunView},
    time::{Timestamp, proto_duration},
    workflow::{
        MutableState,
        api_values::normal_queue,
        transaction::draft::Draft,
        workflow_tasks::workflow_task::{WorkflowTask, WorkflowTaskStart},
    },
};

pub(super) fn handle(draft: &Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let run = if request.call == Call::UnconfirmedView {
        find::stored_run(draft, request)
    } else {
        find::run(draft, request)
    }?;
    Ok(Response::View(Box::new(view(&draft.runs[&run].state))))
}

/// Build the view of a run.
#[must_use]
pub fn view(state: &MutableState) -> RunView {
    let next_event_id = state.next_event_id();
    RunView {
        run: state.run.clone(),
        first_run: state.execution.start.first_run,
        start_request_id: state.execution.start.request_id.clone(),
        reset_request_id: state.reset_request_id.clone(),
        chain_record: state.chain.encode(),
        is_open: state.is_open(),
        status: state.execution.status().into(),
        histories: state.histories.clone(),
        next_event_id,
        // The batch of a closing event that is not written yet starts here at the earliest.
        last_batch: state.execution.close().map_or(next_event_id, |close| close.batch),
        transient: transient_events(state),
        serialization_context: state
            .execution
            .start
            .attributes
            .propagated_nexus_serialization_context
            .clone()
            .map(Box::new),
    }
}

/// The events that a transient task would have had: scheduled and, if it has started, started.
fn transient_events(state: &MutableState) -> Vec<HistoryEvent> {
    let Some(task) = state.workflow_task.pending.as_ref().filter(|task| task.is_transient()) else { return vec![] };
    // Events written after the task was scheduled have taken its event id. It will be rescheduled.
    if task.scheduled != state.next_event_id() {
        return vec![];
    }
    let event = |id: EventId, time: Timestamp, kind: EventType, attributes| HistoryEvent {
        event_id: id.0,
        event_time: Some(time.into()),
        event_type: kind.into(),
        version: task.version.0,
        attributes: Some(attributes),
        ..HistoryEvent::default()
    };
    let scheduled = Attributes::WorkflowTaskScheduledEventAttributes(scheduled_attributes(state, task));
    let mut events = vec![event(task.scheduled, task.scheduled_time, EventType::WorkflowTaskScheduled, scheduled)];
    if let Some(start) = &task.started {
        let started = started_attributes(task, start);
        let started = Attributes::WorkflowTaskStartedEventAttributes(started);
        events.push(event(start.event, start.time, EventType::WorkflowTaskStarted, started));
    }
    events
}

/// The attributes that the scheduled event of a transient task would have.
pub(in crate::workflow) fn scheduled_attributes(
    state: &MutableState,
    task: &WorkflowTask,
) -> WorkflowTaskScheduledEventAttributes {
    let normal = normal_queue(state.execution.start.task_queue());
    let task_queue = match state.local.sticky.as_ref().filter(|_| task.sticky) {
        Some(sticky) => {
            TaskQueue { name: sticky.task_queue.clone(), kind: TaskQueueKind::Sticky.into(), normal_name: normal.name }
        }
        None => normal,
    };
    WorkflowTaskScheduledEventAttributes {
        task_queue: Some(task_queue),
        start_to_close_timeout: Some(proto_duration(task.timeout)),
        attempt: task.attempt,
    }
}

/// The attributes that the started event of a transient task would have.
pub(in crate::workflow) fn started_attributes(
    task: &WorkflowTask,
    start: &WorkflowTaskStart,
) -> WorkflowTaskStartedEventAttributes {
    WorkflowTaskStartedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        identity: start.identity.clone(),
        request_id: start.request_id.clone(),
        suggest_continue_as_new: start.suggest_continue_as_new,
        suggest_continue_as_new_reasons: start.reasons.clone(),
        history_size_bytes: start.history_size,
        target_worker_deployment_version_changed: start.is_outdated,
        ..WorkflowTaskStartedEventAttributes::default()
    }
}
