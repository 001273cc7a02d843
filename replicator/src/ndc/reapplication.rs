//! Inputs of losing branches and runs are applied to the workflow's current run, by the active cluster.
//!
//! When a branch loses, every cluster notes in the same transaction that its inputs are owed, and adds a task. The
//! active cluster carries out the task at once. A standby keeps it, and carries it out if it is promoted first. So no
//! cluster depends on another one for this. The events of the current run show which inputs were applied before
//! (`workflow/conflicts/reapplied.rs`).

use alloc::{collections::BTreeSet, vec::Vec};

use proto::temporal::api::{common::v1::Link, history::v1::WorkflowExecutionSignaledEventAttributes};

use crate::{
    defects::{Defect, planted},
    divergence::{Fate, Origin, Outcome},
    history::{
        HistoryBatch, Stretch,
        event::{self, Attributes, HistoryEvent, TieNews, event_type, next_run},
    },
    ids::{EventId, RunId},
    namespace::ClosedRuns,
    ndc::RunClock,
    version::FailoverVersion,
    workflow::{
        EventMeta, MutableState,
        chains::reset,
        conflicts::{
            failover,
            reapplied::{again, is_input},
        },
        request::{self, terminate},
        state::execution::Phase,
        transaction::draft::{Draft, Need, Transition},
    },
};

/// The outcome for what a run owes.
#[derive(Clone, Debug, PartialEq)]
pub enum Reapplied {
    /// The run owes nothing: the task is stale.
    Nothing,
    /// Another cluster is active; the task stays.
    NotActive,
    /// This has to be read first. Nothing was changed.
    Needs(Need),
    /// What the draft did so far has to be written first.
    AfterWrite,
    /// Nothing is owed any more.
    Done {
        /// The run that has the inputs now.
        into: Option<RunId>,
        /// Inputs that were applied to it.
        given: usize,
        /// Inputs that it had already.
        known: usize,
        /// Inputs that cannot be applied any more: the workflow is over, and its namespace does not have closed runs
        /// reset.
        lost: usize,
    },
}

/// One stretch of events whose inputs are owed.
struct Debt {
    branch: usize,
    stretch: Stretch,
}

/// Apply the inputs that a run owes.
pub fn pay(draft: &mut Draft<'_>, debtor: RunId) -> Reapplied {
    if planted(Defect::DebtIsForgotten) {
        return Reapplied::Nothing;
    }
    let Some(run) = draft.runs.get(&debtor) else { return Reapplied::Nothing };
    let histories = &run.state.histories;
    let owed: Vec<Debt> = run
        .state
        .local
        .owed
        .owed(histories)
        .map(|(branch, first, end)| {
            let stretch = Stretch { branch: histories.all()[branch].branch.clone(), first, end };
            Debt { branch, stretch }
        })
        .collect();
    if owed.is_empty() {
        return Reapplied::Nothing;
    }
    let current = *draft.current;
    let active = current.map_or_else(|| draft.require_active(), |current| draft.require_active_for(current));
    if active.is_err() {
        return Reapplied::NotActive;
    }
    if let Some(missing) = owed.iter().find(|debt| !draft.read.contains_key(&debt.stretch)) {
        return Reapplied::Needs(Need::Stretch(missing.stretch.clone()));
    }
    let predecessors = match predecessors(draft, debtor, current) {
        Ok(predecessors) => predecessors,
        Err(need) => return Reapplied::Needs(need),
    };
    doubt_children(draft, &owed, current);
    let inputs = inputs(draft, &owed, current);
    let had_effect = with_effect(draft, debtor, &inputs, &predecessors);
    match begin_again(draft, debtor, &inputs, &had_effect) {
        Again::No => {}
        Again::Needs(stretch) => return Reapplied::Needs(Need::Stretch(stretch)),
        Again::AfterWrite => return Reapplied::AfterWrite,
    }
    // The inputs were meant for this run. It may be replaced by its reset.
    let meant = current;
    let current = *draft.current;
    let (mut given, mut known, mut lost) = (0, 0, 0);
    for event in &inputs {
        let fate = give(draft, debtor, meant, event, &had_effect);
        match fate {
            Fate::Given => given += 1,
            Fate::Known => known += 1,
            Fate::Over | Fate::NotMeant => lost += 1,
        }
        let run = draft.runs.get_mut(&debtor).expect("reapplication removes no run");
        let origin = run.state.origin(event);
        run.state.note_fate(origin, Outcome { fate, into: current });
    }
    let has_heard = current.is_some_and(|current| give_nexus(draft, debtor, &owed, current));
    if let Some(current) = current.filter(|_| given > 0 || has_heard) {
        request::enforce_limit(draft, current);
        request::release_callers(draft, current);
    }
    let run = draft.runs.get_mut(&debtor).expect("reapplication removes no run");
    for debt in owed {
        run.state.local.owed.pay(debt.branch, debt.stretch.end.previous());
    }
    run.changes.changed = true;
    run.changes.uncounted |= given == 0 || current != Some(debtor);
    Reapplied::Done { into: current, given, known, lost }
}

/// Whether the workflow's current run was reset.
enum Again {
    No,
    Needs(Stretch),
    AfterWrite,
}

/// Reset the current run if it is closed, its namespace wants that, and there are inputs to apply.
fn begin_again(draft: &mut Draft<'_>, debtor: RunId, inputs: &[HistoryEvent], had_effect: &BTreeSet<Origin>) -> Again {
    let Some(current) = *draft.current else { return Again::No };
    if draft.namespace.closed_runs() != ClosedRuns::Reset {
        return Again::No;
    }
    let run = &draft.runs[&debtor];
    let origins = inputs.iter().map(|event| (run.state.origin(event), event));
    let origins: Vec<_> = origins.filter(|(origin, _)| !had_effect.contains(origin)).collect();
    let outlived = is_outlived(draft, debtor, Some(current));
    let Some(transition) = draft.transition(current) else { return Again::No };
    let state = &transition.run.state;
    // Do not reset a run only to terminate it.
    let is_missing = |(origin, event): &(Origin, &HistoryEvent)| {
        let is_meant = is_message(event) || !outlived && is_cancel(event);
        is_meant && !is_known(&transition, *origin, event)
    };
    let finish = state.workflow_task.last_completed;
    if state.execution.close().is_none() || finish == EventId::NONE || !origins.iter().any(is_missing) {
        return Again::No;
    }
    let changes = &transition.run.changes;
    if !changes.batches.is_empty() || !changes.events.is_empty() {
        return Again::AfterWrite;
    }
    let stretch = reset::stretch(transition.run);
    if !draft.read.contains_key(&stretch) {
        return Again::Needs(stretch);
    }
    let id = draft.entropy.run_id_at(draft.now);
    let order = reset::Order { base: current, finish, reason: BEGUN_AGAIN, request_id: "" };
    // A run that cannot be reset stays closed, and its lost inputs are reported.
    if reset::reset(draft, order, id).is_ok() {
        reset::give_messages(draft, id, &[(current, stretch)], finish, |event| {
            is_message(event) || is_of_operation(event)
        });
    }
    Again::No
}

fn is_message(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().is_some_and(event::is_message)
}

fn is_of_operation(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().and_then(event::of_operation).is_some()
}

fn is_cancel(event: &HistoryEvent) -> bool {
    matches!(event.attributes, Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)))
}

/// Whether a run was started later than the one that inputs were written in.
fn is_outlived(draft: &Draft<'_>, debtor: RunId, by: Option<RunId>) -> bool {
    let starts = [Some(debtor), by].map(|run| draft.runs.get(&run?).map(|run| RunClock::of_start(&run.state)));
    starts[0] < starts[1]
}

/// Children tell their end once. If only a losing branch has it, the current run has to ask them.
fn doubt_children(draft: &mut Draft<'_>, owed: &[Debt], current: Option<RunId>) {
    let Some(run) = current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    let stretches = owed.iter().filter_map(|debt| draft.read.get(&debt.stretch));
    let events = stretches.flatten().flat_map(|batch| batch.events());
    for (initiated, news) in events.filter_map(|event| event::of_tie(event.attributes.as_ref()?)) {
        if news == TieNews::ChildClosed {
            run.doubt_child(initiated);
        }
    }
}

/// A handler calls back once. If only a losing branch has that, the current run gets it from there. And whoever waits for
/// a run that lost is called back by the winner. Answers whether the current run got anything.
fn give_nexus(draft: &mut Draft<'_>, debtor: RunId, owed: &[Debt], current: RunId) -> bool {
    let read = draft.read;
    let loser = draft.runs.get(&debtor).filter(|run| run.state.local.owed.lost);
    let callbacks = loser.map(|run| run.state.callbacks.waiting()).unwrap_or_default();
    let Some(mut transition) = draft.transition(current) else { return false };
    let mut has_heard = transition.take_over_callbacks(callbacks);
    let events = owed.iter().filter_map(|debt| read.get(&debt.stretch)).flatten().flat_map(|batch| batch.events());
    for event in events.filter(|_| !planted(Defect::CompletionIsLeftBehind)) {
        has_heard |= transition.hear_again(event);
    }
    has_heard
}

/// The inputs among owed events, in the order in which they were written. If the current run continues the branch, they
/// had their effect there, and are left out.
fn inputs(draft: &Draft<'_>, owed: &[Debt], current: Option<RunId>) -> Vec<HistoryEvent> {
    let leads_on = |batches: &&Vec<HistoryBatch>| {
        let end = batches.last().and_then(|batch| batch.events().last()).and_then(|event| event.attributes.as_ref());
        let next = end.and_then(next_run).and_then(|run| RunId::parse(run).ok());
        next.is_some() && next == current
    };
    let stretches = owed.iter().filter_map(|debt| draft.read.get(&debt.stretch));
    let batches = stretches.filter(|batches| !leads_on(batches)).flatten();
    let events = batches.flat_map(|batch| batch.events().iter());
    let mut inputs: Vec<HistoryEvent> =
        events.filter(|event| event.attributes.as_ref().is_some_and(is_input)).cloned().collect();
    // Each version was written on one branch only, so this is the order of writing.
    inputs.sort_by_key(|event| (event.version, event.event_id));
    inputs
}

/// Apply one input to the current run, unless that run or one before it had it. `meant`: the run that was current
/// before a reset.
fn give(
    draft: &mut Draft<'_>,
    debtor: RunId,
    meant: Option<RunId>,
    event: &HistoryEvent,
    had_effect: &BTreeSet<Origin>,
) -> Fate {
    let Some(current) = *draft.current else { return Fate::Over };
    let origin = draft.runs[&debtor].state.origin(event);
    let (namespace, workflow) = (draft.namespace.name.clone(), draft.key.workflow.clone());
    // A request to stop is meant for the run at that time, not for one that was started later. A signal or an update
    // is meant for both.
    let is_outlived = !is_message(event) && is_outlived(draft, debtor, meant);
    let Some(mut transition) = draft.transition(current) else { return Fate::Over };
    if had_effect.contains(&origin) || is_known(&transition, origin, event) {
        return Fate::Known;
    }
    if is_outlived {
        return Fate::NotMeant;
    }
    if transition.run.state.execution.phase != Phase::Running {
        return Fate::Over;
    }
    failover::on_version_change(&mut transition);
    let Some(attributes) = event.attributes.clone() else { return Fate::Over };
    let kind = event_type(&attributes).unwrap_or_default();
    let mut links: Vec<Link> = event.links.clone();
    if Origin::named_by(event).is_none() {
        links.push(origin.link(&namespace, workflow.as_str(), kind));
    }
    let meta = EventMeta { user_metadata: event.user_metadata.clone(), links };
    match attributes {
        Attributes::WorkflowExecutionTerminatedEventAttributes(a) => {
            let order =
                terminate::Order { reason: a.reason, details: a.details, identity: a.identity, links: meta.links };
            terminate::terminate(&mut transition, order);
        }
        Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => {
            transition.receive(attributes, meta);
            if !transition.is_buffering() {
                transition.schedule_workflow_task_now();
            }
        }
        attributes => transition.receive(again(attributes), meta),
    }
    Fate::Given
}

/// Runs that led to the current one: inputs that they had had their effect.
type Predecessors = Vec<(RunId, By)>;

/// The branch at whose end the next run followed.
enum By {
    /// The current one.
    Current,
    /// Another one, which ended under this version. If several did, it is not known which.
    Other(FailoverVersion),
}

/// The runs that the current one continues, as far as they are kept; and the debtor, unless it lost to another run.
/// Then its bases may count in its place.
fn predecessors(draft: &Draft<'_>, debtor: RunId, current: Option<RunId>) -> Result<Predecessors, Need> {
    let is_lost = draft.runs.get(&debtor).is_none_or(|run| run.state.local.owed.lost);
    let mut predecessors = if is_lost { bases_that_went_on(draft, debtor)? } else { [(debtor, By::Current)].into() };
    let mut later = current;
    for _ in 0..LONGEST_LOOK_BACK {
        let Some(run) = later.and_then(|run| draft.runs.get(&run)) else { break };
        let start = &run.state.execution.start;
        let Ok(before) = RunId::parse(&start.attributes.continued_execution_run_id) else { break };
        let Some(state) = draft.runs.get(&before).map(|run| &run.state) else {
            // It was removed after its retention.
            if draft.absent.contains(&before) {
                break;
            }
            return Err(Need::Run(before));
        };
        // The earlier run names the one that it began. A reset of that one has another id.
        let begun = run.state.lineage.writer(run.state.run.run, EventId::FIRST);
        let is_by_current = state.execution.close().and_then(|close| close.next_run) == Some(begun);
        // A run closes in the transaction that begins the next one, so both have the same version.
        predecessors.push((before, if is_by_current { By::Current } else { By::Other(start.version) }));
        later = Some(before);
    }
    Ok(predecessors)
}

/// The base runs of a losing reset to which another cluster wrote under a higher version. That cluster knew their inputs.
/// It has used them, or a reset of its own has left them out.
fn bases_that_went_on(draft: &Draft<'_>, debtor: RunId) -> Result<Predecessors, Need> {
    let mut bases = Predecessors::new();
    let Some(run) = draft.runs.get(&debtor).filter(|_| !planted(Defect::LosingResetOwesItsBase)) else {
        return Ok(bases);
    };
    let (began, _) = run.state.began_under();
    let ids = run.state.lineage.resets().iter().rev().take(LONGEST_LOOK_BACK).map(|reset| reset.base);
    for id in ids.filter(|id| !draft.absent.contains(id)) {
        let base = &draft.runs.get(&id).ok_or(Need::Run(id))?.state;
        if began < base.last_write_version() && !base.local.owed.lost {
            bases.push((id, By::Current));
        }
    }
    Ok(bases)
}

/// The inputs that had their effect in a run before the current one. One that was applied again there had it as the event
/// that it became.
fn with_effect(
    draft: &Draft<'_>,
    debtor: RunId,
    inputs: &[HistoryEvent],
    predecessors: &[(RunId, By)],
) -> BTreeSet<Origin> {
    let Some(state) = draft.runs.get(&debtor).map(|run| &run.state) else { return BTreeSet::new() };
    let places = |event: &HistoryEvent| {
        let writer = state.lineage.writer(debtor, EventId(event.event_id));
        [Origin::of(writer, event), Origin::place(writer, event)]
    };
    let had_effect =
        inputs.iter().map(places).filter(|places| places.iter().any(|at| had_effect(draft, predecessors, *at)));
    had_effect.map(|[origin, _]| origin).collect()
}

/// Whether one of these runs has the input, which then had its effect there.
fn had_effect(draft: &Draft<'_>, predecessors: &[(RunId, By)], origin: Origin) -> bool {
    let mut runs = predecessors.iter().filter_map(|(run, by)| Some((&draft.runs.get(run)?.state, by)));
    let has_input = |(state, by): (&MutableState, &By)| match by {
        By::Current => state.has_input(origin),
        By::Other(version) => state.had_input_before(origin, *version),
    };
    runs.any(has_input) && !planted(Defect::InputIsGivenTwice)
}

/// Whether the run has the input: as an event of its own branch, as one that was applied to it before, or because the
/// caller sent it again under the same request id.
fn is_known(transition: &Transition<'_>, origin: Origin, event: &HistoryEvent) -> bool {
    if planted(Defect::InputIsGivenTwice) {
        return false;
    }
    let state = &transition.run.state;
    let is_same_request = match &event.attributes {
        Some(Attributes::WorkflowExecutionSignaledEventAttributes(WorkflowExecutionSignaledEventAttributes {
            request_id,
            ..
        })) => transition.signal_request_known(request_id),
        Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)) => transition.cancel_requested(),
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options)) => {
            request::is_attached(state, &options.attached_request_id)
        }
        Some(attributes) => event::brings_update(attributes).is_some_and(|id| transition.update_known(id)),
        None => false,
    };
    let waits = || state.local.buffered.iter().any(|waiting| Origin::named_by(waiting) == Some(origin));
    is_same_request || state.has_input(origin) || waits()
}

/// How many runs back an input is looked for. Older runs are mostly removed by then.
const LONGEST_LOOK_BACK: usize = 16;

/// Why a workflow that was over runs again.
const BEGUN_AGAIN: &str = "inputs came from a cluster in which the workflow was active, too";
