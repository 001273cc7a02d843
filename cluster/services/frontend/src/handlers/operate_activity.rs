//! Operator commands on pending activities. Each has two methods: the older one can also select several activities by
//! type, and the newer one also supports standalone activities.

use proto::temporal::api::{
    common::v1::WorkflowExecution,
    workflowservice::v1::{
        PauseActivityExecutionRequest, PauseActivityExecutionResponse, PauseActivityRequest, PauseActivityResponse,
        ResetActivityExecutionRequest, ResetActivityExecutionResponse, ResetActivityRequest, ResetActivityResponse,
        UnpauseActivityExecutionRequest, UnpauseActivityExecutionResponse, UnpauseActivityRequest,
        UnpauseActivityResponse, UpdateActivityExecutionOptionsRequest, UpdateActivityExecutionOptionsResponse,
        UpdateActivityOptionsRequest, UpdateActivityOptionsResponse, pause_activity_request, reset_activity_request,
        unpause_activity_request, update_activity_options_request,
    },
};
use replicator::{
    activity,
    io::{self, Response},
};
use tonic::Status;

use super::Call;
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn pause(
    frontend: &Frontend,
    call: Call<'_>,
    request: PauseActivityRequest,
) -> Result<PauseActivityResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    validation::pause_texts([&request.reason, &request.identity, &request.request_id], call.sizes)?;
    frontend.execute(workflow, run, io::Call::PauseActivity(Box::new(request))).await?;
    Ok(PauseActivityResponse::default())
}

pub(crate) async fn unpause(
    frontend: &Frontend,
    call: Call<'_>,
    request: UnpauseActivityRequest,
) -> Result<UnpauseActivityResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    frontend.execute(workflow, run, io::Call::UnpauseActivity(Box::new(request))).await?;
    Ok(UnpauseActivityResponse::default())
}

pub(crate) async fn reset(
    frontend: &Frontend,
    call: Call<'_>,
    request: ResetActivityRequest,
) -> Result<ResetActivityResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    frontend.execute(workflow, run, io::Call::ResetActivity(Box::new(request))).await?;
    Ok(ResetActivityResponse::default())
}

pub(crate) async fn update_options(
    frontend: &Frontend,
    call: Call<'_>,
    request: UpdateActivityOptionsRequest,
) -> Result<UpdateActivityOptionsResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    match frontend.call_shard(workflow, run, io::Call::UpdateActivityOptions(Box::new(request))).await? {
        Response::ActivityOptions(options) => Ok(UpdateActivityOptionsResponse { activity_options: Some(*options) }),
        other => Err(unexpected(&other)),
    }
}

pub(crate) async fn pause_execution(
    frontend: &Frontend,
    call: Call<'_>,
    request: PauseActivityExecutionRequest,
) -> Result<PauseActivityExecutionResponse, Error> {
    let request = PauseActivityRequest {
        execution: Some(workflow_of(request.workflow_id, request.run_id, &request.activity_id)?),
        activity: Some(pause_activity_request::Activity::Id(request.activity_id)),
        identity: request.identity,
        reason: request.reason,
        request_id: request.request_id,
        ..Default::default()
    };
    pause(frontend, call, request).await?;
    Ok(PauseActivityExecutionResponse::default())
}

pub(crate) async fn unpause_execution(
    frontend: &Frontend,
    call: Call<'_>,
    request: UnpauseActivityExecutionRequest,
) -> Result<UnpauseActivityExecutionResponse, Error> {
    let request = UnpauseActivityRequest {
        execution: Some(workflow_of(request.workflow_id, request.run_id, &request.activity_id)?),
        activity: Some(unpause_activity_request::Activity::Id(request.activity_id)),
        identity: request.identity,
        jitter: request.jitter,
        ..Default::default()
    };
    unpause(frontend, call, request).await?;
    Ok(UnpauseActivityExecutionResponse::default())
}

pub(crate) async fn reset_execution(
    frontend: &Frontend,
    call: Call<'_>,
    request: ResetActivityExecutionRequest,
) -> Result<ResetActivityExecutionResponse, Error> {
    let request = ResetActivityRequest {
        execution: Some(workflow_of(request.workflow_id, request.run_id, &request.activity_id)?),
        activity: Some(reset_activity_request::Activity::Id(request.activity_id)),
        identity: request.identity,
        reset_heartbeat: request.reset_heartbeat,
        keep_paused: request.keep_paused,
        jitter: request.jitter,
        restore_original_options: request.restore_original_options,
        ..Default::default()
    };
    reset(frontend, call, request).await?;
    Ok(ResetActivityExecutionResponse::default())
}

pub(crate) async fn update_execution_options(
    frontend: &Frontend,
    call: Call<'_>,
    request: UpdateActivityExecutionOptionsRequest,
) -> Result<UpdateActivityExecutionOptionsResponse, Error> {
    let request = UpdateActivityOptionsRequest {
        execution: Some(workflow_of(request.workflow_id, request.run_id, &request.activity_id)?),
        activity: Some(update_activity_options_request::Activity::Id(request.activity_id)),
        identity: request.identity,
        activity_options: request.activity_options,
        update_mask: request.update_mask,
        restore_original: request.restore_original,
        ..Default::default()
    };
    let UpdateActivityOptionsResponse { activity_options } = update_options(frontend, call, request).await?;
    Ok(UpdateActivityExecutionOptionsResponse { activity_options })
}

/// The workflow that scheduled the activity, or the run of a standalone activity.
fn workflow_of(workflow_id: String, run_id: String, activity_id: &str) -> Result<WorkflowExecution, Error> {
    if activity_id.is_empty() {
        let status = Status::invalid_argument("activity ID is required");
        return Err(Error::Status(Box::new(status)));
    }
    let workflow_id = if workflow_id.is_empty() { activity::workflow_id(activity_id) } else { workflow_id };
    Ok(WorkflowExecution { workflow_id, run_id })
}
