//! Decides whether a run that is not current has lost.
//!
//! The inputs of a run that has lost are reapplied to the current run (invariant 18). The inputs of a run that merely came
//! earlier have taken effect, and reapplying them would deliver them twice. A zombie may be either kind, because its close
//! may still be in flight. **So a run counts as lost only if it certainly did not precede the current run.**

use super::{RunClock, chains};
use crate::{
    defects::{Defect, planted},
    divergence::Suppression,
    ids::RunId,
    time::Timestamp,
    workflow::{
        MutableState,
        chains::record::StartClock,
        conflicts::{losses::Reach, verdict::Verdict},
        state::execution::Phase,
        transaction::{
            changes::TransactionPolicy,
            draft::{Draft, Run},
        },
    },
};

/// What the comparison of one run with the current run shows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Comparison {
    /// The run may have preceded the current run.
    MayPrecede,
    /// Its chain ran to its end, but this cluster started the current run without knowing that chain. The inputs have taken
    /// effect, and the conflict report lists the run.
    Concurrent,
    /// It has lost to the current run.
    Lost(Reach),
}

/// Judges a run against the current run, and records the verdict in both runs.
pub(super) fn judge_and_record(draft: &mut Draft<'_>, id: RunId) {
    let (Some(run), Some(current)) = (draft.runs.get(&id), draft.current_run()) else { return };
    if *draft.current == Some(id) {
        return;
    }
    let comparison = compare(draft, run, &current.state);
    let suppression = suppression_by(&current.state, &run.state, draft.now);
    let is_replacement = !run.state.is_same_chain(&current.state) || run.state.lineage.reset_that_created(id).is_some();
    let started = run.state.start_clock();

    record(draft.runs.get_mut(&id).expect("it was just read"), comparison, suppression);
    if matches!(comparison, Comparison::Lost(_)) && is_replacement {
        note_losing_replacement(draft.runs.get_mut(&suppression.run).expect("it was just read"), started);
    }
}

fn compare(draft: &Draft<'_>, run: &Run, current: &MutableState) -> Comparison {
    let state = &run.state;
    match &state.execution.phase {
        Phase::Running => Comparison::MayPrecede,
        _ if has_chain_lost(draft, state, current) => Comparison::Lost(Reach::Chain),
        Phase::Zombie if started_after(state, current) || is_unknown_to_start(draft, state, current) => {
            Comparison::Lost(Reach::Run)
        }
        Phase::Closed(close) if close.lost => Comparison::Lost(Reach::Run),
        Phase::Closed(close) if close.next_run.is_none() && is_concurrent(draft, run, current) => {
            Comparison::Concurrent
        }
        Phase::Zombie | Phase::Closed(_) => Comparison::MayPrecede,
    }
}

/// A chain has lost if the current run certainly does not descend from it, and something shows that the two were rivals.
/// Without such evidence, the chain may simply be an earlier execution of the workflow ID.
fn has_chain_lost(draft: &Draft<'_>, state: &MutableState, current: &MutableState) -> bool {
    let is_marked = state.local.verdict.is_lost_with_chain();
    let has_closed_by_itself = state.execution.close().is_some_and(|close| !close.lost);
    let ran_beside_current = has_closed_by_itself && started_after(state, current);
    let were_rivals = is_marked
        || ran_beside_current
        || current.has_missed(state)
        || is_repeated_start(state, current)
        || chains::is_reset_of_loser(draft, state);
    were_rivals && current.descends_from(state) == Some(false) && !planted(Defect::RunOutlivesLosingBranch)
}

/// A run that started after the current run cannot have preceded it.
fn started_after(state: &MutableState, current: &MutableState) -> bool {
    RunClock::at_start(current) < RunClock::at_start(state)
}

/// Whether this cluster started the current run, and the other run is of an earlier version. Had the other run's close been
/// here by then, that run would not have to be judged now.
fn is_unknown_to_start(draft: &Draft<'_>, state: &MutableState, current: &MutableState) -> bool {
    let started_under = RunClock::at_start(current).version;
    draft.topology.is_mine(started_under) && RunClock::at_start(state).version < started_under
}

/// Whether a chain's last run arrived, or closed, only after this cluster had started the current run. For example:
///
/// 1. `a` starts run 1 and completes it, but cannot replicate it.
/// 2. `b` takes over by force, and a caller starts run 2 there.
/// 3. Run 1 arrives in `b`. Both runs have executed.
fn is_concurrent(draft: &Draft<'_>, run: &Run, current: &MutableState) -> bool {
    let has_arrived_late = run.changes.is_created() || run.state.has_lost();
    // A restored cluster gets runs back that it knew very well.
    let is_late_because_of_restore = draft.is_recovering();
    is_unknown_to_start(draft, &run.state, current)
        && has_arrived_late
        && !is_late_because_of_restore
        && current.descends_from(&run.state) != Some(true)
}

/// Whether one request started both chains, under different versions. That happens when both clusters fire a schedule for
/// the same time.
pub(crate) fn is_repeated_start(one: &MutableState, other: &MutableState) -> bool {
    let first = &one.execution.start;
    let second = &other.execution.start;
    let is_same_request = !first.request_id.is_empty() && first.request_id == second.request_id;
    is_same_request && first.first_run != second.first_run && first.version != second.version
}

/// The winner may be a run that both sides had, and that was started under an older version. It has then won by its last event.
fn suppression_by(winner: &MutableState, loser: &MutableState, now: Timestamp) -> Suppression {
    let version =
        if started_after(loser, winner) { winner.last_write_version() } else { RunClock::at_start(winner).version };
    Suppression { run: winner.run.run, version, time: now, shared: None }
}

fn record(run: &mut Run, comparison: Comparison, suppression: Suppression) {
    let before = run.state.local.verdict;
    match comparison {
        Comparison::MayPrecede if before.is_lost() => run.state.local.verdict = Verdict::NotLost,
        Comparison::MayPrecede => {}
        Comparison::Concurrent => run.state.local.verdict = Verdict::Superseded(suppression),
        Comparison::Lost(reach) => run.state.record_loss(suppression, reach),
    }
    let after = run.state.local.verdict;
    if before.is_lost() != after.is_lost() || before.is_lost_with_chain() != after.is_lost_with_chain() {
        run.changes.note_update();
    }
}

/// Records in the winner that a run which was meant to replace it has lost. A closed winner needs that too: it may be reset.
fn note_losing_replacement(winner: &mut Run, started: StartClock) {
    if winner.state.local.newest_loser < Some(started) {
        winner.state.local.newest_loser = Some(started);
        winner.changes.note_bookkeeping(TransactionPolicy::Passive);
    }
}

/// Whether the run ends with the termination that a cluster writes for a loser.
pub(super) fn was_terminated_as_loser(state: &MutableState) -> bool {
    state.execution.close().is_some_and(|close| close.lost)
}

/// Marks a run that was terminated as a loser, if a caller has deleted the winner. Nothing can be reapplied, but the report
/// must list the run's inputs.
pub(super) fn record_loss_to_deleted_run(draft: &mut Draft<'_>, id: RunId) {
    let (Some(winner), Some(clock)) = (draft.erased.deleted_run, draft.erased.deleted_clock) else { return };
    let has_stored_rival = draft.current.is_some_and(|current| current != id);
    if has_stored_rival || winner == id {
        return;
    }
    let Some(run) = draft.runs.get_mut(&id) else { return };
    let has_lost = was_terminated_as_loser(&run.state) && run.state.last_write_version() < clock.version;
    if has_lost && run.state.local.verdict == Verdict::NotLost {
        run.state.lose_to(Suppression { run: winner, version: clock.version, time: draft.now, shared: None });
        run.changes.note_update();
    }
}
