//! Signal an open run.

use proto::temporal::api::{
    common::v1::{Header, Link, Payloads, WorkflowExecution},
    history::v1::WorkflowExecutionSignaledEventAttributes,
    workflowservice::v1::SignalWorkflowExecutionRequest,
};

use super::find;
use crate::{
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, Response},
    workflow::{
        EventMeta,
        transaction::draft::{Draft, Transition},
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    signal: &SignalWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    let run = find::run(draft, request)?;
    self::signal(draft, run, signal, None)
}

/// Signal a run, possibly on behalf of another workflow.
pub(super) fn signal(
    draft: &mut Draft<'_>,
    run: RunId,
    signal: &SignalWorkflowExecutionRequest,
    sender: Option<&WorkflowExecution>,
) -> Result<Response, Failure> {
    let mut transition = draft.transition(run).expect("the run is loaded");
    let signal = Signal {
        name: &signal.signal_name,
        input: signal.input.as_ref(),
        identity: &signal.identity,
        request_id: &signal.request_id,
        header: signal.header.as_ref(),
        links: &signal.links,
        sender,
    };
    // The caller may have missed the response to the very signal that ended the run.
    if signal.is_known(&transition) {
        return Ok(Response::Signaled { run });
    }
    if !transition.run.state.execution.is_running() {
        return Err(find::completed());
    }
    check_count(&transition)?;
    super::updates::check_not_closing(transition.run)?;
    signal.receive(&mut transition);
    Ok(Response::Signaled { run })
}

/// The contents of a signal.
pub(in crate::workflow) struct Signal<'a> {
    pub(in crate::workflow) name: &'a str,
    pub(in crate::workflow) input: Option<&'a Payloads>,
    pub(in crate::workflow) identity: &'a str,
    /// Deduplicates the signal in every cluster, because the event carries it. Empty when the caller gave none.
    pub(in crate::workflow) request_id: &'a str,
    pub(in crate::workflow) header: Option<&'a Header>,
    pub(in crate::workflow) links: &'a [Link],
    /// The run that sent it, if a workflow did.
    pub(in crate::workflow) sender: Option<&'a WorkflowExecution>,
}

impl Signal<'_> {
    /// Whether the run has received this signal before.
    pub(in crate::workflow) fn is_known(&self, transition: &Transition<'_>) -> bool {
        !self.request_id.is_empty() && transition.run.state.has_signal_request(self.request_id)
    }

    /// Record the signal in the run.
    pub(in crate::workflow) fn receive(&self, transition: &mut Transition<'_>) {
        let attributes = WorkflowExecutionSignaledEventAttributes {
            signal_name: self.name.into(),
            input: self.input.cloned(),
            identity: self.identity.into(),
            header: self.header.cloned(),
            request_id: self.request_id.into(),
            external_workflow_execution: self.sender.cloned(),
            ..WorkflowExecutionSignaledEventAttributes::default()
        };
        let meta = EventMeta { links: self.links.into(), ..EventMeta::default() };
        transition.record_or_buffer(Attributes::WorkflowExecutionSignaledEventAttributes(attributes), meta);
    }
}

/// Reject a signal when the run has reached its signal limit.
pub(in crate::workflow) fn check_count(transition: &Transition<'_>) -> Result<(), Failure> {
    let state = &transition.run.state;
    let buffered = state
        .local
        .buffered
        .iter()
        .filter(|event| matches!(event.attributes, Some(Attributes::WorkflowExecutionSignaledEventAttributes(_))));
    let (count, limit) =
        (usize::try_from(state.signals.count).unwrap_or(0) + buffered.count(), transition.limits.signals);
    // A schedule's signals are sent by the server itself.
    if limit == 0 || count < limit || state.is_schedule() {
        return Ok(());
    }
    Err(Failure::InvalidArgument("exceeded workflow execution limit for signal events".into()))
}
