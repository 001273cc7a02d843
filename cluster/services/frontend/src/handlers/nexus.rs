//! Nexus requests, the polls and responses of the workers that handle them, and completion callbacks.

#![allow(deprecated, reason = "older workers still send these fields")]

use std::time::Duration;

use matching::{Match, Poller, QueryError, QueryId, QueueKey, QueueKind, WorkerQuery};
use prost::Message;
use proto::{
    meridian::nexus::v1::{
        CompleteRequest, CompleteResponse, DispatchRequest, DispatchResponse, dispatch_response::Answer,
    },
    temporal::api::{
        failure::v1::failure::FailureInfo,
        nexus::v1::{request, response, start_operation_response},
        workflowservice::v1 as api,
    },
};
use replicator::{
    ids::{RunId, WorkflowKey},
    io::{self, Failure},
    routing::Affinity,
};

use super::{
    Call,
    poll::{self, PollOutcome},
    poll_workflow_task::RawResponse,
};
use crate::{claim::undecodable, errors::Error, frontend::Frontend, tokens::QueryToken, validation};

pub(crate) async fn dispatch(
    frontend: &Frontend,
    call: Call<'_>,
    dispatch_request: DispatchRequest,
) -> Result<DispatchResponse, Error> {
    validation::task_queue(dispatch_request.task_queue.as_ref(), call.sizes)?;
    if dispatch_request.task_queue.as_ref().is_some_and(|queue| !queue.normal_name.is_empty()) {
        return Err(Error::invalid("task_queue.normal_name is only for sticky queues"));
    }
    let mut request = dispatch_request.request.unwrap_or_default();
    match &mut request.variant {
        None => return Err(Error::invalid("request is not set")),
        Some(request::Variant::StartOperation(start)) => {
            validation::blob(start.payload.as_ref(), call.sizes)?;
            if start.request_id.is_empty() {
                start.request_id = frontend.fresh_id();
            }
        }
        Some(request::Variant::CancelOperation(_)) => {}
    }
    if !frontend.is_active_for(call.caller, call.namespace) {
        return Err(frontend.not_active(call.caller, call.namespace));
    }
    let name = dispatch_request.task_queue.unwrap_or_default().name;
    if let Some(response) = dispatch_at_home(frontend, call, &name).await? {
        return Ok(response);
    }
    let _waiting = frontend.long_polls.enter(call.namespace, call.caller.rpc.name)?;
    let now = frontend.now();
    request.scheduled_time = Some(now.into());
    let timeout = call.caller.deadline.map_or(Duration::ZERO, |deadline| deadline.since(now));
    // A fresh id gives each request its own percentile in a ramp.
    let version = frontend.namespaces.routing(call.id()).version_for(
        QueueKind::Nexus.into(),
        &name,
        &frontend.fresh_id(),
        &Affinity::Target,
    );
    let queue = QueueKey::new(call.id(), QueueKind::Nexus, name.as_str()).for_version(version);
    // Reserve some time for returning the response.
    let deadline = now + timeout * 19 / 20;
    // After a failover, the polls of workers that are connected to other clusters no longer come here.
    let mut demotion = None;
    let demoted = async { demotion = Some(frontend.until_demoted(call.caller, call.namespace).await) };
    let outcome = frontend.matching.dispatch(queue, request, deadline, demoted).await;
    let answer = match outcome {
        Ok(answer) => answer,
        Err(QueryError::NoPoller) => Answer::Silence(format!("upstream timeout: no worker polls task queue {name}")),
        Err(QueryError::Timeout) => Answer::Silence("upstream timeout".into()),
        Err(QueryError::Moved) => return Err(demotion.unwrap_or_else(|| Failure::ShardMoved.into())),
    };
    Ok(DispatchResponse { answer: Some(answer) })
}

/// In a split namespace, a request waits in the cluster that has received it, so that no share depends on another. But if that cluster
/// has no worker for it and may borrow none, the request goes to the home cluster. Returns `None` if the request is to wait here.
async fn dispatch_at_home(frontend: &Frontend, call: Call<'_>, queue: &str) -> Result<Option<DispatchResponse>, Error> {
    let home = &call.namespace.home().cluster;
    let has_workers = || frontend.shares.is_polled_by_any_version(&QueueKey::new(call.id(), QueueKind::Nexus, queue));
    if *home == frontend.cluster_info.cluster || !frontend.may_forward(call.caller, call.namespace) || has_workers() {
        return Ok(None);
    }
    if frontend.shares.may_borrow(call.id()) {
        return Ok(None);
    }
    let response = frontend.forward_if_connected(call.caller, home, call.id()).await?;
    response.map(DispatchResponse::decode).transpose().map_err(undecodable)
}

pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::PollNexusTaskQueueRequest,
) -> Result<RawResponse, Error> {
    let until = poll::deadline(frontend, call)?;
    let api::PollNexusTaskQueueRequest {
        task_queue,
        identity,
        deployment_options: deployment,
        worker_version_capabilities: version,
        ..
    } = request;
    validation::poll(task_queue.as_ref(), &identity, deployment.as_ref(), version.as_ref(), call.sizes)?;
    let task_queue = task_queue.unwrap_or_default().name;
    let poller = Poller { identity, deployment, version, max_tasks_per_second: None, normal: None, share: None };
    let queue = QueueKey::new(call.id(), QueueKind::Nexus, task_queue.as_str());
    let unexpected_task = || Err(Error::Internal("a Nexus queue returned a task of another kind".into()));
    let task = match poll::wait(frontend, call, queue, poller, &request.worker_instance_key, until).await? {
        PollOutcome::Empty => return Ok(RawResponse::default()),
        PollOutcome::Forwarded(encoded) => return Ok(RawResponse(encoded)),
        PollOutcome::Local(Match::Query(task)) => task,
        PollOutcome::Local(Match::Task(_)) => return unexpected_task(),
    };
    // The handler may start work, which a cluster without a lease must not cause.
    if let Some(namespace) = frontend.namespaces.by_id(call.id()).filter(|it| frontend.is_active_for(call.caller, it)) {
        frontend.await_lease_for_task(&namespace, || call.caller.lease_scope(namespace.id)).await?;
    }
    let WorkerQuery::Nexus(request, deadline) = task.request() else { return unexpected_task() };
    let mut request = request.as_ref().clone();
    request.header.insert("request-timeout".into(), format!("{}ms", deadline.since(frontend.now()).as_millis()));
    // The caller waits in this cluster, even if the namespace fails over before the worker responds.
    let query = format!("{}@{}", task.id().0, frontend.cluster_info.cluster);
    let task_token = QueryToken { namespace: call.id(), task_queue, query }.encode();
    task.taken();
    let response = api::PollNexusTaskQueueResponse { task_token, request: Some(request), ..Default::default() };
    Ok(RawResponse(response.encode_to_vec().into()))
}

pub(crate) async fn completed(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::RespondNexusTaskCompletedRequest,
) -> Result<api::RespondNexusTaskCompletedResponse, Error> {
    let mut response = request.response.unwrap_or_default();
    if let Some(response::Variant::StartOperation(started)) = &mut response.variant
        && let Some(start_operation_response::Variant::AsyncSuccess(begun)) = &mut started.variant
    {
        if begun.operation_token.is_empty() {
            begun.operation_token = std::mem::take(&mut begun.operation_id);
        }
        if begun.operation_token.is_empty() {
            return Err(Error::invalid("missing operation token in response"));
        }
        validation::operation_token(&begun.operation_token)?;
    }
    respond(frontend, call, &request.task_token, Answer::Response(response)).await.map(|()| Default::default())
}

pub(crate) async fn failed(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::RespondNexusTaskFailedRequest,
) -> Result<api::RespondNexusTaskFailedResponse, Error> {
    let outcome = match (request.failure, request.error) {
        (Some(failure), _) if matches!(failure.failure_info, Some(FailureInfo::NexusHandlerFailureInfo(_))) => {
            Answer::Failure(failure)
        }
        (None, Some(error)) => Answer::Error(error),
        _ => return Err(Error::invalid("request must contain error or failure with NexusHandlerFailureInfo")),
    };
    respond(frontend, call, &request.task_token, outcome).await.map(|()| Default::default())
}

/// Delivers a worker's response to the waiting caller.
async fn respond(frontend: &Frontend, call: Call<'_>, token: &[u8], answer: Answer) -> Result<(), Error> {
    let malformed = || Error::invalid("Error deserializing task token.");
    let token = QueryToken::decode(token).map_err(|_| malformed())?;
    let (id, cluster) = token.query.split_once('@').ok_or_else(malformed)?;
    let id = QueryId(id.parse().map_err(|_| malformed())?);
    if token.namespace != call.id() {
        return Err(Error::invalid("Operation requested with a token from a different namespace."));
    }
    let is_local = cluster == frontend.cluster_info.cluster.as_str();
    if !is_local && !call.caller.was_forwarded() {
        frontend.forward(call.caller, &cluster.into(), call.id()).await?;
    } else if !is_local || !frontend.matching.respond_to_nexus(call.id(), id, answer) {
        return Err(Error::not_found("Nexus task not found or already expired"));
    }
    Ok(())
}

pub(crate) async fn complete_operation(
    frontend: &Frontend,
    call: Call<'_>,
    request: CompleteRequest,
) -> Result<CompleteResponse, Error> {
    let (reference, completion) = (request.operation.unwrap_or_default(), request.completion.unwrap_or_default());
    let run =
        RunId::parse(&reference.run_id).ok().filter(|_| (1..=call.sizes.id).contains(&reference.workflow_id.len()));
    let run = run.ok_or_else(|| Error::invalid("invalid callback token"))?;
    validation::operation_token(&completion.operation_token)?;
    let workflow = WorkflowKey { namespace: call.id(), workflow: reference.workflow_id.as_str().into() };
    frontend
        .execute(workflow, Some(run), io::Call::CompleteOperation(Box::new(reference), Box::new(completion)))
        .await?;
    Ok(CompleteResponse {})
}
