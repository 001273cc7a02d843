//! Batch jobs. The core stores each as a run, and `batches` executes them.

use prost::Message;
use proto::{
    meridian::batch::v1::Progress,
    temporal::api::{
        batch::v1::BatchOperationInfo,
        common::v1::{Execution, Memo},
        enums::v1::{
            BatchOperationState as State, BatchOperationType as Kind, ExecutionType, ResourceExhaustedCause,
            WorkflowExecutionStatus as Status,
        },
        workflowservice::v1::{
            DescribeBatchOperationRequest, DescribeBatchOperationResponse, ListBatchOperationsRequest,
            ListBatchOperationsResponse, StartBatchOperationRequest, StartBatchOperationResponse,
            StopBatchOperationRequest, StopBatchOperationResponse, TerminateWorkflowExecutionRequest,
            start_batch_operation_request::Operation,
        },
    },
};
use replicator::{
    batch,
    ids::WorkflowKey,
    io::{self, Failure, Response},
    workflow::kinds::BatchJobState,
};
use store::visibility::{Page, filter};

use super::{
    Call, public_id,
    visibility::{names, visibility_error},
};
use crate::{
    batch_request::{check_selective, explicit_targets, reset_options, target_query, target_type},
    errors::Error,
    frontend::{Frontend, unexpected},
    quotas::OPEN_BATCH_JOBS,
};

pub(super) fn job(call: Call<'_>, id: &str) -> Result<WorkflowKey, Error> {
    if id.is_empty() {
        return Err(Error::invalid("JobId is not set on request."));
    }
    let (length, max) = (batch::workflow_id(id).len(), call.sizes.id);
    if max < length {
        return Err(Error::invalid(format!("JobId exceeds maximum allowed length ({length}/{max})")));
    }
    Ok(WorkflowKey { namespace: call.id(), workflow: batch::workflow_id(id).as_str().into() })
}

pub(crate) async fn start(
    frontend: &Frontend,
    call: Call<'_>,
    request: StartBatchOperationRequest,
) -> Result<StartBatchOperationResponse, Error> {
    let job = job(call, &request.job_id)?;
    let targets = explicit_targets(&request);
    let has_required_fields = request.operation.is_some() && !request.reason.is_empty();
    if !has_required_fields || targets.is_empty() && request.visibility_query.is_empty() {
        return Err(Error::invalid(
            "must provide required parameters: BatchType,Reason,Namespace, AND one of (Query OR Executions OR \
             TargetExecutions)",
        ));
    }
    if !targets.is_empty() && !request.visibility_query.is_empty() {
        return Err(Error::invalid("visibility query, executions, and target executions are mutually exclusive"));
    }
    check(request.operation.as_ref())?;
    let required = target_type(&request);
    let is_other = |target: &Execution| ![ExecutionType::Unspecified, required].contains(&target.r#type());
    if let Some(index) = request.target_executions.iter().position(is_other) {
        let required = required.as_str_name();
        return Err(Error::invalid(format!("target_executions[{index}].type must be {required} for this operation")));
    }
    let total = if targets.is_empty() {
        check_selective(&request.visibility_query)?;
        frontend
            .visibility
            .count(call.id(), &target_query(&request, names(call).at(frontend.now()))?)
            .await
            .map_err(visibility_error)?
            .total
    } else {
        i64::try_from(targets.len()).unwrap_or(i64::MAX)
    };
    begin(frontend, call, job, request, Progress { total, ..Progress::default() }).await?;
    Ok(StartBatchOperationResponse::default())
}

/// Creates the run of a job that was validated.
pub(super) async fn begin(
    frontend: &Frontend,
    call: Call<'_>,
    job: WorkflowKey,
    request: StartBatchOperationRequest,
    progress: Progress,
) -> Result<(), Error> {
    let open = frontend.visibility.count(job.namespace, &filter::batches(true)).await.map_err(visibility_error)?.total;
    if call.limit(frontend, OPEN_BATCH_JOBS) <= usize::try_from(open).unwrap_or(0) {
        let cause = ResourceExhaustedCause::ConcurrentLimit.into();
        return Err(
            Failure::ResourceExhausted { message: "Max concurrent batch operations is reached".into(), cause }.into()
        );
    }
    frontend.execute(job, None, io::Call::StartBatch(Box::new(request), progress)).await
}

fn check(operation: Option<&Operation>) -> Result<(), Error> {
    match operation {
        Some(Operation::CancelNexusOperationsOperation(_)) => {
            Err(Error::unsupported("cancel_nexus_operations_operation"))
        }
        Some(Operation::TerminateNexusOperationsOperation(_)) => {
            Err(Error::unsupported("terminate_nexus_operations_operation"))
        }
        Some(Operation::DeleteNexusOperationsOperation(_)) => {
            Err(Error::unsupported("delete_nexus_operations_operation"))
        }
        Some(Operation::SignalOperation(signal)) if signal.signal.is_empty() => {
            Err(Error::invalid("must provide signal name"))
        }
        Some(Operation::ResetOperation(reset)) if reset_options(reset).target.is_none() => {
            Err(Error::invalid("unknown batch reset type Unspecified"))
        }
        Some(Operation::ResetOperation(reset)) if is_by_build(reset) => {
            Err(Error::invalid("reset_operation.options.build_id is not supported"))
        }
        Some(Operation::UpdateWorkflowOptionsOperation(change)) if change.workflow_execution_options.is_none() => {
            Err(Error::invalid("must provide UpdateOptions"))
        }
        Some(operation) if selects_no_activity(operation) => {
            Err(Error::invalid("Either activity type must be set, or match all should be set to true"))
        }
        _ => Ok(()),
    }
}

/// Whether an operation on the activities of workflows names neither a type nor all of them.
fn selects_no_activity(operation: &Operation) -> bool {
    use proto::temporal::api::batch::v1::{
        batch_operation_reset_activities::Activity as Reset, batch_operation_unpause_activities::Activity as Unpause,
        batch_operation_update_activity_options::Activity as Update,
    };
    let selects = match operation {
        Operation::UnpauseActivitiesOperation(unpause) => unpause.activity.as_ref().map(|activity| match activity {
            Unpause::Type(name) => !name.is_empty(),
            Unpause::MatchAll(all) => *all,
        }),
        Operation::ResetActivitiesOperation(reset) => reset.activity.as_ref().map(|activity| match activity {
            Reset::Type(name) => !name.is_empty(),
            Reset::MatchAll(all) => *all,
        }),
        Operation::UpdateActivityOptionsOperation(update) => update.activity.as_ref().map(|activity| match activity {
            Update::Type(name) => !name.is_empty(),
            Update::MatchAll(all) => *all,
        }),
        _ => return false,
    };
    selects != Some(true)
}

fn is_by_build(reset: &proto::temporal::api::batch::v1::BatchOperationReset) -> bool {
    use proto::temporal::api::common::v1::reset_options::Target;
    matches!(reset_options(reset).target, Some(Target::BuildId(_)))
}

pub(crate) async fn stop(
    frontend: &Frontend,
    call: Call<'_>,
    request: StopBatchOperationRequest,
) -> Result<StopBatchOperationResponse, Error> {
    let job = job(call, &request.job_id)?;
    if request.reason.is_empty() {
        return Err(Error::invalid("Reason is not set on request."));
    }
    let terminate = TerminateWorkflowExecutionRequest {
        reason: request.reason,
        identity: request.identity,
        ..TerminateWorkflowExecutionRequest::default()
    };
    frontend.execute(job, None, io::Call::Terminate(Box::new(terminate))).await?;
    Ok(StopBatchOperationResponse::default())
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeBatchOperationRequest,
) -> Result<DescribeBatchOperationResponse, Error> {
    let run = match frontend.call_shard(job(call, &request.job_id)?, None, io::Call::Describe).await? {
        Response::Described(described) => described.workflow_execution_info.unwrap_or_default(),
        other => return Err(unexpected(&other)),
    };
    let memo = run.memo.clone().unwrap_or_default();
    let BatchJobState { request: start_request, progress } = BatchJobState::decode_or_default(&memo.fields);
    let executions = explicit_targets(&start_request).into_iter().map(|target| Execution {
        r#type: target_type(&start_request).into(),
        business_id: target.workflow_id,
        run_id: target.run_id,
    });
    Ok(DescribeBatchOperationResponse {
        operation_type: kind(&start_request).into(),
        job_id: request.job_id,
        state: state(run.status()).into(),
        start_time: run.start_time,
        close_time: run.close_time,
        total_operation_count: progress.total,
        complete_operation_count: progress.complete,
        failure_operation_count: progress.failed,
        identity: batch::identity(&start_request).to_owned(),
        executions: executions.collect(),
        // Temporal's API has no other place for them.
        reason: progress.troubled.iter().fold(start_request.reason, |reason, failure| {
            format!("{reason} (left out {}: {})", failure.workflow_id, failure.reason)
        }),
        query: start_request.visibility_query,
    })
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListBatchOperationsRequest,
) -> Result<ListBatchOperationsResponse, Error> {
    let size = usize::try_from(request.page_size).unwrap_or(0);
    let found = frontend.visibility.list(call.id(), &filter::batches(false), size, &request.next_page_token).await;
    let Page { records, next } = found.map_err(visibility_error)?;
    let operations = records.into_iter().map(|record| BatchOperationInfo {
        job_id: public_id(record.run.workflow.workflow.as_str(), batch::PREFIX),
        state: state(Status::try_from(record.status).unwrap_or_default()).into(),
        start_time: Some(record.start_time.into()),
        close_time: record.close_time.map(Into::into),
        operation_type: kind(
            &BatchJobState::decode_or_default(&Memo::decode(record.memo).unwrap_or_default().fields).request,
        )
        .into(),
    });
    Ok(ListBatchOperationsResponse { operation_info: operations.collect(), next_page_token: next })
}

fn state(status: Status) -> State {
    match status {
        Status::Running => State::Running,
        Status::Completed => State::Completed,
        _ => State::Failed,
    }
}

fn kind(request: &StartBatchOperationRequest) -> Kind {
    match &request.operation {
        None => Kind::Unspecified,
        Some(Operation::CancelNexusOperationsOperation(_)) => Kind::CancelNexusOperation,
        Some(Operation::TerminateNexusOperationsOperation(_)) => Kind::TerminateNexusOperation,
        Some(Operation::DeleteNexusOperationsOperation(_)) => Kind::DeleteNexusOperation,
        Some(Operation::TerminationOperation(_)) => Kind::TerminateWorkflow,
        Some(Operation::SignalOperation(_)) => Kind::SignalWorkflow,
        Some(Operation::CancellationOperation(_)) => Kind::CancelWorkflow,
        Some(Operation::DeletionOperation(_)) => Kind::DeleteWorkflow,
        Some(Operation::ResetOperation(_)) => Kind::ResetWorkflow,
        Some(Operation::UpdateWorkflowOptionsOperation(_)) => Kind::UpdateWorkflowExecutionOptions,
        Some(Operation::UnpauseActivitiesOperation(_)) => Kind::UnpauseActivity,
        Some(Operation::ResetActivitiesOperation(_)) => Kind::ResetActivity,
        Some(Operation::UpdateActivityOptionsOperation(_)) => Kind::UpdateActivityOptions,
        Some(Operation::CancelActivitiesOperation(_)) => Kind::CancelActivity,
        Some(Operation::TerminateActivitiesOperation(_)) => Kind::TerminateActivity,
        Some(Operation::DeleteActivitiesOperation(_)) => Kind::DeleteActivity,
    }
}
