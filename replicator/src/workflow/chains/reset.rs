//! A run that begins in the middle of another one: it shares the other's history up to a point, and goes on from there.
//!
//! The new run's branch is a fork of the base run's, in the same tree; nothing is copied. Its state is made by applying
//! the shared events, whether the reset is decided here or came from a peer.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString},
    vec::Vec,
};

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause,
    failure::v1::{Failure as FailureMessage, ResetWorkflowFailureInfo, failure::FailureInfo},
    history::v1::WorkflowTaskFailedEventAttributes,
};

use crate::{
    divergence::Origin,
    history::{
        HistoryBatch, Stretch,
        event::{self, Attributes, HistoryEvent, TieNews, event_type},
    },
    ids::{EventId, RunId, RunKey},
    io::Failure,
    version::{Base, VersionHistoryItem},
    workflow::{
        EventMeta,
        conflicts::{
            reapplied::{Knowledge, again},
            rebuild,
        },
        external::ties::What,
        identity::{RESETTER, SERVER},
        messages::updates_in_memory::UpdatesInMemory,
        request::{self, record_transient, start_pending, terminate},
        state::weight::Stored,
        transaction::draft::{Changes, Draft, Run, Transition},
    },
};

/// A reset to carry out.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// The run whose history is shared.
    pub base: RunId,
    /// First event that is not shared: the end of the workflow task at which the new run begins.
    pub finish: EventId,
    /// Why.
    pub reason: &'a str,
    /// Names the reset: the same request gets the same run. Empty for none.
    pub request_id: &'a str,
}

/// All stored events of a run's current branch, which a reset has to read.
#[must_use]
pub fn stretch(run: &Run) -> Stretch {
    let current = run.state.histories.current();
    Stretch { branch: current.branch.clone(), first: EventId::FIRST, end: run.state.next_event_id() }
}

/// Reset a run whose [`stretch`] was read: close the workflow's current run, and begin another one where the order
/// says. The caller applies inputs to it and schedules its next workflow task.
///
/// # Errors
///
/// Why that is impossible. Then nothing was changed.
pub fn reset(draft: &mut Draft<'_>, order: Order<'_>, id: RunId) -> Result<(), Failure> {
    let last = order.finish.previous();
    let base = &draft.runs[&order.base];
    let batches = draft.read.get(&stretch(base)).map(Vec::as_slice).unwrap_or_default();
    let version = base.state.histories.current().versions.version_of(last).unwrap_or_default();
    let item = VersionHistoryItem { event_id: last, version };
    let mut run = fork(&base.state, base.state.histories.current_index(), item, id, batches, draft.entropy)
        .map_err(Failure::InvalidArgument)?;
    if run.state.workflow_task.pending.is_none() {
        return Err(Failure::InvalidArgument(format!(
            "Can only reset workflow to event ID in range [WorkflowTaskScheduled +1, WorkflowTaskStarted + 1]: {}",
            order.finish
        )));
    }
    run.state.reapplied.carry_over(&base.state.reapplied, false);
    run.state.reset_request_id = order.request_id.to_string();
    run.changes.base = Some(Base { run: order.base, last: item, request_id: order.request_id.to_string() });
    end_current(draft, order.reason);
    draft.runs.insert(id, Box::new(run));
    draft.carry_over(*draft.current, id, false);
    *draft.current = Some(id);
    note_reset(draft, order.base, id, false);
    fail_workflow_task(&mut draft.transition(id).expect("it was just created"), order, version);
    Ok(())
}

/// A run that shares the events of `base` up to and including `last`. `events` are those of the branch from the first
/// on, and may go beyond `last`.
///
/// # Errors
///
/// Why there is no such run.
pub fn fork(
    base: &crate::workflow::MutableState,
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
    state.local.history_size = shared.iter().map(HistoryBatch::size).sum();
    state.local.contents.make(0, shared);
    // Temporal's server counts the rebuild as one.
    state.local.state_transitions = 1;
    // Inputs that were applied to the base after the fork, or on another branch, do not count: this run may or may not
    // get them.
    state.reapplied.carry_over(&base.reapplied, true);
    let changes = Changes { created: true, changed: true, visibility: true, regenerate: true, ..Changes::default() };
    Ok(Run {
        state,
        changes,
        stored: Stored::default(),
        queries: BTreeMap::new(),
        updates: UpdatesInMemory::default(),
        unwritten: Vec::new(),
    })
}

/// Note that a reset of a run made another one. `passive`: a peer sent that.
pub fn note_reset(draft: &mut Draft<'_>, base: RunId, id: RunId, passive: bool) {
    if let Some(base) = draft.runs.get_mut(&base) {
        base.state.local.reset_run = Some(id);
        if !base.changes.is_touched() {
            base.changes.uncounted = true;
            base.changes.passive = passive;
        }
        base.changes.changed = true;
    }
}

/// Apply to the new run the signals and updates that the base run got after the place of the reset, and those of the
/// runs that followed it: those that were read, and those that the draft wrote. `is_wanted` chooses among them.
pub fn give_messages(
    draft: &mut Draft<'_>,
    id: RunId,
    chain: &[(RunId, Stretch)],
    finish: EventId,
    is_wanted: impl Fn(&HistoryEvent) -> bool,
) {
    let mut first = finish;
    let mut messages: Vec<(Origin, HistoryEvent)> = Vec::new();
    for (number, (run, stored)) in chain.iter().enumerate() {
        let run = draft.runs.get(run).expect("a chain is made of loaded runs");
        let read = draft.read.get(stored).into_iter().flatten();
        let batches = read.chain(&run.changes.batches).flat_map(|batch| batch.events());
        let events = batches.chain(&run.changes.events);
        // The new run has the ties of the first one that began before the place of the reset.
        let goes_on = |event: &HistoryEvent| {
            let of_tie = event.attributes.as_ref().and_then(event::of_tie);
            number == 0 && of_tie.is_some_and(|(begun, _)| begun < finish)
        };
        let wanted = events.filter(|event| EventId(event.event_id) >= first && (is_wanted(event) || goes_on(event)));
        messages.extend(wanted.map(|event| (run.state.origin(event), event.clone())));
        first = EventId::FIRST;
    }
    // A reset writes the start of its workflow task in the place of whatever the old run had there.
    let base = chain.first().and_then(|(_, stored)| draft.read.get(stored)).into_iter().flatten();
    let shared = base.flat_map(|batch| batch.events()).take_while(|event| EventId(event.event_id) < finish);
    let shared = shared.filter(|event| !event.attributes.as_ref().is_some_and(event::is_of_workflow_task));
    let shared: BTreeSet<EventId> = shared.map(|event| EventId(event.event_id)).collect();
    // An input of a losing side is there, and again where it was applied.
    let mut seen = BTreeSet::new();
    for (origin, event) in messages.into_iter().filter(|(origin, _)| seen.insert(*origin)) {
        match event.attributes.as_ref().and_then(event::of_tie) {
            Some((begun, news)) => give_news(draft, id, begun, news, event),
            None if is_shared(draft, id, &shared, origin) => {}
            None => give_message(draft, id, origin, &event),
        }
    }
}

/// Whether the new run has an input before the place of the reset. After a conflict, a later run can have got that again.
fn is_shared(draft: &Draft<'_>, id: RunId, shared: &BTreeSet<EventId>, origin: Origin) -> bool {
    let state = &draft.runs[&id].state;
    shared.contains(&origin.event) && state.is_own(origin)
        || state.reapplied.table.get(&origin) == Some(&Knowledge::OnBranch)
}

/// Another workflow had answered, or a child had ended. The new run hears of it, too.
fn give_news(draft: &mut Draft<'_>, id: RunId, begun: EventId, news: TieNews, event: HistoryEvent) {
    let mut transition = draft.transition(id).expect("the reset has made it");
    let Some(tie) = transition.run.state.ties.table.get(&begun) else { return };
    let started = match &tie.what {
        What::Child(child) => child.started,
        _ => None,
    };
    if let Some(mut attributes) = event.attributes.filter(|_| (news == TieNews::ChildClosed) == started.is_some()) {
        // It may have another id here.
        event::set_child_started(&mut attributes, started.map_or(EventId::NONE, |(event, _)| event));
        transition.receive(attributes, EventMeta::default());
    }
}

fn give_message(draft: &mut Draft<'_>, id: RunId, origin: Origin, event: &HistoryEvent) {
    let Some(attributes) = event.attributes.clone() else { return };
    if event::of_operation(&attributes).is_some() {
        draft.transition(id).expect("the reset has made it").hear_again(event);
        return;
    }
    let kind = event_type(&attributes).unwrap_or_default();
    let mut links = event.links.clone();
    // Another cluster may apply the same again, so its origin has to be on record.
    if draft.namespace.has_others_than(draft.topology.current()) && Origin::named_by(event).is_none() {
        links.push(origin.link(&draft.namespace.name, draft.key.workflow.as_str(), kind));
    }
    let meta = EventMeta { user_metadata: event.user_metadata.clone(), links };
    let mut transition = draft.transition(id).expect("the reset has made it");
    // It was accepted before the place of the reset, or came to two runs of the chain.
    let is_known = match &attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
            transition.signal_request_known(&signal.request_id)
        }
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
            request::is_attached(&transition.run.state, &options.attached_request_id)
        }
        attributes => event::brings_update(attributes).is_some_and(|id| transition.update_known(id)),
    };
    if !is_known {
        transition.receive(again(attributes), meta);
    }
}

/// The current run gives way, if it is open.
fn end_current(draft: &mut Draft<'_>, reason: &str) {
    let Some(current) = *draft.current else { return };
    let Some(mut transition) = draft.transition(current) else { return };
    if transition.run.state.execution.is_running() {
        let order =
            terminate::Order { reason: reason.into(), details: None, identity: RESETTER.into(), links: Vec::new() };
        terminate::terminate(&mut transition, order);
    }
}

/// The event that makes the new run: the workflow task at which it begins fails, because of the reset.
fn fail_workflow_task(
    transition: &mut Transition<'_>,
    order: Order<'_>,
    fork_version: crate::version::FailoverVersion,
) {
    let is_started = |transition: &Transition<'_>| {
        transition.run.state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
    };
    if !is_started(transition) {
        start_pending(transition, NO_REQUEST, SERVER);
    }
    let task = transition.run.state.workflow_task.pending.clone().expect("it was looked at before");
    record_transient(transition, &task);
    let started = task.started.map_or(EventId::NONE, |start| start.event);
    let failure = FailureMessage {
        message: order.reason.into(),
        failure_info: Some(FailureInfo::ResetWorkflowFailureInfo(ResetWorkflowFailureInfo::default())),
        ..FailureMessage::default()
    };
    let attributes = WorkflowTaskFailedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        started_event_id: started.0,
        cause: WorkflowTaskFailedCause::ResetWorkflow.into(),
        failure: Some(failure),
        identity: SERVER.into(),
        base_run_id: order.base.to_string(),
        new_run_id: transition.run.state.run.run.to_string(),
        fork_event_version: fork_version.0,
        ..WorkflowTaskFailedEventAttributes::default()
    };
    transition.record(Attributes::WorkflowTaskFailedEventAttributes(attributes));
}

/// Temporal's request id for a start without a request.
const NO_REQUEST: &str = "emptyUuid";
