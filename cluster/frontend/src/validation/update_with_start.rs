//! A start and an update in one request.

use proto::temporal::api::workflowservice::v1::{
    ExecuteMultiOperationRequest, StartWorkflowExecutionRequest, UpdateWorkflowExecutionRequest,
    execute_multi_operation_request::operation::Operation,
};
use replicator::io::Failure;

use super::{limits::Sizes, start::start, update::update};
use crate::errors::Error;

/// Returns the two operations of the request, with their defaults filled in. An error names the operation that caused
/// it.
pub(crate) fn update_with_start(
    request: ExecuteMultiOperationRequest,
    namespace: &str,
    sizes: Sizes,
) -> Result<(StartWorkflowExecutionRequest, UpdateWorkflowExecutionRequest), Error> {
    let mut operations = request.operations.into_iter().map(|operation| operation.operation);
    let (first, second, rest) = (operations.next().flatten(), operations.next().flatten(), operations.next());
    let (Some(Operation::StartWorkflow(mut begin)), Some(Operation::UpdateWorkflow(mut wanted)), None) =
        (first, second, rest)
    else {
        return Err(Error::invalid("Operations have to be exactly [Start, Update]."));
    };
    let of_start = |error| of(error, Failure::OfStart);
    let of_update = |error| of(error, Failure::OfUpdate);
    check_start(&mut begin, namespace, sizes).map_err(of_start)?;
    check_update(&mut wanted, namespace, &begin.workflow_id, sizes).map_err(of_update)?;
    Ok((begin, wanted))
}

fn check_start(begin: &mut StartWorkflowExecutionRequest, namespace: &str, sizes: Sizes) -> Result<(), Error> {
    if !begin.namespace.is_empty() && begin.namespace != namespace {
        return Err(Error::invalid("Operation namespace did not match request's namespace."));
    }
    let refused = [
        ("CronSchedule is not allowed.", !begin.cron_schedule.is_empty()),
        ("RequestEagerExecution is not supported.", begin.request_eager_execution),
        ("WorkflowStartDelay is not supported.", begin.workflow_start_delay.is_some()),
    ];
    if let Some((reason, _)) = refused.into_iter().find(|(_, is_set)| *is_set) {
        return Err(Error::invalid(reason));
    }
    start(begin, sizes)
}

fn check_update(
    wanted: &mut UpdateWorkflowExecutionRequest,
    namespace: &str,
    workflow: &str,
    sizes: Sizes,
) -> Result<(), Error> {
    if !wanted.namespace.is_empty() && wanted.namespace != namespace {
        return Err(Error::invalid("Operation namespace did not match request's namespace."));
    }
    let execution = wanted.workflow_execution.clone().unwrap_or_default();
    if execution.workflow_id.is_empty() {
        return Err(Error::invalid("WorkflowId is not set on request."));
    }
    if execution.workflow_id != workflow {
        return Err(Error::invalid("WorkflowId is not consistent with previous operation(s)."));
    }
    if !execution.run_id.is_empty() {
        return Err(Error::invalid("RunId is not allowed."));
    }
    if !wanted.first_execution_run_id.is_empty() {
        return Err(Error::invalid("FirstExecutionRunId is not allowed."));
    }
    update(wanted, sizes)
}

fn of(error: Error, half: fn(Box<Failure>) -> Failure) -> Error {
    match error {
        Error::Refused(failure) => Error::Refused(half(Box::new(failure))),
        other => other,
    }
}
