//! Several operations on one workflow in one transaction. The only supported combination is update-with-start.

use proto::temporal::api::workflowservice::v1::{
    ExecuteMultiOperationRequest, ExecuteMultiOperationResponse, UpdateWorkflowExecutionRequest,
    execute_multi_operation_response::{Response as Answered, response::Response as Operation},
};
use replicator::{
    ids::WorkflowKey,
    io::{self, Failure},
};

use super::{Call, update};
use crate::{errors::Error, frontend::Frontend, validation};

pub(crate) async fn execute(
    frontend: &Frontend,
    call: Call<'_>,
    request: ExecuteMultiOperationRequest,
) -> Result<ExecuteMultiOperationResponse, Error> {
    let (mut start, mut update_request) = validation::update_with_start(request, &call.namespace.name, call.sizes)?;
    validation::callbacks(
        &mut start.completion_callbacks,
        &frontend.allowed_destinations,
        &call.namespace.name,
        call.sizes,
    )?;
    if start.request_id.is_empty() {
        start.request_id = frontend.fresh_id();
    }
    update::prepare(frontend, call, &mut update_request)?;
    let ids = update::UpdateIds::from_request(&update_request);
    let workflow = WorkflowKey { namespace: call.id(), workflow: start.workflow_id.as_str().into() };
    let non_blocking = UpdateWorkflowExecutionRequest { wait_policy: None, ..update_request.clone() };
    let calls = [
        io::Call::UpdateWithStart(Box::new(start.clone()), Box::new(update_request)),
        io::Call::UpdateWithStart(Box::new(start), Box::new(non_blocking)),
    ];
    let mut updated = update::call_with_timeout(frontend, call, &workflow, None, calls).await?;
    let started =
        updated.start.take().ok_or_else(|| Error::Internal("update-with-start returned no start response".into()))?;
    let updated = update::to_response(frontend, call, &workflow, ids, updated).await;
    let mut updated = updated.map_err(|error| match error {
        Error::Refused(failure) => Error::Refused(Failure::UpdateRejected(Box::new(failure))),
        other => other,
    })?;
    if started.link.is_none() {
        // The update already existed, so nothing is linked.
        updated.link = None;
    }
    let responses = [Operation::StartWorkflow(*started), Operation::UpdateWorkflow(updated)];
    Ok(ExecuteMultiOperationResponse {
        responses: responses.into_iter().map(|response| Answered { response: Some(response) }).collect(),
    })
}
