//! Checks the calls that workers make about activities.

use prost::Message;
use proto::temporal::api::{enums::v1::RetryState, failure::v1::Failure, history::v1::history_event::Attributes as E};
use replicator::{
    io::{ActivityClaim, Call, Response, StartedActivity},
    time::Timestamp,
    workflow::{MutableState, activities::activity::Activity},
};

use super::{Exchange, is_running};
use crate::checkers::{
    defaults, is_ordinary,
    retries_follow_policy::{MAX_INTACT_FAILURE_BYTES, expiration_of, retry_backoff},
    verdict::{Verdict, require, same},
};

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let pending = |state: &'a MutableState, id| {
        state.activities.table.get(id).filter(|activity| is_running(state) && !activity.is_closing)
    };
    match (exchange.call, exchange.reply) {
        (Call::StartActivity { scheduled, attempt, poll, request_id }, reply) => {
            let start =
                pending(before, scheduled).filter(|old| old.attempt == *attempt).and_then(|old| old.started.as_ref());
            if let Some(start) = start {
                return exchange.succeeds(start.request_id == *request_id).map(drop);
            }
            let waiting = |state: &'a MutableState| {
                pending(state, scheduled).filter(|activity| {
                    activity.attempt == *attempt
                        && activity.started.is_none()
                        && activity.control.pause.is_none()
                        && state.execution.options.pause.is_none()
                })
            };
            require(
                waiting(after).is_none() || after.next_event_id() != before.next_event_id(),
                "a waiting attempt is started",
            )?;
            let Ok(Response::ActivityTask(task)) = reply else { return Ok(()) };
            same(
                "its worker",
                pending(after, scheduled).map(|activity| &activity.last_worker_identity),
                Some(&poll.identity),
            )?;
            check_task(task, before, waiting(before).ok_or("the attempt was not waiting")?, exchange)
        }
        (
            Call::HeartbeatActivity { activity, .. }
            | Call::CompleteActivity { activity, .. }
            | Call::FailActivity { activity, .. }
            | Call::CancelActivity { activity, .. },
            _,
        ) => {
            let old = match activity {
                ActivityClaim::Task { scheduled, attempt, version, started_time } => {
                    pending(before, scheduled).filter(|old| {
                        let start =
                            old.started.as_ref().filter(|start| started_time.is_none_or(|time| time == start.time));
                        old.attempt == *attempt && start.is_some_and(|start| start.version == *version)
                    })
                }
                ActivityClaim::ById(id) => {
                    let mut all = before.activities.table.keys().filter_map(|scheduled| pending(before, scheduled));
                    all.find(|activity| activity.attributes.activity_id == *id)
                }
            };
            let old = old.filter(|old| match exchange.call {
                Call::HeartbeatActivity { .. } | Call::FailActivity { .. } => old.started.is_some(),
                Call::CancelActivity { .. } => old.cancel_requested.is_some(),
                _ => true,
            });
            exchange.succeeds(old.is_some())?;
            old.map_or(Ok(()), |old| check_report(exchange, old, pending(after, &old.scheduled), after))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_task(
    task: &StartedActivity,
    run: &MutableState,
    old: &Activity,
    exchange: &Exchange<'_>,
) -> Verdict {
    let now = exchange.now;
    let (has, options) = (&task.poll, &old.attributes);
    same("its attempt", has.attempt, old.attempt - old.control.attempt_offset)?;
    same(
        "its heartbeat details",
        has.heartbeat_details.as_ref(),
        old.heartbeat.as_ref().and_then(|beat| beat.details.as_ref()),
    )?;
    let start = &run.execution.start.attributes;
    same(
        "its id, type and retry policy",
        (&has.activity_id, &has.activity_type, &has.retry_policy),
        (&options.activity_id, &options.activity_type, &options.retry_policy),
    )?;
    let given = if is_ordinary(run) { (&options.input, &options.header) } else { (&start.input, &start.header) };
    same("its input and header", (&has.input, &has.header), given)?;
    // An eager activity starts before a change of the run's priority that was buffered during the workflow task.
    let inherited = [run, exchange.before.unwrap_or(run)]
        .map(|run| defaults::priority(options.priority.as_ref(), run.execution.priority()));
    require(inherited.contains(&has.priority.clone().unwrap_or_default()), "it has its priority")?;
    same(
        "its timeouts",
        [has.schedule_to_close_timeout, has.start_to_close_timeout, has.heartbeat_timeout],
        [options.schedule_to_close_timeout, options.start_to_close_timeout, options.heartbeat_timeout],
    )?;
    require(
        has.workflow_execution.is_some()
            && !has.workflow_namespace.is_empty()
            && has.workflow_type.is_some() == has.activity_run_id.is_empty(),
        "the task names its namespace and execution",
    )?;
    let times = [has.scheduled_time, has.current_attempt_scheduled_time, has.started_time];
    same(
        "its times",
        times.map(|time| time.map(Timestamp::from)),
        [old.first_scheduled_time, old.scheduled_time, now].map(Some),
    )
}

/// Checks a heartbeat, completion, failure or cancellation from the worker that holds the attempt.
fn check_report<'a>(
    exchange: &Exchange<'a>,
    old: &Activity,
    new: Option<&Activity>,
    after: &'a MutableState,
) -> Verdict {
    let progress = new.and_then(|new| new.heartbeat.as_ref()).map(|beat| (beat.time, &beat.details));
    let ends = |is_expected: &dyn Fn(&E) -> bool| {
        require(
            new.is_none() && (!is_ordinary(after) || exchange.events(after).any(is_expected)),
            "the activity closes with the matching event",
        )
    };
    let beats = |details| {
        require(
            progress.is_some_and(|(time, has)| exchange.now <= time && has == details),
            "the activity has the heartbeat",
        )
    };
    match (exchange.call, exchange.reply) {
        (
            Call::HeartbeatActivity { details, .. },
            Ok(Response::Heartbeat { cancel_requested, is_paused, is_reset }),
        ) => {
            same(
                "the flags of the heartbeat response",
                (*cancel_requested, *is_paused, *is_reset),
                (
                    old.cancel_requested.is_some(),
                    old.control.pause.is_some(),
                    old.control.reset.is_some_and(|reset| reset.notifies_worker),
                ),
            )?;
            same("its heartbeats", new.map(|new| new.heartbeats), Some(old.heartbeats + 1))?;
            beats(details)
        }
        (Call::CompleteActivity { result, identity, .. }, _) => ends(&|event| {
            matches!(event, E::ActivityTaskCompletedEventAttributes(end)
                if (&end.result, &end.identity) == (result, identity))
        }),
        (Call::CancelActivity { identity, details, .. }, _) => ends(&|event| {
            matches!(event, E::ActivityTaskCanceledEventAttributes(end)
                if (&end.identity, &end.details) == (identity, details))
        }),
        (Call::FailActivity { failure, last_heartbeat, identity, .. }, _) => {
            match retry_state(old, failure.as_deref(), exchange.now) {
                RetryState::InProgress => {
                    let (new, failure) = (new.ok_or("it is not retried")?, failure.clone().unwrap_or_default());
                    same("its next attempt", (new.attempt, new.started.is_some()), (old.attempt + 1, false))?;
                    if has_deferred_reset(old) {
                        let is_first = new.attempt_number() == 1 && new.last_failure.is_none();
                        require(is_first, "a reset clears its attempt count and last failure")?;
                    } else {
                        let kept = new.last_failure.as_deref().ok_or("it has no failure")?;
                        let is_shortened = MAX_INTACT_FAILURE_BYTES < failure.encoded_len()
                            && failure.message.starts_with(&kept.message);
                        require(
                            *kept == *failure && kept.encoded_len() <= 4_096
                                || is_shortened && kept.encoded_len() < 4_200,
                            "it keeps the failure",
                        )?;
                    }
                    if old.control.reset.is_some_and(|reset| reset.resets_heartbeat) {
                        return same("its heartbeat details", progress, None);
                    }
                    if last_heartbeat.is_some() { beats(last_heartbeat) } else { Ok(()) }
                }
                state => ends(&|event| {
                    matches!(event, E::ActivityTaskFailedEventAttributes(end)
                        if (end.retry_state(), end.failure.as_ref(), &end.identity)
                            == (state, failure.as_deref(), identity))
                }),
            }
        }
        _ => Ok(()),
    }
}

/// The expected retry state when a worker fails an attempt.
fn retry_state(activity: &Activity, failure: Option<&Failure>, now: Timestamp) -> RetryState {
    let (policy, attempt) =
        (activity.attributes.retry_policy.as_ref(), activity.attempt - activity.control.attempt_offset);
    match activity.cancel_requested {
        Some(_) => RetryState::CancelRequested,
        None if has_deferred_reset(activity) && expiration_of(activity).is_none_or(|end| now < end) => {
            RetryState::InProgress
        }
        None => retry_backoff(policy, attempt, failure, now, expiration_of(activity))
            .err()
            .unwrap_or(RetryState::InProgress),
    }
}

/// Whether an operator's reset makes the activity's next attempt its first.
fn has_deferred_reset(activity: &Activity) -> bool {
    activity.control.reset.is_some_and(|reset| reset.is_deferred)
}
