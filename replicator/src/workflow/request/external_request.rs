//! Handles requests from other workflows ([`proto::meridian::errand::v1`]).

use alloc::{collections::BTreeSet, format};

use proto::{
    meridian::errand::v1::{
        AskChild, Cancel, ChildClosed, CloseChild, Errand as ExternalRequest, Sender, Signal, StartChild, errand,
    },
    temporal::api::{
        enums::v1::{RetryState, WorkflowIdConflictPolicy, WorkflowIdReusePolicy},
        history::v1::{
            ChildWorkflowExecutionCanceledEventAttributes, ChildWorkflowExecutionCompletedEventAttributes,
            ChildWorkflowExecutionFailedEventAttributes, ChildWorkflowExecutionTerminatedEventAttributes,
            ChildWorkflowExecutionTimedOutEventAttributes, WorkflowExecutionCancelRequestedEventAttributes,
        },
        workflowservice::v1::StartWorkflowExecutionRequest,
    },
};

use super::{Handled, ask_handler, cancel, compensation, find, signal, start, terminate};
use crate::{
    history::{
        EventRange, event,
        event::{Attributes, ExternalEvent},
    },
    ids::{EventId, NamespaceId, RunId},
    io::{CallOutcome, Failure, Request, Response},
    schedule,
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{
        EventMeta, MutableState,
        chains::reset,
        conflicts::failover,
        external::{
            external_request::child_start_event,
            lost_children,
            pending::{Child, ExternalKind},
            revocation::PARENT_CLOSE_REASON,
        },
        identity::SERVER,
        kinds::schedules,
        transaction::{
            changes::ChangeKind,
            draft::{Draft, Transition},
            postponed::{Need, Postponed},
        },
    },
};

pub(super) fn handle(draft: &mut Draft<'_>, request: &Request, message: &ExternalRequest) -> Result<Handled, Failure> {
    let from = message.from.as_ref().ok_or_else(|| missing("errand.from"))?;
    let response = match &message.what {
        Some(errand::What::StartChild(body)) => {
            // A parent that repeats a start may have lost events, and the child's result with them.
            if let Some(child) = child_started_by(draft, from, body)
                && let Ok(Handled::Postponed(postponed)) = report_close(draft, request, from, child)
            {
                return Ok(Handled::Postponed(postponed));
            }
            start_child(draft, message, from, body)
        }
        Some(errand::What::Signal(body)) => receive_signal(draft, request, from, body),
        Some(errand::What::Cancel(body)) => receive_cancel(draft, request, from, body),
        Some(errand::What::CloseChild(body)) => close_child(draft, message, from, *body),
        Some(errand::What::ChildClosed(closed)) => child_closed(draft, request, from, closed),
        Some(errand::What::AskChild(body)) => {
            let handled = handle_recheck(draft, request, from, body);
            return unless_in_flight(draft, message, handled);
        }
        Some(errand::What::AskHandler(body)) => {
            let handled = ask_handler::handle(draft, request, body);
            return unless_in_flight(draft, message, handled);
        }
        Some(errand::What::CloseOrphan(body)) => compensation::close_orphan(draft, message, from, *body),
        Some(errand::What::RetractClose(body)) => {
            return compensation::retract_close(draft, request, message, from, *body);
        }
        None => Err(missing("errand.what")),
    };
    response.map(Handled::Replied)
}

/// Asks for a retry if a workflow that was not found may still arrive.
fn unless_in_flight(
    draft: &Draft<'_>,
    message: &ExternalRequest,
    handled: Result<Handled, Failure>,
) -> Result<Handled, Failure> {
    let until = message.wait_until.map(Timestamp::from).max(lost_children::wait_until(draft.namespace));
    match handled {
        Err(Failure::NotFound(_)) if until.is_some_and(|until| draft.now < until) && draft.may_lack_writes() => {
            Err(Failure::Unavailable("the workflow may still arrive from the old active cluster".into()))
        }
        handled => handled,
    }
}

fn start_child(
    draft: &mut Draft<'_>,
    message: &ExternalRequest,
    from: &Sender,
    body: &StartChild,
) -> Result<Response, Failure> {
    let request = body.request.as_ref().ok_or_else(|| missing("start_child.request"))?;
    if body.is_restart && !may_restart(draft, from) {
        return Err(Failure::NotFound("the child was removed, or another run has its workflow id".into()));
    }
    // Temporal does not replicate the request id by which a retry is recognised.
    if let Some(run) =
        current_child(draft, from).filter(|run| draft.runs[run].state.execution.start.request_id.is_empty())
    {
        return Ok(start::started_response(draft, run, false));
    }
    let is_late = body.deadline.is_some_and(|deadline| Timestamp::from(deadline) < draft.now);
    if is_late && scheduled_run(draft, from).is_none() {
        return Err(Failure::NotFound("the action has missed its catch-up window".into()));
    }
    if !is_schedule(from) && is_close_of_earlier_child_under_way(draft, from, body) {
        return Err(Failure::Unavailable("an earlier child with this workflow id is reporting its close".into()));
    }
    // A workflow started by a schedule is not a child.
    let parent = (!is_schedule(from)).then_some(start::Parent { run: from, child: body });
    if draft.resolve(None).is_some_and(|run| draft.runs[&run].state.is_discarded_by(from)) {
        let replacing = StartWorkflowExecutionRequest {
            workflow_id_reuse_policy: WorkflowIdReusePolicy::AllowDuplicate.into(),
            workflow_id_conflict_policy: WorkflowIdConflictPolicy::TerminateExisting.into(),
            ..request.clone()
        };
        return start::start(draft, &replacing, parent);
    }
    let Some(orphan) = compensation::find_orphan(draft, from, &body.parent_history) else {
        return match start::start(draft, request, parent) {
            Err(Failure::AlreadyStarted { .. }) if compensation::may_be_vacated(draft, message, from, body) => {
                Err(Failure::Unavailable("the workflow id is held by a child of a run that may have lost".into()))
            }
            response => response,
        };
    };
    // The start adopts a running orphan, whose close then reaches it as that of a twin. Any other orphan is replaced.
    let transition = draft.transition(orphan).expect("the run is loaded");
    if transition.run.state.execution.is_running() {
        if !transition.cancel_requested() {
            return Ok(start::started_response(draft, orphan, false));
        }
        start::check(request)?;
        start::with_types(draft.namespace, request)?;
        compensation::terminate_orphan(draft, orphan);
    }
    let workflow_id_reuse_policy = WorkflowIdReusePolicy::AllowDuplicate.into();
    start::start(draft, &StartWorkflowExecutionRequest { workflow_id_reuse_policy, ..request.clone() }, parent)
}

/// The current run, if this very request of a parent has started it.
fn child_started_by(draft: &Draft<'_>, from: &Sender, body: &StartChild) -> Option<RunId> {
    let (child, request) = (current_child(draft, from)?, body.request.as_ref()?);
    let is_same_request = draft.runs[&child].state.execution.start.request_id == request.request_id;
    (is_same_request && !is_schedule(from)).then_some(child)
}

/// Whether the start would replace a closed run whose close the parent may yet take for the result of the child that it is starting.
/// The new run would then go on without a parent. The replaced run is an orphan, or the same event has initiated it and it was deleted.
fn is_close_of_earlier_child_under_way(draft: &Draft<'_>, from: &Sender, body: &StartChild) -> bool {
    let Some(current) = draft.current_run() else { return false };
    let state = &current.state;
    let is_deleted_child = !state.is_visible() && compensation::is_initiated_by(state, from);
    let is_orphan = compensation::find_orphan(draft, from, &body.parent_history).is_some();
    let mut calls = state.pending_externals.needing_call();
    (is_deleted_child || is_orphan) && calls.any(|(_, call)| matches!(call.kind, ExternalKind::NotifyParent(_)))
}

/// Whether a child that its parent could not find may be started again, or is here and will report its close.
fn may_restart(draft: &Draft<'_>, from: &Sender) -> bool {
    if let Some(run) = current_child(draft, from) {
        return draft.runs[&run].state.execution.close().is_none_or(|close| !close.lost && close.next_run.is_none());
    }
    let is_deleted = draft.erased.highest_version.is_some() || draft.runs.values().any(|run| !run.state.is_visible());
    // An earlier child may have had the same id. A run that started later has superseded the lost one.
    let is_superseded = |run: RunId| from.version < draft.runs[&run].state.execution.start.version.0;
    !is_deleted && !draft.resolve(None).is_some_and(is_superseded)
}

fn receive_signal(draft: &mut Draft<'_>, request: &Request, from: &Sender, body: &Signal) -> Result<Response, Failure> {
    let inner = body.request.as_ref().ok_or_else(|| missing("signal.request"))?;
    let run = target_run(draft, request, from, body.child_only)?;
    signal::signal(draft, run, inner, from.execution.as_ref())
}

fn receive_cancel(draft: &mut Draft<'_>, request: &Request, from: &Sender, body: &Cancel) -> Result<Response, Failure> {
    let inner = body.request.as_ref().ok_or_else(|| missing("cancel.request"))?;
    let run = target_run(draft, request, from, body.child_only)?;
    let attributes = WorkflowExecutionCancelRequestedEventAttributes {
        cause: inner.reason.clone(),
        external_initiated_event_id: from.event_id,
        external_workflow_execution: from.execution.clone(),
        identity: inner.identity.clone(),
    };
    cancel::cancel(draft, run, attributes, EventMeta::default())
}

fn missing(field: &str) -> Failure {
    Failure::InvalidArgument(format!("{field} is missing"))
}

/// The run that a signal or cancel request targets. A workflow cannot target itself.
fn target_run(draft: &Draft<'_>, request: &Request, from: &Sender, child_only: bool) -> Result<RunId, Failure> {
    let sender = from.execution.as_ref();
    let is_same_namespace = NamespaceId::parse(&from.namespace_id).is_ok_and(|id| id == draft.key.namespace);
    if is_same_namespace && sender.is_some_and(|sender| sender.workflow_id == draft.key.workflow.as_str()) {
        return Err(find::missing(request));
    }
    if is_schedule(from) {
        return scheduled_run(draft, from).ok_or_else(|| find::missing(request));
    }
    // A rewound parent and its child are new runs, and the parent's history still names the old ones.
    if let Some(child) = draft.resolve(None).filter(|run| draft.runs[run].state.is_child_of_run_before(from)) {
        return Ok(child);
    }
    let run = find::run(draft, request)?;
    if child_only && !is_parent(&draft.runs[&run].state, from) {
        return Err(Failure::NotFound("the workflow is not a child of the sender".into()));
    }
    Ok(run)
}

/// A schedule knows only the first run of an action, but targets the whole chain: returns the current run if the
/// schedule started its chain.
fn scheduled_run(draft: &Draft<'_>, from: &Sender) -> Option<RunId> {
    draft.resolve(None).filter(|run| is_schedule(from) && is_parent(&draft.runs[run].state, from))
}

/// The current run, if the sender's event initiated it. A child that was started again has another first run than the
/// one that its parent knows.
fn current_child(draft: &Draft<'_>, from: &Sender) -> Option<RunId> {
    draft.resolve(None).filter(|run| compensation::is_initiated_by(&draft.runs[run].state, from))
}

/// Whether the sender is the run's parent, or the schedule that started it.
fn is_parent(state: &MutableState, from: &Sender) -> bool {
    if is_schedule(from) {
        let sender = from.execution.as_ref().map(|sender| sender.workflow_id.as_str());
        return sender == state.scheduled_by().as_deref();
    }
    let start = &state.execution.start.attributes;
    start.parent_workflow_execution.is_some() && start.parent_workflow_execution == from.execution
}

fn is_schedule(from: &Sender) -> bool {
    from.execution.as_ref().is_some_and(|sender| schedule::is_schedule(&sender.workflow_id))
}

/// Apply the parent close policy. In the meantime the child may have continued as new, or been replaced by an unrelated
/// run.
fn close_child(
    draft: &mut Draft<'_>,
    message: &ExternalRequest,
    from: &Sender,
    body: CloseChild,
) -> Result<Response, Failure> {
    let is_child = |run: &RunId| {
        let state = &draft.runs[run].state;
        let start = &state.execution.start.attributes;
        // Both clusters may have been active when the parent initiated the child, and the other cluster's child may
        // have won.
        let is_same = start.parent_initiated_event_id == from.event_id;
        let is_twin = start.parent_initiated_event_version != from.version;
        state.execution.is_running() && is_parent(state, from) && (is_same || is_twin || is_schedule(from))
    };
    if current_child(draft, from).is_none() && !draft.resolve(None).is_some_and(|run| is_child(&run)) {
        if body.start_in_flight_until.is_some_and(|until| draft.now < Timestamp::from(until)) {
            return Err(Failure::Unavailable("the request that starts the child may still arrive".into()));
        }
        compensation::wait_for_writer(draft, message, from)?;
    }
    let Some(run) = draft.resolve(None).filter(is_child) else {
        return compensation::wait_for_rival(draft, message, from);
    };
    // The child has been closed since its parent's close, so the policy is fulfilled.
    if body.parent_close_time.is_some_and(|closed| Some(closed.into()) <= draft.runs[&run].state.chain.reopen_time()) {
        return Ok(Response::Done);
    }
    if draft.runs[&run].state.awaits_rewind_of(from, draft.now) && !is_schedule(from) {
        return Err(Failure::Unavailable("the child was rewound, and its parent may follow".into()));
    }
    if body.asks {
        let attributes = WorkflowExecutionCancelRequestedEventAttributes {
            external_workflow_execution: from.execution.clone(),
            identity: SERVER.into(),
            ..WorkflowExecutionCancelRequestedEventAttributes::default()
        };
        return cancel::cancel(draft, run, attributes, EventMeta::default());
    }
    let order = terminate::Termination {
        reason: if is_schedule(from) { schedules::TERMINATED } else { PARENT_CLOSE_REASON }.into(),
        details: None,
        identity: SERVER.into(),
        links: alloc::vec::Vec::new(),
    };
    terminate::terminate(&mut draft.transition(run).expect("the run is loaded"), order);
    Ok(Response::Done)
}

/// Handle a parent's recheck of this child. An open child reports its close when it happens; a closed child reports it
/// again.
fn handle_recheck(
    draft: &mut Draft<'_>,
    request: &Request,
    from: &Sender,
    body: &AskChild,
) -> Result<Handled, Failure> {
    // A rewind may have continued the child from any run of its chain, also after a result.
    let after_rewind = from.rewound_to.and_then(|_| current_child(draft, from));
    // Two clusters may each have started the child. The one that has kept the workflow id counts (`awaits_current_child`).
    let other_start =
        current_child(draft, from).filter(|run| Some(draft.runs[run].state.execution.start.first_run) != request.run);
    let named =
        scheduled_run(draft, from).or(after_rewind).or(other_start).map_or_else(|| find::run(draft, request), Ok);
    let has_open_twin = compensation::find_orphan(draft, from, &body.parent_history)
        .is_some_and(|twin| draft.runs[&twin].state.execution.is_running());
    match (named.and_then(|first| report_close(draft, request, from, first)), current_child(draft, from)) {
        (Err(Failure::NotFound(_)), Some(current)) => report_close(draft, request, from, current),
        (Err(Failure::NotFound(_)), None) if has_open_twin => Ok(Handled::Replied(Response::Done)),
        (handled, _) => handled,
    }
}

/// Follow a child's chain from the run `last` on, and report its close again if it has closed.
fn report_close(draft: &mut Draft<'_>, request: &Request, from: &Sender, mut last: RunId) -> Result<Handled, Failure> {
    let done = Ok(Handled::Replied(Response::Done));
    let mut visited = BTreeSet::new();
    let close = loop {
        let state = &draft.runs[&last].state;
        // An unrelated run may have won.
        if !is_parent(state, from) {
            return Err(find::missing(request));
        }
        let Some(close) = state.execution.close() else { return done };
        visited.insert(last);
        // If the run is still current, its reset run has lost.
        let reset = reset::replacement(state).filter(|_| *draft.current != Some(last));
        let winner = draft.current.filter(|_| close.lost);
        let next = close.next_run.or(reset).or(winner).filter(|next| !visited.contains(next));
        let Some(next) = next else { break close.clone() };
        if !draft.runs.contains_key(&next) {
            if draft.absent.contains(&next) {
                return Err(find::missing(request));
            }
            return Ok(Need::Run(next).into());
        }
        last = next;
    };
    if close.lost {
        let state = &draft.runs[&last].state;
        // The winning run was removed, or has not reached this cluster yet.
        let is_winner_in_flight = *draft.current == Some(last)
            && state.local.verdict.suppression().is_none()
            && draft.erased.highest_version <= Some(state.last_write_version());
        return if is_winner_in_flight { done } else { Err(find::missing(request)) };
    }
    if is_ignored_twin(draft, last, request.run, from) {
        return Err(find::missing(request));
    }
    let run = draft.runs.get_mut(&last).expect("the run was just read");
    if run.state.pending_externals.table.get(&close.event).is_some() {
        return done;
    }
    if run.changes.is_touched() {
        return Ok(Handled::Postponed(Postponed::AfterWrite));
    }
    let branch = run.state.histories.current().branch.clone();
    let end = EventRange { branch, first: close.batch, end: close.event.next() };
    let Some(batches) = draft.loaded_ranges.get(&end) else { return Ok(Need::Events(end).into()) };
    let closed = batches.iter().flat_map(|batch| batch.events()).find(|event| event.event_id == close.event.0);
    if closed.is_some_and(|closed| run.state.renotify_parent(closed)) {
        run.changes.kind = ChangeKind::Bookkeeping;
        run.changes.note_update();
    }
    done
}

/// Whether the parent would ignore this run's close. This is [`is_from_losing_twin`] from the child's side, so the two must
/// agree. Such a twin can still win the workflow ID if it is in another share than the parent. `started` is the run that
/// the parent waits for.
fn is_ignored_twin(draft: &Draft<'_>, run: RunId, started: Option<RunId>, from: &Sender) -> bool {
    let state = &draft.runs[&run].state;
    NamespaceId::parse(&from.namespace_id).is_ok_and(|id| id == draft.key.namespace)
        && state.execution.start.attributes.parent_initiated_event_version != 0
        && !compensation::is_initiated_by(state, from)
        && state.last_write_version() < FailoverVersion(from.version)
        && started != Some(state.execution.start.first_run)
}

/// Handle the close of a child. If the parent was reset after starting the child, the reset run receives it.
fn child_closed(
    draft: &mut Draft<'_>,
    request: &Request,
    from: &Sender,
    closed: &ChildClosed,
) -> Result<Response, Failure> {
    let initiated_at = VersionHistoryItem {
        event_id: EventId(closed.initiated_event_id),
        version: FailoverVersion(closed.initiated_event_version),
    };
    // The parent ran in a cluster that this cluster does not yet know to be active. The child must retry.
    if draft.assignment.version < initiated_at.version {
        return Err(Failure::Unavailable("this cluster has not yet received the namespace's latest failover".into()));
    }
    let is_sender =
        |child: &Child| from.execution.as_ref().is_some_and(|it| it.workflow_id == child.attributes.workflow_id);
    let waiting = |run: RunId| {
        let state = &draft.runs[&run].state;
        let is_writer = request.run.is_none_or(|named| state.lineage.original_run(run, initiated_at.event_id) == named);
        if !is_writer || !state.execution.is_running() {
            return None;
        }
        // On the winning branch, a different child may have the same initiated event id.
        let own = state
            .pending_externals
            .child(initiated_at.event_id)
            .filter(|child| is_sender(child))
            .map(|_| initiated_at.event_id);
        own.or_else(|| find_twin(state, from, initiated_at, closed)).map(|initiated| (run, initiated))
    };
    let named = request.run.filter(|run| draft.runs.contains_key(run));
    let Some((run, initiated)) = named.into_iter().chain(*draft.current).find_map(waiting) else {
        return Ok(Response::Done);
    };
    let is_same_namespace = NamespaceId::parse(&from.namespace_id).is_ok_and(|id| id == draft.key.namespace);
    let parent = &draft.runs[&run].state;
    let is_undone = closed.is_superseded && parent.rewound_to().is_some();
    let is_lost = is_same_namespace && is_from_losing_twin(parent, initiated, initiated_at, from, closed);
    if closed.event.is_none() || is_undone || is_lost || awaits_current_child(parent, initiated, closed) {
        draft.runs.get_mut(&run).expect("the run is loaded").recheck_child(initiated);
        return Ok(Response::Done);
    }
    // Only a close of this run terminates its children, so that close has lost, or will be applied when it arrives.
    if closed.is_revocable && is_same_namespace && request.run == Some(run) && !draft.is_shared_with_temporal() {
        let (message, first_run) = ("the parent is still running".into(), parent.execution.start.first_run);
        return Err(Failure::AlreadyStarted { message, start_request_id: Default::default(), run, first_run });
    }
    record_child_close(draft, run, initiated, from, closed)
}

/// Whether the sender was initiated by a losing branch, and had closed before the parent initiated the child that it waits
/// for. That child is another run, with a result of its own, unless its start has adopted the sender.
fn is_from_losing_twin(
    parent: &MutableState,
    awaited: EventId,
    initiated_at: VersionHistoryItem,
    from: &Sender,
    closed: &ChildClosed,
) -> bool {
    let branch = &parent.histories.current().versions;
    let started = parent.pending_externals.child(awaited).and_then(|child| child.started);
    initiated_at.version.0 != 0
        && !branch.contains(initiated_at)
        && Some(FailoverVersion(from.version)) < branch.version_of(awaited)
        && started.map(|(_, run)| run) != RunId::parse(&closed.first_run_id).ok()
}

/// Whether the parent waits for the child that has replaced the sender. If the parent took the sender's close for its result, that
/// child would run on without a parent.
///
/// For example, `a` and `b` each start the child of one event. The child in `a` closes, and the child in `b` keeps the workflow id.
fn awaits_current_child(parent: &MutableState, awaited: EventId, closed: &ChildClosed) -> bool {
    let Some(current) = &closed.current_child else { return false };
    let started = parent.pending_externals.child(awaited).and_then(|child| child.started);
    let has_recorded_its_start = started.is_some_and(|(_, run)| RunId::parse(&current.first_run_id).ok() == Some(run));
    let version = parent.histories.current().versions.version_of(awaited);
    let has_initiated_it = (awaited, version)
        == (EventId(current.initiated_event_id), Some(FailoverVersion(current.initiated_event_version)));
    has_recorded_its_start || has_initiated_it
}

fn record_child_close(
    draft: &mut Draft<'_>,
    run: RunId,
    initiated: EventId,
    from: &Sender,
    closed: &ChildClosed,
) -> Result<Response, Failure> {
    let mut transition = draft.transition(run).expect("the run is loaded");
    // After a reset, this is not the run that the child knows as its parent.
    failover::on_version_change(&mut transition);
    let Some(child) = transition.run.state.pending_externals.child(initiated).cloned() else {
        return Ok(Response::Done);
    };
    if is_close_buffered(&transition, initiated) {
        return Ok(Response::Done);
    }
    let Some(close_event) = child_closed_event(&child, initiated, from, closed) else {
        return Err(Failure::InvalidArgument("child_closed.event closes no run".into()));
    };
    // The child's close arrived before the response to its start.
    if child.started.is_none()
        && !transition
            .run
            .state
            .pending_externals
            .table
            .get(&initiated)
            .is_some_and(|external| external.is_response_buffered)
    {
        let first = CallOutcome::Done(RunId::parse(&closed.first_run_id).ok());
        let (namespace, namespace_id) = (from.namespace.clone(), from.namespace_id.clone());
        let started = child_start_event(&child, initiated, first, namespace, namespace_id);
        transition.record_or_buffer(started.ok_or_else(|| missing("child_closed.first_run_id"))?, EventMeta::default());
    }
    transition.record_or_buffer(close_event, EventMeta::default());
    Ok(Response::Done)
}

/// The pending child that is the twin of one initiated by a losing branch of the parent, and so receives its close.
/// Both had the same workflow id, and only one of them could continue.
fn find_twin(
    state: &MutableState,
    from: &Sender,
    initiated_at: VersionHistoryItem,
    closed: &ChildClosed,
) -> Option<EventId> {
    if initiated_at.version.0 == 0 || state.histories.current().versions.contains(initiated_at) {
        return None;
    }
    let twin =
        state.pending_externals.children_with_id(&from.namespace_id, &from.execution.as_ref()?.workflow_id).next()?;
    // The termination of an orphan is not the twin's close, unless the twin had already adopted it.
    let started = state.pending_externals.child(twin)?.started;
    let is_adopted = started.is_some_and(|(_, run)| RunId::parse(&closed.first_run_id).is_ok_and(|first| first == run));
    (is_adopted || !closed.event.as_ref().is_some_and(compensation::is_orphan_termination)).then_some(twin)
}

/// Whether the child's close event is buffered.
fn is_close_buffered(transition: &Transition<'_>, initiated: EventId) -> bool {
    let buffered = transition.run.state.local.buffered.iter().filter_map(|event| event.attributes.as_ref());
    buffered
        .filter_map(event::external_event)
        .any(|(initiated_at, kind)| initiated_at == initiated && kind != ExternalEvent::ChildStarted)
}

/// The parent's event that corresponds to the child's close event.
fn child_closed_event(child: &Child, initiated: EventId, from: &Sender, closed: &ChildClosed) -> Option<Attributes> {
    let (namespace, namespace_id) = (child.attributes.namespace.clone(), child.attributes.namespace_id.clone());
    let workflow_execution = from.execution.clone();
    let workflow_type = closed.workflow_type.clone();
    let started = child.started.map_or(0, |(event, _)| event.0);
    Some(match closed.event.as_ref()?.attributes.as_ref()? {
        Attributes::WorkflowExecutionCompletedEventAttributes(a) => {
            Attributes::ChildWorkflowExecutionCompletedEventAttributes(ChildWorkflowExecutionCompletedEventAttributes {
                result: a.result.clone(),
                namespace,
                namespace_id,
                workflow_execution,
                workflow_type,
                initiated_event_id: initiated.0,
                started_event_id: started,
            })
        }
        Attributes::WorkflowExecutionFailedEventAttributes(a) => {
            Attributes::ChildWorkflowExecutionFailedEventAttributes(ChildWorkflowExecutionFailedEventAttributes {
                failure: a.failure.clone(),
                namespace,
                namespace_id,
                workflow_execution,
                workflow_type,
                initiated_event_id: initiated.0,
                started_event_id: started,
                retry_state: a.retry_state,
            })
        }
        Attributes::WorkflowExecutionCanceledEventAttributes(a) => {
            Attributes::ChildWorkflowExecutionCanceledEventAttributes(ChildWorkflowExecutionCanceledEventAttributes {
                details: a.details.clone(),
                namespace,
                namespace_id,
                workflow_execution,
                workflow_type,
                initiated_event_id: initiated.0,
                started_event_id: started,
            })
        }
        Attributes::WorkflowExecutionTimedOutEventAttributes(a) => {
            let retry_state = if a.retry_state == 0 { RetryState::Timeout.into() } else { a.retry_state };
            Attributes::ChildWorkflowExecutionTimedOutEventAttributes(ChildWorkflowExecutionTimedOutEventAttributes {
                namespace,
                namespace_id,
                workflow_execution,
                workflow_type,
                initiated_event_id: initiated.0,
                started_event_id: started,
                retry_state,
            })
        }
        Attributes::WorkflowExecutionTerminatedEventAttributes(_) => {
            Attributes::ChildWorkflowExecutionTerminatedEventAttributes(
                ChildWorkflowExecutionTerminatedEventAttributes {
                    namespace,
                    namespace_id,
                    workflow_execution,
                    workflow_type,
                    initiated_event_id: initiated.0,
                    started_event_id: started,
                },
            )
        }
        _ => return None,
    })
}
