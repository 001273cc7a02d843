//! Polls for workflow tasks and queries.

use std::time::Duration;

use bytes::Bytes;
use host_calls::Hosts;
use matching::{DispatchedTask, Match, MatchedTask, Poller, QueryTask, QueueKey, QueueKind, WorkerQuery};
use prost::Message;
use proto::{
    meridian::internal::v1::{Kind, StartTaskRequest},
    temporal::api::{
        common::v1::{WorkflowExecution, WorkflowType},
        enums::v1::TaskQueueKind,
        query::v1::WorkflowQuery,
        taskqueue::v1::TaskQueue,
        workflowservice::v1::{PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse},
    },
};
use replicator::{
    ids::{EventId, RunKey},
    io::{self, DirectQuery, Failure, Response, RunView, StartedWorkflowTask},
};
use tokio::time::sleep;

use super::{
    Call, history,
    poll::{self, PollOutcome},
};
use crate::{
    claim::undecodable,
    errors::Error,
    frontend::{Frontend, unexpected},
    response::{EncodeResponse, RawHistory, WorkflowTask},
    tokens::{QueryToken, TaskRef, TaskToken},
    validation,
};

pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: PollWorkflowTaskQueueRequest,
) -> Result<RawResponse, Error> {
    let until = poll::deadline(frontend, call)?;
    validation::unset("session_options", request.session_options.as_ref())?;
    #[allow(deprecated, reason = "workers still send it")]
    let version = request.worker_version_capabilities.as_ref();
    let deployment = request.deployment_options.as_ref();
    validation::poll(request.task_queue.as_ref(), &request.identity, deployment, version, call.sizes)?;
    let queue = request.task_queue.clone().unwrap_or_default();
    let kind = if queue.kind() == TaskQueueKind::Sticky { QueueKind::Sticky } else { QueueKind::Workflow };
    let poller = Poller {
        identity: request.identity.clone(),
        max_tasks_per_second: None,
        share: None,
        deployment: deployment.cloned(),
        version: version.cloned(),
        normal: Some(queue.normal_name.clone()).filter(|name| kind == QueueKind::Sticky && !name.is_empty()),
    };
    loop {
        let key = QueueKey::new(call.id(), kind, queue.name.as_str());
        match poll::wait(frontend, call, key, poller.clone(), &request.worker_instance_key, until).await? {
            PollOutcome::Empty => return Ok(RawResponse::default()),
            PollOutcome::Forwarded(response) => return Ok(RawResponse(response)),
            PollOutcome::Local(Match::Query(query)) => return deliver_query(frontend, call, query).await,
            PollOutcome::Local(Match::Task(task)) => {
                let started = match poll::hosts_if_remote(frontend, &task) {
                    Some(hosts) => start_remotely(frontend, hosts, task, call).await?,
                    None => start(frontend, task, &request).await?.map(WorkflowTask::into_bytes),
                };
                if let Some(task) = started {
                    return Ok(RawResponse(task));
                }
                if poll::is_in_vain(frontend, call) {
                    return Ok(RawResponse::default());
                }
            }
        }
    }
}

/// A response that is already encoded.
#[derive(Clone, Debug, Default)]
pub(crate) struct RawResponse(pub Bytes);

impl EncodeResponse for RawResponse {
    fn into_bytes(self) -> Bytes {
        self.0
    }
}

/// Starts a task for the worker. Returns `None` if it can no longer be started.
async fn start(
    frontend: &Frontend,
    task: MatchedTask,
    poll: &PollWorkflowTaskQueueRequest,
) -> Result<Option<WorkflowTask>, Error> {
    let outcome =
        start_on_shard(frontend, task.run(), task.scheduled(), frontend.start_id(&task), poll.clone()).await?;
    let started = match outcome {
        Ok(started) => started,
        Err(failure) => {
            poll::handle_start_failure(task, failure);
            return Ok(None);
        }
    };
    let is_partial = is_partial(&started, task.queue().kind);
    let result = workflow_task(frontend, started, is_partial).await;
    let dispatched = task.dispatched().clone();
    // Only here: no await point follows, so the poll cannot be cancelled before it has the response.
    task.taken();
    let mut result = result?;
    add_queue_hints(frontend, &dispatched, &mut result.response);
    Ok(Some(result))
}

/// Like `start`, for a task whose shard is on another host.
async fn start_remotely(
    frontend: &Frontend,
    hosts: &Hosts,
    task: MatchedTask,
    call: Call<'_>,
) -> Result<Option<Bytes>, Error> {
    let kind = if task.queue().kind == QueueKind::Sticky { Kind::Sticky } else { Kind::Workflow };
    let started = poll::start_remotely(frontend, hosts, task, kind, call.caller.request.clone()).await?;
    Ok(started.map(|(dispatched, task)| {
        let mut rest = PollWorkflowTaskQueueResponse::default();
        add_queue_hints(frontend, &dispatched, &mut rest);
        poll::merged(&task, &rest)
    }))
}

/// Starts a task on behalf of another host, where a worker is polling.
pub(crate) async fn start_for_host(
    frontend: &Frontend,
    run: &RunKey,
    request: &StartTaskRequest,
) -> Result<Result<Bytes, Failure>, Error> {
    let poll = PollWorkflowTaskQueueRequest::decode(request.poll.clone()).map_err(undecodable)?;
    let scheduled = EventId(request.scheduled_event_id);
    let started = match start_on_shard(frontend, run, scheduled, request.request_id.clone(), poll).await? {
        Ok(started) => started,
        Err(failure) => return Ok(Err(failure)),
    };
    let from = if request.kind() == Kind::Sticky { QueueKind::Sticky } else { QueueKind::Workflow };
    let is_partial = is_partial(&started, from);
    Ok(Ok(workflow_task(frontend, started, is_partial).await?.into_bytes()))
}

/// Asks the shard to start a task.
async fn start_on_shard(
    frontend: &Frontend,
    run: &RunKey,
    scheduled: EventId,
    request_id: String,
    poll: PollWorkflowTaskQueueRequest,
) -> Result<Result<StartedWorkflowTask, Failure>, Error> {
    let call = io::Call::StartWorkflowTask { scheduled, request_id, poll: Box::new(poll) };
    let request = io::Request { workflow: run.workflow.clone(), run: Some(run.run), call };
    match frontend.start_under_lease(request).await {
        Ok(Response::WorkflowTask(started)) => Ok(Ok(*started)),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) => Ok(Err(failure)),
    }
}

/// Whether the worker needs only new events: it has the run cached and polls its sticky queue. Any other worker needs
/// the whole history.
fn is_partial(started: &StartedWorkflowTask, from: QueueKind) -> bool {
    started.sticky && from == QueueKind::Sticky
}

/// Fills in the fields that come from the queue rather than the shard.
fn add_queue_hints(frontend: &Frontend, dispatched: &DispatchedTask, response: &mut PollWorkflowTaskQueueResponse) {
    response.backlog_count_hint = i64::try_from(dispatched.backlog).unwrap_or(i64::MAX);
    response.poller_scaling_decision = poll::scaling_decision(dispatched, frontend.now());
}

/// Builds the worker's response for a started task. The history ends with the task's started event.
pub(super) async fn workflow_task(
    frontend: &Frontend,
    started: StartedWorkflowTask,
    is_partial: bool,
) -> Result<WorkflowTask, Error> {
    let first = if is_partial { started.previous_started.next() } else { EventId::FIRST };
    let (mut history, next_page_token) = first_page(frontend, &started.view, first).await?;
    if next_page_token.is_empty() {
        history.extend(&started.transient);
    }
    let run = &started.view.run;
    let token =
        TaskToken { workflow: run.workflow.clone(), run: run.run, task: TaskRef::Workflow(started.claim.clone()) };
    let response = PollWorkflowTaskQueueResponse {
        task_token: poll::task_token(frontend, &token, &started.workflow_type),
        previous_started_event_id: started.previous_started.0,
        started_event_id: started.claim.started.0,
        attempt: started.claim.attempt,
        next_page_token,
        scheduled_time: Some(started.scheduled_time.into()),
        started_time: Some(started.claim.started_time.into()),
        queries: started.queries,
        messages: started.messages,
        ..base_response(&started.view, started.workflow_type, started.task_queue)
    };
    Ok(WorkflowTask { response, history: Some(history) })
}

/// Builds the worker's response for a query.
async fn deliver_query(frontend: &Frontend, call: Call<'_>, task: QueryTask) -> Result<RawResponse, Error> {
    let normal = task.request().normal().to_owned();
    // Only in a split namespace can the answer arrive in another cluster.
    let query = match call.namespace.placement.is_split() {
        true => format!("{}@{}", task.id().0, frontend.cluster_info.cluster),
        false => task.id().0.to_string(),
    };
    let token = QueryToken { namespace: task.queue().namespace, task_queue: normal, query };
    let token = PollWorkflowTaskQueueResponse { task_token: token.encode(), ..Default::default() };
    let response = match task.request() {
        WorkerQuery::Run(query, direct) => encode_query_task(frontend, query, direct, task.queue().kind).await?,
        WorkerQuery::Encoded { response, .. } => response.clone(),
        WorkerQuery::Nexus(..) => return Err(Error::Internal("a workflow queue returned a Nexus task".into())),
    };
    task.taken();
    // The token comes first, because a forwarding cluster detects a task by it (see `poll::has_task`).
    Ok(RawResponse([token.encode_to_vec().into(), response].concat().into()))
}

/// Encodes the worker's response for a query, without the token. A worker that has the run cached needs no history.
pub(super) async fn encode_query_task(
    frontend: &Frontend,
    query: &WorkflowQuery,
    direct: &DirectQuery,
    kind: QueueKind,
) -> Result<Bytes, Error> {
    let (history, next_page_token) = match kind {
        QueueKind::Sticky => Default::default(),
        _ => first_page(frontend, &direct.view, EventId::FIRST).await?,
    };
    let response = PollWorkflowTaskQueueResponse {
        previous_started_event_id: direct.previous_started.0,
        attempt: 1,
        next_page_token,
        query: Some(query.clone()),
        ..base_response(&direct.view, direct.workflow_type.clone(), direct.task_queue.clone())
    };
    Ok(WorkflowTask { response, history: Some(history) }.into_bytes())
}

fn base_response(view: &RunView, workflow_type: String, task_queue: String) -> PollWorkflowTaskQueueResponse {
    PollWorkflowTaskQueueResponse {
        workflow_execution: Some(WorkflowExecution {
            workflow_id: view.run.workflow.workflow.to_string(),
            run_id: view.run.run.to_string(),
        }),
        workflow_type: Some(WorkflowType { name: workflow_type }),
        workflow_execution_task_queue: Some(TaskQueue {
            name: task_queue,
            kind: TaskQueueKind::Normal.into(),
            normal_name: String::new(),
        }),
        ..Default::default()
    }
}

/// Returns the first page of history, starting at `first`, and the token of the next page if there is one.
///
/// The task is already started. If no worker gets it, the workflow waits until the task times out. So the read is
/// retried if the store is briefly unavailable.
async fn first_page(frontend: &Frontend, view: &RunView, first: EventId) -> Result<(RawHistory, Bytes), Error> {
    let give_up_at = frontend.now() + READ_TIMEOUT;
    loop {
        match history::first_page(frontend, view, first).await {
            Err(Error::Refused(Failure::Unavailable(_))) if frontend.now() < give_up_at => {
                sleep(READ_RETRY_INTERVAL).await
            }
            outcome => return outcome,
        }
    }
}

/// How long to wait before reading the history again.
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How long the history read is retried. By default, tasks time out after ten seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
