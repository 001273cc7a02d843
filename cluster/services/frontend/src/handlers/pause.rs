//! Pauses and unpauses open runs.

use proto::temporal::api::{
    common::v1::WorkflowExecution,
    workflowservice::v1::{
        PauseWorkflowExecutionRequest, PauseWorkflowExecutionResponse, UnpauseWorkflowExecutionRequest,
        UnpauseWorkflowExecutionResponse,
    },
};
use replicator::io;

use super::Call;
use crate::{errors::Error, frontend::Frontend, validation};

pub(crate) async fn pause(
    frontend: &Frontend,
    call: Call<'_>,
    request: PauseWorkflowExecutionRequest,
) -> Result<PauseWorkflowExecutionResponse, Error> {
    let named = WorkflowExecution { workflow_id: request.workflow_id.clone(), run_id: request.run_id.clone() };
    let texts = [&request.reason, &request.identity, &request.request_id];
    let (workflow, run) = validation::pause(call.id(), &named, texts, call.sizes)?;
    frontend.execute(workflow, run, io::Call::Pause(Box::new(request))).await?;
    Ok(PauseWorkflowExecutionResponse::default())
}

pub(crate) async fn unpause(
    frontend: &Frontend,
    call: Call<'_>,
    request: UnpauseWorkflowExecutionRequest,
) -> Result<UnpauseWorkflowExecutionResponse, Error> {
    let named = WorkflowExecution { workflow_id: request.workflow_id.clone(), run_id: request.run_id.clone() };
    let texts = [&request.reason, &request.identity, &request.request_id];
    let (workflow, run) = validation::pause(call.id(), &named, texts, call.sizes)?;
    frontend.execute(workflow, run, io::Call::Unpause(Box::new(request))).await?;
    Ok(UnpauseWorkflowExecutionResponse::default())
}
