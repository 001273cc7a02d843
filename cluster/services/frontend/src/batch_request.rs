//! Accessors for the request that starts a batch job.

use proto::temporal::api::{
    batch::v1::BatchOperationReset,
    common::v1::{ResetOptions, WorkflowExecution, reset_options::Target},
    enums::v1::{ExecutionType, ResetType, WorkflowExecutionStatus},
    workflowservice::v1::{StartBatchOperationRequest, start_batch_operation_request::Operation},
};
use replicator::search::Names;
use store::visibility::filter::{self, Attribute, Column, Condition, Query, Value};

use crate::errors::Error;

/// Parses the visibility query that selects the job's targets.
pub(crate) fn target_query(request: &StartBatchOperationRequest, names: Names<'_>) -> Result<Query, Error> {
    let query = &request.visibility_query;
    let parsed = match target_type(request) {
        ExecutionType::Activity => filter::parse_activities(query, names),
        _ => filter::parse(query, names).map(filter::only_workflows),
    };
    let mut parsed = parsed.map_err(Error::invalid)?;
    if !applies_to_closed_runs(request) {
        let open =
            [WorkflowExecutionStatus::Running, WorkflowExecutionStatus::Paused].map(|it| Value::Number(it as i64));
        let is_open = Condition::In(Attribute::Column(Column::ExecutionStatus), open.into());
        parsed.condition = Some(Condition::All(parsed.condition.into_iter().chain([is_open]).collect()));
    }
    Ok(parsed)
}

fn applies_to_closed_runs(request: &StartBatchOperationRequest) -> bool {
    matches!(
        request.operation,
        Some(Operation::ResetOperation(_) | Operation::DeletionOperation(_) | Operation::DeleteActivitiesOperation(_))
    )
}

/// Whether a job targets workflows or standalone activities.
pub(crate) fn target_type(request: &StartBatchOperationRequest) -> ExecutionType {
    match request.operation {
        Some(
            Operation::CancelActivitiesOperation(_)
            | Operation::TerminateActivitiesOperation(_)
            | Operation::DeleteActivitiesOperation(_),
        ) => ExecutionType::Activity,
        _ => ExecutionType::Workflow,
    }
}

/// The executions that the request lists explicitly, if any.
pub(crate) fn explicit_targets(request: &StartBatchOperationRequest) -> Vec<WorkflowExecution> {
    #[allow(deprecated, reason = "clients still send `executions`")]
    let older = request.executions.iter().cloned();
    let newer = request.target_executions.iter();
    let newer = newer.map(|it| WorkflowExecution { workflow_id: it.business_id.clone(), run_id: it.run_id.clone() });
    older.chain(newer).collect()
}

/// The options of a reset, in whichever form the caller gave them.
pub(crate) fn reset_options(reset: &BatchOperationReset) -> ResetOptions {
    #[allow(deprecated, reason = "clients still send it")]
    let older = || ResetOptions {
        target: match reset.reset_type() {
            ResetType::Unspecified => None,
            ResetType::FirstWorkflowTask => Some(Target::FirstWorkflowTask(())),
            ResetType::LastWorkflowTask => Some(Target::LastWorkflowTask(())),
        },
        reset_reapply_type: reset.reset_reapply_type,
        ..ResetOptions::default()
    };
    reset.options.clone().unwrap_or_else(older)
}
