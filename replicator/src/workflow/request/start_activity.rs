//! A worker starts an activity attempt. The started event is not written until the activity closes.

use alloc::{boxed::Box, string::ToString, vec::Vec};

use proto::temporal::api::{
    command::v1::command::Attributes,
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::TaskQueueType,
    workflowservice::v1::{
        PollActivityTaskQueueRequest, PollActivityTaskQueueResponse, RespondWorkflowTaskCompletedRequest,
    },
};

use super::find;
use crate::{
    ids::EventId,
    io::{Failure, Request, Response, StartedActivity},
    routing::{Version, inherit_priority},
    workflow::{
        activities::activity::Activity,
        transaction::draft::{Draft, Transition},
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    scheduled: EventId,
    attempt: i32,
    request_id: &str,
    poll: &PollActivityTaskQueueRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    let is_paused = transition.run.state.is_paused();
    let activity = transition.activity(scheduled).filter(|activity| {
        // A paused activity cannot be started.
        activity.attempt == attempt && (activity.started.is_some() || !is_paused && activity.waits_for_worker())
    });
    match &activity.ok_or_else(find::no_activity)?.started {
        // The worker is retrying because it did not get the first response.
        Some(start) if start.request_id == request_id => {}
        Some(_) => return Err(Failure::NotFound("Activity task already started.".into())),
        None => {
            if transition.apply_rules(scheduled) {
                return Err(match transition.activity(scheduled).is_some_and(Activity::waits_for_worker) {
                    true => Failure::Unavailable("a workflow rule is blocking the activity".into()),
                    false => find::no_activity(),
                });
            }
            transition.note_activity_start(scheduled);
            transition.start_attempt(scheduled, request_id, &poll.identity);
        }
    }
    Ok(Response::ActivityTask(Box::new(started(&transition, scheduled))))
}

/// Eagerly start the activities that a worker has just scheduled and requests for itself. Saves a poll and a write for
/// each.
pub(super) fn start_eagerly(
    transition: &mut Transition<'_>,
    completion: &RespondWorkflowTaskCompletedRequest,
    worker: Option<&Version>,
) -> Vec<StartedActivity> {
    let mut tasks = Vec::new();
    for command in &completion.commands {
        if let Some(Attributes::ScheduleActivityTaskCommandAttributes(requested)) = &command.attributes
            && requested.request_eager_execution
            && let Some(activity) = transition.run.state.activities.by_id(&requested.activity_id)
        {
            let scheduled = activity.scheduled;
            tasks.extend(start_one_eagerly(transition, scheduled, &completion.identity, worker));
        }
    }
    tasks
}

/// Starts the first attempt of an activity for a worker that has not polled for it, if nothing would hold the attempt back.
pub(in crate::workflow) fn start_one_eagerly(
    transition: &mut Transition<'_>,
    scheduled: EventId,
    identity: &str,
    worker: Option<&Version>,
) -> Option<StartedActivity> {
    let activity = transition.run.state.activities.table.get(&scheduled)?;
    if !may_skip_the_queue(transition, activity, worker) || transition.apply_rules(scheduled) {
        return None;
    }
    let request_id = transition.entropy.uuid().to_string();
    transition.start_attempt(scheduled, &request_id, identity);
    let task = started(transition, scheduled);
    Some(task)
}

/// Whether matching could dispatch the activity to that worker immediately. Only matching enforces the rate limits that
/// operators set.
fn may_skip_the_queue(transition: &Transition<'_>, activity: &Activity, worker: Option<&Version>) -> bool {
    let (state, kind, queue) = (&transition.run.state, TaskQueueType::Activity, activity.task_queue());
    let has_rate = transition.routing.config(kind, queue).is_some_and(|config| {
        config
            .queue_rate_limit
            .iter()
            .chain(&config.fairness_keys_rate_limit_default)
            .any(|set| set.rate_limit.is_some())
    });
    let affinity = state.affinity_of_activity(activity);
    let version = transition.routing.version_for(kind, queue, state.run.workflow.workflow.as_str(), &affinity);
    let waits = state.is_open() && state.pause().is_none() && !state.is_paused() && activity.waits_for_worker();
    transition.limits.eager_activities && waits && !has_rate && version.as_ref() == worker
}

/// The activity task that the worker receives.
fn started(transition: &Transition<'_>, scheduled: EventId) -> StartedActivity {
    let state = &transition.run.state;
    let activity = transition.activity(scheduled).expect("a pending activity");
    let start = activity.started.as_ref().expect("a started activity");
    let attributes = &activity.attributes;
    let run_id = state.run.run.to_string();
    let start_of_run = &state.execution.start.attributes;
    let poll = match state.is_activity() {
        true => PollActivityTaskQueueResponse {
            workflow_execution: Some(WorkflowExecution::default()),
            activity_run_id: run_id,
            propagated_nexus_serialization_context: start_of_run.propagated_nexus_serialization_context.clone(),
            header: start_of_run.header.clone(),
            input: start_of_run.input.clone(),
            ..PollActivityTaskQueueResponse::default()
        },
        false => PollActivityTaskQueueResponse {
            workflow_type: Some(WorkflowType { name: state.execution.start.workflow_type().into() }),
            workflow_execution: Some(WorkflowExecution {
                workflow_id: state.run.workflow.workflow.to_string(),
                run_id,
            }),
            header: attributes.header.clone(),
            input: attributes.input.clone(),
            ..PollActivityTaskQueueResponse::default()
        },
    };
    let poll = PollActivityTaskQueueResponse {
        workflow_namespace: transition.namespace.name.clone(),
        activity_type: attributes.activity_type.clone(),
        activity_id: attributes.activity_id.clone(),
        heartbeat_details: activity.heartbeat_details().cloned(),
        scheduled_time: Some(activity.first_scheduled_time.into()),
        current_attempt_scheduled_time: Some(activity.scheduled_time.into()),
        started_time: Some(start.time.into()),
        attempt: activity.attempt_number(),
        schedule_to_close_timeout: attributes.schedule_to_close_timeout,
        start_to_close_timeout: attributes.start_to_close_timeout,
        heartbeat_timeout: attributes.heartbeat_timeout,
        retry_policy: attributes.retry_policy.clone(),
        priority: inherit_priority(attributes.priority.as_ref(), state.execution.priority()),
        ..poll
    };
    StartedActivity { poll, scheduled, attempt: activity.attempt, version: start.version }
}
