//! Builds the requests that a run makes of other workflows, and records their responses.
//!
//! A request may be repeated after a crash or a failover. Its request id is derived from the initiating event and the
//! run that wrote that event, so the other workflow can deduplicate it.

#![allow(deprecated, reason = "workers may still send `namespace` and `control`")]

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::errand::v1::{
        AskChild, Cancel, ChildClosed, CloseChild, CurrentChild, Errand as ExternalRequest, Sender, Signal, StartChild,
        errand,
    },
    temporal::{
        api::{
            common::v1::WorkflowExecution,
            enums::v1::{
                CancelExternalWorkflowExecutionFailedCause, ParentClosePolicy,
                SignalExternalWorkflowExecutionFailedCause, StartChildWorkflowExecutionFailedCause,
            },
            history::v1::{
                ChildWorkflowExecutionStartedEventAttributes, ChildWorkflowExecutionTerminatedEventAttributes,
                ExternalWorkflowExecutionCancelRequestedEventAttributes,
                ExternalWorkflowExecutionSignaledEventAttributes,
                RequestCancelExternalWorkflowExecutionFailedEventAttributes,
                RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
                SignalExternalWorkflowExecutionFailedEventAttributes, StartChildWorkflowExecutionFailedEventAttributes,
                StartChildWorkflowExecutionInitiatedEventAttributes,
            },
            workflowservice::v1::{
                RequestCancelWorkflowExecutionRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
            },
        },
        server::api::history::v1 as history,
    },
};

use super::{
    lost_children,
    pending::{Child, ExternalKind, MAX_TIME_IN_FLIGHT, MAX_WAIT_FOR_TARGET, PendingExternal},
    revocation,
};
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{EventId, NamespaceId, RunId, WorkflowKey},
    io::{Call, CallOutcome, RefusalReason, Request},
    namespace::Namespace,
    routing::inherit_priority,
    schedule,
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        EventMeta, MutableState,
        api_values::execution,
        chains::reset,
        comparison::digest::{self, Digest},
        conflicts::failover,
        identity::SERVER,
        kinds::schedules,
        request,
        transaction::{
            draft::{Draft, Run},
            postponed::Postponed,
        },
    },
};

/// The request for a pending external of a run. `current` is the current run of its workflow.
#[must_use]
pub fn build_request(
    state: &MutableState,
    current: Option<&MutableState>,
    namespace: &Namespace,
    event: EventId,
    external: &PendingExternal,
) -> Request {
    let writer = state.lineage.original_run(state.run.run, event);
    let mut from = sender(state, namespace, event, external.version);
    let request_id = request_id(writer, event, external.version);
    let (namespace_id, name) = target_namespace(state, namespace, &external.kind);
    let (to, body) = match &external.kind {
        ExternalKind::Compensation(compensation) => {
            let (to, message) = (compensation.target.clone(), compensation.request.clone());
            return request_to(namespace_id, &to.unwrap_or_default(), message.unwrap_or_default());
        }
        ExternalKind::Child(child) if external.is_after_close => {
            let may_move_alone = namespace_id != namespace.id || namespace.was_split_since(external.version);
            match current.is_some_and(|current| current.has_taken_over_child(state, event)) {
                true => spare_child(child),
                false => close_child(state, namespace, (event, child), may_move_alone),
            }
        }
        ExternalKind::Child(child @ Child { attributes, started: Some((_, run)), restart: None, .. }) => {
            let ask = AskChild { parent_history: history_for_adoption(state, child) };
            (execution(&attributes.workflow_id, &run.to_string()), errand::What::AskChild(ask))
        }
        ExternalKind::Child(child) => {
            // The start would take the other pending child for one that the rewind has discarded, and replace it.
            from.rewound_to.take_if(|_| shares_workflow_id(state, child));
            start_child(state, child, name, request_id, namespace_id == namespace.id)
        }
        ExternalKind::Signal(signal, _)
            if signal.control == schedules::REQUEST_CLOSE_REPORT
                && schedules::is_initiated_by_schedule(signal.workflow_task_completed_event_id) =>
        {
            (signal.workflow_execution.clone().unwrap_or_default(), errand::What::AskChild(AskChild::default()))
        }
        ExternalKind::Signal(signal, named_id) => {
            let to = signal.workflow_execution.clone().unwrap_or_default();
            let request = SignalWorkflowExecutionRequest {
                namespace: name.into(),
                workflow_execution: Some(to.clone()),
                signal_name: signal.signal_name.clone(),
                input: signal.input.clone(),
                identity: SERVER.into(),
                request_id: named_id.clone().unwrap_or(request_id),
                header: signal.header.clone(),
                ..SignalWorkflowExecutionRequest::default()
            };
            let child_only = signal.child_workflow_only;
            (to, errand::What::Signal(Signal { request: Some(request), child_only }))
        }
        ExternalKind::Cancel(cancel)
            if cancel.control == schedules::TERMINATE
                && schedules::is_initiated_by_schedule(cancel.workflow_task_completed_event_id) =>
        {
            let to = cancel.workflow_execution.clone().unwrap_or_default();
            (to, errand::What::CloseChild(CloseChild { asks: false, ..CloseChild::default() }))
        }
        ExternalKind::Cancel(cancel) => request_cancel(cancel, name, request_id),
        ExternalKind::NotifyParent(closed) if state.execution.start.attributes.parent_workflow_execution.is_none() => {
            notify_schedule(state, closed, name, request_id)
        }
        ExternalKind::NotifyParent(closed) => notify_parent(state, current, namespace, closed),
    };
    let wait_until = wait_until(state, namespace, &body).map(Into::into);
    request_to(namespace_id, &to, ExternalRequest { from: Some(from), what: Some(body), wait_until })
}

/// Until when the target asks for a retry if what another cluster wrote may still change its answer.
fn wait_until(state: &MutableState, namespace: &Namespace, body: &errand::What) -> Option<Timestamp> {
    match (body, state.execution.close()) {
        (errand::What::AskChild(_) | errand::What::StartChild(_), _) => lost_children::wait_until(namespace),
        (errand::What::CloseChild(_), Some(close)) => {
            let last_change =
                close.time.max(state.local.verdict.suppression().map_or(close.time, |winner| winner.time));
            lost_children::wait_until(namespace).max(Some(last_change + MAX_WAIT_FOR_TARGET))
        }
        _ => None,
    }
}

/// The sender of the request that an event of the run initiated.
pub(in crate::workflow) fn sender(
    state: &MutableState,
    namespace: &Namespace,
    event: EventId,
    version: FailoverVersion,
) -> Sender {
    let writer = state.lineage.original_run(state.run.run, event);
    Sender {
        namespace: namespace.name.clone(),
        namespace_id: namespace.id.to_string(),
        execution: Some(execution(state.run.workflow.workflow.as_str(), &writer.to_string())),
        event_id: event.0,
        version: version.0,
        rewound_to: state.rewound_to().map(Into::into),
    }
}

fn request_to(namespace: NamespaceId, to: &WorkflowExecution, message: ExternalRequest) -> Request {
    Request {
        workflow: WorkflowKey { namespace, workflow: to.workflow_id.as_str().into() },
        run: RunId::parse(&to.run_id).ok(),
        call: Call::ExternalRequest(Box::new(message)),
    }
}

/// The target workflow and the body of the request.
type TargetAndBody = (WorkflowExecution, errand::What);

/// `may_move_alone`: the child may fail over without its parent, which then repeats the request.
fn close_child(
    state: &MutableState,
    namespace: &Namespace,
    (initiated, child): (EventId, &Child),
    may_move_alone: bool,
) -> TargetAndBody {
    let asks = child.attributes.parent_close_policy() == ParentClosePolicy::RequestCancel;
    let run = child.started.map_or_else(Default::default, |(_, run)| run.to_string());
    let has_failed_over = state.last_write_version() < namespace.assignment(&state.run.workflow.workflow).version;
    let close = state.execution.close().filter(|_| has_failed_over || may_move_alone);
    // A child that the closing batch itself initiated was never asked to start.
    let close_during_start = state.execution.close().filter(|close| child.started.is_none() && initiated < close.batch);
    let request = CloseChild {
        asks,
        parent_close_time: close.map(|close| close.time.into()),
        start_in_flight_until: close_during_start.map(|close| (close.time + MAX_TIME_IN_FLIGHT).into()),
    };
    (execution(&child.attributes.workflow_id, &run), errand::What::CloseChild(request))
}

fn start_child(
    state: &MutableState,
    child: &Child,
    name: &str,
    request_id: String,
    is_same_namespace: bool,
) -> TargetAndBody {
    // A child that has started has dropped its input.
    let lost = child.restart.as_ref().and_then(|event| match &event.attributes {
        Some(Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(attributes)) => {
            Some(Child { user_metadata: event.user_metadata.clone(), ..Child::initiated(attributes.clone()) })
        }
        _ => None,
    });
    let child = lost.as_ref().unwrap_or(child);
    let mut request = start_request(name, child, request_id);
    if schedules::is_initiated_by_schedule(child.attributes.workflow_task_completed_event_id) {
        request.request_id.clone_from(&child.attributes.control);
        schedules::fill_in_start_request(state, name, &mut request);
    }
    request.priority = inherit_priority(child.attributes.priority.as_ref(), state.execution.priority());
    let start = StartChild {
        request: Some(request),
        root: Some(state.root_execution()),
        versioning: state.execution.versioning_for(&child.attributes).filter(|_| is_same_namespace),
        parent_task_queue: state.execution.start.task_queue().into(),
        parent_history: history_for_adoption(state, child),
        is_restart: lost.is_some(),
        ancestor_run_ids: ancestors(state),
        deadline: schedules::start_deadline(state, &child.attributes.workflow_id),
    };
    (execution(&child.attributes.workflow_id, ""), errand::What::StartChild(start))
}

/// The run that this one continues, and those that it was reset from.
fn ancestors(state: &MutableState) -> Vec<String> {
    let predecessor = Some(&state.execution.start.attributes.continued_execution_run_id).filter(|id| !id.is_empty());
    predecessor.cloned().into_iter().chain(state.lineage.resets().iter().map(|reset| reset.base.to_string())).collect()
}

/// The parent's branch, by which the target recognises a child of a losing branch. Empty if there can be none, or if
/// another pending start of that id may have adopted it.
fn history_for_adoption(state: &MutableState, child: &Child) -> Vec<history::VersionHistoryItem> {
    let current = state.histories.current();
    if current.versions.items().len() < 2 || shares_workflow_id(state, child) {
        Vec::new()
    } else {
        current.to_wire().items
    }
}

/// Whether another pending child has the workflow id of this one.
fn shares_workflow_id(state: &MutableState, child: &Child) -> bool {
    let Child { attributes, .. } = child;
    state.pending_externals.children_with_id(&attributes.namespace_id, &attributes.workflow_id).nth(1).is_some()
}

/// A rewound parent waits for the child again. The question has no effect, and its response ends the pending external.
fn spare_child(child: &Child) -> TargetAndBody {
    (execution(&child.attributes.workflow_id, ""), errand::What::AskChild(AskChild::default()))
}

fn request_cancel(
    cancel: &RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
    name: &str,
    request_id: String,
) -> TargetAndBody {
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

fn notify_schedule(state: &MutableState, closed: &HistoryEvent, name: &str, request_id: String) -> TargetAndBody {
    let to = execution(&state.scheduled_by().unwrap_or_default(), "");
    let request = SignalWorkflowExecutionRequest {
        namespace: name.into(),
        workflow_execution: Some(to.clone()),
        signal_name: schedule::CLOSED.into(),
        input: Some(schedules::close_report(state, closed)),
        identity: SERVER.into(),
        request_id,
        ..SignalWorkflowExecutionRequest::default()
    };
    (to, errand::What::Signal(Signal { request: Some(request), child_only: false }))
}

fn notify_parent(
    state: &MutableState,
    current: Option<&MutableState>,
    namespace: &Namespace,
    closed: &HistoryEvent,
) -> TargetAndBody {
    let start = &state.execution.start;
    let has_lost = state.execution.close().is_some_and(|close| close.lost);
    let is_reopened = reset::replacement(state).is_some()
        && current.is_some_and(|current| current.execution.is_running() && current.is_same_chain(state));
    let closed = ChildClosed {
        initiated_event_id: start.attributes.parent_initiated_event_id,
        // The termination of a run that lost, or that a reset has replaced since, is not the child's close. A notification
        // without an event makes the parent recheck the child.
        event: (!has_lost && !is_reopened).then(|| closed.clone()),
        workflow_type: start.attributes.workflow_type.clone(),
        first_run_id: start.first_run.to_string(),
        is_revocable: revocation::is_revocable(state, current.map(|it| it.run.run), namespace, closed),
        initiated_event_version: start.attributes.parent_initiated_event_version,
        is_superseded: current.is_some_and(|current| current.run != state.run && current.is_same_chain(state)),
        current_child: current.and_then(|current| other_child_of_parent(state, current)),
    };
    let parent = start.attributes.parent_workflow_execution.clone().unwrap_or_default();
    (parent, errand::What::ChildClosed(closed))
}

/// Describes the current run, if it is another child of the run that started `child`.
fn other_child_of_parent(child: &MutableState, current: &MutableState) -> Option<CurrentChild> {
    let (own, other) = (&child.execution.start, &current.execution.start);
    let has_same_parent = own.attributes.parent_workflow_execution == other.attributes.parent_workflow_execution;
    (has_same_parent && own.first_run != other.first_run && current.is_visible()).then(|| CurrentChild {
        first_run_id: other.first_run.to_string(),
        initiated_event_id: other.attributes.parent_initiated_event_id,
        initiated_event_version: other.attributes.parent_initiated_event_version,
    })
}

/// The workflow that [`build_request`] addresses.
#[must_use]
pub fn target(state: &MutableState, namespace: &Namespace, external: &PendingExternal) -> WorkflowKey {
    let id_of = |execution: &Option<WorkflowExecution>| execution.as_ref().map_or("", |it| &it.workflow_id).into();
    let parent = &state.execution.start.attributes.parent_workflow_execution;
    let workflow = match &external.kind {
        ExternalKind::Child(child) => child.attributes.workflow_id.as_str().into(),
        ExternalKind::Signal(signal, _) => id_of(&signal.workflow_execution),
        ExternalKind::Cancel(cancel) => id_of(&cancel.workflow_execution),
        ExternalKind::NotifyParent(_) if parent.is_none() => state.scheduled_by().as_deref().unwrap_or_default().into(),
        ExternalKind::NotifyParent(_) => id_of(parent),
        ExternalKind::Compensation(compensation) => id_of(&compensation.target),
    };
    WorkflowKey { namespace: target_namespace(state, namespace, &external.kind).0, workflow }
}

/// The namespace of the target workflow.
fn target_namespace<'a>(state: &'a MutableState, own: &'a Namespace, kind: &'a ExternalKind) -> (NamespaceId, &'a str) {
    let (id, name) = match kind {
        ExternalKind::Child(child) => (&child.attributes.namespace_id, &child.attributes.namespace),
        ExternalKind::Signal(signal, _) => (&signal.namespace_id, &signal.namespace),
        ExternalKind::Cancel(cancel) => (&cancel.namespace_id, &cancel.namespace),
        ExternalKind::NotifyParent(_) => {
            let start = &state.execution.start.attributes;
            (&start.parent_workflow_namespace_id, &start.parent_workflow_namespace)
        }
        // Its request is complete, and needs no name.
        ExternalKind::Compensation(compensation) => (&compensation.namespace_id, &own.name),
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

fn start_request(namespace: &str, child: &Child, request_id: String) -> StartWorkflowExecutionRequest {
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

/// Handle the other workflow's response. `was_after_close`: the run had already closed when the call was made.
///
/// # Errors
///
/// What must happen first. Nothing was changed.
pub fn handle_response(
    draft: &mut Draft<'_>,
    run: RunId,
    event: EventId,
    was_after_close: bool,
    outcome: CallOutcome,
) -> Result<(), Postponed> {
    let is_awaited = |external: &&PendingExternal| external.needs_call() && external.is_after_close == was_after_close;
    let entry = draft.runs.get(&run).filter(|_| draft.require_active_for(run).is_ok());
    let Some(external) =
        entry.and_then(|entry| entry.state.pending_externals.table.get(&event)).filter(is_awaited).cloned()
    else {
        return Ok(());
    };
    if let (ExternalKind::NotifyParent(closed), CallOutcome::Refused(RefusalReason::AlreadyExists)) =
        (&external.kind, outcome)
    {
        return revocation::revoke_termination(draft, run, closed);
    }
    let is_kept = matches!(&external.kind, ExternalKind::Child(child) if lost_children::may_lose_close(draft, child, external.version));
    let entry = draft.runs.get_mut(&run).expect("it was just read");
    if was_after_close {
        if is_kept {
            entry.state.pending_externals.set_policy_delivered(event, true);
        } else {
            entry.state.pending_externals.table.remove(&event);
        }
        entry.note_bookkeeping();
        return Ok(());
    }
    if !entry.state.execution.is_running() {
        return Ok(());
    }
    let attributes = match &external.kind {
        ExternalKind::Child(Child { attributes, started: Some(started), restart, .. }) => match (outcome, restart) {
            (CallOutcome::Refused(RefusalReason::NotFound), None) => {
                (!lost_children::restart(draft, run, event)?).then(|| removed_child_event(event, attributes, *started))
            }
            (CallOutcome::Refused(_), Some(_)) => Some(removed_child_event(event, attributes, *started)),
            // The child is running, or will report its close.
            (CallOutcome::Done(None) | CallOutcome::Refused(RefusalReason::Limit), None)
            | (CallOutcome::Done(_), Some(_)) => {
                entry.clear_child_recheck(event);
                None
            }
            // A late response to the child's start.
            (CallOutcome::Done(Some(_)) | CallOutcome::Refused(RefusalReason::AlreadyExists), None) => None,
        },
        _ => outcome_event(&entry.state, draft.namespace, event, &external, outcome),
    };
    let Some(attributes) = attributes else { return Ok(()) };
    let mut transition = draft.transition(run).expect("the run is loaded");
    failover::on_version_change(&mut transition);
    transition.record_or_buffer(attributes, EventMeta::default());
    request::enforce_limit(draft, run);
    request::release_callers(draft, run);
    Ok(())
}

impl Run {
    /// Schedule a recheck of a child that may have closed and may never report it.
    pub(crate) fn recheck_child(&mut self, initiated: EventId) {
        if self.state.pending_externals.recheck_child(initiated) {
            self.note_bookkeeping();
        }
    }

    /// Clear the recheck: the child will report its close, if it has not already.
    fn clear_child_recheck(&mut self, initiated: EventId) {
        if let Some(PendingExternal { kind: ExternalKind::Child(child), .. }) =
            self.state.pending_externals.table.get_mut(&initiated)
        {
            (child.needs_recheck, child.restart) = (false, None);
            self.note_bookkeeping();
        }
    }
}

/// The event for a child that was removed after it closed, so that its outcome is unknown.
fn removed_child_event(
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
fn outcome_event(
    state: &MutableState,
    own: &Namespace,
    initiated: EventId,
    external: &PendingExternal,
    outcome: CallOutcome,
) -> Option<Attributes> {
    let (id, name) = target_namespace(state, own, &external.kind);
    let (name, id) = (name.to_string(), id.to_string());
    Some(match &external.kind {
        ExternalKind::Child(child) => return child_start_event(child, initiated, outcome, name, id),
        ExternalKind::Signal(signal, _) => {
            let workflow_execution = signal.workflow_execution.clone();
            match outcome {
                CallOutcome::Done(_) => Attributes::ExternalWorkflowExecutionSignaledEventAttributes(
                    ExternalWorkflowExecutionSignaledEventAttributes {
                        initiated_event_id: initiated.0,
                        namespace: name,
                        namespace_id: id,
                        workflow_execution,
                        control: signal.control.clone(),
                    },
                ),
                CallOutcome::Refused(reason) => {
                    use SignalExternalWorkflowExecutionFailedCause as Cause;
                    let cause = match reason {
                        RefusalReason::Limit => Cause::SignalCountLimitExceeded,
                        RefusalReason::NotFound | RefusalReason::AlreadyExists => {
                            Cause::ExternalWorkflowExecutionNotFound
                        }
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
        ExternalKind::Cancel(cancel) => {
            let workflow_execution = cancel.workflow_execution.clone();
            match outcome {
                CallOutcome::Done(_) => Attributes::ExternalWorkflowExecutionCancelRequestedEventAttributes(
                    ExternalWorkflowExecutionCancelRequestedEventAttributes {
                        initiated_event_id: initiated.0,
                        namespace: name,
                        namespace_id: id,
                        workflow_execution,
                    },
                ),
                CallOutcome::Refused(_) => Attributes::RequestCancelExternalWorkflowExecutionFailedEventAttributes(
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
        // Neither has an event that could record a response.
        ExternalKind::NotifyParent(_) | ExternalKind::Compensation(_) => return None,
    })
}

/// The event that records the outcome of starting a child. `None` if the response names no run.
pub(in crate::workflow) fn child_start_event(
    child: &Child,
    initiated: EventId,
    outcome: CallOutcome,
    namespace: String,
    namespace_id: String,
) -> Option<Attributes> {
    let attributes = &child.attributes;
    Some(match outcome {
        CallOutcome::Done(run) => {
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
        CallOutcome::Refused(_) => Attributes::StartChildWorkflowExecutionFailedEventAttributes(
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
