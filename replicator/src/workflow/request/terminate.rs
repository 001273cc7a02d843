//! Terminate an open run immediately, whatever its state.

use alloc::{string::String, vec::Vec};

use proto::temporal::api::{
    common::v1::{Link, Payloads},
    enums::v1::WorkflowTaskFailedCause,
    history::v1::WorkflowExecutionTerminatedEventAttributes,
    workflowservice::v1::TerminateWorkflowExecutionRequest,
};

use super::find;
use crate::{
    history::event::Attributes,
    io::{Failure, Request, Response},
    workflow::{
        EventMeta, ExecutionKind,
        identity::SERVER,
        transaction::draft::{Draft, Transition},
        workflow_tasks::task_failure,
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    terminate: &TerminateWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    let run = find::run_of_chain(draft, request, &terminate.first_execution_run_id)?;
    if !draft.runs[&run].state.execution.is_running() {
        return Err(find::completed());
    }
    let or = |text: &String, default: &str| if text.is_empty() { default.into() } else { text.clone() };
    let termination = Termination {
        reason: or(&terminate.reason, "terminated by user via frontend"),
        details: terminate.details.clone(),
        identity: or(&terminate.identity, "frontend-service"),
        links: terminate.links.clone(),
    };
    self::terminate(&mut draft.transition(run).expect("the run is loaded"), termination);
    Ok(Response::Done)
}

/// Why and by whom a run is terminated.
pub(crate) struct Termination {
    pub(crate) reason: String,
    pub(crate) details: Option<Payloads>,
    pub(crate) identity: String,
    pub(crate) links: Vec<Link>,
}

/// Terminate the run. A started workflow task fails first, so that the events buffered during it reach the history.
pub(crate) fn terminate(transition: &mut Transition<'_>, termination: Termination) {
    let standalone = |Termination { identity, reason, .. }| proto::meridian::activity::v1::Order {
        identity,
        reason,
        ..Default::default()
    };
    match transition.run.state.kind() {
        ExecutionKind::StandaloneActivity => return transition.terminate_standalone(standalone(termination)),
        ExecutionKind::StandaloneOperation => return transition.terminate_operation(standalone(termination)),
        ExecutionKind::Workflow | ExecutionKind::Schedule | ExecutionKind::BatchJob => {}
    }
    prepare_to_close(transition);
    let attributes = WorkflowExecutionTerminatedEventAttributes {
        reason: termination.reason,
        details: termination.details,
        identity: termination.identity,
    };
    let meta = EventMeta { links: termination.links, ..EventMeta::default() };
    transition.record_with(Attributes::WorkflowExecutionTerminatedEventAttributes(attributes), meta);
}

/// Before the server closes a run: end its started workflow task and flush the buffered events.
pub(crate) fn prepare_to_close(transition: &mut Transition<'_>) {
    task_failure::end_started(transition, WorkflowTaskFailedCause::ForceCloseCommand, None, SERVER);
    transition.flush_buffered();
}
