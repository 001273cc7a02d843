//! Event reapplication: the active cluster reapplies the inputs of losing branches and runs to the workflow's current
//! run.
//!
//! When a branch loses, every cluster records its inputs as pending reapplication and adds a task, in the same
//! transaction. The active cluster executes the task immediately. A standby keeps the task, and executes it if it is
//! promoted first, so no cluster depends on another for reapplication. The current run's events show which inputs have
//! already been reapplied (`workflow/conflicts/reapplied.rs`).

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

/// The result of reapplying a run's pending inputs.
#[derive(Clone, Debug, PartialEq)]
pub enum Reapplied {
    /// Nothing is pending: the task is stale.
    Nothing,
    /// Another cluster is active; the task stays queued.
    NotActive,
    /// A read is required first. Nothing was changed.
    Needs(Need),
    /// The draft's changes must be written first.
    AfterWrite,
    /// All pending inputs were processed.
    Done {
        /// The run to which the inputs were reapplied.
        into: Option<RunId>,
        /// Number of inputs reapplied.
        given: usize,
        /// Number of inputs that the run already had.
        known: usize,
        /// Number of inputs that can no longer be reapplied: the workflow is closed, and its namespace is not
        /// configured to reset closed runs.
        lost: usize,
    },
}

/// An event range whose inputs are pending reapplication.
struct Debt {
    branch: usize,
    stretch: Stretch,
}

/// Reapply a run's pending inputs to the workflow's current run.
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
    // The run that the inputs were intended for. A reset may just have replaced it.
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

/// Whether reapplication can proceed after [`begin_again`], or needs a read or a write first.
enum Again {
    No,
    Needs(Stretch),
    AfterWrite,
}

/// Reset the current run if it is closed, the namespace is configured for that, and there are inputs to reapply.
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
    // A run that cannot be reset stays closed, and its discarded inputs are reported.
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

/// Whether run `by` started later than the run in which the inputs were written.
fn is_outlived(draft: &Draft<'_>, debtor: RunId, by: Option<RunId>) -> bool {
    let starts = [Some(debtor), by].map(|run| draft.runs.get(&run?).map(|run| RunClock::of_start(&run.state)));
    starts[0] < starts[1]
}

/// A child reports its close only once. If only a losing branch recorded it, the current run must recheck the child.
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

/// Reapply Nexus events and callbacks. A handler calls back only once, so if only a losing branch recorded the
/// callback, the current run takes it from there. The winner also takes over the completion callbacks of a run that
/// lost. Returns whether the current run changed.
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

/// The inputs in the pending ranges, in the order in which they were written. A branch that the current run succeeds is
/// skipped, because its inputs took effect there.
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
    // Each version was written on only one branch, so this is the write order.
    inputs.sort_by_key(|event| (event.version, event.event_id));
    inputs
}

/// Reapply one input to the current run, unless that run or a predecessor already has it. `meant`: the run that was
/// current before any reset.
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
    // A cancellation or termination applies to the run of that time, not to one started later. A signal or an update
    // applies to both.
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

/// The runs that led to the current run. Their inputs have already taken effect.
type Predecessors = Vec<(RunId, By)>;

/// The branch of a predecessor that started the next run.
enum By {
    /// The current branch.
    Current,
    /// A non-current branch that ends with this version. If there are several, it is unknown which.
    Other(FailoverVersion),
}

/// The retained runs that the current run continues, plus the source run unless it lost to another run. If it lost, its
/// reset base runs may count instead.
fn predecessors(draft: &Draft<'_>, debtor: RunId, current: Option<RunId>) -> Result<Predecessors, Need> {
    let is_lost = draft.runs.get(&debtor).is_none_or(|run| run.state.local.owed.lost);
    let mut predecessors = if is_lost { bases_that_went_on(draft, debtor)? } else { [(debtor, By::Current)].into() };
    let mut later = current;
    for _ in 0..LONGEST_LOOK_BACK {
        let Some(run) = later.and_then(|run| draft.runs.get(&run)) else { break };
        let start = &run.state.execution.start;
        let Ok(before) = RunId::parse(&start.attributes.continued_execution_run_id) else { break };
        let Some(state) = draft.runs.get(&before).map(|run| &run.state) else {
            // The run was removed when its retention expired.
            if draft.absent.contains(&before) {
                break;
            }
            return Err(Need::Run(before));
        };
        // The earlier run names the run that it started. A reset of that run has a different id.
        let begun = run.state.lineage.writer(run.state.run.run, EventId::FIRST);
        let is_by_current = state.execution.close().and_then(|close| close.next_run) == Some(begun);
        // A run closes in the transaction that starts the next run, so both events have the same version.
        predecessors.push((before, if is_by_current { By::Current } else { By::Other(start.version) }));
        later = Some(before);
    }
    Ok(predecessors)
}

/// The base runs of a losing reset that another cluster continued under a higher version. That cluster knew their
/// inputs: it either consumed them or excluded them in a reset of its own.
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

/// The inputs that already took effect in a predecessor of the current run. An input that was itself reapplied is also
/// looked up by the position of the event that it became.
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

/// Whether one of the predecessors has the input, which then took effect there.
fn had_effect(draft: &Draft<'_>, predecessors: &[(RunId, By)], origin: Origin) -> bool {
    let mut runs = predecessors.iter().filter_map(|(run, by)| Some((&draft.runs.get(run)?.state, by)));
    let has_input = |(state, by): (&MutableState, &By)| match by {
        By::Current => state.has_input(origin),
        By::Other(version) => state.had_input_before(origin, *version),
    };
    runs.any(has_input) && !planted(Defect::InputIsGivenTwice)
}

/// Whether the run already has the input: as an event on its own branch, through an earlier reapplication, or because
/// the caller retried it with the same request id.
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

/// Maximum number of predecessors searched for an input. Older runs have usually been removed.
const LONGEST_LOOK_BACK: usize = 16;

/// Reset reason for a closed workflow that is reopened to reapply inputs.
const BEGUN_AGAIN: &str = "inputs came from a cluster in which the workflow was active, too";
