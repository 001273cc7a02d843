//! Rewinds. The core stores each as a batch job, and `batches` plans and executes them.

use proto::{
    meridian::{
        batch::v1::Progress,
        rewind::v1::{
            Checkpoint, DescribeRewindRequest, DescribeRewindResponse, LateStarts, ListRewoundWorkflowsRequest,
            ListRewoundWorkflowsResponse, PlanRewindRequest, PlanRewindResponse, Rewind, StartRewindRequest,
            StartRewindResponse, State, StopRewindRequest, StopRewindResponse, WorkflowPlan, WorkflowRewind,
        },
    },
    temporal::api::{
        batch::v1::BatchOperationReset,
        common::v1::{ResetOptions, reset_options::Target},
        enums::v1::WorkflowExecutionStatus as Status,
        workflowservice::v1::{
            StartBatchOperationRequest, StopBatchOperationRequest, start_batch_operation_request::Operation,
        },
    },
};
use replicator::{
    io::{self, Failure, Response},
    time::Timestamp,
    workflow::kinds::BatchJobState,
};

use super::{Call, batch, visibility::visibility_error};
use crate::{
    batch_request::rewind_query,
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn plan(
    frontend: &Frontend,
    call: Call<'_>,
    request: PlanRewindRequest,
) -> Result<PlanRewindResponse, Error> {
    let until = request.plan_time.map_or(frontend.now(), Timestamp::from).min(frontend.now());
    let rewind = checked(request.rewind, until)?;
    let is_first_page = request.next_page_token.is_empty();
    let total_runs = if is_first_page { count_runs(frontend, call, &rewind, until).await? } else { 0 };
    let page = frontend.preview_rewind(call.namespace, &rewind, until, &request.next_page_token).await?;
    Ok(PlanRewindResponse { total_runs, ..page })
}

pub(crate) async fn start(
    frontend: &Frontend,
    call: Call<'_>,
    request: StartRewindRequest,
) -> Result<StartRewindResponse, Error> {
    let StartRewindRequest { namespace, job_id, rewind, reason, identity, max_workflows_per_second } = request;
    let job = batch::job(call, &job_id)?;
    let rewind = checked(rewind, frontend.now())?;
    if reason.is_empty() {
        return Err(Error::invalid("reason is not set"));
    }
    check_length("reason", &reason, MAX_TEXT_LENGTH)?;
    check_length("identity", &identity, MAX_TEXT_LENGTH)?;
    if !(0.0..).contains(&max_workflows_per_second) {
        return Err(Error::invalid("max_workflows_per_second must not be negative"));
    }
    let total = count_runs(frontend, call, &rewind, frontend.now()).await?;
    // Temporal's tools show a reset. No run has the event 0, so a release that knows no rewinds would change nothing.
    let options = Some(ResetOptions { target: Some(Target::WorkflowTaskId(0)), ..ResetOptions::default() });
    let request = StartBatchOperationRequest {
        namespace,
        job_id,
        reason,
        visibility_query: rewind.query.clone(),
        max_operations_per_second: max_workflows_per_second,
        operation: Some(Operation::ResetOperation(BatchOperationReset { identity, options, ..Default::default() })),
        ..StartBatchOperationRequest::default()
    };
    let rewind = Some(Box::new(Checkpoint { rewind: Some(rewind), ..Checkpoint::default() }));
    batch::begin(frontend, call, job, request, Progress { total, rewind, ..Progress::default() }).await?;
    Ok(StartRewindResponse {})
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeRewindRequest,
) -> Result<DescribeRewindResponse, Error> {
    let no_rewind = || Error::from(Failure::NotFound(format!("there is no rewind with the job ID {}", request.job_id)));
    let run = match frontend.call_shard(batch::job(call, &request.job_id)?, None, io::Call::Describe).await {
        Ok(Response::Described(described)) => described.workflow_execution_info.unwrap_or_default(),
        Ok(other) => return Err(unexpected(&other)),
        Err(error) => return Err(if error.is_not_found() { no_rewind() } else { error }),
    };
    let state = match run.status() {
        Status::Running => State::Running,
        Status::Completed => State::Completed,
        _ => State::Stopped,
    };
    let BatchJobState { request: job, progress } =
        BatchJobState::decode_or_default(&run.memo.unwrap_or_default().fields);
    let checkpoint = *progress.rewind.ok_or_else(no_rewind)?;
    Ok(DescribeRewindResponse {
        rewind: checkpoint.rewind,
        state: state.into(),
        effects: checkpoint.effects,
        page_effects: checkpoint.page.and_then(|page| page.effects),
        processed_runs: progress.complete + progress.failed,
        total_runs: progress.total,
        start_time: run.start_time,
        close_time: run.close_time,
        identity: replicator::batch::identity(&job).to_owned(),
        reason: job.reason,
    })
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListRewoundWorkflowsRequest,
) -> Result<ListRewoundWorkflowsResponse, Error> {
    let job = batch::job(call, &request.job_id)?;
    frontend.rewound_workflows(call.namespace, &job, request.next_page_token).await
}

pub(crate) async fn plan_workflow(
    frontend: &Frontend,
    call: Call<'_>,
    request: WorkflowRewind,
) -> Result<WorkflowPlan, Error> {
    ask_shard(frontend, call, request, io::Call::PlanRewind).await
}

pub(crate) async fn rewind_workflow(
    frontend: &Frontend,
    call: Call<'_>,
    request: WorkflowRewind,
) -> Result<WorkflowPlan, Error> {
    check_length("reason", &request.reason, MAX_TEXT_LENGTH)?;
    ask_shard(frontend, call, request, io::Call::Rewind).await
}

async fn ask_shard(
    frontend: &Frontend,
    call: Call<'_>,
    request: WorkflowRewind,
    step: fn(Box<WorkflowRewind>) -> io::Call,
) -> Result<WorkflowPlan, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    request.rewind.as_ref().and_then(|rewind| rewind.to).ok_or_else(|| Error::invalid("rewind.to is not set"))?;
    match frontend.call_shard(workflow, run, step(Box::new(request))).await? {
        Response::RewindPlan(plan) => Ok(*plan),
        other => Err(unexpected(&other)),
    }
}

pub(crate) async fn stop(
    frontend: &Frontend,
    call: Call<'_>,
    request: StopRewindRequest,
) -> Result<StopRewindResponse, Error> {
    let StopRewindRequest { namespace, job_id, reason, identity } = request;
    check_length("reason", &reason, MAX_TEXT_LENGTH)?;
    check_length("identity", &identity, MAX_TEXT_LENGTH)?;
    let job = DescribeRewindRequest { namespace: namespace.clone(), job_id: job_id.clone() };
    if describe(frontend, call, job).await?.state() == State::Running {
        batch::stop(frontend, call, StopBatchOperationRequest { namespace, job_id, reason, identity }).await?;
    }
    Ok(StopRewindResponse {})
}

fn checked(rewind: Option<Rewind>, now: Timestamp) -> Result<Rewind, Error> {
    let rewind = rewind.unwrap_or_default();
    let to = Timestamp::from(rewind.to.ok_or_else(|| Error::invalid("rewind.to is not set"))?);
    if to <= Timestamp::ZERO {
        return Err(Error::invalid("rewind.to must be after 1970"));
    }
    if now < to {
        let (to, now) = (to.to_rfc3339(), now.to_rfc3339());
        return Err(Error::invalid(format!("rewind.to is {to}, which is in the future: the server's time is {now}")));
    }
    if LateStarts::try_from(rewind.late_starts).is_err() {
        return Err(Error::invalid("rewind.late_starts has a value that is not known"));
    }
    check_length("rewind.query", &rewind.query, MAX_QUERY_LENGTH)?;
    Ok(rewind)
}

fn check_length(field: &str, text: &str, max: usize) -> Result<(), Error> {
    if text.len() <= max { Ok(()) } else { Err(Error::invalid(format!("{field} is longer than {max} bytes"))) }
}

async fn count_runs(frontend: &Frontend, call: Call<'_>, rewind: &Rewind, until: Timestamp) -> Result<i64, Error> {
    let query = rewind_query(call.namespace, rewind, until)?;
    let total = frontend.visibility.count(call.id(), &query).await.map_err(visibility_error)?.total;
    if MAX_RUNS < total {
        let text = format!("{total} runs match, and a rewind takes at most {MAX_RUNS}: divide them by rewind.query");
        return Err(Failure::FailedPrecondition(text).into());
    }
    Ok(total)
}

/// The job's history holds the plan of every page, and the query with each.
const MAX_RUNS: i64 = 250_000;
const MAX_QUERY_LENGTH: usize = 8_000;

/// The reason and the identity are written into every workflow that is changed.
const MAX_TEXT_LENGTH: usize = 1_000;
