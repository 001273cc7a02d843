//! Workflow reset: a new run shares the history of a base run up to the reset point, and continues from there.
//!
//! The new run's branch is a fork of the base run's branch in the same history tree; nothing is copied. Its mutable
//! state is rebuilt from the shared events, whether the reset is made here or replicated from a peer.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString},
    vec::Vec,
};

use proto::temporal::api::{
    enums::v1::{WorkflowExecutionStatus, WorkflowTaskFailedCause},
    failure::v1::{Failure as FailureMessage, ResetWorkflowFailureInfo, failure::FailureInfo},
    history::v1::WorkflowTaskFailedEventAttributes,
};

use crate::{
    batch,
    divergence::Origin,
    history::{
        EventRange, HistoryBatch, event,
        event::{Attributes, ExternalEvent, HistoryEvent, event_type},
    },
    ids::{EventId, RunId, RunKey},
    io::Failure,
    version::{Base, VersionHistoryItem},
    workflow::{
        EventMeta, MutableState,
        conflicts::{reapplied::reapplied_attributes, rebuild},
        external::pending::ExternalKind,
        identity::{RESETTER, SERVER},
        messages::updates_in_memory::UpdatesInMemory,
        request,
        request::{start_pending, terminate},
        state::size::StoredRows,
        transaction::{
            changes::{Changes, CloseStep, TransactionPolicy},
            draft::{Draft, Run, Transition},
        },
        workflow_tasks::transient::record_transient,
    },
};

/// The parameters of a reset.
#[derive(Clone, Copy, Debug)]
pub struct ResetParams<'a> {
    /// The run whose history is shared.
    pub base: RunId,
    /// The first event that is not shared: the event that finished the workflow task at the reset point.
    pub finish_event: EventId,
    /// The reason for the reset.
    pub reason: &'a str,
    /// Deduplicates the reset: the same request id gets the same run. Empty for none.
    pub request_id: &'a str,
}

/// All stored events of a run's current branch, which a reset must read.
#[must_use]
pub fn required_range(run: &Run) -> EventRange {
    let current = run.state.histories.current();
    EventRange { branch: current.branch.clone(), first: EventId::FIRST, end: run.state.next_event_id() }
}

/// Reset a run whose [`required_range`] has been read: terminate the workflow's current run, and create a new run at the reset
/// point. The caller reapplies inputs to the new run and schedules its next workflow task.
///
/// # Errors
///
/// The reason why the run cannot be reset. Nothing is changed in that case.
pub fn reset(draft: &mut Draft<'_>, params: ResetParams<'_>, id: RunId) -> Result<(), Failure> {
    let last = params.finish_event.previous();
    let base = &draft.runs[&params.base];
    let batches = draft.loaded_ranges.get(&required_range(base)).map(Vec::as_slice).unwrap_or_default();
    let version = base.state.histories.current().versions.version_of(last).unwrap_or_default();
    let item = VersionHistoryItem { event_id: last, version };
    let mut run = fork(&base.state, base.state.histories.current_index(), item, id, batches, draft.entropy)
        .map_err(Failure::InvalidArgument)?;
    if run.state.workflow_task.pending.is_none() {
        return Err(Failure::InvalidArgument(format!(
            "Can only reset workflow to event ID in range [WorkflowTaskScheduled +1, WorkflowTaskStarted + 1]: {}",
            params.finish_event
        )));
    }
    run.state.reapplied.carry_over(&base.state.reapplied, false);
    let current = draft.current_run().map(|run| &run.state);
    let current = current.filter(|current| current.is_same_chain(&base.state));
    run.state.chain.set_replaced(current.and_then(MutableState::runs_replaced_by_reset));
    if base.state.execution.start.attributes.parent_workflow_execution.is_some() {
        // A rewind also undoes a parent close policy that has not closed the child.
        let is_rewind = batch::rewound_to(params.request_id).is_some();
        let running = current.filter(|current| current.execution.is_running() && !is_rewind);
        run.state.chain.set_reopen_time(running.map_or(Some(draft.now), |current| current.chain.reopen_time()));
    }
    run.state.reset_request_id = params.request_id.to_string();
    run.changes.base = Some(Base { run: params.base, last: item, request_id: params.request_id.to_string() });
    terminate_current(draft, params.reason);
    draft.runs.insert(id, Box::new(run));
    draft.carry_over_reapplied(*draft.current, id, false);
    *draft.current = Some(id);
    record_reset_run(draft, params.base, id, TransactionPolicy::Active);
    fail_workflow_task(&mut draft.transition(id).expect("it was just created"), params, version);
    Ok(())
}

/// Create a run that shares the events of `base` up to and including `last`. `events` are the branch's batches from the
/// first event on, and may extend beyond `last`.
///
/// # Errors
///
/// The reason why the run cannot be rebuilt.
pub fn fork(
    base: &MutableState,
    branch: usize,
    last: VersionHistoryItem,
    id: RunId,
    events: &[HistoryBatch],
    entropy: &mut crate::entropy::Entropy,
) -> Result<Run, String> {
    let shared = events.iter().take_while(|batch| batch.last() <= last.event_id).count();
    let shared = &events[..shared];
    if shared.last().is_none_or(|batch| batch.last() != last.event_id) {
        return Err(format!(
            "StateRebuilder unable to Rebuild mutable state to event ID: {}, version: {}, this event must be at the boundary",
            last.event_id, last.version
        ));
    }
    let key = RunKey { workflow: base.run.workflow.clone(), run: id };
    let forked = base.histories.all()[branch].branch.fork(last.event_id.next(), entropy);
    let request_id = base.execution.start.request_id.clone();
    let mut state = rebuild::replay(key, forked, request_id, shared).map_err(|error| format!("{error}"))?;
    state.chain = base.chain.clone();
    state.local.history_size = shared.iter().map(HistoryBatch::size).sum();
    state.local.external_payloads = shared.iter().sum();
    state.local.branch_checksums.recompute(0, shared);
    // Temporal's server counts the rebuild as one state transition.
    state.local.state_transitions = 1;
    // Inputs reapplied to the base run after the fork point, or on another branch, do not count: the new run may or may
    // not receive them.
    state.reapplied.carry_over(&base.reapplied, true);
    let mut changes = Changes::of_new_run();
    changes.request(CloseStep::RegenerateTasks);
    Ok(Run {
        state,
        changes,
        stored_rows: StoredRows::default(),
        queries: BTreeMap::new(),
        updates: UpdatesInMemory::default(),
        speculative_tasks: Vec::new(),
    })
}

/// Record on the base run that a reset created run `id`.
pub fn record_reset_run(draft: &mut Draft<'_>, base: RunId, id: RunId, policy: TransactionPolicy) {
    if let Some(base) = draft.runs.get_mut(&base) {
        base.state.local.reset_run = Some(id);
        base.changes.note_bookkeeping(policy);
    }
}

/// The run by which a reset has replaced a terminated run. A child that closed in another way keeps its result for its
/// parent, as in Temporal.
#[must_use]
pub fn replacement(state: &MutableState) -> Option<RunId> {
    let is_terminated = state.execution.close()?.status == WorkflowExecutionStatus::Terminated;
    state.local.reset_run.filter(|_| is_terminated)
}

/// Reapply to the new run the signals and updates that the base run received after the reset point, and those of the
/// runs that followed it. Covers both the events that were read and those that the draft wrote. `should_reapply` selects
/// among them.
pub fn reapply_events(
    draft: &mut Draft<'_>,
    id: RunId,
    chain: &[(RunId, EventRange)],
    finish: EventId,
    should_reapply: impl Fn(&HistoryEvent) -> bool,
) {
    let mut first = finish;
    let mut messages: Vec<(Origin, HistoryEvent)> = Vec::new();
    for (number, (run, stored)) in chain.iter().enumerate() {
        let run = draft.runs.get(run).expect("a chain is made of loaded runs");
        let read = draft.loaded_ranges.get(stored).into_iter().flatten();
        let batches = read.chain(&run.changes.batches).flat_map(|batch| batch.events());
        let events = batches.chain(&run.changes.events);
        // The new run inherits the base run's pending externals that were initiated before the reset point.
        let is_inherited = |event: &HistoryEvent| {
            let external_event = event.attributes.as_ref().and_then(event::external_event);
            number == 0 && external_event.is_some_and(|(initiated, _)| initiated < finish)
        };
        let selected =
            events.filter(|event| EventId(event.event_id) >= first && (should_reapply(event) || is_inherited(event)));
        messages.extend(selected.map(|event| (run.state.origin(event), event.clone())));
        first = EventId::FIRST;
    }
    // A reset writes its own workflow task started event in place of whatever the base run had at that id.
    let base = chain.first().and_then(|(_, stored)| draft.loaded_ranges.get(stored)).into_iter().flatten();
    let shared = base.flat_map(|batch| batch.events()).take_while(|event| EventId(event.event_id) < finish);
    let shared = shared.filter(|event| !event.attributes.as_ref().is_some_and(event::is_workflow_task_event));
    let shared: BTreeSet<EventId> = shared.map(|event| EventId(event.event_id)).collect();
    // An input of a losing branch or run appears twice: at its origin, and where it was reapplied.
    let mut seen = BTreeSet::new();
    for (origin, event) in messages.into_iter().filter(|(origin, _)| seen.insert(*origin)) {
        match event.attributes.as_ref().and_then(event::external_event) {
            Some((initiated, kind)) => reapply_external_event(draft, id, initiated, kind, event),
            None if is_shared(draft, id, &shared, origin) => {}
            None => reapply_message(draft, id, origin, &event),
        }
    }
}

/// Whether the new run has the input before the reset point. After a conflict, it may also have been reapplied to a
/// later run.
fn is_shared(draft: &Draft<'_>, id: RunId, shared: &BTreeSet<EventId>, origin: Origin) -> bool {
    let state = &draft.runs[&id].state;
    shared.contains(&origin.event) && state.is_on_current_branch(origin)
        || state.reapplied.table.get(&origin).is_some_and(|it| it.is_on_branch)
}

/// Reapply another workflow's response, or the close of a child, to the new run.
fn reapply_external_event(
    draft: &mut Draft<'_>,
    id: RunId,
    initiated: EventId,
    kind: ExternalEvent,
    event: HistoryEvent,
) {
    let mut transition = draft.transition(id).expect("the reset created the run");
    // The rewind may have reopened the child. Otherwise the child reports its close again when the run asks.
    if kind == ExternalEvent::ChildClosed && transition.run.state.rewound_to().is_some() {
        return;
    }
    let Some(external) = transition.run.state.pending_externals.table.get(&initiated) else { return };
    let started = match &external.kind {
        ExternalKind::Child(child) => child.started,
        _ => None,
    };
    if let Some(mut attributes) = event.attributes.filter(|_| (kind == ExternalEvent::ChildClosed) == started.is_some())
    {
        // The child's started event may have a different id in the new run.
        event::set_child_started(&mut attributes, started.map_or(EventId::NONE, |(event, _)| event));
        transition.record_or_buffer(attributes, EventMeta::default());
    }
}

fn reapply_message(draft: &mut Draft<'_>, id: RunId, origin: Origin, event: &HistoryEvent) {
    let Some(attributes) = event.attributes.clone() else { return };
    if event::operation_event(&attributes).is_some() {
        draft.transition(id).expect("the reset created the run").reapply_operation_event(event);
        return;
    }
    let kind = event_type(&attributes).unwrap_or_default();
    let mut links = event.links.clone();
    // Another cluster may reapply the same input, so its origin must be recorded.
    if draft.namespace.has_members_other_than(draft.topology.current()) && Origin::from_links(event).is_none() {
        links.push(origin.link(&draft.namespace.name, draft.key.workflow.as_str(), kind));
    }
    let meta = EventMeta { user_metadata: event.user_metadata.clone(), links };
    let mut transition = draft.transition(id).expect("the reset created the run");
    // The input may have been accepted before the reset point, or delivered to two runs of the chain.
    let is_duplicate = match &attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
            transition.run.state.has_signal_request(&signal.request_id)
        }
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
            request::has_start_request(&transition.run.state, &options.attached_request_id)
        }
        attributes => event::delivered_update_id(attributes).is_some_and(|id| transition.run.state.has_update(id)),
    };
    if !is_duplicate {
        transition.record_or_buffer(reapplied_attributes(attributes), meta);
    }
}

/// Terminate the current run if it is running.
fn terminate_current(draft: &mut Draft<'_>, reason: &str) {
    let Some(current) = *draft.current else { return };
    let Some(mut transition) = draft.transition(current) else { return };
    if transition.run.state.execution.is_running() {
        let order = terminate::Termination {
            reason: reason.into(),
            details: None,
            identity: RESETTER.into(),
            links: Vec::new(),
        };
        terminate::terminate(&mut transition, order);
    }
}

/// Write the event that creates the new run: the workflow task at the reset point fails with the reset as its cause.
fn fail_workflow_task(
    transition: &mut Transition<'_>,
    params: ResetParams<'_>,
    fork_version: crate::version::FailoverVersion,
) {
    let is_started = |transition: &Transition<'_>| {
        transition.run.state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
    };
    if !is_started(transition) {
        start_pending(transition, EMPTY_REQUEST_ID, SERVER);
    }
    let task =
        transition.run.state.workflow_task.pending.clone().expect("the reset checked that a workflow task is pending");
    record_transient(transition, &task);
    let started = task.started.map_or(EventId::NONE, |start| start.event);
    let failure = FailureMessage {
        message: params.reason.into(),
        failure_info: Some(FailureInfo::ResetWorkflowFailureInfo(ResetWorkflowFailureInfo::default())),
        ..FailureMessage::default()
    };
    let attributes = WorkflowTaskFailedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        started_event_id: started.0,
        cause: WorkflowTaskFailedCause::ResetWorkflow.into(),
        failure: Some(failure),
        identity: SERVER.into(),
        base_run_id: params.base.to_string(),
        new_run_id: transition.run.state.run.run.to_string(),
        fork_event_version: fork_version.0,
        ..WorkflowTaskFailedEventAttributes::default()
    };
    transition.record(Attributes::WorkflowTaskFailedEventAttributes(attributes));
}

/// Temporal's request id for a start without a request.
const EMPTY_REQUEST_ID: &str = "emptyUuid";
