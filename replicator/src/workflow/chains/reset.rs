//! Workflow reset: a new run shares the history of a base run up to the reset point, and continues from there.
//!
//! The new run's branch is a fork of the base run's branch in the same history tree; nothing is copied. Its mutable
//! state is rebuilt from the shared events, whether the reset is made here or replicated from a peer.

use alloc::{
    boxed::Box,
    collections::BTreeMap,
    format,
    string::{String, ToString},
    sync::Arc,
    vec::Vec,
};

use proto::temporal::api::{
    common::v1::{
        Link, link,
        link::workflow_event::{Reference, RequestIdReference},
    },
    enums::v1::{EventType, WorkflowExecutionStatus, WorkflowTaskFailedCause},
    failure::v1::{Failure as FailureMessage, ResetWorkflowFailureInfo, failure::FailureInfo},
    history::v1::WorkflowTaskFailedEventAttributes,
};

use crate::{
    batch,
    entropy::Entropy,
    history::event::Attributes,
    ids::{EventId, RunId},
    io::Failure,
    version::{Base, FailoverVersion, VersionHistories, VersionHistoryItem},
    workflow::{
        MutableState,
        identity::{RESETTER, SERVER},
        messages::updates_in_memory::UpdatesInMemory,
        request::{start_pending, terminate},
        resets::{
            chain::Chain,
            inputs,
            scan::{Prefix, UNNAMED_RUN},
        },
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
    /// The reason for the reset.
    pub reason: &'a str,
    /// Deduplicates the reset: the same request id gets the same run. Empty for none.
    pub request_id: &'a str,
}

/// Terminate the workflow's current run, create a new run at the cut of a chain, and reapply the chain's inputs to it. The caller
/// schedules its next workflow task.
///
/// # Errors
///
/// The reason why the run cannot be reset. Nothing is changed in that case.
pub fn reset(draft: &mut Draft<'_>, chain: &Chain<'_>, params: ResetParams<'_>) -> Result<RunId, Failure> {
    let (id, base) = (draft.entropy.run_id_at(draft.now), &draft.runs[&chain.base()].state);
    // An earlier reset may have written a task in one batch with its failure. A reset to that failure writes the task anew.
    let is_at_earlier_reset = base.lineage.resets().iter().any(|reset| reset.event == chain.cut());
    let cut = if is_at_earlier_reset { chain.prefix().end() } else { chain.cut() };
    let version = base.histories.current().versions.version_of(cut.previous()).unwrap_or_default();
    let last = VersionHistoryItem { event_id: cut.previous(), version };
    let mut run = fork(base, base.histories.current_index(), last, id, chain.prefix(), draft.entropy)
        .map_err(Failure::InvalidArgument)?;
    // A rewind cuts at a time, at which the run may have been waiting.
    if run.state.workflow_task.pending.is_none() && !chain.is_of_rewind() && !is_at_earlier_reset {
        return Err(Failure::InvalidArgument(format!(
            "Can only reset workflow to event ID in range [WorkflowTaskScheduled +1, WorkflowTaskStarted + 1]: {cut}"
        )));
    }
    chain.check_room(draft.limits).map_err(Failure::FailedPrecondition)?;
    run.state.reapplied.carry_over(&base.reapplied, false);
    let current = draft.current_run().map(|run| &run.state);
    run.state.chain.set_resets(current.unwrap_or(base).known_resets());
    let current = current.filter(|current| current.is_same_chain(base));
    let running = current.filter(|current| current.execution.is_running());
    run.state.chain.set_replaced(current.and_then(MutableState::runs_replaced_by_reset));
    if base.execution.start.attributes.parent_workflow_execution.is_some() {
        // A rewind also undoes a parent close policy that has not closed the child.
        let running = running.filter(|_| batch::rewound_to(params.request_id).is_none());
        run.state.chain.set_reopen_time(running.map_or(Some(draft.now), |current| current.chain.reopen_time()));
    }
    run.state.reset_request_id = params.request_id.to_string();
    run.changes.base = Some(Base { run: chain.base(), last, request_id: params.request_id.to_string() });
    let callbacks = running.filter(|it| it.run != base.run).map(MutableState::waiting_callbacks).unwrap_or_default();
    terminate_current(draft, chain.base(), &run.state, params.reason);
    draft.runs.insert(id, Box::new(run));
    draft.carry_over_reapplied(*draft.current, id, false);
    *draft.current = Some(id);
    record_reset_run(draft, chain.base(), id, TransactionPolicy::Active);
    let mut transition = draft.transition(id).expect("it was just created");
    fail_workflow_task(&mut transition, (chain.base(), version), params.reason);
    inputs::reapply(draft, id, chain);
    // The terminated run may have callers that no run of the chain has had.
    draft.transition(id).expect("it was just created").take_over_callbacks(callbacks);
    Ok(id)
}

/// Create a run that shares the events of `base` up to and including `last`, which are those of `shared`.
///
/// # Errors
///
/// The reason why the run cannot be rebuilt.
pub fn fork(
    base: &MutableState,
    branch: usize,
    last: VersionHistoryItem,
    id: RunId,
    shared: &Prefix,
    entropy: &mut Entropy,
) -> Result<Run, String> {
    let Some(state) = shared.state().filter(|_| shared.end() == last.event_id.next()) else {
        return Err(format!(
            "StateRebuilder unable to Rebuild mutable state to event ID: {}, version: {}, this event must be at the boundary",
            last.event_id, last.version
        ));
    };
    let forked = base.histories.all()[branch].branch.fork(last.event_id.next(), entropy);
    let mut state = state.clone().map_err(|error| format!("{error}"))?;
    state.run.run = id;
    state.histories = VersionHistories::new(forked, state.histories.current().versions.clone());
    let start = Arc::make_mut(&mut state.execution.start);
    start.request_id.clone_from(&base.execution.start.request_id);
    if start.first_run == UNNAMED_RUN {
        start.first_run = id;
    }
    state.chain = base.chain.clone();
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

/// Terminate the current run if it is running. Whatever waits for that run, or belongs to it, passes to the new run or sees an
/// ordinary end:
///
/// | The current run is | Its parent, schedule and callbacks | Its children |
/// | --- | --- | --- |
/// | the base run | pass on | go on, as in Temporal |
/// | another run of the chain | pass on | pass on if the new run has initiated them too; the others get their parent close policy |
/// | of another chain | see a termination | get their parent close policy |
fn terminate_current(draft: &mut Draft<'_>, base: RunId, new: &MutableState, reason: &str) {
    let Some(current) = draft.current_run().map(|run| &run.state).filter(|it| it.execution.is_running()) else {
        return;
    };
    let children = || current.pending_externals.children();
    let is_shared = |initiated: &EventId| {
        new.pending_externals.child(*initiated).is_some() && current.shares_event(&draft.runs[&base].state, *initiated)
    };
    let last_shared = children().filter(is_shared).max();
    let first_own = children().find(|initiated| last_shared < Some(*initiated));
    let (identity, first_own) = match current.run.run {
        run if run == base => (RESETTER, None),
        _ if current.is_same_chain(&draft.runs[&base].state) => (RESETTER, first_own),
        _ => (SERVER, None),
    };
    let links = Vec::from_iter(first_own.map(|first| own_children_link(&draft.namespace.name, current, first)));
    let order = terminate::Termination { reason: reason.into(), details: None, identity: identity.into(), links };
    let current = current.run.run;
    terminate::terminate(&mut draft.transition(current).expect("the current run is loaded"), order);
}

/// The link by which a reset's termination names the first child that the new run does not take over.
fn own_children_link(namespace: &str, terminated: &MutableState, first: EventId) -> Link {
    let reference = RequestIdReference {
        request_id: format!("{OWN_CHILDREN_PREFIX}{first}"),
        event_type: EventType::StartChildWorkflowExecutionInitiated.into(),
    };
    let event = link::WorkflowEvent {
        namespace: namespace.into(),
        workflow_id: terminated.run.workflow.workflow.to_string(),
        run_id: terminated.run.run.to_string(),
        reference: Some(Reference::RequestIdRef(reference)),
    };
    Link { variant: Some(link::Variant::WorkflowEvent(event)) }
}

/// The first child that stays with a run which a reset has terminated. `links` are those of the termination.
#[must_use]
pub fn first_own_child(links: &[Link]) -> Option<EventId> {
    links.iter().find_map(|link| {
        let Some(link::Variant::WorkflowEvent(event)) = &link.variant else { return None };
        let Some(Reference::RequestIdRef(reference)) = &event.reference else { return None };
        reference.request_id.strip_prefix(OWN_CHILDREN_PREFIX)?.parse().ok().map(EventId)
    })
}

/// Write the event that creates the new run: a workflow task fails with the reset as its cause. That is the task at the cut, or else
/// a new one.
fn fail_workflow_task(transition: &mut Transition<'_>, (base, fork_version): (RunId, FailoverVersion), reason: &str) {
    if transition.run.state.workflow_task.pending.is_none() {
        transition.record_task_scheduled();
    }
    let is_started = |transition: &Transition<'_>| {
        transition.run.state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
    };
    if !is_started(transition) {
        start_pending(transition, EMPTY_REQUEST_ID, SERVER);
    }
    let task = transition.run.state.workflow_task.pending.clone().expect("a workflow task is pending");
    record_transient(transition, &task);
    let started = task.started.map_or(EventId::NONE, |start| start.event);
    let failure = FailureMessage {
        message: reason.into(),
        failure_info: Some(FailureInfo::ResetWorkflowFailureInfo(ResetWorkflowFailureInfo::default())),
        ..FailureMessage::default()
    };
    let attributes = WorkflowTaskFailedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        started_event_id: started.0,
        cause: WorkflowTaskFailedCause::ResetWorkflow.into(),
        failure: Some(failure),
        identity: SERVER.into(),
        base_run_id: base.to_string(),
        new_run_id: transition.run.state.run.run.to_string(),
        fork_event_version: fork_version.0,
        ..WorkflowTaskFailedEventAttributes::default()
    };
    transition.record(Attributes::WorkflowTaskFailedEventAttributes(attributes));
}

/// Temporal's request id for a start without a request.
const EMPTY_REQUEST_ID: &str = "emptyUuid";

const OWN_CHILDREN_PREFIX: &str = "meridian-own-children-from:";
