//! Event reapplication: the active cluster reapplies the inputs of losing branches and runs to the workflow's current
//! run.
//!
//! When a branch loses, every cluster records its inputs as pending reapplication and adds a task, in the same
//! transaction. The active cluster executes the task immediately. A standby keeps the task, and executes it if it is
//! promoted first, so no cluster depends on another for reapplication. The current run's events show which inputs have
//! already been reapplied (`workflow/conflicts/reapplied.rs`).

use alloc::{collections::BTreeSet, vec::Vec};

use proto::temporal::api::common::v1::Link;

use crate::{
    defects::{Defect, planted},
    divergence::{InputOutcome, InputResolution, Origin},
    history::{
        EventRange, HistoryBatch,
        event::{self, Attributes, ExternalEvent, HistoryEvent, event_type, next_run},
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
            reapplied::{is_input, reapplied_attributes},
        },
        request::{self, terminate},
        state::execution::Phase,
        transaction::draft::{Draft, Need, Transition},
    },
};

/// The result of reapplying a run's pending inputs.
#[derive(Clone, Debug, PartialEq)]
pub enum ReapplyOutcome {
    /// Nothing is pending: the task is stale.
    NothingPending,
    /// Another cluster is active; the task stays queued.
    NotActive,
    /// A read is required first. Nothing was changed.
    Needs(Need),
    /// The draft's changes must be written first.
    AfterWrite,
    /// All pending inputs were processed.
    Done {
        /// The run to which the inputs were reapplied.
        target: Option<RunId>,
        /// Number of inputs reapplied.
        reapplied: usize,
        /// Number of inputs that the run already had.
        duplicates: usize,
        /// Number of inputs that can no longer be reapplied: the workflow is closed, and its namespace is not
        /// configured to reset closed runs.
        discarded: usize,
    },
}

/// An event range whose inputs are pending reapplication.
struct PendingRange {
    branch: usize,
    range: EventRange,
}

/// Reapply a run's pending inputs to the workflow's current run.
pub fn reapply(draft: &mut Draft<'_>, source: RunId) -> ReapplyOutcome {
    if planted(Defect::DebtIsForgotten) {
        return ReapplyOutcome::NothingPending;
    }
    let Some(run) = draft.runs.get(&source) else { return ReapplyOutcome::NothingPending };
    let histories = &run.state.histories;
    let pending: Vec<PendingRange> = run
        .state
        .local
        .pending_reapplications
        .ranges(histories)
        .map(|(branch, first, end)| {
            let range = EventRange { branch: histories.all()[branch].branch.clone(), first, end };
            PendingRange { branch, range }
        })
        .collect();
    if pending.is_empty() {
        return ReapplyOutcome::NothingPending;
    }
    let current = *draft.current;
    let active = current.map_or_else(|| draft.require_active(), |current| draft.require_active_for(current));
    if active.is_err() {
        return ReapplyOutcome::NotActive;
    }
    if let Some(missing) = pending.iter().find(|entry| !draft.loaded_ranges.contains_key(&entry.range)) {
        return ReapplyOutcome::Needs(Need::Events(missing.range.clone()));
    }
    let predecessors = match find_predecessors(draft, source, current) {
        Ok(predecessors) => predecessors,
        Err(need) => return ReapplyOutcome::Needs(need),
    };
    recheck_closed_children(draft, &pending, current);
    let inputs = collect_inputs(draft, &pending, current);
    let had_effect = inputs_that_took_effect(draft, source, &inputs, &predecessors);
    match reset_if_closed(draft, source, &inputs, &had_effect) {
        ResetOutcome::Proceed => {}
        ResetOutcome::NeedsEvents(range) => return ReapplyOutcome::Needs(Need::Events(range)),
        ResetOutcome::AfterWrite => return ReapplyOutcome::AfterWrite,
    }
    // The run that the inputs were intended for. A reset may just have replaced it.
    let intended_run = current;
    let current = *draft.current;
    let (mut reapplied, mut duplicates, mut discarded) = (0, 0, 0);
    for event in &inputs {
        let outcome = reapply_input(draft, source, intended_run, event, &had_effect);
        match outcome {
            InputOutcome::Reapplied => reapplied += 1,
            InputOutcome::Known => duplicates += 1,
            InputOutcome::WorkflowClosed | InputOutcome::NotApplicable => discarded += 1,
        }
        let run = draft.runs.get_mut(&source).expect("reapplication removes no run");
        let origin = run.state.origin(event);
        run.state.record_input_outcome(origin, InputResolution { outcome, into: current });
    }
    let nexus_changed = current.is_some_and(|current| reapply_nexus(draft, source, &pending, current));
    if let Some(current) = current.filter(|_| reapplied > 0 || nexus_changed) {
        request::enforce_limit(draft, current);
        request::release_callers(draft, current);
    }
    let run = draft.runs.get_mut(&source).expect("reapplication removes no run");
    for entry in pending {
        run.state.local.pending_reapplications.set_reapplied_through(entry.branch, entry.range.end.previous());
    }
    run.changes.changed = true;
    run.changes.is_bookkeeping |= reapplied == 0 || current != Some(source);
    ReapplyOutcome::Done { target: current, reapplied, duplicates, discarded }
}

/// Whether reapplication can proceed after [`reset_if_closed`], or needs a read or a write first.
enum ResetOutcome {
    Proceed,
    NeedsEvents(EventRange),
    AfterWrite,
}

/// Reset the current run if it is closed, the namespace is configured for that, and there are inputs to reapply.
fn reset_if_closed(
    draft: &mut Draft<'_>,
    source: RunId,
    inputs: &[HistoryEvent],
    had_effect: &BTreeSet<Origin>,
) -> ResetOutcome {
    let Some(current) = *draft.current else { return ResetOutcome::Proceed };
    if draft.namespace.closed_runs() != ClosedRuns::Reset {
        return ResetOutcome::Proceed;
    }
    let run = &draft.runs[&source];
    let origins = inputs.iter().map(|event| (run.state.origin(event), event));
    let origins: Vec<_> = origins.filter(|(origin, _)| !had_effect.contains(origin)).collect();
    let is_superseded = started_earlier(draft, source, Some(current));
    let Some(transition) = draft.transition(current) else { return ResetOutcome::Proceed };
    let state = &transition.run.state;
    // Do not reset a run only to terminate it.
    let is_missing = |(origin, event): &(Origin, &HistoryEvent)| {
        let is_applicable = is_message(event) || !is_superseded && is_cancel(event);
        is_applicable && !is_duplicate(&transition, *origin, event)
    };
    let finish_event = state.workflow_task.last_completed;
    if state.execution.close().is_none() || finish_event == EventId::NONE || !origins.iter().any(is_missing) {
        return ResetOutcome::Proceed;
    }
    let changes = &transition.run.changes;
    if !changes.batches.is_empty() || !changes.events.is_empty() {
        return ResetOutcome::AfterWrite;
    }
    let range = reset::required_range(transition.run);
    if !draft.loaded_ranges.contains_key(&range) {
        return ResetOutcome::NeedsEvents(range);
    }
    let id = draft.entropy.run_id_at(draft.now);
    let order = reset::ResetParams { base: current, finish_event, reason: RESET_REASON, request_id: "" };
    // A run that cannot be reset stays closed, and its discarded inputs are reported.
    if reset::reset(draft, order, id).is_ok() {
        reset::reapply_events(draft, id, &[(current, range)], finish_event, |event| {
            is_message(event) || is_nexus_operation_event(event)
        });
    }
    ResetOutcome::Proceed
}

fn is_message(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().is_some_and(event::is_message)
}

fn is_nexus_operation_event(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().and_then(event::operation_event).is_some()
}

fn is_cancel(event: &HistoryEvent) -> bool {
    matches!(event.attributes, Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)))
}

/// Whether run `by` started later than the run in which the inputs were written.
fn started_earlier(draft: &Draft<'_>, source: RunId, by: Option<RunId>) -> bool {
    let starts = [Some(source), by].map(|run| draft.runs.get(&run?).map(|run| RunClock::at_start(&run.state)));
    starts[0] < starts[1]
}

/// A child reports its close only once. If only a losing branch recorded it, the current run must recheck the child.
fn recheck_closed_children(draft: &mut Draft<'_>, pending: &[PendingRange], current: Option<RunId>) {
    let Some(run) = current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    let ranges = pending.iter().filter_map(|entry| draft.loaded_ranges.get(&entry.range));
    let events = ranges.flatten().flat_map(|batch| batch.events());
    for (initiated, kind) in events.filter_map(|event| event::external_event(event.attributes.as_ref()?)) {
        if kind == ExternalEvent::ChildClosed {
            run.recheck_child(initiated);
        }
    }
}

/// Reapply Nexus events and callbacks. A handler calls back only once, so if only a losing branch recorded the
/// callback, the current run takes it from there. The winner also takes over the completion callbacks of a run that
/// lost. Returns whether the current run changed.
fn reapply_nexus(draft: &mut Draft<'_>, source: RunId, pending: &[PendingRange], current: RunId) -> bool {
    let read = draft.loaded_ranges;
    let loser = draft.runs.get(&source).filter(|run| run.state.local.pending_reapplications.run_lost);
    let callbacks = loser.map(|run| run.state.callbacks.waiting()).unwrap_or_default();
    let Some(mut transition) = draft.transition(current) else { return false };
    let mut nexus_changed = transition.take_over_callbacks(callbacks);
    let events = pending.iter().filter_map(|entry| read.get(&entry.range)).flatten().flat_map(|batch| batch.events());
    for event in events.filter(|_| !planted(Defect::CompletionIsLeftBehind)) {
        nexus_changed |= transition.reapply_operation_event(event);
    }
    nexus_changed
}

/// The inputs in the pending ranges, in the order in which they were written. A branch that the current run succeeds is
/// skipped, because its inputs took effect there.
fn collect_inputs(draft: &Draft<'_>, pending: &[PendingRange], current: Option<RunId>) -> Vec<HistoryEvent> {
    let starts_current_run = |batches: &&Vec<HistoryBatch>| {
        let end = batches.last().and_then(|batch| batch.events().last()).and_then(|event| event.attributes.as_ref());
        let next = end.and_then(next_run).and_then(|run| RunId::parse(run).ok());
        next.is_some() && next == current
    };
    let ranges = pending.iter().filter_map(|entry| draft.loaded_ranges.get(&entry.range));
    let batches = ranges.filter(|batches| !starts_current_run(batches)).flatten();
    let events = batches.flat_map(|batch| batch.events().iter());
    let mut inputs: Vec<HistoryEvent> =
        events.filter(|event| event.attributes.as_ref().is_some_and(is_input)).cloned().collect();
    // Each version was written on only one branch, so this is the write order.
    inputs.sort_by_key(|event| (event.version, event.event_id));
    inputs
}

/// Reapply one input to the current run, unless that run or a predecessor already has it. `intended_run`: the run that was
/// current before any reset.
fn reapply_input(
    draft: &mut Draft<'_>,
    source: RunId,
    intended_run: Option<RunId>,
    event: &HistoryEvent,
    had_effect: &BTreeSet<Origin>,
) -> InputOutcome {
    let Some(current) = *draft.current else { return InputOutcome::WorkflowClosed };
    let origin = draft.runs[&source].state.origin(event);
    let (namespace, workflow) = (draft.namespace.name.clone(), draft.key.workflow.clone());
    // A cancellation or termination applies to the run of that time, not to one started later. A signal or an update
    // applies to both.
    let is_superseded = !is_message(event) && started_earlier(draft, source, intended_run);
    let Some(mut transition) = draft.transition(current) else { return InputOutcome::WorkflowClosed };
    if had_effect.contains(&origin) || is_duplicate(&transition, origin, event) {
        return InputOutcome::Known;
    }
    if is_superseded {
        return InputOutcome::NotApplicable;
    }
    if transition.run.state.execution.phase != Phase::Running {
        return InputOutcome::WorkflowClosed;
    }
    failover::on_version_change(&mut transition);
    let Some(attributes) = event.attributes.clone() else { return InputOutcome::WorkflowClosed };
    let kind = event_type(&attributes).unwrap_or_default();
    let mut links: Vec<Link> = event.links.clone();
    if Origin::from_links(event).is_none() {
        links.push(origin.link(&namespace, workflow.as_str(), kind));
    }
    let meta = EventMeta { user_metadata: event.user_metadata.clone(), links };
    match attributes {
        Attributes::WorkflowExecutionTerminatedEventAttributes(a) => {
            let order = terminate::Termination {
                reason: a.reason,
                details: a.details,
                identity: a.identity,
                links: meta.links,
            };
            terminate::terminate(&mut transition, order);
        }
        Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => {
            transition.record_or_buffer(attributes, meta);
            if !transition.is_buffering() {
                transition.schedule_workflow_task_ignoring_backoff();
            }
        }
        attributes => transition.record_or_buffer(reapplied_attributes(attributes), meta),
    }
    InputOutcome::Reapplied
}

/// The runs that led to the current run. Their inputs have already taken effect.
type Predecessors = Vec<(RunId, ClosingBranch)>;

/// The branch of a predecessor that started the next run.
enum ClosingBranch {
    /// The current branch.
    Current,
    /// A non-current branch that ends with this version. If there are several, it is unknown which.
    Other(FailoverVersion),
}

/// The retained runs that the current run continues, plus the source run unless it lost to another run. If it lost, its
/// reset base runs may count instead.
fn find_predecessors(draft: &Draft<'_>, source: RunId, current: Option<RunId>) -> Result<Predecessors, Need> {
    let is_lost = draft.runs.get(&source).is_none_or(|run| run.state.local.pending_reapplications.run_lost);
    let mut predecessors =
        if is_lost { continued_base_runs(draft, source)? } else { [(source, ClosingBranch::Current)].into() };
    let mut later = current;
    for _ in 0..MAX_PREDECESSORS {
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
        let started_run = run.state.lineage.original_run(run.state.run.run, EventId::FIRST);
        let closed_on_current_branch = state.execution.close().and_then(|close| close.next_run) == Some(started_run);
        // A run closes in the transaction that starts the next run, so both events have the same version.
        predecessors.push((
            before,
            if closed_on_current_branch { ClosingBranch::Current } else { ClosingBranch::Other(start.version) },
        ));
        later = Some(before);
    }
    Ok(predecessors)
}

/// The base runs of a losing reset that another cluster continued under a higher version. That cluster knew their
/// inputs: it either consumed them or excluded them in a reset of its own.
fn continued_base_runs(draft: &Draft<'_>, source: RunId) -> Result<Predecessors, Need> {
    let mut bases = Predecessors::new();
    let Some(run) = draft.runs.get(&source).filter(|_| !planted(Defect::LosingResetOwesItsBase)) else {
        return Ok(bases);
    };
    let (start_version, _) = run.state.start_clock();
    let ids = run.state.lineage.resets().iter().rev().take(MAX_PREDECESSORS).map(|reset| reset.base);
    for id in ids.filter(|id| !draft.absent.contains(id)) {
        let base = &draft.runs.get(&id).ok_or(Need::Run(id))?.state;
        if start_version < base.last_write_version() && !base.local.pending_reapplications.run_lost {
            bases.push((id, ClosingBranch::Current));
        }
    }
    Ok(bases)
}

/// The inputs that already took effect in a predecessor of the current run. An input that was itself reapplied is also
/// looked up by the position of the event that it became.
fn inputs_that_took_effect(
    draft: &Draft<'_>,
    source: RunId,
    inputs: &[HistoryEvent],
    predecessors: &[(RunId, ClosingBranch)],
) -> BTreeSet<Origin> {
    let Some(state) = draft.runs.get(&source).map(|run| &run.state) else { return BTreeSet::new() };
    let origins = |event: &HistoryEvent| {
        let writer = state.lineage.original_run(source, EventId(event.event_id));
        [Origin::of(writer, event), Origin::position(writer, event)]
    };
    let had_effect = inputs.iter().filter(|event| {
        origins(event).iter().any(|at| took_effect(draft, predecessors, *at))
            || was_retried(draft, source, predecessors, event)
    });
    had_effect.map(|event| origins(event)[0]).collect()
}

/// Whether the caller retried the input on the winning side, where one of the predecessors has it.
fn was_retried(
    draft: &Draft<'_>,
    source: RunId,
    predecessors: &[(RunId, ClosingBranch)],
    event: &HistoryEvent,
) -> bool {
    let runs = predecessors.iter().filter(|(_, by)| matches!(by, ClosingBranch::Current));
    let states = runs.filter_map(|(run, _)| Some(&draft.runs.get(run)?.state));
    // Callers may use an ID again in the next run. In a run from before the conflict it names another request.
    let mut concurrent = states.filter(|state| state.run.run == source || event.version < state.start_clock().0.0);
    concurrent.any(|state| has_message(state, event)) && !planted(Defect::InputIsGivenTwice)
}

/// Whether the event is a signal or an update, and the run has one with the same ID.
fn has_message(state: &MutableState, event: &HistoryEvent) -> bool {
    match &event.attributes {
        Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => {
            state.has_signal_request(&signal.request_id)
        }
        other => other.as_ref().and_then(event::delivered_update_id).is_some_and(|id| state.has_update(id)),
    }
}

/// Whether one of the predecessors has the input, which then took effect there.
fn took_effect(draft: &Draft<'_>, predecessors: &[(RunId, ClosingBranch)], origin: Origin) -> bool {
    let mut runs = predecessors.iter().filter_map(|(run, by)| Some((&draft.runs.get(run)?.state, by)));
    let has_input = |(state, by): (&MutableState, &ClosingBranch)| match by {
        ClosingBranch::Current => state.has_input(origin),
        ClosingBranch::Other(version) => state.had_input_on_losing_branch(origin, *version),
    };
    runs.any(has_input) && !planted(Defect::InputIsGivenTwice)
}

/// Whether the run already has the input: as an event on its own branch, through an earlier reapplication, or because
/// the caller retried it with the same request id.
fn is_duplicate(transition: &Transition<'_>, origin: Origin, event: &HistoryEvent) -> bool {
    if planted(Defect::InputIsGivenTwice) {
        return false;
    }
    let state = &transition.run.state;
    let is_same_request = match &event.attributes {
        Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)) => transition.cancel_requested(),
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options)) => {
            request::is_attached(state, &options.attached_request_id)
        }
        _ => has_message(state, event),
    };
    let is_buffered = || state.local.buffered.iter().any(|waiting| Origin::from_links(waiting) == Some(origin));
    is_same_request || state.has_input(origin) || is_buffered()
}

/// Maximum number of predecessors searched for an input. Older runs have usually been removed.
const MAX_PREDECESSORS: usize = 16;

/// Reset reason for a closed workflow that is reopened to reapply inputs.
const RESET_REASON: &str = "inputs came from a cluster in which the workflow was active, too";
