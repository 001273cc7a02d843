//! Request cancellation of an open run. A repeated request, or one for a closed run, is not an error.

use proto::temporal::api::{
    history::v1::WorkflowExecutionCancelRequestedEventAttributes,
    workflowservice::v1::RequestCancelWorkflowExecutionRequest,
};

use super::find;
use crate::{
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, Response},
    workflow::{EventMeta, transaction::draft::Draft},
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    cancel: &RequestCancelWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    let run = find::run_of_chain(draft, request, &cancel.first_execution_run_id)?;
    let attributes = WorkflowExecutionCancelRequestedEventAttributes {
        cause: cancel.reason.clone(),
        identity: cancel.identity.clone(),
        ..WorkflowExecutionCancelRequestedEventAttributes::default()
    };
    let meta = EventMeta { links: cancel.links.clone(), ..EventMeta::default() };
    self::cancel(draft, run, attributes, meta)
}

/// Request cancellation of a run, unless it was already requested or the run is closed.
pub(super) fn cancel(
    draft: &mut Draft<'_>,
    run: RunId,
    attributes: WorkflowExecutionCancelRequestedEventAttributes,
    meta: EventMeta,
) -> Result<Response, Failure> {
    let mut transition = draft.transition(run).expect("the run is loaded");
    if !transition.run.state.execution.is_running() || transition.cancel_requested() {
        return Ok(Response::Done);
    }
    transition.record_or_buffer(Attributes::WorkflowExecutionCancelRequestedEventAttributes(attributes), meta);
    if !transition.is_buffering() {
        // A run whose first workflow task is still delayed starts immediately.
        transition.schedule_workflow_task_ignoring_backoff();
    }
    Ok(Response::Done)
}
