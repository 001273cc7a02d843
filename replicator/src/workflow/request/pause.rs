//! Pause and unpause a run.

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause,
    history::v1::{
        WorkflowExecutionPausedEventAttributes, WorkflowExecutionUnpausedEventAttributes,
        WorkflowTaskFailedEventAttributes,
    },
    workflowservice::v1::{PauseWorkflowExecutionRequest, UnpauseWorkflowExecutionRequest},
};

use super::find;
use crate::{
    history::event::Attributes,
    io::{Failure, Request, Response},
    version::Feature,
    workflow::{
        EventMeta, MutableState,
        identity::SERVER,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Transition},
        },
    },
};

pub(super) fn pause(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &PauseWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    draft.require_feature(Feature::WorkflowPause)?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    let attributes = Attributes::WorkflowExecutionPausedEventAttributes(WorkflowExecutionPausedEventAttributes {
        identity: params.identity.clone(),
        reason: params.reason.clone(),
        request_id: params.request_id.clone(),
    });
    let present = transition.run.state.pause();
    // An earlier release has kept only the request id of the present pause.
    let is_present = present.as_ref().is_some_and(|it| !it.request_id.is_empty() && it.request_id == params.request_id);
    if is_present || transition.run.state.has_pause_request(&attributes) {
        return Ok(Response::Done);
    }
    if present.is_some() {
        return Err(Failure::FailedPrecondition("workflow is already paused.".into()));
    }
    record(&mut transition, attributes, EventMeta::default());
    Ok(Response::Done)
}

pub(super) fn unpause(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &UnpauseWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    let attributes = Attributes::WorkflowExecutionUnpausedEventAttributes(WorkflowExecutionUnpausedEventAttributes {
        identity: params.identity.clone(),
        reason: params.reason.clone(),
        request_id: params.request_id.clone(),
    });
    if transition.run.state.has_pause_request(&attributes) {
        return Ok(Response::Done);
    }
    if transition.run.state.pause().is_none() {
        return Err(Failure::FailedPrecondition("workflow is not paused.".into()));
    }
    record(&mut transition, attributes, EventMeta::default());
    Ok(Response::Done)
}

/// Record the event that pauses a run that is not paused, or unpauses one that is.
pub(crate) fn record(transition: &mut Transition<'_>, attributes: Attributes, meta: EventMeta) {
    let pauses = matches!(attributes, Attributes::WorkflowExecutionPausedEventAttributes(_));
    if pauses {
        withdraw_task(transition);
    }
    transition.record_or_buffer(attributes, meta);
    if !pauses && transition.run.state.execution.backoff_pending && transition.cancel_requested() {
        // The cancellation request could not end the start delay while the run was paused.
        transition.schedule_workflow_task_ignoring_backoff();
    }
    // Visibility shows the change immediately, even if the event is buffered.
    transition.run.changes.request(CloseStep::WriteVisibility);
}

/// Reject an update while its run is paused.
pub(super) fn check_update(state: &MutableState) -> Result<(), Failure> {
    match state.pause() {
        Some(_) => Err(Failure::FailedPrecondition("Workflow is paused. Cannot update the workflow.".into())),
        None => Ok(()),
    }
}

/// Fail a workflow task that has not started. A started one continues.
fn withdraw_task(transition: &mut Transition<'_>) {
    let waits =
        transition.run.state.workflow_task.pending.as_ref().filter(|task| task.is_recorded && task.started.is_none());
    if let Some(scheduled) = waits.map(|task| task.scheduled) {
        transition.record(Attributes::WorkflowTaskFailedEventAttributes(WorkflowTaskFailedEventAttributes {
            scheduled_event_id: scheduled.0,
            cause: WorkflowTaskFailedCause::WorkflowPauseRequestedBeforeTaskStarted.into(),
            identity: SERVER.into(),
            ..WorkflowTaskFailedEventAttributes::default()
        }));
    }
}
