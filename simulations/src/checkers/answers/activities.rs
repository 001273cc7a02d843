//! What workers and operators want of activities.

use proto::temporal::api::{enums::v1::RetryState, history::v1::history_event::Attributes as E};
use replicator::{
    io::{ActivityClaim, Call, Failure, Response, StartedActivity},
    time::{Timestamp, duration},
    workflow::{MutableState, activity::Activity},
};

use super::{Exchange, runs};
use crate::{
    checkers::{
        is_ordinary,
        retried::delay,
        verdict::{Verdict, require, same},
    },
    program::ORDINARY,
};

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let pending = |state: &'a MutableState, id| {
        state.activities.table.get(id).filter(|activity| runs(state) && !activity.is_closing)
    };
    match (exchange.call, exchange.reply) {
        (Call::StartActivity { scheduled, attempt, poll, .. }, reply) => {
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
                "an attempt that waits is started",
            )?;
            let Ok(Response::ActivityTask(task)) = reply else { return Ok(()) };
            same(
                "its worker",
                pending(after, scheduled).map(|activity| &activity.last_worker_identity),
                Some(&poll.identity),
            )?;
            check_task(task, waiting(before).ok_or("the attempt did not wait")?, exchange.now)
        }
        (
            Call::HeartbeatActivity { activity, .. }
            | Call::CompleteActivity { activity, .. }
            | Call::FailActivity { activity, .. }
            | Call::CancelActivity { activity, .. },
            _,
        ) => {
            let ActivityClaim::Task { scheduled, attempt, version, started_time } = activity else { return Ok(()) };
            let old = pending(before, scheduled).filter(|old| {
                let start = old.started.as_ref().map(|start| (start.version, Some(start.time)));
                old.attempt == *attempt && start == Some((*version, *started_time))
            });
            let old = old
                .filter(|old| old.cancel_requested.is_some() || !matches!(exchange.call, Call::CancelActivity { .. }));
            exchange.succeeds(old.is_some())?;
            old.map_or(Ok(()), |old| check_report(exchange, old, pending(after, scheduled), after))
        }
        (Call::UnpauseActivity(_) | Call::ResetActivity(_), Err(Failure::NotFound(_))) => {
            require(!runs(before), "the run is over")
        }
        (_, Ok(_)) => {
            let mut both = before.activities.table.keys().filter_map(|id| pending(before, id).zip(pending(after, id)));
            both.try_for_each(|(old, new)| check_order(exchange, old, new))
        }
        _ => Ok(()),
    }
}

fn check_task(task: &StartedActivity, old: &Activity, now: Timestamp) -> Verdict {
    let (has, options) = (&task.poll, &old.attributes);
    same("its attempt", has.attempt, old.attempt - old.control.passed)?;
    same(
        "its progress",
        has.heartbeat_details.as_ref(),
        old.heartbeat.as_ref().and_then(|beat| beat.details.as_ref()),
    )?;
    same(
        "what it is",
        (&has.activity_id, &has.activity_type, &has.input, &has.retry_policy),
        (&options.activity_id, &options.activity_type, &options.input, &options.retry_policy),
    )?;
    same(
        "its timeouts",
        [has.schedule_to_close_timeout, has.start_to_close_timeout, has.heartbeat_timeout],
        [options.schedule_to_close_timeout, options.start_to_close_timeout, options.heartbeat_timeout],
    )?;
    require(
        has.workflow_execution.is_some()
            && !has.workflow_namespace.is_empty()
            && has.workflow_type.is_some() == has.activity_run_id.is_empty(),
        "it says whose it is",
    )?;
    let times = [has.scheduled_time, has.current_attempt_scheduled_time, has.started_time];
    same(
        "its times",
        times.map(|time| time.map(Timestamp::from)),
        [old.first_scheduled_time, old.scheduled_time, now].map(Some),
    )
}

/// The worker that has the attempt says something.
fn check_report<'a>(
    exchange: &Exchange<'a>,
    old: &Activity,
    new: Option<&Activity>,
    after: &'a MutableState,
) -> Verdict {
    let progress = new.and_then(|new| new.heartbeat.as_ref()).map(|beat| (beat.time, &beat.details));
    let ends = |is_it: &dyn Fn(&E) -> bool| {
        require(new.is_none() && (!is_ordinary(after) || exchange.events(after).any(is_it)), "the activity ends so")
    };
    let beats = |details| {
        require(
            progress.is_some_and(|(time, has)| exchange.now <= time && has == details),
            "the activity has the heartbeat",
        )
    };
    match (exchange.call, exchange.reply) {
        (Call::HeartbeatActivity { details, .. }, Ok(Response::Heartbeat { cancel_requested, is_paused, .. })) => {
            same(
                "what the worker hears",
                (*cancel_requested, *is_paused),
                (old.cancel_requested.is_some(), old.control.pause.is_some()),
            )?;
            same("its heartbeats", new.map(|new| new.heartbeats), Some(old.heartbeats + 1))?;
            beats(details)
        }
        (Call::CompleteActivity { result, identity, .. }, _) => ends(
            &|event| matches!(event, E::ActivityTaskCompletedEventAttributes(end) if (&end.result, &end.identity) == (result, identity)),
        ),
        (Call::CancelActivity { identity, .. }, _) => {
            ends(&|event| matches!(event, E::ActivityTaskCanceledEventAttributes(end) if end.identity == *identity))
        }
        (Call::FailActivity { failure, last_heartbeat, identity, .. }, _) => match retry_state(old, exchange.now) {
            RetryState::InProgress => {
                same(
                    "its next attempt",
                    new.map(|new| (new.attempt, new.started.is_some(), new.last_failure.as_deref())),
                    Some((old.attempt + 1, false, failure.as_deref())),
                )?;
                if last_heartbeat.is_some() && old.control.reset.is_none() { beats(last_heartbeat) } else { Ok(()) }
            }
            state => ends(
                &|event| matches!(event, E::ActivityTaskFailedEventAttributes(end) if (end.retry_state(), end.failure.as_ref(), &end.identity) == (state, failure.as_deref(), identity)),
            ),
        },
        _ => Ok(()),
    }
}

/// What follows when a worker fails an attempt.
fn retry_state(activity: &Activity, now: Timestamp) -> RetryState {
    let (policy, whole) =
        (activity.attributes.retry_policy.as_ref(), duration(activity.attributes.schedule_to_close_timeout.as_ref()));
    match delay(policy, activity.attempt - activity.control.passed) {
        _ if activity.cancel_requested.is_some() => RetryState::CancelRequested,
        _ if policy.is_some_and(|policy| policy.non_retryable_error_types == ["simulated"]) => {
            RetryState::NonRetryableFailure
        }
        None => RetryState::MaximumAttemptsReached,
        Some(delay) if !whole.is_zero() && activity.first_scheduled_time + whole < now + delay => RetryState::Timeout,
        Some(_) => RetryState::InProgress,
    }
}

/// What an operator's call does to one activity.
fn check_order(exchange: &Exchange<'_>, old: &Activity, new: &Activity) -> Verdict {
    let (was_paused, is_paused) = (old.control.pause.is_some(), new.control.pause.is_some());
    let (was, attempt) = (old.attempt - old.control.passed, new.attempt - new.control.passed);
    match exchange.call {
        Call::PauseActivity(wanted) => {
            let is_meant = old.attributes.activity_type.as_ref().is_some_and(|kind| kind.name == ORDINARY);
            if let Some(pause) = new.control.pause.as_ref().filter(|_| is_meant) {
                same("who paused it", (&pause.request_id, &pause.identity), (&wanted.request_id, &wanted.identity))?;
                require(was_paused || pause.time == exchange.now, "the pause has its time")?;
            }
            same("whether it is paused", is_paused, was_paused || is_meant)
        }
        Call::UnpauseActivity(wanted) => {
            // A cluster whose clock is ahead may have scheduled it.
            let due = exchange.now.max(old.first_scheduled_time);
            require(!was_paused || old.started.is_some() || new.scheduled_time == due, "it is due at once")?;
            same(
                "its pause and attempt",
                (is_paused, attempt),
                (false, if was_paused && wanted.reset_attempts { 1 } else { was }),
            )
        }
        Call::ResetActivity(wanted) => {
            let keeps_progress = old.started.is_some() || !wanted.reset_heartbeat;
            same("its progress", new.heartbeat.as_ref(), old.heartbeat.as_ref().filter(|_| keeps_progress))?;
            same(
                "its pause, attempt and notice",
                (is_paused, attempt, new.control.reset.is_some()),
                (was_paused, 1, old.started.is_some()),
            )
        }
        Call::UpdateActivityOptions(wanted) => {
            let has = (
                new.attributes.retry_policy.as_ref().map(|policy| policy.backoff_coefficient),
                new.attributes.priority.is_some(),
            );
            same("its other timeouts", new.attributes.start_to_close_timeout, old.attributes.start_to_close_timeout)?;
            same("its options", has, if wanted.restore_original { (Some(2.0), false) } else { (Some(3.0), true) })
        }
        _ => Ok(()),
    }
}
