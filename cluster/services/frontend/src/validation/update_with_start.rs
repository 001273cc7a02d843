//! A start and an update in one request.

use proto::temporal::api::workflowservice::v1::{
    ExecuteMultiOperationRequest, StartWorkflowExecutionRequest, UpdateWorkflowExecutionRequest,
    execute_multi_operation_request::operation::Operation,
};

use super::{limits::SizeLimits, start::start, update::update};
use crate::errors::{Error, multi_operation_status};

/// Returns the two operations of the request, with their defaults filled in. An error names the operation that caused
/// it.
pub(crate) fn update_with_start(
    request: ExecuteMultiOperationRequest,
    namespace: &str,
    sizes: SizeLimits,
) -> Result<(StartWorkflowExecutionRequest, UpdateWorkflowExecutionRequest), Error> {
    let mut operations = request.operations.into_iter().map(|operation| operation.operation);
    let (first, second, rest) = (operations.next().flatten(), operations.next().flatten(), operations.next());
    let (Some(Operation::StartWorkflow(mut start_request)), Some(Operation::UpdateWorkflow(mut update_request)), None) =
        (first, second, rest)
    else {
        return Err(Error::invalid("Operations have to be exactly [Start, Update]."));
    };
    let start_error = |error: Error| multi_operation_status([Some(error.into()), None]);
    let update_error = |error: Error| multi_operation_status([None, Some(error.into())]);
    check_start(&mut start_request, namespace, sizes).map_err(start_error)?;
    check_update(&mut update_request, namespace, &start_request.workflow_id, sizes).map_err(update_error)?;
    Ok((start_request, update_request))
}

fn check_start(
    start_request: &mut StartWorkflowExecutionRequest,
    namespace: &str,
    sizes: SizeLimits,
) -> Result<(), Error> {
    if !start_request.namespace.is_empty() && start_request.namespace != namespace {
        return Err(Error::invalid("Operation namespace did not match request's namespace."));
    }
    let refused = [
        ("CronSchedule is not allowed.", !start_request.cron_schedule.is_empty()),
        ("RequestEagerExecution is not supported.", start_request.request_eager_execution),
        ("WorkflowStartDelay is not supported.", start_request.workflow_start_delay.is_some()),
    ];
    if let Some((reason, _)) = refused.into_iter().find(|(_, is_set)| *is_set) {
        return Err(Error::invalid(reason));
    }
    start(start_request, sizes)
}

fn check_update(
    update_request: &mut UpdateWorkflowExecutionRequest,
    namespace: &str,
    workflow: &str,
    sizes: SizeLimits,
) -> Result<(), Error> {
    if !update_request.namespace.is_empty() && update_request.namespace != namespace {
        return Err(Error::invalid("Operation namespace did not match request's namespace."));
    }
    let execution = update_request.workflow_execution.clone().unwrap_or_default();
    if execution.workflow_id.is_empty() {
        return Err(Error::invalid("WorkflowId is not set on request."));
    }
    if execution.workflow_id != workflow {
        return Err(Error::invalid("WorkflowId is not consistent with previous operation(s)."));
    }
    if !execution.run_id.is_empty() {
        return Err(Error::invalid("RunId is not allowed."));
    }
    if !update_request.first_execution_run_id.is_empty() {
        return Err(Error::invalid("FirstExecutionRunId is not allowed."));
    }
    update(update_request, sizes)
}
