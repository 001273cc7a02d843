//! A run loses with its chain: with the branch that started it, and with the run that it started.
//!
//! A run that closed by itself is not suppressed, but the state that it passed on is lost, and so are its inputs. Each run
//! that is marked here gets its own reapplication task, which carries the loss one step further.

use super::{
    RunClock,
    effects::{Effect, effect},
    predecessors::MAX_PREDECESSORS,
};
use crate::{
    defects::{Defect, planted},
    divergence::Suppression,
    history::event::HistoryEvent,
    ids::{EventId, RunId},
    task::ExpiredBranch,
    time::Timestamp,
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::{
        MutableState,
        transaction::draft::{Draft, Need},
    },
};

/// Mark the run that a losing branch of `source`, or all of `source`, started.
pub(super) fn lose_successor(draft: &mut Draft<'_>, source: RunId, successor: RunId) -> Result<(), Need> {
    let Some(state) = load(draft, successor)? else { return Ok(()) };
    if draft.current.is_some() {
        return lose(draft, successor);
    }
    // A caller has deleted the winner. Nothing can be reapplied, but the report must list the inputs.
    let deleted = draft.deleted_clock.filter(|deleted| RunClock::from_state(state).version < deleted.version);
    if let Some(deleted) = deleted.filter(|_| !state.local.pending_reapplications.lost_with_chain) {
        let winner = Suppression { run: source, version: deleted.version, time: draft.now, shared: None };
        mark_lost(draft, successor, winner);
    }
    Ok(())
}

/// Whether a run is a reset of one that has lost with its chain, made under the version of that run's last event. It then
/// belongs to the same losing side.
pub(super) fn is_reset_of_loser(draft: &Draft<'_>, state: &MutableState) -> bool {
    let Some(reset) = state.lineage.reset_that_created(state.run.run) else { return false };
    draft.runs.get(&reset.base).is_some_and(|base| {
        base.state.local.pending_reapplications.lost_with_chain && base.state.last_write_version() == reset.version
    })
}

/// Mark the reset of `source`, if it loses with it.
pub(super) fn lose_reset(draft: &mut Draft<'_>, source: RunId) -> Result<(), Need> {
    let local = &draft.runs[&source].state.local;
    let Some(id) = local.reset_run.filter(|_| local.pending_reapplications.lost_with_chain) else { return Ok(()) };
    if load(draft, id)?.is_some_and(|reset| is_reset_of_loser(draft, reset)) {
        lose_successor(draft, source, id)?;
    }
    Ok(())
}

/// The conflict that stays unresolved if a losing event of `source` started a run here, which retention has removed since.
pub(super) fn expired_successor(
    draft: &Draft<'_>,
    source: RunId,
    event: &HistoryEvent,
) -> Option<(RunId, ExpiredBranch)> {
    let Some(Effect::StartedRun(successor)) = effect(event) else { return None };
    let (state, version) = (&draft.runs[&source].state, FailoverVersion(event.version));
    let has_expired = draft.absent.contains(&successor)
        && draft.topology.is_mine(version)
        && Timestamp::from(event.event_time?) + draft.namespace.retention <= draft.now;
    let winner = state.local.suppressed_by.map_or(state.last_write_version(), |winner| winner.version);
    let start = |version| VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version });
    Some((successor, ExpiredBranch::between(&start(winner), &start(version)).filter(|_| has_expired)?))
}

/// Mark the runs that led to `source`, if it has lost. Returns the oldest of them whose inputs are still pending, and
/// come before those of `source`.
pub(super) fn lose_predecessors(draft: &mut Draft<'_>, source: RunId) -> Result<Option<RunId>, Need> {
    let (mut later, mut oldest) = (bypassed_successor(draft, source)?.unwrap_or(source), None);
    let mut is_chain_unaffected = is_unaffected_by_removal(draft, &draft.runs[&source].state);
    for _ in 0..MAX_PREDECESSORS {
        let state = &draft.runs[&later].state;
        // A reset may target a chain that ended long before the conflict.
        let has_lost = state.local.pending_reapplications.run_lost
            && state.local.suppressed_by.is_none_or(|winner| winner.shared.is_none());
        if !has_lost || state.lineage.reset_that_created(later).is_some() {
            break;
        }
        let Ok(before) = RunId::parse(&state.execution.start.attributes.continued_execution_run_id) else { break };
        let (started, version) = (state.lineage.original_run(later, EventId::FIRST), state.execution.start.version);
        let Some(state) = load(draft, before)? else { break };
        // The winning side may have known the chain, and have closed or deleted it before it started another.
        let is_removal_older = draft.deleted_clock.is_some_and(|deleted| deleted < RunClock::at_start(state));
        is_chain_unaffected &= is_unaffected_by_removal(draft, state);
        let was_removed = draft.tombstoned_version.is_some() && !is_removal_older && !is_chain_unaffected
            || state.local.suppressed_by.is_some();
        if state.execution.close().is_some_and(|close| close.next_run == Some(started)) && !was_removed {
            lose(draft, before)?;
            lose_current_branch(draft, before)?;
        }
        let run = draft.runs.get_mut(&before).expect("it was just loaded");
        if run.state.local.pending_reapplications.lose_continued(&run.state.histories, version) {
            run.note_bookkeeping();
        }
        let state = &run.state;
        if state.local.pending_reapplications.has_pending(&state.histories) {
            oldest = Some(before);
        }
        later = before;
    }
    Ok(oldest)
}

/// A third cluster may deliver a run before the branch that started it. If that run has lost and is settled, its last
/// batch becomes pending again, so that its task carries the loss back to the branch.
pub(crate) fn revisit_lost_successor(draft: &mut Draft<'_>, id: RunId) {
    let forked = draft.runs.get(&id).map(|run| &run.state).filter(|state| state.histories.all().len() > 1);
    let successor = forked.and_then(|state| state.execution.close()?.next_run);
    let Some(run) = successor.and_then(|id| draft.runs.get_mut(&id)) else { return };
    let (pending, histories) = (&mut run.state.local.pending_reapplications, &run.state.histories);
    if let Some(close) = run.state.execution.close().filter(|_| pending.run_lost && !pending.has_pending(histories)) {
        pending.set_reapplied_through(histories.current_index(), close.batch.previous());
        run.changes.passive |= !run.changes.is_touched();
        run.note_bookkeeping();
    }
}

/// The run that the current branch of `source` started, if it has lost and the winner may descend from another branch.
/// If that other branch arrived late, the loss has not been propagated to `source` yet.
fn bypassed_successor(draft: &Draft<'_>, source: RunId) -> Result<Option<RunId>, Need> {
    let state = &draft.runs[&source].state;
    let may_be_bypassed = !state.local.pending_reapplications.run_lost
        && state.histories.all().len() > 1
        && current(draft).is_some_and(|winner| winner.is_same_chain(state));
    match state.execution.close().and_then(|close| close.next_run).filter(|_| may_be_bypassed) {
        Some(successor) => {
            Ok(load(draft, successor)?.filter(|it| it.local.pending_reapplications.run_lost).map(|_| successor))
        }
        None => Ok(None),
    }
}

/// Whether the workflow's removed runs have nothing to do with this one. A cluster that had continued this run would have
/// left another branch or a reset, unless they expired before they arrived.
fn is_unaffected_by_removal(draft: &Draft<'_>, state: &MutableState) -> bool {
    !draft.has_expired_tombstone
        && draft.deleted_run != Some(state.run.run)
        && !state.has_had_conflict()
        && state.local.reset_run.is_none()
}

/// Clear the mark of a run whose chain has won after all.
pub(super) fn restore_ancestor(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let Some(state) = draft.runs.get(&id).map(|run| &run.state) else { return Ok(()) };
    let is_marked = state.local.pending_reapplications.lost_with_chain && !state.is_open();
    let was_terminated = state.execution.close().is_some_and(|close| close.lost);
    if is_marked && !was_terminated && is_ancestor_of_current(draft, state)? == Some(true) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.state.set_lost(false);
        run.state.local.suppressed_by = None;
        run.note_bookkeeping();
    }
    Ok(())
}

/// Mark a loaded run as lost, if the current run certainly does not descend from it.
fn lose(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let (Some(winner), state) = (current(draft), &draft.runs[&id].state) else { return Ok(()) };
    let is_marked = state.local.pending_reapplications.lost_with_chain;
    if is_marked || is_ancestor_of_current(draft, state)? != Some(false) || planted(Defect::RunOutlivesLosingBranch) {
        return Ok(());
    }
    // The winner may be a run that both sides had, and that was started under an older version.
    let version = if state.start_clock() < winner.start_clock() {
        RunClock::at_start(winner)
    } else {
        RunClock::from_state(winner)
    }
    .version;
    let winner = Suppression { run: winner.run.run, version, time: draft.now, shared: None };
    mark_lost(draft, id, winner);
    Ok(())
}

fn mark_lost(draft: &mut Draft<'_>, id: RunId, winner: Suppression) {
    let run = draft.runs.get_mut(&id).expect("the run is loaded");
    if !run.state.local.pending_reapplications.run_lost {
        run.state.set_lost(true);
        run.state.local.suppressed_by = Some(winner);
    }
    run.state.local.pending_reapplications.lost_with_chain = true;
    run.note_bookkeeping();
}

/// A run's current branch started a run that has lost. If the current run descends from another of its branches, the
/// current branch has lost from the fork on, although it has the higher version.
fn lose_current_branch(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let (Some(winner), state) = (current(draft), &draft.runs[&id].state) else { return Ok(()) };
    let (histories, own) = (&state.histories, state.histories.current_index());
    let others = histories.all().iter().enumerate().filter(|(index, _)| *index != own);
    let forks = others.filter_map(|(_, other)| other.versions.lowest_common_ancestor(&histories.current().versions));
    // If it is not known which branch survives, the winner skips the inputs that it has.
    let Some(fork) = forks.min_by_key(|fork| fork.event_id) else { return Ok(()) };
    if is_ancestor_of_current(draft, state)? != Some(true)
        || may_reset_have_seen(draft, state, fork.event_id.next())?
        || planted(Defect::RunOutlivesLosingBranch)
    {
        return Ok(());
    }
    let winner =
        Suppression { run: winner.run.run, version: winner.last_write_version(), time: draft.now, shared: Some(fork) };
    let run = draft.runs.get_mut(&id).expect("it was just read");
    run.state.set_lost(true);
    run.state.local.pending_reapplications.set_reapplied_through(own, fork.event_id);
    run.state.local.suppressed_by = Some(winner);
    run.note_bookkeeping();
    Ok(())
}

/// Whether a reset of the run may have seen this event of its current branch, and so has reapplied or excluded its inputs.
/// The surviving reset has not if it was made under a lower version, or here while another branch was current.
fn may_reset_have_seen(draft: &Draft<'_>, state: &MutableState, event: EventId) -> Result<bool, Need> {
    let Some(id) = state.local.reset_run else { return Ok(false) };
    let Some(reset) = load(draft, id)? else { return Ok(true) };
    let own = reset.lineage.reset_that_created(id).filter(|it| draft.topology.is_mine(it.version));
    let is_earlier = Some(reset.start_clock().0) < state.histories.current().versions.version_of(event)
        || own.is_some_and(|it| Some(it.time) < state.local.conflict_resolved_at);
    let survives = *draft.current == Some(id) || is_ancestor_of_current(draft, reset)? == Some(true);
    Ok(!(is_earlier && survives))
}

/// Whether the current run descends from `state`; `None` if that is not known. Runs that an earlier release wrote or
/// received have no chain record, so their predecessors are asked.
fn is_ancestor_of_current(draft: &Draft<'_>, state: &MutableState) -> Result<Option<bool>, Need> {
    let mut descendant = current(draft);
    for _ in 0..MAX_PREDECESSORS {
        let Some(run) = descendant else { break };
        if let Some(answer) = run.descends_from(state) {
            return Ok(Some(answer));
        }
        let Ok(before) = RunId::parse(&run.execution.start.attributes.continued_execution_run_id) else { break };
        descendant = load(draft, before)?;
    }
    Ok(None)
}

fn current<'a>(draft: &'a Draft<'_>) -> Option<&'a MutableState> {
    draft.current.and_then(|current| draft.runs.get(&current)).map(|run| &run.state)
}

/// The run, or `None` if this cluster does not have it.
fn load<'a>(draft: &'a Draft<'_>, id: RunId) -> Result<Option<&'a MutableState>, Need> {
    match draft.runs.get(&id) {
        None if !draft.absent.contains(&id) => Err(Need::Run(id)),
        run => Ok(run.map(|run| &run.state)),
    }
}
