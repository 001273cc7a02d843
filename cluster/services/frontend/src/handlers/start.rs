//! Starts runs.

use proto::temporal::api::{
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        SignalWithStartWorkflowExecutionRequest, SignalWithStartWorkflowExecutionResponse,
        StartWorkflowExecutionRequest,
    },
};
use replicator::{
    ids::WorkflowKey,
    io::{self, Response},
};

use super::{
    Call,
    poll_workflow_task::workflow_task,
    worker_selection::{Asker, is_admitted},
};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    response::StartResponse,
    validation,
};

pub(crate) async fn start(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: StartWorkflowExecutionRequest,
) -> Result<StartResponse, Error> {
    validation::start(&mut request, call.sizes)?;
    request.request_eager_execution = request.request_eager_execution
        && may_execute_eagerly(frontend, call, &request.identity, request.task_queue.as_ref());
    validation::callbacks(
        &mut request.completion_callbacks,
        &frontend.allowed_destinations,
        &call.namespace.name,
        call.sizes,
    )?;
    // SDKs send a callback's links twice, for servers that read only one of the two fields.
    request.links.retain(|link| !request.completion_callbacks.iter().any(|callback| callback.links.contains(link)));
    if request.request_id.is_empty() {
        request.request_id = frontend.fresh_id();
    }
    let workflow = WorkflowKey { namespace: call.id(), workflow: request.workflow_id.as_str().into() };
    match frontend.call_shard(workflow, None, io::Call::Start(Box::new(request))).await? {
        Response::Started(started) => Ok(StartResponse { response: *started, task: None }),
        Response::StartedEagerly(started, task) => {
            let task = workflow_task(frontend, *task, false).await?;
            Ok(StartResponse { response: *started, task: Some(task) })
        }
        other => Err(unexpected(&other)),
    }
}

/// Whether the caller of a start may get its first task with the response. A share's tasks are for its own workers first.
pub(super) fn may_execute_eagerly(
    frontend: &Frontend,
    call: Call<'_>,
    identity: &str,
    queue: Option<&TaskQueue>,
) -> bool {
    let is_from_other_share = call.namespace.placement.is_split() && call.caller.was_forwarded();
    !is_from_other_share
        && is_admitted(frontend, call, Asker { identity, task_queue: queue.map(|it| it.name.as_str()) })
}

pub(crate) async fn signal_with_start(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: SignalWithStartWorkflowExecutionRequest,
) -> Result<SignalWithStartWorkflowExecutionResponse, Error> {
    validation::signal_with_start(&mut request, call.sizes)?;
    if request.request_id.is_empty() {
        request.request_id = frontend.fresh_id();
    }
    let workflow = WorkflowKey { namespace: call.id(), workflow: request.workflow_id.as_str().into() };
    match frontend.call_shard(workflow, None, io::Call::SignalWithStart(Box::new(request))).await? {
        Response::SignaledWithStart(signaled) => Ok(signaled),
        other => Err(unexpected(&other)),
    }
}
