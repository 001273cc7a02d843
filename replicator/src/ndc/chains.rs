//! Carries a loss along a chain of runs (invariant 18).
//!
//! **A closed run has lost if the current run does not descend from it, and it is linked to something that has lost.** The run
//! closed by itself and was never suppressed. But the state that it passed on is lost, so its inputs must be reapplied:
//!
//! 1. `a` continues run 1 as run 2. Run 2 processes a signal, and continues as run 3.
//! 2. `b`, which took over by force, still works on run 1, and wins.
//! 3. Run 3 is terminated. Run 2 loses with it, and the signal is reapplied to run 1.
//!
//! A loss travels forwards ([`lose_successor`], [`lose_reset`]) and backwards ([`lose_predecessors`]). Each run that is marked
//! gets its own reapplication task, which carries the loss one step further.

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
    version::{FailoverVersion, VersionHistories, VersionHistory, VersionHistoryItem},
    workflow::{
        MutableState,
        conflicts::{losses::Reach, verdict::Verdict},
        transaction::{changes::TransactionPolicy, draft::Draft, postponed::Need},
    },
};

/// Marks the run that a losing branch of `source`, or all of `source`, started.
pub(super) fn lose_successor(draft: &mut Draft<'_>, source: RunId, successor: RunId) -> Result<(), Need> {
    let Some(state) = load(draft, successor)? else { return Ok(()) };
    if draft.current.is_some() {
        return lose_unless_ancestor(draft, successor);
    }
    // A caller has deleted the winner. Nothing can be reapplied, but the report must list the inputs.
    let Some(deleted) = draft.erased.deleted_clock else { return Ok(()) };
    let is_older_than_winner = RunClock::from_state(state).version < deleted.version;
    if is_older_than_winner && !is_marked(state) {
        let winner = Suppression { run: source, version: deleted.version, time: draft.now, shared: None };
        mark_lost(draft, successor, winner);
    }
    Ok(())
}

/// Whether a run is a reset of one that has lost with its chain, made under the version of that run's last event. It then
/// belongs to the same losing side.
pub(super) fn is_reset_of_loser(draft: &Draft<'_>, state: &MutableState) -> bool {
    let Some(reset) = state.lineage.reset_that_created(state.run.run) else { return false };
    let Some(base) = draft.runs.get(&reset.base) else { return false };
    is_marked(&base.state) && base.state.last_write_version() == reset.version
}

/// Marks the reset of `source`, if the reset loses with it.
pub(super) fn lose_reset(draft: &mut Draft<'_>, source: RunId) -> Result<(), Need> {
    let state = &draft.runs[&source].state;
    if let Some(reset) = state.local.reset_run
        && is_marked(state)
        && load(draft, reset)?.is_some_and(|reset| is_reset_of_loser(draft, reset))
    {
        lose_successor(draft, source, reset)?;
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
    let version = FailoverVersion(event.version);
    let has_expired = draft.absent.contains(&successor)
        && draft.topology.is_mine(version)
        && Timestamp::from(event.event_time?) + draft.namespace.retention <= draft.now;
    if !has_expired {
        return None;
    }
    let state = &draft.runs[&source].state;
    let winner = state.local.verdict.suppression().map_or(state.last_write_version(), |winner| winner.version);
    let start = |version| VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version });
    Some((successor, ExpiredBranch::between(&start(winner), &start(version))?))
}

/// Marks the runs that led to `source`, if `source` has lost. Returns the oldest of them whose inputs are still pending,
/// because those inputs come before the inputs of `source`.
pub(super) fn lose_predecessors(draft: &mut Draft<'_>, source: RunId) -> Result<Option<RunId>, Need> {
    let mut loser = bypassed_successor(draft, source)?.unwrap_or(source);
    let mut oldest_unsettled = None;
    let mut may_chain_lead_to_erased_run = may_lead_to_erased_run(draft, &draft.runs[&source].state);
    for _ in 0..MAX_PREDECESSORS {
        let Some(link) = Link::before_loser(&draft.runs[&loser].state) else { break };
        let Some(predecessor) = load(draft, link.predecessor)? else { break };
        may_chain_lead_to_erased_run |= may_lead_to_erased_run(draft, predecessor);

        let has_started_loser = predecessor.execution.close().is_some_and(|close| close.next_run == Some(link.started));
        let is_judged = predecessor.local.verdict.suppression().is_some();
        let may_winner_have_seen = may_chain_lead_to_erased_run && may_erased_run_follow(draft, predecessor);
        if has_started_loser && !is_judged && !may_winner_have_seen {
            lose_unless_ancestor(draft, link.predecessor)?;
            lose_current_branch(draft, link.predecessor)?;
        }

        let run = draft.runs.get_mut(&link.predecessor).expect("it was just loaded");
        if run.state.local.pending_reapplications.lose_continued(&run.state.histories, link.version) {
            run.note_bookkeeping();
        }
        if run.state.has_pending_reapplications() {
            oldest_unsettled = Some(link.predecessor);
        }
        loser = link.predecessor;
    }
    Ok(oldest_unsettled)
}

/// The step of a chain in which one run continued as another.
struct Link {
    predecessor: RunId,
    /// The run that the predecessor's close names. A reset of that run has another id.
    started: RunId,
    /// The version of both the close and the start.
    version: FailoverVersion,
}

impl Link {
    /// The link that led to a run, if the run's loss can travel along it. That needs a run that has lost from its first event
    /// on. A reset stops the loss, because the reset's base may have ended long before the conflict.
    fn before_loser(state: &MutableState) -> Option<Self> {
        let id = state.run.run;
        let has_lost_entirely =
            state.has_lost() && state.local.verdict.suppression().is_none_or(|winner| winner.shared.is_none());
        let is_reset = state.lineage.reset_that_created(id).is_some();
        if !has_lost_entirely || is_reset {
            return None;
        }
        let start = &state.execution.start;
        Some(Self {
            predecessor: RunId::parse(&start.attributes.continued_execution_run_id).ok()?,
            started: state.lineage.original_run(id, EventId::FIRST),
            version: start.version,
        })
    }
}

/// Whether the workflow has an erased run that may have come after this run. The winning side may then have processed this
/// run's inputs, although the winner does not descend from it:
///
/// 1. Both clusters have run 1, which processed a signal and continued as run 2.
/// 2. In `b`, a caller deletes run 2 and starts run 3. The partitioned `a` still writes to run 2.
/// 3. Run 2 returns to `b`, and loses. The signal of run 1 must not be reapplied to run 3.
fn may_erased_run_follow(draft: &Draft<'_>, state: &MutableState) -> bool {
    let has_erased_run = draft.erased.highest_version.is_some();
    let was_deleted_earlier = draft.erased.deleted_clock.is_some_and(|deleted| deleted < RunClock::at_start(state));
    has_erased_run && !was_deleted_earlier
}

/// Whether an erased run may be this run, or may have continued it. A cluster that had continued the run would have left
/// another branch or a reset here, unless those expired before they arrived.
fn may_lead_to_erased_run(draft: &Draft<'_>, state: &MutableState) -> bool {
    let was_deleted = draft.erased.deleted_run == Some(state.run.run);
    let was_continued_elsewhere = state.has_had_conflict() || state.local.reset_run.is_some();
    was_deleted || was_continued_elsewhere || draft.erased.has_expired_run
}

/// Lets the loss of a run's successor travel backwards once more, after a branch of the run has arrived late:
///
/// 1. `a` continues run 1 as run 2, and `c` passes run 2 on to `b` before the close of run 1 arrives there.
/// 2. Run 2 loses in `b`, and is settled. Run 1 does not name run 2 yet, so the loss stops.
/// 3. The close arrives. The last batch of run 2 becomes pending again, and its task carries the loss to that close.
pub(crate) fn revisit_lost_successor(draft: &mut Draft<'_>, id: RunId) {
    let Some(state) = draft.runs.get(&id).map(|run| &run.state) else { return };
    let successor = state.execution.close().and_then(|close| close.next_run);
    if !has_several_branches(state) {
        return;
    }
    let Some(successor) = successor.and_then(|id| draft.runs.get_mut(&id)) else { return };
    let is_settled_loser = successor.state.has_lost() && !successor.state.has_pending_reapplications();
    if is_settled_loser && let Some(close) = successor.state.execution.close() {
        let branch = successor.state.histories.current_index();
        successor.state.local.pending_reapplications.set_reapplied_through(branch, close.batch.previous());
        successor.changes.note_bookkeeping(TransactionPolicy::Passive);
    }
}

/// The run that the current branch of `source` started, if that run has lost and the winner may descend from another branch
/// of `source`. If that other branch arrived late, the loss has not travelled to `source` yet.
fn bypassed_successor(draft: &Draft<'_>, source: RunId) -> Result<Option<RunId>, Need> {
    let state = &draft.runs[&source].state;
    let Some(successor) = state.execution.close().and_then(|close| close.next_run) else { return Ok(None) };
    let may_winner_descend_from_other_branch =
        has_several_branches(state) && current(draft).is_some_and(|winner| winner.is_same_chain(state));
    if state.has_lost() || !may_winner_descend_from_other_branch {
        return Ok(None);
    }
    let has_lost = load(draft, successor)?.is_some_and(|it| it.has_lost());
    Ok(has_lost.then_some(successor))
}

/// Clears the mark of a run whose chain has won after all.
pub(super) fn restore_ancestor(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let Some(state) = draft.runs.get(&id).map(|run| &run.state) else { return Ok(()) };
    let has_closed_by_itself = state.execution.close().is_some_and(|close| !close.lost);
    if is_marked(state) && has_closed_by_itself && is_ancestor_of_current(draft, state)? == Some(true) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.state.local.verdict = Verdict::NotLost;
        run.note_bookkeeping();
    }
    Ok(())
}

/// Marks a loaded run as lost, if the current run certainly does not descend from it.
fn lose_unless_ancestor(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let Some(winner) = current(draft) else { return Ok(()) };
    let state = &draft.runs[&id].state;
    if is_marked(state)
        || is_ancestor_of_current(draft, state)? != Some(false)
        || planted(Defect::RunOutlivesLosingBranch)
    {
        return Ok(());
    }
    // The winner may be a run that both sides had, and that was started under an older version.
    let has_won_by_its_start = state.start_clock() < winner.start_clock();
    let clock = if has_won_by_its_start { RunClock::at_start(winner) } else { RunClock::from_state(winner) };
    let winner = Suppression { run: winner.run.run, version: clock.version, time: draft.now, shared: None };
    mark_lost(draft, id, winner);
    Ok(())
}

fn mark_lost(draft: &mut Draft<'_>, id: RunId, winner: Suppression) {
    let run = draft.runs.get_mut(&id).expect("the run is loaded");
    run.state.record_loss(winner, Reach::Chain);
    run.note_bookkeeping();
}

/// Marks the current branch of a run as lost from its fork on, if the current run descends from another branch. The current
/// branch has the higher version, but the run that it started has lost:
///
/// 1. `a` continues run 1 as run 2. `b` takes over by force, and continues run 1 as run 3.
/// 2. `a` takes over again before it has run 3, and writes to run 2. So run 2 wins.
/// 3. In run 1 the branch of `b` stays current, but its inputs must be reapplied to run 2.
fn lose_current_branch(draft: &mut Draft<'_>, id: RunId) -> Result<(), Need> {
    let Some(winner) = current(draft) else { return Ok(()) };
    let state = &draft.runs[&id].state;
    let Some(fork) = earliest_fork(&state.histories) else { return Ok(()) };
    let has_lost = is_ancestor_of_current(draft, state)? == Some(true)
        && !may_reset_have_seen(draft, state, fork.event_id.next())?;
    if !has_lost || planted(Defect::RunOutlivesLosingBranch) {
        return Ok(());
    }
    let winner =
        Suppression { run: winner.run.run, version: winner.last_write_version(), time: draft.now, shared: Some(fork) };
    let run = draft.runs.get_mut(&id).expect("it was just read");
    run.state.lose_to(winner);
    run.state.local.pending_reapplications.set_reapplied_through(run.state.histories.current_index(), fork.event_id);
    run.note_bookkeeping();
    Ok(())
}

/// The last event that the current branch shares with every other branch. It is not known which branch the winner descends
/// from. The earliest fork is safe, because the winner skips the inputs that it has.
fn earliest_fork(histories: &VersionHistories) -> Option<VersionHistoryItem> {
    let others = histories.all().iter().enumerate().filter(|(index, _)| *index != histories.current_index());
    let forks = others.filter_map(|(_, other)| other.versions.lowest_common_ancestor(&histories.current().versions));
    forks.min_by_key(|fork| fork.event_id)
}

/// Whether a reset of the run may have seen this event of its current branch, and so has reapplied or excluded its inputs.
fn may_reset_have_seen(draft: &Draft<'_>, state: &MutableState, event: EventId) -> Result<bool, Need> {
    let Some(id) = state.local.reset_run else { return Ok(false) };
    let Some(reset) = load(draft, id)? else { return Ok(true) };
    let has_lower_version = Some(reset.start_clock().0) < state.histories.current().versions.version_of(event);
    // A reset reads the branch that is current in its cluster. Only the cluster that made it knows which branch that was, and
    // both times are from that cluster's clock. Any other cluster assumes that the reset has seen the event.
    let was_made_here_on_other_branch = reset
        .lineage
        .reset_that_created(id)
        .is_some_and(|it| draft.topology.is_mine(it.version) && Some(it.time) < state.local.conflict_resolved_at);
    let survives = *draft.current == Some(id) || is_ancestor_of_current(draft, reset)? == Some(true);
    let has_certainly_missed_event = survives && (has_lower_version || was_made_here_on_other_branch);
    Ok(!has_certainly_missed_event)
}

/// Whether the run is known to have lost with its chain.
fn is_marked(state: &MutableState) -> bool {
    state.local.verdict.is_lost_with_chain()
}

fn has_several_branches(state: &MutableState) -> bool {
    1 < state.histories.all().len()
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
    draft.current_run().map(|run| &run.state)
}

/// The run, or `None` if this cluster does not have it.
fn load<'a>(draft: &'a Draft<'_>, id: RunId) -> Result<Option<&'a MutableState>, Need> {
    match draft.runs.get(&id) {
        None if !draft.absent.contains(&id) => Err(Need::Run(id)),
        run => Ok(run.map(|run| &run.state)),
    }
}
