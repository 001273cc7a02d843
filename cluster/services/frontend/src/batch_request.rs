//! Accessors for the request that starts a batch job.

use proto::meridian::rewind::v1::Rewind;
use proto::temporal::api::{
    batch::v1::BatchOperationReset,
    common::v1::{ResetOptions, WorkflowExecution, reset_options::Target},
    enums::v1::{ExecutionType, ResetType, WorkflowExecutionStatus},
    workflowservice::v1::{StartBatchOperationRequest, start_batch_operation_request::Operation},
};
use replicator::{namespace::Namespace, search::Names, time::Timestamp};
use store::visibility::filter::{self, Attribute, Blank, Column, Comparison, Condition, Query, Value};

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

/// Refuses the query of a job if an empty value makes it select everything. Such a value usually comes from a script's empty variable.
pub(crate) fn check_selective(query: &str) -> Result<(), Error> {
    match filter::find_blank(query).map_err(Error::invalid)? {
        None => Ok(()),
        Some(Blank::Condition) => Err(Error::invalid("the query of a batch job has no condition")),
        Some(Blank::Prefix) => {
            Err(Error::invalid("the query of a batch job has STARTS_WITH '', which matches every value"))
        }
    }
}

/// The runs that select the workflows of a rewind: those that match its query, and were open between its time and `until`.
pub(crate) fn rewind_query(namespace: &Namespace, rewind: &Rewind, until: Timestamp) -> Result<Query, Error> {
    let names = Names::new(&namespace.extra_config.search_attribute_aliases).at(until);
    let given =
        filter::parse(&rewind.query, names).map_err(|problem| Error::invalid(format!("rewind.query: {problem}")))?;
    if !rewind.query.is_empty() {
        check_selective(&rewind.query)?;
    }
    if given.group_by.is_some() || !given.order_by.is_empty() {
        return Err(Error::invalid("rewind.query must have neither GROUP BY nor ORDER BY"));
    }
    let compare =
        |column, how, time: Timestamp| Condition::Compare(Attribute::Column(column), how, Value::Number(time.0));
    let closed_later = compare(Column::CloseTime, Comparison::Greater, rewind.to.map_or(until, Timestamp::from));
    let was_open = Condition::Any(vec![Condition::IsNull(Attribute::Column(Column::CloseTime)), closed_later]);
    // A query that names an ID would otherwise also find a schedule or a batch job.
    let is_workflow = filter::only_workflows(Query::default()).condition;
    let window = [was_open, compare(Column::StartTime, Comparison::LessOrEqual, until)];
    let all = given.condition.into_iter().chain(is_workflow).chain(window);
    Ok(Query { condition: Some(Condition::All(all.collect())), ..Query::default() })
}

/// Whether a condition asks for runs by this status. It may ask for others too.
pub(crate) fn selects_status(condition: &Condition, status: WorkflowExecutionStatus) -> bool {
    let wanted = Value::Number(i32::from(status).into());
    match condition {
        Condition::All(parts) | Condition::Any(parts) => parts.iter().any(|part| selects_status(part, status)),
        Condition::Compare(Attribute::Column(Column::ExecutionStatus), Comparison::Equal, value) => *value == wanted,
        Condition::In(Attribute::Column(Column::ExecutionStatus), values) => values.contains(&wanted),
        _ => false,
    }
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
