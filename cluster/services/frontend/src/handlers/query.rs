//! Queries, and the workers' responses to them.

use std::time::Duration;

use bytes::Bytes;
use host_calls::{Host, HostCallError, Owner};
use matching::{QueryError, QueryId, QueryTaskResponse, QueueKey, QueueKind, WorkerQuery};
use prost::Message;
use proto::{
    meridian::internal::v1::{
        Kind, QueryRequest, QueryResponse, host_service_client::HostServiceClient, query_response::Outcome,
    },
    temporal::api::{
        enums::v1::{QueryResultType, TaskQueueType, VersionDrainageStatus},
        query::v1::WorkflowQuery,
        workflowservice::v1::{
            QueryWorkflowRequest, QueryWorkflowResponse, RespondQueryTaskCompletedRequest,
            RespondQueryTaskCompletedResponse,
        },
    },
};
use replicator::{
    io::{self, Consistency, DirectQuery, Failure, Response},
    routing::Version,
    time::{Timestamp, proto_duration},
};
use tokio::{select, time::sleep};
use tonic::transport::Channel;

use super::{
    Call, describe_deployment::drainage, poll, poll_workflow_task::encode_query_task, task_queue::describe_version,
};
use crate::{
    claim::undecodable,
    deployments::{changes::failed_precondition, views},
    errors::Error,
    frontend::{Frontend, unexpected},
    tokens::{Malformed, QueryToken, TaskToken},
    validation::{self, SizeLimits},
};

pub(crate) async fn query(
    frontend: &Frontend,
    call: Call<'_>,
    request: QueryWorkflowRequest,
) -> Result<QueryWorkflowResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    let query = request.query.clone().ok_or_else(|| Error::invalid("WorkflowQuery is not set on request."))?;
    if query.query_type.is_empty() {
        return Err(Error::invalid("QueryType is not set on request."));
    }
    validation::blob(query.query_args.as_ref(), call.sizes)?;
    let _waiting = frontend.long_polls.enter(call.namespace, call.caller.rpc.name)?;
    let deadline = call.caller.deadline.unwrap_or_else(|| frontend.now() + DEFAULT_QUERY_TIMEOUT);
    let consistency = frontend.consistency_for(call.caller, call.namespace);
    match frontend
        .call_shard(workflow, run, io::Call::Query { query: Box::new(request), deadline, consistency })
        .await?
    {
        Response::Queried(answer) => Ok(*answer),
        Response::QueryDirectly(direct) => select! {
            biased;
            answer = query_directly(frontend, call, query, *direct, deadline) => answer,
            // After a failover, the polls of workers that are connected to other clusters no longer come here.
            refusal = until_query_is_stranded(frontend, call), if consistency == Consistency::Latest => Err(refusal),
        },
        other => Err(unexpected(&other)),
    }
}

/// Waits for a failover, and then for as long as a worker that has the query already should need.
async fn until_query_is_stranded(frontend: &Frontend, call: Call<'_>) -> Error {
    let refusal = frontend.until_demoted(call.caller, call.namespace).await;
    sleep(WORKER_GRACE_PERIOD).await;
    refusal
}

/// Sends the query to a worker: to the one that has the run cached if there is one, otherwise to any.
async fn query_directly(
    frontend: &Frontend,
    call: Call<'_>,
    query: WorkflowQuery,
    direct: DirectQuery,
    deadline: Timestamp,
) -> Result<QueryWorkflowResponse, Error> {
    let (routing, workflow) = (frontend.namespaces.routing(call.id()), direct.view.run.workflow.workflow.as_str());
    let version = routing.version_for(QueueKind::Workflow.into(), &direct.task_queue, workflow, &direct.affinity);
    if let Some((sticky, timeout)) = direct.sticky.clone() {
        let queue = QueueKey::new(call.id(), QueueKind::Sticky, sticky).for_version(version.clone());
        let until = deadline.min(frontend.now() + timeout);
        match dispatch(frontend, queue, &query, &direct, until).await? {
            Ok(answer) => return to_response(answer),
            Err(QueryError::Timeout) if until == deadline => return Err(Error::DeadlineExceeded),
            Err(QueryError::NoPoller | QueryError::Timeout | QueryError::Moved) => {
                reset_sticky(frontend, &direct).await;
            }
        }
    }
    let queue = QueueKey::new(call.id(), QueueKind::Workflow, direct.task_queue.as_str()).for_version(version.clone());
    let answer = select! {
        biased;
        answer = dispatch(frontend, queue, &query, &direct, deadline) => answer?,
        Some(version) = abandoned_version(frontend, call, &direct, version) => {
            return Err(failed_precondition(format!(
                "the workflow is pinned to the worker deployment version '{version}', which is drained and has no pollers: start a \
                 worker of that version, or override the workflow's version"
            )));
        }
    };
    match answer {
        Ok(answer) => to_response(answer),
        Err(QueryError::Timeout | QueryError::Moved) => Err(Error::DeadlineExceeded),
        Err(QueryError::NoPoller) => {
            let message = "no poller seen for task queue recently, worker may be down";
            Err(Failure::FailedPrecondition(message.into()).into())
        }
    }
}

/// The version of a closed run's query, if no worker of that version will come: the version is drained, and nobody polls it.
async fn abandoned_version(
    frontend: &Frontend,
    call: Call<'_>,
    direct: &DirectQuery,
    version: Option<Version>,
) -> Option<Version> {
    let version = version.filter(|_| !direct.view.is_open)?;
    // A query that a worker answers soon costs no lookups.
    sleep(WORKER_GRACE_PERIOD).await;
    let routing = frontend.namespaces.routing(call.id());
    let deployment =
        routing.deployment(version.deployment()).filter(|it| !views::active(it).contains(&Some(version.clone())))?;
    let is_drained =
        drainage(frontend, call, deployment, &version).await.ok()??.status() == VersionDrainageStatus::Drained;
    let queue = describe_version(frontend, call, TaskQueueType::Workflow, &direct.task_queue, &version).await.ok()?;
    // A worker is seen when its poll begins.
    let seen_since = frontend.now() - poll::max_wait(frontend, call) - POLL_GAP;
    let is_polled =
        queue.pollers.iter().any(|poller| poller.last_access_time.is_some_and(|time| seen_since < time.into()));
    (is_drained && !is_polled).then_some(version)
}

/// Sends the query to the workers of a queue, on whichever host owns the queue. A query may be sent twice, because it
/// is read-only.
async fn dispatch(
    frontend: &Frontend,
    queue: QueueKey,
    query: &WorkflowQuery,
    direct: &DirectQuery,
    until: Timestamp,
) -> Result<Result<QueryTaskResponse, QueryError>, Error> {
    loop {
        let owner = frontend.hosts.as_ref().map(|hosts| hosts.queue_owner(queue.namespace, &direct.task_queue));
        let answer = match owner {
            None | Some(Owner::Local) => {
                let worker_query = WorkerQuery::Run(query.clone(), Box::new(direct.clone()));
                frontend.matching.query(queue.clone(), worker_query, until).await
            }
            Some(Owner::Remote(host)) => {
                let response = encode_query_task(frontend, query, direct, queue.kind).await?;
                dispatch_remotely(frontend, &host, &queue, direct, response, until).await?
            }
            Some(Owner::Unassigned) => Err(QueryError::Moved),
        };
        match answer {
            Err(QueryError::Moved) if frontend.now() + RETRY_INTERVAL < until => sleep(RETRY_INTERVAL).await,
            answer => return Ok(answer),
        }
    }
}

async fn dispatch_remotely(
    frontend: &Frontend,
    host: &Host,
    queue: &QueueKey,
    direct: &DirectQuery,
    response: Bytes,
    until: Timestamp,
) -> Result<Result<QueryTaskResponse, QueryError>, Error> {
    let timeout = until.since(frontend.now());
    let request = QueryRequest {
        namespace_id: queue.namespace.to_string(),
        kind: if queue.kind == QueueKind::Sticky { Kind::Sticky } else { Kind::Workflow }.into(),
        queue: queue.name.as_ref().into(),
        version: queue.version.as_ref().map(ToString::to_string).unwrap_or_default(),
        normal_queue: direct.task_queue.clone(),
        response,
        patience: Some(proto_duration(timeout)),
    };
    let call = async |mut client: HostServiceClient<Channel>, request| client.query(request).await;
    match host.call(timeout + REMOTE_CALL_MARGIN, request, call).await {
        Ok(QueryResponse { outcome: Some(Outcome::Answer(answer)) }) => {
            Ok(Ok(Box::new(RespondQueryTaskCompletedRequest::decode(answer).map_err(undecodable)?)))
        }
        Ok(QueryResponse { outcome: Some(Outcome::HasNoPoller(_)) }) => Ok(Err(QueryError::NoPoller)),
        Ok(QueryResponse { outcome: Some(Outcome::HasTimedOut(_)) | None }) => Ok(Err(QueryError::Timeout)),
        Err(HostCallError::Refused(status)) => Err(status.into()),
        Err(HostCallError::Moved | HostCallError::NotReached | HostCallError::Lost) => Ok(Err(QueryError::Moved)),
    }
}

/// Resets the sticky queue of a run whose worker does not respond, so that other workers may answer the query.
async fn reset_sticky(frontend: &Frontend, direct: &DirectQuery) {
    if direct.view.is_open {
        let run = &direct.view.run;
        let outcome = frontend.execute(run.workflow.clone(), Some(run.run), io::Call::ResetSticky).await;
        if let Err(error) = outcome {
            tracing::debug!(
                cause = tonic::Status::from(error).message(),
                "failed to reset the sticky queue of an unresponsive worker"
            );
        }
    }
}

/// Converts the worker's result to the caller's response.
fn to_response(answer: QueryTaskResponse) -> Result<QueryWorkflowResponse, Error> {
    match answer.completed_type() {
        QueryResultType::Answered => {
            Ok(QueryWorkflowResponse { query_result: answer.query_result, ..Default::default() })
        }
        QueryResultType::Failed => {
            let failure = answer.failure.map(Box::new);
            Err(Failure::QueryFailed { message: answer.error_message, failure }.into())
        }
        QueryResultType::Unspecified => Err(Error::invalid("the worker's query result has an unknown type")),
    }
}

/// Handles a worker's query result, which may arrive through a different cluster than the one that sent the query. So
/// if the query is unknown here, the result is forwarded.
pub(crate) async fn completed(
    frontend: &Frontend,
    call: Call<'_>,
    request: RespondQueryTaskCompletedRequest,
) -> Result<RespondQueryTaskCompletedResponse, Error> {
    let expired = || Error::not_found("query task not found, or already expired");
    let token = match QueryToken::decode(&request.task_token) {
        Ok(token) => token,
        Err(Malformed) if TaskToken::decode(&request.task_token).is_ok() => return Err(expired()),
        Err(Malformed) => return Err(Error::invalid("Error deserializing task token.")),
    };
    let (id, named) =
        token.query.split_once('@').map_or((&*token.query, None), |(id, cluster)| (id, Some(cluster.into())));
    let elsewhere = named.filter(|cluster| *cluster != frontend.cluster_info.cluster);
    let id = id.parse().map_err(|_| Error::invalid("Error deserializing task token."))?;
    if elsewhere.is_none()
        && frontend.matching.respond_to_query(token.namespace, QueryId(id), enforce_size_limit(request, call.sizes))
    {
        return Ok(RespondQueryTaskCompletedResponse::default());
    }
    match elsewhere
        .filter(|_| !call.caller.was_forwarded())
        .or_else(|| frontend.forwarding_target(call.caller, call.namespace))
    {
        Some(cluster) => {
            frontend.forward(call.caller, &cluster, call.id()).await?;
            Ok(RespondQueryTaskCompletedResponse::default())
        }
        None => Err(expired()),
    }
}

/// Replaces an oversized query result with an error for the caller.
fn enforce_size_limit(mut request: RespondQueryTaskCompletedRequest, sizes: SizeLimits) -> QueryTaskResponse {
    let size = request.query_result.as_ref().map_or(0, Message::encoded_len);
    let limit = sizes.blob;
    if limit < size {
        request.query_result = None;
        request.set_completed_type(QueryResultType::Failed);
        request.error_message =
            format!("Blob data size exceeds limit. The query result has {size} bytes, and {limit} are allowed.");
    }
    Box::new(request)
}

const WORKER_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The longest time between two polls of a live worker.
const POLL_GAP: Duration = Duration::from_secs(10);

/// Delay before a query is sent to its queue's new host.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Extra time for a call to another host, beyond the worker's, to allow for the additional hop.
const REMOTE_CALL_MARGIN: Duration = Duration::from_secs(1);

/// Timeout of a query whose caller has no deadline.
const DEFAULT_QUERY_TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use proto::temporal::api::common::v1::{Payload, Payloads};
    use tonic::{Code, Status};

    use super::*;

    #[test]
    fn query_results_become_responses() {
        let check = |request: RespondQueryTaskCompletedRequest, expected: Result<Option<usize>, (Code, &str)>| {
            let outcome = to_response(enforce_size_limit(request, SizeLimits::default()));
            let found = outcome.map(|response| response.query_result.map(|result| result.payloads.len()));
            let found = found.map_err(Status::from);
            let found = found.as_ref().map(|found| *found).map_err(|status| (status.code(), status.message()));
            assert_eq!(found, expected);
        };
        let answer = |len| RespondQueryTaskCompletedRequest {
            completed_type: QueryResultType::Answered.into(),
            query_result: Some(Payloads {
                payloads: vec![Payload { data: vec![0; len].into(), ..Default::default() }],
            }),
            ..Default::default()
        };
        check(answer(1), Ok(Some(1)));
        let too_large = "Blob data size exceeds limit. The query result has 2097162 bytes, and 2097152 are allowed.";
        check(answer(SizeLimits::default().blob), Err((Code::InvalidArgument, too_large)));
        let failed = RespondQueryTaskCompletedRequest {
            completed_type: QueryResultType::Failed.into(),
            error_message: "no such query".into(),
            ..Default::default()
        };
        check(failed, Err((Code::InvalidArgument, "no such query")));
        let unknown = "the worker's query result has an unknown type";
        check(Default::default(), Err((Code::InvalidArgument, unknown)));
    }
}
