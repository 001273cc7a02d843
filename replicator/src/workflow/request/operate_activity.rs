//! Operator requests that pause, unpause and reset activities and update their options.

use alloc::{boxed::Box, format, string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    activity::v1::ActivityOptions,
    common::v1::RetryPolicy,
    history::v1::ActivityTaskScheduledEventAttributes,
    workflowservice::v1::{
        PauseActivityRequest, ResetActivityRequest, UnpauseActivityRequest, UpdateActivityOptionsRequest,
        pause_activity_request, reset_activity_request, unpause_activity_request, update_activity_options_request,
    },
};

use super::find;
use crate::{
    ids::EventId,
    io::{Failure, Request, Response},
    time::duration,
    workflow::{
        activities::{
            activity::Activity,
            activity_control::{RestartOptions, options_of},
            control_state::Pause,
        },
        api_values::normal_queue,
        command::normalized_activity,
        kinds::standalone_activities,
        state::options::change_priority,
        transaction::draft::{Draft, Transition},
    },
};

/// The activities that a request targets.
#[derive(Clone, Copy)]
enum Selector<'a> {
    Id(&'a str),
    Type(&'a str),
    All,
}

impl Selector<'_> {
    fn matches(self, activity: &Activity) -> bool {
        let attributes = &activity.attributes;
        match self {
            Self::Id(id) => attributes.activity_id == id,
            Self::Type(name) => attributes.activity_type.as_ref().is_some_and(|kind| kind.name == name),
            Self::All => true,
        }
    }
}

/// The selected pending activities. At least one must match, unless all are selected.
fn find<'d>(
    draft: &'d mut Draft<'_>,
    request: &Request,
    selector: Option<Selector<'_>>,
) -> Result<(Transition<'d>, Vec<EventId>), Failure> {
    let text = "Either Activity.Id or Activity.Type should be set on request.";
    let selector = selector.ok_or_else(|| Failure::InvalidArgument(text.into()))?;
    if let Some(standalone) = find::run(draft, request).ok().filter(|run| draft.runs[run].state.is_activity()) {
        standalone_activities::requests::require_open(draft, standalone)?;
    }
    let run = find::open_run(draft, request)?;
    let transition = draft.transition(run).expect("the run is loaded");
    let activities = transition.run.state.activities.table.iter();
    let selected = activities.filter(|(_, activity)| !activity.is_closing && selector.matches(activity));
    let selected: Vec<EventId> = selected.map(|(scheduled, _)| *scheduled).collect();
    if selected.is_empty() && !matches!(selector, Selector::All) {
        let text = "Can't find pending activity with such ID. Invalid activityID or activity already completed";
        return Err(Failure::NotFound(text.into()));
    }
    Ok((transition, selected))
}

pub(super) fn pause(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &PauseActivityRequest,
) -> Result<Response, Failure> {
    let selector = params.activity.as_ref().map(|activity| match activity {
        pause_activity_request::Activity::Id(id) => Selector::Id(id),
        pause_activity_request::Activity::Type(name) => Selector::Type(name),
    });
    let (mut transition, mut selected) = find(draft, request, selector)?;
    // A repeated request changes nothing.
    let pause_of = |scheduled: &EventId| transition.activity(*scheduled)?.control.pause.as_ref();
    let is_other = |pause: &Pause| pause.request_id.is_empty() || pause.request_id != params.request_id;
    if selected.iter().filter_map(pause_of).any(|pause| is_other(pause)) {
        return Err(Failure::FailedPrecondition("activity is already paused".into()));
    }
    selected.retain(|scheduled| pause_of(scheduled).is_none());
    for scheduled in selected {
        let pause = Pause {
            time: transition.now,
            identity: params.identity.clone(),
            reason: params.reason.clone(),
            request_id: params.request_id.clone(),
            ..Pause::default()
        };
        transition.pause_activity(scheduled, pause);
    }
    Ok(Response::Done)
}

pub(super) fn unpause(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &UnpauseActivityRequest,
) -> Result<Response, Failure> {
    let selector = params.activity.as_ref().map(|activity| match activity {
        unpause_activity_request::Activity::Id(id) => Selector::Id(id),
        unpause_activity_request::Activity::Type(name) => Selector::Type(name),
        unpause_activity_request::Activity::UnpauseAll(_) => Selector::All,
    });
    if params.reset_attempts {
        draft.require_no_temporal(RESET)?;
    }
    let (mut transition, selected) = find(draft, request, selector)?;
    for scheduled in selected {
        if transition.activity(scheduled).is_some_and(|activity| activity.control.pause.is_some()) {
            let restart = restart_options(&mut transition, params.jitter.as_ref(), params.reset_heartbeat);
            transition.unpause_activity(scheduled, params.reset_attempts, restart);
        }
    }
    Ok(Response::Done)
}

pub(super) fn reset(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &ResetActivityRequest,
) -> Result<Response, Failure> {
    let selector = params.activity.as_ref().map(|activity| match activity {
        reset_activity_request::Activity::Id(id) => Selector::Id(id),
        reset_activity_request::Activity::Type(name) => Selector::Type(name),
        reset_activity_request::Activity::MatchAll(_) => Selector::All,
    });
    draft.require_no_temporal(RESET)?;
    let (mut transition, selected) = find(draft, request, selector)?;
    for scheduled in selected {
        let restart = restart_options(&mut transition, params.jitter.as_ref(), params.reset_heartbeat);
        transition.reset_activity(scheduled, params.keep_paused, params.restore_original_options, restart);
    }
    Ok(Response::Done)
}

const RESET: &str = "the reset of an activity";

/// Restart options with a random delay of up to `jitter`, to spread out activities that restart together.
fn restart_options(
    transition: &mut Transition<'_>,
    jitter: Option<&prost_types::Duration>,
    resets_heartbeat: bool,
) -> RestartOptions {
    let max_delay = u64::try_from(duration(jitter).as_nanos()).unwrap_or(u64::MAX);
    let delay = if max_delay == 0 { 0 } else { transition.entropy.next_u64() % max_delay };
    RestartOptions { delay: Duration::from_nanos(delay), resets_heartbeat }
}

pub(super) fn change_options(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &UpdateActivityOptionsRequest,
) -> Result<Response, Failure> {
    let refuse = |text: String| Err(Failure::InvalidArgument(text));
    let selector = params.activity.as_ref().map(|activity| match activity {
        update_activity_options_request::Activity::Id(id) => Selector::Id(id),
        update_activity_options_request::Activity::Type(name) => Selector::Type(name),
        update_activity_options_request::Activity::MatchAll(_) => Selector::All,
    });
    let paths = params.update_mask.as_ref().map(|mask| mask.paths.as_slice());
    if params.restore_original && paths.is_some() {
        return refuse("Both UpdateMask and RestoreOriginal are provided".into());
    }
    if !params.restore_original && selector.is_some() {
        if params.activity_options.is_none() {
            return refuse("ActivityOptions are not provided".into());
        }
        if paths.is_none() {
            return refuse("UpdateMask is not provided".into());
        }
    }
    draft.require_no_temporal("changed options of an activity")?;
    let (mut transition, selected) = find(draft, request, selector)?;
    let run_timeout = transition.run.state.execution.start.run_timeout();
    // Validate all activities before changing any.
    let mut changes = Vec::new();
    for scheduled in selected {
        if transition.activity(scheduled).and_then(|it| it.control.reset).is_some_and(|reset| reset.is_deferred) {
            return Err(Failure::FailedPrecondition(
                "the options cannot be updated while a reset waits for the running attempt".into(),
            ));
        }
        let options = match (&params.activity_options, paths) {
            (Some(requested), Some(paths)) if !params.restore_original => {
                let activity = transition.activity(scheduled).expect("a pending activity");
                let merged = merged(&activity.attributes, requested, paths).map_err(Failure::InvalidArgument)?;
                Some(normalized_activity(merged, run_timeout, transition.limits).map_err(Failure::InvalidArgument)?)
            }
            _ => None,
        };
        changes.push((scheduled, options.as_ref().map(options_of)));
    }
    let mut last = ActivityOptions::default();
    for (scheduled, options) in changes {
        transition.change_activity_options(scheduled, options.as_ref());
        last = options_of(&transition.activity(scheduled).expect("a pending activity").attributes);
    }
    Ok(Response::ActivityOptions(Box::new(last)))
}

/// The attributes with the options at these field mask paths replaced.
fn merged(
    attributes: &ActivityTaskScheduledEventAttributes,
    requested: &ActivityOptions,
    paths: &[String],
) -> Result<ActivityTaskScheduledEventAttributes, String> {
    let mut merged = attributes.clone();
    let requested_retry = requested.retry_policy.clone().unwrap_or_default();
    for path in paths {
        let retry: &mut RetryPolicy = merged.retry_policy.get_or_insert_default();
        match path.as_str() {
            "task_queue" | "task_queue.name" => {
                let name = requested.task_queue.as_ref().map_or("", |queue| &queue.name);
                if name.is_empty() {
                    return Err("missing task queue name".into());
                }
                merged.task_queue = Some(normal_queue(name));
            }
            "schedule_to_close_timeout" => merged.schedule_to_close_timeout = requested.schedule_to_close_timeout,
            "schedule_to_start_timeout" => merged.schedule_to_start_timeout = requested.schedule_to_start_timeout,
            "start_to_close_timeout" => merged.start_to_close_timeout = requested.start_to_close_timeout,
            "heartbeat_timeout" => merged.heartbeat_timeout = requested.heartbeat_timeout,
            "retry_policy" => *retry = requested_retry.clone(),
            "retry_policy.initial_interval" => retry.initial_interval = requested_retry.initial_interval,
            "retry_policy.backoff_coefficient" => retry.backoff_coefficient = requested_retry.backoff_coefficient,
            "retry_policy.maximum_interval" => retry.maximum_interval = requested_retry.maximum_interval,
            "retry_policy.maximum_attempts" => retry.maximum_attempts = requested_retry.maximum_attempts,
            _ if change_priority(&mut merged.priority, requested.priority.as_ref(), path) => {}
            _ => return Err(format!("UpdateMask: activity options have no {path:?} that can be changed")),
        }
    }
    Ok(merged)
}
