//! Builds the requests that a run makes of other workflows, and records their responses.
//!
//! A request may be repeated after a crash or a failover. Its request id is derived from the initiating event and the
//! run that wrote that event, so the other workflow can deduplicate it.

#![allow(deprecated, reason = "workers may still send `namespace` and `control`")]

use alloc::{
    boxed::Box,
    string::{String, ToString},
};

use proto::{
    meridian::errand::v1::{AskChild, Cancel, ChildClosed, CloseChild, Errand, Sender, Signal, StartChild, errand},
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{
            CancelExternalWorkflowExecutionFailedCause, ParentClosePolicy, SignalExternalWorkflowExecutionFailedCause,
            StartChildWorkflowExecutionFailedCause,
        },
        history::v1::{
            ChildWorkflowExecutionStartedEventAttributes, ChildWorkflowExecutionTerminatedEventAttributes,
            ExternalWorkflowExecutionCancelRequestedEventAttributes, ExternalWorkflowExecutionSignaledEventAttributes,
            RequestCancelExternalWorkflowExecutionFailedEventAttributes,
            SignalExternalWorkflowExecutionFailedEventAttributes, StartChildWorkflowExecutionFailedEventAttributes,
            StartChildWorkflowExecutionInitiatedEventAttributes,
        },
        workflowservice::v1::{
            RequestCancelWorkflowExecutionRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
        },
    },
};

use super::ties::{Child, Tie, What};
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{EventId, NamespaceId, RunId, WorkflowKey},
    io::{Answer, Call, Request, Why},
    namespace::Namespace,
    routing::inherit_priority,
    schedule,
    version::FailoverVersion,
    workflow::{
        EventMeta, MutableState,
        api_values::execution,
        comparison::digest::{self, Digest},
        conflicts::failover,
        identity::SERVER,
        kinds::schedules,
        request,
        transaction::draft::{Draft, Run},
    },
};

/// The request for a pending external.
#[must_use]
pub fn call(state: &MutableState, namespace: &Namespace, event: EventId, tie: &Tie) -> Request {
    let writer = state.lineage.writer(state.run.run, event);
    let from = Sender {
        namespace: namespace.name.clone(),
        namespace_id: namespace.id.to_string(),
        execution: Some(execution(state.run.workflow.workflow.as_str(), &writer.to_string())),
        event_id: event.0,
        version: tie.version.0,
    };
    let request_id = request_id(writer, event, tie.version);
    let (namespace_id, name) = target(state, namespace, &tie.what);
    let (to, what) = match &tie.what {
        What::Child(child) if tie.is_left => {
            let asks = child.attributes.parent_close_policy() == ParentClosePolicy::RequestCancel;
            let run = child.started.map_or_else(Default::default, |(_, run)| run.to_string());
            (execution(&child.attributes.workflow_id, &run), errand::What::CloseChild(CloseChild { asks }))
        }
        What::Child(Child { attributes, started: Some((_, run)), .. }) => {
            (execution(&attributes.workflow_id, &run.to_string()), errand::What::AskChild(AskChild {}))
        }
        What::Child(child) => start_child(state, child, name, request_id, namespace_id == namespace.id),
        What::Signal(signal)
            if signal.control == schedules::ASK
                && schedules::begins_for_schedule(signal.workflow_task_completed_event_id) =>
        {
            (signal.workflow_execution.clone().unwrap_or_default(), errand::What::AskChild(AskChild {}))
        }
        What::Signal(signal) => {
            let to = signal.workflow_execution.clone().unwrap_or_default();
            let request = SignalWorkflowExecutionRequest {
                namespace: name.into(),
                workflow_execution: Some(to.clone()),
                signal_name: signal.signal_name.clone(),
                input: signal.input.clone(),
                identity: SERVER.into(),
                request_id,
                header: signal.header.clone(),
                ..SignalWorkflowExecutionRequest::default()
            };
            let child_only = signal.child_workflow_only;
            (to, errand::What::Signal(Signal { request: Some(request), child_only }))
        }
        What::Cancel(cancel)
            if cancel.control == schedules::TERMINATE
                && schedules::begins_for_schedule(cancel.workflow_task_completed_event_id) =>
        {
            let to = cancel.workflow_execution.clone().unwrap_or_default();
            (to, errand::What::CloseChild(CloseChild { asks: false }))
        }
        What::Cancel(cancel) => {
            let to = cancel.workflow_execution.clone().unwrap_or_default();
            let request = RequestCancelWorkflowExecutionRequest {
                namespace: name.into(),
                workflow_execution: Some(to.clone()),
                identity: SERVER.into(),
                request_id,
                reason: cancel.reason.clone(),
                ..RequestCancelWorkflowExecutionRequest::default()
            };
            let child_only = cancel.child_workflow_only;
            (to, errand::What::Cancel(Cancel { request: Some(request), child_only }))
        }
        What::Closed(closed) if state.execution.start.attributes.parent_workflow_execution.is_none() => {
            report_to_schedule(state, closed, name, request_id)
        }
        What::Closed(closed) => report_to_parent(state, closed),
    };
    Request {
        workflow: WorkflowKey { namespace: namespace_id, workflow: to.workflow_id.as_str().into() },
        run: RunId::parse(&to.run_id).ok(),
        call: Call::Errand(Box::new(Errand { from: Some(from), what: Some(what) })),
    }
}

/// The target workflow and the body of the request.
type Addressed = (WorkflowExecution, errand::What);

fn start_child(
    state: &MutableState,
    child: &Child,
    name: &str,
    request_id: String,
    is_same_namespace: bool,
) -> Addressed {
    let mut request = start(name, child, request_id);
    if schedules::begins_for_schedule(child.attributes.workflow_task_completed_event_id) {
        request.request_id.clone_from(&child.attributes.control);
        schedules::complete(state, name, &mut request);
    }
    request.priority = inherit_priority(child.attributes.priority.as_ref(), state.execution.priority());
    let start = StartChild {
        request: Some(request),
        root: Some(state.root_execution()),
        versioning: state.execution.versioning_for(&child.attributes).filter(|_| is_same_namespace),
        parent_task_queue: state.execution.start.task_queue().into(),
    };
    (execution(&child.attributes.workflow_id, ""), errand::What::StartChild(start))
}

fn report_to_schedule(state: &MutableState, closed: &HistoryEvent, name: &str, request_id: String) -> Addressed {
    let to = execution(&state.scheduled_by().unwrap_or_default(), "");
    let request = SignalWorkflowExecutionRequest {
        namespace: name.into(),
        workflow_execution: Some(to.clone()),
        signal_name: schedule::CLOSED.into(),
        input: Some(schedules::report(state, closed)),
        identity: SERVER.into(),
        request_id,
        ..SignalWorkflowExecutionRequest::default()
    };
    (to, errand::What::Signal(Signal { request: Some(request), child_only: false }))
}

fn report_to_parent(state: &MutableState, closed: &HistoryEvent) -> Addressed {
    let start = &state.execution.start;
    let closed = ChildClosed {
        initiated_event_id: start.attributes.parent_initiated_event_id,
        // The termination of a run that lost is not the child's close. A notification without an event makes the parent
        // recheck the child.
        event: state.execution.close().is_none_or(|close| !close.lost).then(|| closed.clone()),
        workflow_type: start.attributes.workflow_type.clone(),
        first_run_id: start.first_run.to_string(),
        initiated_event_version: start.attributes.parent_initiated_event_version,
    };
    let parent = start.attributes.parent_workflow_execution.clone().unwrap_or_default();
    (parent, errand::What::ChildClosed(closed))
}

/// The namespace of the target workflow.
fn target<'a>(state: &'a MutableState, own: &'a Namespace, what: &'a What) -> (NamespaceId, &'a str) {
    let (id, name) = match what {
        What::Child(child) => (&child.attributes.namespace_id, &child.attributes.namespace),
        What::Signal(signal) => (&signal.namespace_id, &signal.namespace),
        What::Cancel(cancel) => (&cancel.namespace_id, &cancel.namespace),
        What::Closed(_) => {
            let start = &state.execution.start.attributes;
            (&start.parent_workflow_namespace_id, &start.parent_workflow_namespace)
        }
    };
    match NamespaceId::parse(id) {
        Ok(id) if id != own.id => (id, name),
        _ => (own.id, &own.name),
    }
}

/// A request id that is the same for every call for one pending external, in every cluster and across resets.
fn request_id(writer: RunId, event: EventId, version: FailoverVersion) -> String {
    let half = |name| Digest::new(name).bytes(writer.as_bytes()).event(event).number(version.0).finish();
    digest::uuid(half("call"), half("call again")).to_string()
}

fn start(namespace: &str, child: &Child, request_id: String) -> StartWorkflowExecutionRequest {
    let Child { attributes: child, user_metadata, .. } = child;
    StartWorkflowExecutionRequest {
        namespace: namespace.into(),
        workflow_id: child.workflow_id.clone(),
        workflow_type: child.workflow_type.clone(),
        task_queue: child.task_queue.clone(),
        input: child.input.clone(),
        workflow_execution_timeout: child.workflow_execution_timeout,
        workflow_run_timeout: child.workflow_run_timeout,
        workflow_task_timeout: child.workflow_task_timeout,
        request_id,
        workflow_id_reuse_policy: child.workflow_id_reuse_policy,
        retry_policy: child.retry_policy.clone(),
        cron_schedule: child.cron_schedule.clone(),
        memo: child.memo.clone(),
        search_attributes: child.search_attributes.clone(),
        header: child.header.clone(),
        versioning_override: child.versioning_override.clone(),
        user_metadata: user_metadata.clone(),
        ..StartWorkflowExecutionRequest::default()
    }
}

/// Handle the other workflow's response. `was_left`: the run had already closed when the call was made.
pub fn conclude(draft: &mut Draft<'_>, run: RunId, event: EventId, was_left: bool, answer: Answer) {
    if draft.require_active_for(run).is_err() {
        return;
    }
    let Some(entry) = draft.runs.get_mut(&run) else { return };
    let Some(tie) = entry.state.ties.table.get(&event).filter(|tie| tie.wants_call() && tie.is_left == was_left) else {
        return;
    };
    if was_left {
        entry.state.ties.table.remove(&event);
        entry.changes.uncounted |= !entry.changes.is_touched();
        entry.changes.changed = true;
        return;
    }
    if !entry.state.execution.is_running() {
        return;
    }
    let attributes = match &tie.what {
        What::Child(Child { attributes, started: Some(started), .. }) => match answer {
            Answer::Refused(Why::NotFound) => gone(event, attributes, *started),
            // The child is still running, or will report its close.
            Answer::Done(None) | Answer::Refused(Why::Limit) => return entry.be_sure_of_child(event),
            // A late response to the child's start.
            Answer::Done(Some(_)) | Answer::Refused(Why::AlreadyExists) => return,
        },
        _ => match news(&entry.state, draft.namespace, event, tie, answer) {
            Some(attributes) => attributes,
            None => return,
        },
    };
    let mut transition = draft.transition(run).expect("the run is loaded");
    failover::on_version_change(&mut transition);
    transition.receive(attributes, EventMeta::default());
    request::enforce_limit(draft, run);
    request::release_callers(draft, run);
}

impl Run {
    /// Schedule a recheck of a child that may have closed and may never report it.
    pub(crate) fn doubt_child(&mut self, initiated: EventId) {
        if self.state.ties.doubt(initiated) {
            self.changes.uncounted |= !self.changes.is_touched();
            self.changes.changed = true;
        }
    }

    /// Clear the recheck: the child will report its close, if it has not already.
    fn be_sure_of_child(&mut self, initiated: EventId) {
        if let Some(Tie { what: What::Child(child), .. }) = self.state.ties.table.get_mut(&initiated) {
            child.is_unsure = false;
            self.changes.uncounted |= !self.changes.is_touched();
            self.changes.changed = true;
        }
    }
}

/// The event for a child that was removed after it closed, so that its outcome is unknown.
fn gone(
    initiated: EventId,
    child: &StartChildWorkflowExecutionInitiatedEventAttributes,
    (started, run): (EventId, RunId),
) -> Attributes {
    Attributes::ChildWorkflowExecutionTerminatedEventAttributes(ChildWorkflowExecutionTerminatedEventAttributes {
        namespace: child.namespace.clone(),
        namespace_id: child.namespace_id.clone(),
        workflow_execution: Some(execution(&child.workflow_id, &run.to_string())),
        workflow_type: child.workflow_type.clone(),
        initiated_event_id: initiated.0,
        started_event_id: started.0,
    })
}

/// The event that records the outcome of a call.
fn news(state: &MutableState, own: &Namespace, initiated: EventId, tie: &Tie, answer: Answer) -> Option<Attributes> {
    let (id, name) = target(state, own, &tie.what);
    let (name, id) = (name.to_string(), id.to_string());
    Some(match &tie.what {
        What::Child(child) => return child_news(child, initiated, answer, name, id),
        What::Signal(signal) => {
            let workflow_execution = signal.workflow_execution.clone();
            match answer {
                Answer::Done(_) => Attributes::ExternalWorkflowExecutionSignaledEventAttributes(
                    ExternalWorkflowExecutionSignaledEventAttributes {
                        initiated_event_id: initiated.0,
                        namespace: name,
                        namespace_id: id,
                        workflow_execution,
                        control: signal.control.clone(),
                    },
                ),
                Answer::Refused(why) => {
                    use SignalExternalWorkflowExecutionFailedCause as Cause;
                    let cause = match why {
                        Why::Limit => Cause::SignalCountLimitExceeded,
                        Why::NotFound | Why::AlreadyExists => Cause::ExternalWorkflowExecutionNotFound,
                    };
                    Attributes::SignalExternalWorkflowExecutionFailedEventAttributes(
                        SignalExternalWorkflowExecutionFailedEventAttributes {
                            cause: cause.into(),
                            namespace: name,
                            namespace_id: id,
                            workflow_execution,
                            initiated_event_id: initiated.0,
                            control: signal.control.clone(),
                            ..SignalExternalWorkflowExecutionFailedEventAttributes::default()
                        },
                    )
                }
            }
        }
        What::Cancel(cancel) => {
            let workflow_execution = cancel.workflow_execution.clone();
            match answer {
                Answer::Done(_) => Attributes::ExternalWorkflowExecutionCancelRequestedEventAttributes(
                    ExternalWorkflowExecutionCancelRequestedEventAttributes {
                        initiated_event_id: initiated.0,
                        namespace: name,
                        namespace_id: id,
                        workflow_execution,
                    },
                ),
                Answer::Refused(_) => Attributes::RequestCancelExternalWorkflowExecutionFailedEventAttributes(
                    RequestCancelExternalWorkflowExecutionFailedEventAttributes {
                        cause: CancelExternalWorkflowExecutionFailedCause::ExternalWorkflowExecutionNotFound.into(),
                        namespace: name,
                        namespace_id: id,
                        workflow_execution,
                        initiated_event_id: initiated.0,
                        control: cancel.control.clone(),
                        ..RequestCancelExternalWorkflowExecutionFailedEventAttributes::default()
                    },
                ),
            }
        }
        // A closed run writes no events.
        What::Closed(_) => return None,
    })
}

/// The event that records the outcome of starting a child. `None` if the response names no run.
pub(in crate::workflow) fn child_news(
    child: &Child,
    initiated: EventId,
    answer: Answer,
    namespace: String,
    namespace_id: String,
) -> Option<Attributes> {
    let attributes = &child.attributes;
    Some(match answer {
        Answer::Done(run) => {
            let run = run?.to_string();
            Attributes::ChildWorkflowExecutionStartedEventAttributes(ChildWorkflowExecutionStartedEventAttributes {
                namespace,
                namespace_id,
                initiated_event_id: initiated.0,
                workflow_execution: Some(execution(&attributes.workflow_id, &run)),
                workflow_type: attributes.workflow_type.clone(),
                header: attributes.header.clone(),
            })
        }
        Answer::Refused(_) => Attributes::StartChildWorkflowExecutionFailedEventAttributes(
            StartChildWorkflowExecutionFailedEventAttributes {
                namespace,
                namespace_id,
                workflow_id: attributes.workflow_id.clone(),
                workflow_type: attributes.workflow_type.clone(),
                cause: StartChildWorkflowExecutionFailedCause::WorkflowAlreadyExists.into(),
                control: attributes.control.clone(),
                initiated_event_id: initiated.0,
                workflow_task_completed_event_id: attributes.workflow_task_completed_event_id,
            },
        ),
    })
}
