//! Describes runs.

use proto::temporal::api::workflowservice::v1::{DescribeWorkflowExecutionRequest, DescribeWorkflowExecutionResponse};
use replicator::io::{self, Response};

use super::Call;
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeWorkflowExecutionRequest,
) -> Result<DescribeWorkflowExecutionResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    match frontend.call_shard(workflow, run, io::Call::Describe).await? {
        Response::Described(described) => Ok(*described),
        other => Err(unexpected(&other)),
    }
}
