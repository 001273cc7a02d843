//! Each command of a completion becomes the event that an SDK expects when it replays.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::{Command, ScheduleActivityTaskCommandAttributes, command::Attributes as C},
    enums::v1::CommandType as Type,
    history::v1::{ActivityTaskScheduledEventAttributes, history_event::Attributes as E},
};
use replicator::{time::duration, workflow::MutableState};

use crate::checkers::verdict::Verdict;

/// `current`: the workflow's run after the completion.
pub(super) fn check(command: &Command, event: &E, current: Option<&MutableState>) -> Verdict {
    let start = &current.ok_or("the workflow has no run")?.execution.start.attributes;
    let is_alike = match (command.attributes.as_ref().ok_or("a command is empty")?, event) {
        (C::ScheduleActivityTaskCommandAttributes(c), E::ActivityTaskScheduledEventAttributes(e)) => {
            is_activity(c, e, duration(start.workflow_run_timeout.as_ref()))
        }
        (C::RequestCancelActivityTaskCommandAttributes(c), E::ActivityTaskCancelRequestedEventAttributes(e)) => {
            c.scheduled_event_id == e.scheduled_event_id
        }
        (C::StartTimerCommandAttributes(c), E::TimerStartedEventAttributes(e)) => {
            (&c.timer_id, &c.start_to_fire_timeout) == (&e.timer_id, &e.start_to_fire_timeout)
        }
        (C::CancelTimerCommandAttributes(c), E::TimerCanceledEventAttributes(e)) => c.timer_id == e.timer_id,
        (C::RecordMarkerCommandAttributes(c), E::MarkerRecordedEventAttributes(e)) => c.marker_name == e.marker_name,
        (C::ModifyWorkflowPropertiesCommandAttributes(c), E::WorkflowPropertiesModifiedEventAttributes(e)) => {
            c.upserted_memo == e.upserted_memo
        }
        (C::CompleteWorkflowExecutionCommandAttributes(c), E::WorkflowExecutionCompletedEventAttributes(e)) => {
            c.result == e.result
        }
        (C::FailWorkflowExecutionCommandAttributes(c), E::WorkflowExecutionFailedEventAttributes(e)) => {
            c.failure == e.failure
        }
        (C::RequestCancelNexusOperationCommandAttributes(c), E::NexusOperationCancelRequestedEventAttributes(e)) => {
            c.scheduled_event_id == e.scheduled_event_id
        }
        (
            C::SignalExternalWorkflowExecutionCommandAttributes(c),
            E::SignalExternalWorkflowExecutionInitiatedEventAttributes(e),
        ) => c.signal_name == e.signal_name,
        (
            C::RequestCancelExternalWorkflowExecutionCommandAttributes(c),
            E::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(e),
        ) => (&c.reason, &c.child_workflow_only) == (&e.reason, &e.child_workflow_only),
        (C::ScheduleNexusOperationCommandAttributes(c), E::NexusOperationScheduledEventAttributes(e)) => {
            (&c.endpoint, &c.service, &c.operation) == (&e.endpoint, &e.service, &e.operation)
        }
        (
            C::StartChildWorkflowExecutionCommandAttributes(c),
            E::StartChildWorkflowExecutionInitiatedEventAttributes(e),
        ) => {
            (&c.workflow_id, &c.workflow_type, &c.input, &c.memo, &c.retry_policy)
                == (&e.workflow_id, &e.workflow_type, &e.input, &e.memo, &e.retry_policy)
                && e.parent_close_policy == c.parent_close_policy.max(1)
        }
        (
            C::ContinueAsNewWorkflowExecutionCommandAttributes(c),
            E::WorkflowExecutionContinuedAsNewEventAttributes(e),
        ) => {
            (&c.input, &c.memo, &c.workflow_type) == (&e.input, &e.memo, &e.workflow_type)
                && (&e.input, &e.memo, &e.task_queue) == (&start.input, &start.memo, &start.task_queue)
                && (e.workflow_run_timeout, e.workflow_task_timeout)
                    == (start.workflow_run_timeout, start.workflow_task_timeout)
        }
        (
            C::UpsertWorkflowSearchAttributesCommandAttributes(_),
            E::UpsertWorkflowSearchAttributesEventAttributes(_),
        )
        | (C::CancelWorkflowExecutionCommandAttributes(_), E::WorkflowExecutionCanceledEventAttributes(_))
        | (
            C::ProtocolMessageCommandAttributes(_),
            E::WorkflowExecutionUpdateAcceptedEventAttributes(_)
            | E::WorkflowExecutionUpdateCompletedEventAttributes(_),
        ) => true,
        _ => false,
    };
    if is_alike { Ok(()) } else { Err(format!("{command:?} became {event:?}")) }
}

/// No timeout of an activity is longer than the one around it, and a retry policy has defaults.
fn is_activity(
    wanted: &ScheduleActivityTaskCommandAttributes,
    has: &ActivityTaskScheduledEventAttributes,
    run: Duration,
) -> bool {
    let within = |own: Option<_>, outer: Duration| {
        [duration(own.as_ref()), outer].into_iter().filter(|time| !time.is_zero()).min().unwrap_or_default()
    };
    let whole = within(wanted.schedule_to_close_timeout, run);
    let attempt = within(wanted.start_to_close_timeout, whole);
    let times = [
        has.schedule_to_close_timeout,
        has.schedule_to_start_timeout,
        has.start_to_close_timeout,
        has.heartbeat_timeout,
    ];
    let mut policy = wanted.retry_policy.clone().unwrap_or_default();
    if policy.initial_interval.is_none() {
        policy.initial_interval.get_or_insert_default().seconds = 1;
        policy.maximum_interval.get_or_insert_default().seconds = 100;
        policy.backoff_coefficient = 2.0;
    }
    times.map(|time| duration(time.as_ref()))
        == [whole, within(wanted.schedule_to_start_timeout, whole), attempt, within(wanted.heartbeat_timeout, attempt)]
        && (&has.activity_id, &has.activity_type, &has.input)
            == (&wanted.activity_id, &wanted.activity_type, &wanted.input)
        && has.retry_policy == Some(policy)
}

pub(super) fn closes(command: &Command) -> bool {
    matches!(
        command.command_type(),
        Type::CompleteWorkflowExecution
            | Type::FailWorkflowExecution
            | Type::CancelWorkflowExecution
            | Type::ContinueAsNewWorkflowExecution
    )
}

/// Whether it depends on other clusters or namespaces that a command is allowed.
pub(super) fn needs_others(command: &Command) -> bool {
    matches!(
        command.command_type(),
        Type::StartChildWorkflowExecution
            | Type::SignalExternalWorkflowExecution
            | Type::RequestCancelExternalWorkflowExecution
            | Type::ScheduleNexusOperation
            | Type::ProtocolMessage
    )
}
