//! A worker takes an activity. No event shows that until the activity closes.

use alloc::{boxed::Box, string::ToString};

use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    workflowservice::v1::{PollActivityTaskQueueRequest, PollActivityTaskQueueResponse},
};

use super::find;
use crate::{
    ids::EventId,
    io::{Failure, Request, Response, StartedActivity},
    routing::inherit_priority,
    workflow::draft::{Draft, Transition},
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
        // One that is paused waits for no worker.
        activity.attempt == attempt && (activity.started.is_some() || !is_paused && activity.waits_for_worker())
    });
    match &activity.ok_or_else(find::no_activity)?.started {
        // The worker asks again, because it did not get the first answer.
        Some(start) if start.request_id == request_id => {}
        Some(_) => return Err(Failure::NotFound("Activity task already started.".into())),
        None => transition.start_attempt(scheduled, request_id, &poll.identity),
    }
    Ok(Response::ActivityTask(Box::new(started(&transition, scheduled))))
}

/// What the worker gets of the attempt.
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
