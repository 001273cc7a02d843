//! Changes options of open runs.

use proto::temporal::api::workflowservice::v1::{
    UpdateWorkflowExecutionOptionsRequest, UpdateWorkflowExecutionOptionsResponse,
};
use replicator::io::{self, Response};

use super::Call;
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn update_options(
    frontend: &Frontend,
    call: Call<'_>,
    request: UpdateWorkflowExecutionOptionsRequest,
) -> Result<UpdateWorkflowExecutionOptionsResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.workflow_execution.as_ref())?;
    validation::priority(request.workflow_execution_options.as_ref().and_then(|options| options.priority.as_ref()))?;
    match frontend.call_shard(workflow, run, io::Call::UpdateOptions(Box::new(request))).await? {
        Response::Options(options) => Ok(UpdateWorkflowExecutionOptionsResponse {
            workflow_execution_options: Some(*options),
            ..Default::default()
        }),
        other => Err(unexpected(&other)),
    }
}
