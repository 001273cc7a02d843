//! Ask an open run to cancel itself. To ask again, or to ask a closed run, is no error.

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

/// Ask a run to cancel itself, unless it was asked before or is over.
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
    transition.receive(Attributes::WorkflowExecutionCancelRequestedEventAttributes(attributes), meta);
    if !transition.is_buffering() {
        // A run whose first workflow task is still delayed begins now.
        transition.schedule_workflow_task_now();
    }
    Ok(Response::Done)
}
