//! Settles the losing branches and runs of a workflow: the active cluster reapplies their inputs to the current run, and
//! undoes their effects on other workflows.
//!
//! When a branch loses, every cluster records its events as pending and adds a task, in the same transaction. The active
//! cluster executes the task immediately. A standby keeps it until the winner shows that nothing is left to reapply, and
//! executes it if it is promoted first, so no cluster depends on another. The current run's events show which inputs
//! have already been reapplied (`workflow/conflicts/reapplied.rs`).

use alloc::vec::Vec;

use super::{
    chains, effects,
    effects::Effect,
    inputs::{Loser, is_stop_request, unquiesced_since},
    predecessors,
};
use crate::{
    defects::{Defect, planted},
    divergence::{InputOutcome, InputResolution},
    history::{
        EventRange, HistoryBatch, LoadedRanges, event,
        event::{Attributes, HistoryEvent},
    },
    ids::{EventId, RunId},
    task::ExpiredBranch,
    version::FailoverVersion,
    workflow::{
        chains::reset::{self, ResetParams},
        conflicts::{activity_outcomes, reapplied::is_input},
        request,
        resets::{chain::Chain, selection::Selection},
        state::{execution::Phase, mutable_state::Hidden},
        transaction::{
            changes::ChangeKind,
            draft::Draft,
            postponed::{Need, Postponed},
        },
    },
};

/// The result of settling a run's pending events.
#[derive(Clone, Debug, PartialEq)]
pub enum ReapplyOutcome {
    /// Nothing is pending: the task is stale.
    NothingPending,
    /// Another cluster is active; the task stays queued.
    NotActive,
    /// The outcome depends on what the losing cluster wrote next, which may not have arrived.
    AwaitsWriter,
    /// All pending inputs of a run were processed.
    Done {
        /// That run: the task's own, or an earlier one whose inputs come first.
        source: RunId,
        /// The run to which the inputs were reapplied.
        target: Option<RunId>,
        /// Number of inputs reapplied.
        reapplied: usize,
        /// Number of inputs that the run already had.
        duplicates: usize,
        /// Number of inputs that can no longer be reapplied.
        discarded: usize,
        /// The runs that the losing events started, and whose inputs retention has removed.
        expired: Vec<(RunId, ExpiredBranch)>,
    },
}

/// An event range that is pending.
struct PendingRange {
    branch: usize,
    range: EventRange,
}

/// Settle a run's pending events. `may_wait`: [`ReapplyOutcome::AwaitsWriter`] is allowed.
///
/// # Errors
///
/// A read or a write must come first.
pub fn reapply(draft: &mut Draft<'_>, source: RunId, may_wait: bool) -> Result<ReapplyOutcome, Postponed> {
    if planted(Defect::LosingInputIsNotReapplied) || pending_ranges(draft, source).is_empty() {
        return Ok(ReapplyOutcome::NothingPending);
    }
    let is_active = match *draft.current {
        Some(current) => draft.require_active_for(current).is_ok(),
        None => draft.require_active().is_ok(),
    };
    if is_active {
        let oldest_loser = chains::lose_predecessors(draft, source)?.unwrap_or(source);
        return settle(draft, oldest_loser, may_wait);
    }
    // What a standby notes is written alone, so that nothing is decided or replicated with it.
    draft.require_untouched(draft.runs.keys().copied())?;
    let read = chains::lose_predecessors(draft, source).and_then(|_| settle_on_standby(draft, source));
    for run in draft.runs.values_mut().filter(|run| run.changes.is_touched()) {
        run.changes.make_passive();
    }
    draft.require_untouched(draft.runs.keys().copied())?;
    read?;
    Ok(ReapplyOutcome::NotActive)
}

fn settle(draft: &mut Draft<'_>, source: RunId, may_wait: bool) -> Result<ReapplyOutcome, Postponed> {
    let (pending, events) = read_losing_events(draft, source)?;
    let inputs = inputs(&events);
    let loser = loser(draft, source, &events, &inputs)?;
    // A schedule's later events show which of its inputs were carried out.
    let is_schedule = draft.runs[&source].state.is_schedule();
    let awaits_writer = |event: &HistoryEvent| {
        let is_member = |peer| draft.namespace.peers(draft.topology).any(|member| member == peer);
        let lacks_writes = match is_stop_request(event) {
            true => unquiesced_since(draft, event).any(is_member),
            false => is_schedule && !draft.has_all_writes_of(FailoverVersion(event.version)),
        };
        lacks_writes && loser.judge(draft, event).is_ok()
    };
    if may_wait && inputs.iter().any(awaits_writer) {
        return Ok(ReapplyOutcome::AwaitsWriter);
    }
    let callbacks = effects::accepted_callbacks(&draft.runs[&source].state, &events);
    let has_callbacks =
        !callbacks.is_empty() || inputs.iter().any(|event| effects::update_with_callbacks(event).is_some());
    if has_callbacks {
        effects::final_close(draft, source)?;
    }
    if !reset_if_closed(draft, &loser, &inputs)? {
        return Err(Postponed::AfterWrite);
    }
    let current = *draft.current;
    let (mut reapplied, mut duplicates, mut discarded) = (0, 0, 0);
    let mut lost_updates = Vec::new();
    for event in &inputs {
        let is_partial = loser.is_partly_overridden(draft, event);
        let outcome = loser.reapply(draft, event);
        match outcome {
            InputOutcome::Reapplied => reapplied += 1,
            InputOutcome::Known => duplicates += 1,
            InputOutcome::WorkflowClosed
            | InputOutcome::NotApplicable
            | InputOutcome::Overridden
            | InputOutcome::Replaced
            | InputOutcome::WriterLost => discarded += 1,
        }
        lost_updates.extend(effects::update_with_callbacks(event).filter(|_| outcome == InputOutcome::WorkflowClosed));
        record_outcome(draft, source, event, if is_partial { InputOutcome::Overridden } else { outcome });
    }
    effects::compensate(draft, source, &events);
    let nexus_changed = current.is_some_and(|current| effects::reapply_nexus(draft, source, &events, current));
    let has_outcomes = current == Some(source) && activity_outcomes::reapply(draft, source, &events);
    if let Some(current) = current.filter(|_| reapplied > 0 || nexus_changed || has_outcomes) {
        request::enforce_limit(draft, current);
        request::release_callers(draft, current);
    }
    if has_callbacks && let Ok(Some((run, close))) = effects::final_close(draft, source) {
        draft.runs.get_mut(&run).expect("its close was just found").add_late_callbacks(
            &callbacks,
            &lost_updates,
            &close,
        );
    }
    clear_pending(draft, source, &pending);
    let run = draft.runs.get_mut(&source).expect("reapplication removes no run");
    let has_gained_inputs = current == Some(source) && (reapplied > 0 || has_outcomes);
    if !has_gained_inputs {
        run.changes.kind = ChangeKind::Bookkeeping;
    }
    let expired = events.iter().filter_map(|event| chains::expired_successor(draft, source, event)).collect();
    Ok(ReapplyOutcome::Done { source, target: current, reapplied, duplicates, discarded, expired })
}

/// Clear the pending events if the active cluster could do nothing more with them. Otherwise a promotion would reapply
/// them long after the runs that have them are out of reach.
fn settle_on_standby(draft: &mut Draft<'_>, source: RunId) -> Result<(), Need> {
    let (pending, events) = read_losing_events(draft, source)?;
    let inputs = inputs(&events);
    let loser = loser(draft, source, &events, &inputs)?;
    let Some(winner) = draft.current_run().map(|run| &run.state) else {
        return Ok(());
    };
    // A closed workflow may be reset or started again, and a run that has lost may be revived.
    let is_final = |outcome: &InputOutcome| !matches!(outcome, InputOutcome::WorkflowClosed | InputOutcome::Replaced);
    let outcomes = inputs.iter().map(|event| loser.judge(draft, event).err().filter(is_final));
    let Some(outcomes) = outcomes.collect::<Option<Vec<_>>>() else { return Ok(()) };
    let has_responses = events.iter().any(|event| matches!(effects::effect(event), Some(Effect::OperationProgressed)));
    let callbacks = effects::accepted_callbacks(&draft.runs[&source].state, &events);
    if has_responses && !winner.operations.table.is_empty()
        || !callbacks.iter().all(|callback| winner.callbacks.has(None, callback))
    {
        return Ok(());
    }
    // The report finds reapplied inputs in the winner.
    let state = &draft.runs[&source].state;
    let unseen =
        inputs.iter().zip(outcomes).filter(|(event, _)| winner.reapplied.table.get(&state.origin(event)).is_none());
    for (event, outcome) in unseen.collect::<Vec<_>>() {
        record_outcome(draft, source, event, outcome);
    }
    effects::compensate(draft, source, &events);
    clear_pending(draft, source, &pending);
    draft.runs.get_mut(&source).expect("reapplication removes no run").changes.kind = ChangeKind::Bookkeeping;
    Ok(())
}

/// The pending ranges and their losing events. Marks the runs that those events started as lost.
fn read_losing_events<'a>(
    draft: &mut Draft<'a>,
    source: RunId,
) -> Result<(Vec<PendingRange>, Vec<&'a HistoryEvent>), Need> {
    chains::restore_ancestor(draft, source)?;
    chains::lose_reset(draft, source)?;
    let pending = pending_ranges(draft, source);
    if let Some(missing) = pending.iter().find(|entry| !draft.loaded_ranges.contains_key(&entry.range)) {
        return Err(Need::Events(missing.range.clone()));
    }
    let events = losing_events(draft.loaded_ranges, &pending, *draft.current);
    for event in &events {
        if let Some(Effect::StartedRun(successor)) = effects::effect(event) {
            chains::lose_successor(draft, source, successor)?;
        }
    }
    Ok((pending, events))
}

fn pending_ranges(draft: &Draft<'_>, source: RunId) -> Vec<PendingRange> {
    let Some(state) = draft.runs.get(&source).map(|run| &run.state) else { return Vec::new() };
    let range = |(branch, first, end): (usize, EventId, EventId)| PendingRange {
        branch,
        range: EventRange { branch: state.histories.all()[branch].branch.clone(), first, end },
    };
    state.pending_ranges().map(range).collect()
}

/// The events of the pending ranges, in the order in which they were written. A branch that the current run succeeds is
/// skipped, because it took effect.
fn losing_events<'a>(
    read: &'a LoadedRanges,
    pending: &[PendingRange],
    current: Option<RunId>,
) -> Vec<&'a HistoryEvent> {
    let starts_current_run = |batches: &&Vec<HistoryBatch>| {
        let end = batches.last().and_then(|batch| batch.events().last());
        matches!(end.and_then(effects::effect), Some(Effect::StartedRun(next)) if Some(next) == current)
    };
    let ranges = pending.iter().filter_map(|entry| read.get(&entry.range));
    let batches = ranges.filter(|batches| !starts_current_run(batches)).flatten();
    let mut events: Vec<&HistoryEvent> = batches.flat_map(|batch| batch.events().iter()).collect();
    // Each version was written on only one branch, so this is the write order.
    events.sort_by_key(|event| (event.version, event.event_id));
    events
}

fn inputs(events: &[&HistoryEvent]) -> Vec<HistoryEvent> {
    events.iter().copied().filter(|event| event.attributes.as_ref().is_some_and(is_input)).cloned().collect()
}

fn loser<'a>(
    draft: &Draft<'_>,
    source: RunId,
    events: &'a [&'a HistoryEvent],
    inputs: &[HistoryEvent],
) -> Result<Loser<'a>, Need> {
    let predecessors = if inputs.is_empty() { Vec::new() } else { predecessors::find(draft, source, *draft.current)? };
    let consumed = predecessors::inputs_that_took_effect(draft, source, inputs, &predecessors);
    Ok(Loser { source, intended_run: *draft.current, events, consumed })
}

fn record_outcome(draft: &mut Draft<'_>, source: RunId, event: &HistoryEvent, outcome: InputOutcome) {
    let state = &mut draft.runs.get_mut(&source).expect("reapplication removes no run").state;
    state.record_input_outcome(state.origin(event), InputResolution { outcome, into: *draft.current });
}

fn clear_pending(draft: &mut Draft<'_>, source: RunId, pending: &[PendingRange]) {
    for entry in pending {
        let batches = draft.loaded_ranges.get(&entry.range);
        let end = batches.and_then(|batches| batches.last()?.events().last());
        let survives = |next: RunId| draft.runs.get(&next).is_some_and(|run| !run.state.has_lost());
        let is_continued = matches!(end.and_then(effects::effect), Some(Effect::StartedRun(next)) if survives(next));
        let state = &mut draft.runs.get_mut(&source).expect("reapplication removes no run").state;
        let (pending, last) = (&mut state.local.pending_reapplications, entry.range.end.previous());
        match is_continued {
            true => pending.set_continued(entry.branch, last),
            false => pending.set_reapplied_through(entry.branch, last),
        }
    }
    let run = draft.runs.get_mut(&source).expect("reapplication removes no run");
    // Operators get a whole retention period to read the report.
    if let Phase::Closed(close) = &mut run.state.execution.phase
        && run.state.local.hidden.is_none_or(|why| why == Hidden::Expired)
    {
        close.delete_after = close.delete_after.max(draft.now + draft.namespace.retention);
    }
    run.changes.note_update();
}

/// Reset the current run if it is closed, the namespace's policy wants that, and the run lacks an input. Returns `false` if
/// the draft must be written first.
fn reset_if_closed(draft: &mut Draft<'_>, loser: &Loser<'_>, inputs: &[HistoryEvent]) -> Result<bool, Need> {
    let Some((current, run)) = draft.resolve(None).and_then(|current| Some((current, draft.runs.get(&current)?)))
    else {
        return Ok(true);
    };
    let policy = draft.namespace.closed_runs();
    if !run.state.execution.close().is_some_and(|close| policy.resets(close.status, draft.topology)) {
        return Ok(true);
    }
    // Do not reset a run only to terminate it, or to change a setting.
    let is_missing = |event: &HistoryEvent| {
        let is_cancel =
            matches!(event.attributes, Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)));
        (is_message(event) || is_cancel) && matches!(loser.judge(draft, event), Err(InputOutcome::WorkflowClosed))
    };
    let finish_event = run.state.workflow_task.last_completed;
    if finish_event == EventId::NONE || !inputs.iter().any(is_missing) {
        return Ok(true);
    }
    if !run.changes.batches.is_empty() || !run.changes.events.is_empty() {
        return Ok(false);
    }
    let chain = Chain::of_one_run(draft, current, finish_event, &Selection::AFTER_CONFLICT)?;
    let order = ResetParams { reason: crate::workflow::conflicts::reapplied::RESET_REASON, request_id: "" };
    // A run that cannot be reset stays closed, and its discarded inputs are reported.
    _ = reset::reset(draft, &chain, order);
    Ok(true)
}

fn is_message(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().is_some_and(event::is_message)
}
