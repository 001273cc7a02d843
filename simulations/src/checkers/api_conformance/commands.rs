//! Each command of a completion becomes the event that an SDK expects on replay.
#![allow(deprecated, reason = "workers may still send `inherit_build_id`")]

use std::time::Duration;

use proto::temporal::api::{
    command::v1::{Command, ContinueAsNewWorkflowExecutionCommandAttributes, command::Attributes as C},
    common::v1::RetryPolicy,
    enums::v1::CommandType as Type,
    history::v1::{ActivityTaskScheduledEventAttributes, history_event::Attributes as E},
    workflow::v1::versioning_override::Override,
};
use replicator::{routing::Affinity, workflow::MutableState};

use crate::checkers::{
    defaults::{self, capped, duration_or_zero},
    verdict::Verdict,
};

/// `run`: the run after the completion. `current`: the workflow's current run at that time.
pub(super) fn check(command: &Command, event: &E, run: &MutableState, current: Option<&MutableState>) -> Verdict {
    let (start, current) = (&run.execution.start, current.ok_or("the workflow has no run")?);
    let run_timeout = duration_or_zero(start.attributes.workflow_run_timeout);
    let is_match = match (command.attributes.as_ref().ok_or("a command is empty")?, event) {
        (C::ScheduleActivityTaskCommandAttributes(c), E::ActivityTaskScheduledEventAttributes(e)) => {
            let times = [
                c.schedule_to_close_timeout,
                c.start_to_close_timeout,
                c.schedule_to_start_timeout,
                c.heartbeat_timeout,
            ];
            has_options(e, times, c.retry_policy.as_ref(), run_timeout)
                && (&e.activity_id, &e.activity_type, &e.input) == (&c.activity_id, &c.activity_type, &c.input)
        }
        (C::RequestCancelActivityTaskCommandAttributes(c), E::ActivityTaskCancelRequestedEventAttributes(e)) => {
            c.scheduled_event_id == e.scheduled_event_id
        }
        (C::StartTimerCommandAttributes(c), E::TimerStartedEventAttributes(e)) => {
            (&c.timer_id, duration_or_zero(c.start_to_fire_timeout))
                == (&e.timer_id, duration_or_zero(e.start_to_fire_timeout))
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
            let whole = capped(duration_or_zero(c.schedule_to_close_timeout), run_timeout);
            let part = |time| if whole.is_zero() { duration_or_zero(time) } else { duration_or_zero(time).min(whole) };
            (&c.endpoint, &c.service, &c.operation) == (&e.endpoint, &e.service, &e.operation)
                && [e.schedule_to_close_timeout, e.schedule_to_start_timeout, e.start_to_close_timeout]
                    .map(duration_or_zero)
                    == [whole, part(c.schedule_to_start_timeout), part(c.start_to_close_timeout)]
        }
        (
            C::StartChildWorkflowExecutionCommandAttributes(c),
            E::StartChildWorkflowExecutionInitiatedEventAttributes(e),
        ) => {
            let times =
                defaults::timeouts([c.workflow_execution_timeout, c.workflow_run_timeout, c.workflow_task_timeout]);
            let queue = c.task_queue.as_ref().map(|queue| queue.name.as_str()).filter(|name| !name.is_empty());
            (&c.workflow_id, &c.workflow_type, &c.input) == (&e.workflow_id, &e.workflow_type, &e.input)
                && (c.memo.clone().unwrap_or_default(), c.retry_policy.as_ref().map(defaults::policy))
                    == (e.memo.clone().unwrap_or_default(), e.retry_policy.clone())
                && [e.workflow_execution_timeout, e.workflow_run_timeout, e.workflow_task_timeout].map(duration_or_zero)
                    == times
                && e.task_queue.as_ref().is_some_and(|has| has.name == queue.unwrap_or(start.task_queue()))
                && [e.parent_close_policy, e.workflow_id_reuse_policy]
                    == [c.parent_close_policy, c.workflow_id_reuse_policy].map(|policy| policy.max(1))
        }
        (
            C::ContinueAsNewWorkflowExecutionCommandAttributes(c),
            E::WorkflowExecutionContinuedAsNewEventAttributes(e),
        ) => {
            let next = &current.execution.start.attributes;
            is_next(c, run, current)
                && (&e.input, &e.memo, &e.task_queue, &e.workflow_type)
                    == (&next.input, &next.memo, &next.task_queue, &next.workflow_type)
                && (e.workflow_run_timeout, e.workflow_task_timeout)
                    == (next.workflow_run_timeout, next.workflow_task_timeout)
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
    if is_match { Ok(()) } else { Err(format!("{command:?} became {event:?}")) }
}

/// Whether an activity's timeouts are capped by the enclosing ones and its retry policy has its defaults. `requested`: the
/// schedule-to-close, start-to-close, schedule-to-start and heartbeat timeouts.
pub(super) fn has_options(
    has: &ActivityTaskScheduledEventAttributes,
    requested: [Option<prost_types::Duration>; 4],
    policy: Option<&RetryPolicy>,
    run: Duration,
) -> bool {
    let [whole, attempt, wait, beat] = requested.map(duration_or_zero);
    let whole = capped(whole, run);
    let attempt = capped(attempt, whole);
    let times = [
        has.schedule_to_close_timeout,
        has.start_to_close_timeout,
        has.schedule_to_start_timeout,
        has.heartbeat_timeout,
    ];
    times.map(duration_or_zero) == [whole, attempt, capped(wait, whole), beat.min(attempt)]
        && has.retry_policy == Some(defaults::policy(&policy.cloned().unwrap_or_default()))
}

/// Whether the next run has the command's options. Names and timeouts that the command omits come from the previous
/// run.
fn is_next(
    requested: &ContinueAsNewWorkflowExecutionCommandAttributes,
    run: &MutableState,
    next: &MutableState,
) -> bool {
    let (old, new) = (&run.execution.start.attributes, &next.execution.start.attributes);
    let or = |asked, before| if duration_or_zero(asked).is_zero() { before } else { asked };
    let run_timeout = or(requested.workflow_run_timeout, old.workflow_run_timeout);
    let times =
        [old.workflow_execution_timeout, run_timeout, or(requested.workflow_task_timeout, old.workflow_task_timeout)];
    let kind = requested.workflow_type.as_ref().filter(|kind| !kind.name.is_empty()).or(old.workflow_type.as_ref());
    let queue = requested.task_queue.as_ref().filter(|queue| !queue.name.is_empty()).or(old.task_queue.as_ref());
    // Runs that continue as new immediately are throttled to one per second.
    let min_backoff = Duration::from_secs(1).saturating_sub(next.execution.start.time.since(run.execution_time()));
    let stays = queue.map(|queue| &queue.name) == old.task_queue.as_ref().map(|queue| &queue.name)
        && requested.initial_versioning_behavior == 0;
    let is_bound = |affinity: &Affinity| {
        matches!(affinity, Affinity::Pinned(_)) || requested.inherit_build_id && matches!(affinity, Affinity::Build(_))
    };
    [new.workflow_execution_timeout, new.workflow_run_timeout, new.workflow_task_timeout].map(duration_or_zero)
        == defaults::timeouts(times)
        && (new.workflow_type.as_ref(), next.execution.start.task_queue())
            == (kind, queue.map_or("", |queue| &queue.name))
        && (&new.input, &new.memo, &new.header, &new.cron_schedule)
            == (&requested.input, &requested.memo, &requested.header, &requested.cron_schedule)
        && (&new.continued_failure, &new.last_completion_result)
            == (&requested.failure, &requested.last_completion_result)
        && (new.attempt, &new.retry_policy) == (1, &requested.retry_policy.as_ref().map(defaults::policy))
        && duration_or_zero(new.first_workflow_task_backoff)
            == duration_or_zero(requested.backoff_start_interval).max(min_backoff)
        && new.workflow_execution_expiration_time == run.execution_expiration().map(Into::into)
        && (!stays || next.affinity() == Some(run.affinity()).filter(is_bound).unwrap_or_default() || has_one_time(run))
}

/// Whether an operator overrode the version for one task of the run.
fn has_one_time(run: &MutableState) -> bool {
    let given =
        run.execution.versioning.as_ref().and_then(|versioning| versioning.overridden.as_ref()?.r#override.as_ref());
    matches!(given, Some(Override::OneTime(_) | Override::AutoUpgrade(_)))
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
