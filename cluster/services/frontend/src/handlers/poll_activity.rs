//! Polls for activities.

use bytes::Bytes;
use host_calls::Hosts;
use matching::{Match, MatchedTask, Poller, QueueKey, QueueKind};
use prost::Message;
use proto::{
    meridian::internal::v1::{Kind, StartTaskRequest},
    temporal::api::workflowservice::v1::{PollActivityTaskQueueRequest, PollActivityTaskQueueResponse},
};
use replicator::{
    ids::{EventId, RunKey},
    io::{self, Failure, Response, StartedActivity},
};

use super::{
    Call,
    poll::{self, PollOutcome},
    poll_workflow_task::RawResponse,
};
use crate::{
    claim::undecodable,
    errors::Error,
    frontend::{Frontend, unexpected},
    response::EncodeResponse,
    tokens::{TaskRef, TaskToken},
    validation,
};

pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: PollActivityTaskQueueRequest,
) -> Result<RawResponse, Error> {
    let until = poll::deadline(frontend, call)?;
    validation::unset("session_options", request.session_options.as_ref())?;
    #[allow(deprecated, reason = "workers still send it")]
    let version = request.worker_version_capabilities.as_ref();
    let deployment = request.deployment_options.as_ref();
    validation::poll(request.task_queue.as_ref(), &request.identity, deployment, version, call.sizes)?;
    let name = request.task_queue.as_ref().map(|queue| queue.name.as_str()).unwrap_or_default();
    let poller = Poller {
        identity: request.identity.clone(),
        max_tasks_per_second: request.task_queue_metadata.and_then(|metadata| metadata.max_tasks_per_second),
        deployment: deployment.cloned(),
        version: version.cloned(),
        normal: None,
        share: frontend.hosts.as_ref().map(|hosts| hosts.rate_share(call.id(), name)),
    };
    loop {
        let key = QueueKey::new(call.id(), QueueKind::Activity, name);
        match poll::wait(frontend, call, key, poller.clone(), &request.worker_instance_key, until).await? {
            PollOutcome::Empty => return Ok(RawResponse::default()),
            PollOutcome::Forwarded(response) => return Ok(RawResponse(response)),
            PollOutcome::Local(Match::Query(_)) => {
                return Err(Error::Internal("an activity queue returned a query".into()));
            }
            PollOutcome::Local(Match::Task(task)) => {
                let started = match poll::hosts_if_remote(frontend, &task) {
                    Some(hosts) => start_remotely(frontend, hosts, task, call).await?,
                    None => start(frontend, task, &request).await?.map(EncodeResponse::into_bytes),
                };
                if let Some(activity) = started {
                    return Ok(RawResponse(activity));
                }
                if poll::is_in_vain(frontend, call) {
                    return Ok(RawResponse::default());
                }
            }
        }
    }
}

/// Starts an activity for the worker. Returns `None` if it can no longer be started.
async fn start(
    frontend: &Frontend,
    task: MatchedTask,
    poll: &PollActivityTaskQueueRequest,
) -> Result<Option<PollActivityTaskQueueResponse>, Error> {
    let (scheduled, attempt) = (task.scheduled(), task.attempt());
    match start_on_shard(frontend, task.run(), scheduled, attempt, frontend.start_id(&task), poll.clone()).await? {
        Ok(mut activity) => {
            activity.poller_scaling_decision = poll::scaling_decision(task.dispatched(), frontend.now());
            task.taken();
            Ok(Some(activity))
        }
        Err(failure) => {
            poll::handle_start_failure(task, failure);
            Ok(None)
        }
    }
}

/// Like `start`, for an activity whose shard is on another host.
async fn start_remotely(
    frontend: &Frontend,
    hosts: &Hosts,
    task: MatchedTask,
    call: Call<'_>,
) -> Result<Option<Bytes>, Error> {
    let started = poll::start_remotely(frontend, hosts, task, Kind::Activity, call.caller.request.clone()).await?;
    Ok(started.map(|(dispatched, activity)| {
        let poller_scaling_decision = poll::scaling_decision(&dispatched, frontend.now());
        let rest = PollActivityTaskQueueResponse { poller_scaling_decision, ..Default::default() };
        poll::merged(&activity, &rest)
    }))
}

/// Starts an activity on behalf of another host, where a worker is polling.
pub(crate) async fn start_for_host(
    frontend: &Frontend,
    run: &RunKey,
    request: &StartTaskRequest,
) -> Result<Result<Bytes, Failure>, Error> {
    let poll = PollActivityTaskQueueRequest::decode(request.poll.clone()).map_err(undecodable)?;
    let scheduled = EventId(request.scheduled_event_id);
    let result = start_on_shard(frontend, run, scheduled, request.attempt, request.request_id.clone(), poll).await?;
    Ok(result.map(EncodeResponse::into_bytes))
}

/// Asks the shard to start an activity.
async fn start_on_shard(
    frontend: &Frontend,
    run: &RunKey,
    scheduled: EventId,
    attempt: i32,
    request_id: String,
    poll: PollActivityTaskQueueRequest,
) -> Result<Result<PollActivityTaskQueueResponse, Failure>, Error> {
    let call = io::Call::StartActivity { scheduled, attempt, request_id, poll: Box::new(poll) };
    let request = io::Request { workflow: run.workflow.clone(), run: Some(run.run), call };
    match frontend.start_under_lease(request).await {
        Ok(Response::ActivityTask(started)) => Ok(Ok(activity_task(frontend, run, *started))),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) => Ok(Err(failure)),
    }
}

/// Builds the worker's response: the shard's response plus the task token.
pub(super) fn activity_task(
    frontend: &Frontend,
    run: &RunKey,
    started: StartedActivity,
) -> PollActivityTaskQueueResponse {
    let mut activity = started.poll;
    let token = TaskToken {
        workflow: run.workflow.clone(),
        run: run.run,
        task: TaskRef::Activity {
            scheduled: started.scheduled,
            attempt: started.attempt,
            version: started.version,
            started_time: activity.started_time.map(Into::into),
            activity_id: activity.activity_id.clone(),
        },
    };
    activity.task_token = poll::task_token(frontend, &token, activity.activity_type.as_ref().map_or("", |it| &it.name));
    activity
}
