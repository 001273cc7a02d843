//! Checks the calls with which operators pause, unpause, reset and update pending activities.

use proto::temporal::api::{
    activity::v1::ActivityOptions,
    history::v1::ActivityTaskScheduledEventAttributes as Options,
    workflowservice::v1::{
        UpdateActivityOptionsRequest as Change, pause_activity_request::Activity as Pause,
        reset_activity_request::Activity as Reset, unpause_activity_request::Activity as Unpause,
        update_activity_options_request::Activity as Update,
    },
};
use replicator::{
    io::{Call, Response},
    workflow::{MutableState, activities::activity::Activity},
};

use super::{
    Exchange, commands, is_running,
    validation::{is_valid_activity, is_valid_retry_policy},
};
use crate::checkers::{
    defaults::{self, duration_or_zero},
    replay::history,
    verdict::{Verdict, require, same},
};

/// Selects the activities that a call targets.
#[derive(Clone, Copy, PartialEq)]
enum Selector<'a> {
    Id(&'a str),
    Type(&'a str),
    All,
    Nothing,
}

impl<'a> Selector<'a> {
    fn of(call: &'a Call) -> Option<Self> {
        macro_rules! by {
            ($request:ident, $kind:ident) => {
                match &$request.activity {
                    Some($kind::Id(id)) => Self::Id(id),
                    Some($kind::Type(name)) => Self::Type(name),
                    other => other.as_ref().map_or(Self::Nothing, |_| Self::All),
                }
            };
        }
        Some(match call {
            Call::PauseActivity(it) => by!(it, Pause),
            Call::UnpauseActivity(it) => by!(it, Unpause),
            Call::ResetActivity(it) => by!(it, Reset),
            Call::UpdateActivityOptions(it) => by!(it, Update),
            _ => return None,
        })
    }

    fn selects(self, activity: &'a Activity) -> bool {
        let (id, kind) = (&activity.attributes.activity_id, activity.attributes.activity_type.as_ref());
        [Self::All, Self::Id(id), Self::Type(kind.map_or("", |kind| &kind.name))].contains(&self)
            && !activity.is_closing
    }
}

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let Some(which) = Selector::of(exchange.call) else { return Ok(()) };
    let selected: Vec<_> = before.activities.table.iter().map(|(_, it)| it).filter(|it| which.selects(it)).collect();
    let is_valid = match exchange.call {
        Call::PauseActivity(requested) => {
            let mut pauses = selected.iter().filter_map(|activity| activity.control.pause.as_ref());
            pauses.all(|pause| !pause.request_id.is_empty() && pause.request_id == requested.request_id)
        }
        Call::UpdateActivityOptions(requested) if requested.restore_original => requested.update_mask.is_none(),
        Call::UpdateActivityOptions(requested) => {
            requested.update_mask.is_some()
                && requested.activity_options.is_some()
                && selected.iter().all(|old| updated_options(old, requested).is_some())
        }
        _ => true,
    };
    let succeeds =
        exchange.succeeds(is_running(before) && is_valid && (which == Selector::All || !selected.is_empty()))?;
    for (id, old) in before.activities.table.iter() {
        let Some(new) = after.activities.table.get(id).filter(|new| !new.is_closing) else { continue };
        if succeeds && which.selects(old) {
            check_effect(exchange, before, old, new)?;
        } else {
            same(
                "an activity that the call does not target",
                (&new.control, &new.attributes, new.attempt),
                (&old.control, &old.attributes, old.attempt),
            )?;
        }
    }
    if let (Ok(Response::ActivityOptions(response)), Some(last)) = (exchange.reply, selected.last()) {
        let has = after.activities.table.get(&last.scheduled).map(|new| options_of(&new.attributes));
        same("the options in the response", Some(&**response), has.as_ref())?;
    }
    Ok(())
}

/// Checks the effect of the call on one activity.
fn check_effect(exchange: &Exchange<'_>, run: &MutableState, old: &Activity, new: &Activity) -> Verdict {
    let (was_paused, is_paused) = (old.control.pause.is_some(), new.control.pause.is_some());
    let (was, attempt) = (old.attempt - old.control.attempt_offset, new.attempt - new.control.attempt_offset);
    let original = || match history(run, exchange.store).get(old.scheduled.0 as usize - 1)?.attributes.as_ref()? {
        proto::temporal::api::history::v1::history_event::Attributes::ActivityTaskScheduledEventAttributes(it) => {
            Some(options_of(it))
        }
        _ => None,
    };
    // An attempt that has not started is rescheduled.
    let is_ready = |forgets: bool, jitter| {
        let keeps_progress = old.started.is_some() || !forgets;
        same("its heartbeat details", new.heartbeat.as_ref(), old.heartbeat.as_ref().filter(|_| keeps_progress))?;
        // A cluster whose clock is ahead may have scheduled it.
        let [first, last] =
            [exchange.now, exchange.now + duration_or_zero(jitter)].map(|time| time.max(old.first_scheduled_time));
        let is_due = (first..=last).contains(&new.scheduled_time) && new.last_failure.is_none();
        require(is_paused || old.started.is_some() || is_due, "it is due immediately")
    };
    match exchange.call {
        Call::PauseActivity(requested) => {
            let pause = new.control.pause.as_ref().ok_or("it is not paused")?;
            same("the request that paused it", &pause.request_id, &requested.request_id)?;
            require(
                was_paused
                    || (pause.time, &pause.identity, &pause.reason)
                        == (exchange.now, &requested.identity, &requested.reason),
                "the pause has the request's time, identity and reason",
            )
        }
        Call::UnpauseActivity(requested) if was_paused => {
            is_ready(requested.reset_heartbeat, requested.jitter)?;
            same("its pause and attempt", (is_paused, attempt), (false, if requested.reset_attempts { 1 } else { was }))
        }
        Call::ResetActivity(requested) => {
            is_ready(requested.reset_heartbeat, requested.jitter)?;
            let options =
                if requested.restore_original_options { original() } else { Some(options_of(&old.attributes)) };
            same("its options", Some(options_of(&new.attributes)), options)?;
            let notice = new.control.reset.map(|reset| (reset.notifies_worker, reset.resets_heartbeat));
            // A running attempt of a standalone activity keeps its number.
            let number = if run.is_activity() && old.started.is_some() { was } else { 1 };
            same(
                "its pause, attempt and notice",
                (is_paused, attempt, notice),
                (
                    was_paused && requested.keep_paused,
                    number,
                    old.started.as_ref().map(|_| (true, requested.reset_heartbeat)),
                ),
            )
        }
        Call::UpdateActivityOptions(requested) if requested.restore_original => {
            same("its options", Some(options_of(&new.attributes)), original())
        }
        Call::UpdateActivityOptions(requested) => {
            let asked = updated_options(old, requested).ok_or("the options are invalid")?;
            let times = [
                asked.schedule_to_close_timeout,
                asked.start_to_close_timeout,
                asked.schedule_to_start_timeout,
                asked.heartbeat_timeout,
            ];
            let (has, run) = (&new.attributes, duration_or_zero(run.execution.start.attributes.workflow_run_timeout));
            require(
                commands::has_options(has, times, asked.retry_policy.as_ref(), run),
                "it has the timeouts and the policy",
            )?;
            same(
                "its queue",
                has.task_queue.as_ref().map(|queue| &queue.name),
                asked.task_queue.as_ref().map(|queue| &queue.name),
            )?;
            same("its priority", has.priority.clone().unwrap_or_default(), asked.priority.unwrap_or_default())
        }
        _ => same("its attempt", (attempt, new.scheduled_time), (was, old.scheduled_time)),
    }
}

/// An activity's options after the masked update; `None` if they are invalid.
fn updated_options(old: &Activity, requested: &Change) -> Option<ActivityOptions> {
    let (mut new, given, paths) =
        (options_of(&old.attributes), requested.activity_options.clone()?, &requested.update_mask.as_ref()?.paths);
    let (policy, asked) = (new.retry_policy.get_or_insert_default(), given.retry_policy.unwrap_or_default());
    for path in paths {
        match path.as_str() {
            "task_queue" | "task_queue.name" => new.task_queue.clone_from(&given.task_queue),
            "schedule_to_close_timeout" => new.schedule_to_close_timeout = given.schedule_to_close_timeout,
            "schedule_to_start_timeout" => new.schedule_to_start_timeout = given.schedule_to_start_timeout,
            "start_to_close_timeout" => new.start_to_close_timeout = given.start_to_close_timeout,
            "heartbeat_timeout" => new.heartbeat_timeout = given.heartbeat_timeout,
            "retry_policy" => *policy = asked.clone(),
            "retry_policy.initial_interval" => policy.initial_interval = asked.initial_interval,
            "retry_policy.backoff_coefficient" => policy.backoff_coefficient = asked.backoff_coefficient,
            "retry_policy.maximum_interval" => policy.maximum_interval = asked.maximum_interval,
            "retry_policy.maximum_attempts" => policy.maximum_attempts = asked.maximum_attempts,
            path if defaults::PRIORITY_PATHS.contains(&path) => {}
            _ => return None,
        }
    }
    new.priority = Some(defaults::masked(new.priority.as_ref(), given.priority.as_ref(), paths));
    let times = [
        new.schedule_to_close_timeout,
        new.start_to_close_timeout,
        new.schedule_to_start_timeout,
        new.heartbeat_timeout,
    ];
    let is_valid = is_valid_activity(
        &old.attributes.activity_id,
        old.attributes.activity_type.as_ref(),
        new.task_queue.as_ref(),
        times,
    );
    (is_valid && is_valid_retry_policy(new.retry_policy.as_ref())).then_some(new)
}

fn options_of(has: &Options) -> ActivityOptions {
    let Options { task_queue, retry_policy, priority, .. } = has.clone();
    ActivityOptions {
        schedule_to_close_timeout: has.schedule_to_close_timeout,
        schedule_to_start_timeout: has.schedule_to_start_timeout,
        start_to_close_timeout: has.start_to_close_timeout,
        heartbeat_timeout: has.heartbeat_timeout,
        task_queue,
        retry_policy,
        priority,
        ..ActivityOptions::default()
    }
}
