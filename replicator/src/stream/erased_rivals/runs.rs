//! Changes the stored runs of a workflow in favour of a run that is erased, or of its successor.

use crate::{
    divergence::Suppression,
    ids::RunId,
    ndc::{
        RunClock, placement, policy,
        policy::{Placement, RunUpdate},
        suppression,
    },
    task::Removal,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{
        conflicts::{reapplied, verdict::Verdict},
        transaction::draft::Draft,
    },
};

/// Terminates an open run that another cluster has closed and erased. Its events after `shared` never reached that cluster.
pub(super) fn terminate_closed_remotely(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: &Removal,
    shared: Option<VersionHistoryItem>,
) {
    let is_active = draft.require_active_for(id).is_ok();
    let is_continued = removal.successor.is_some_and(|successor| is_continued_by(draft, id, successor));
    let remote_close = Suppression { run: id, version: removal.last().version, time: draft.now, shared };
    let mut transition = draft.transition(id).expect("the run is loaded");
    if !is_active {
        transition.version = transition.run.state.last_write_version();
    }
    let reason = if is_continued { reapplied::CONTINUED_REMOTELY_REASON } else { reapplied::CLOSED_REMOTELY_REASON };
    suppression::terminate(&mut transition, reason);
    let verdict = &mut transition.run.state.local.verdict;
    *verdict = verdict.suppressed_by(remote_close);
}

/// Whether `successor` will report the close of the run's chain to all that wait for it.
fn is_continued_by(draft: &Draft<'_>, id: RunId, successor: RunId) -> bool {
    let Some(successor) = draft.runs.get(&successor).map(|run| &run.state) else { return false };
    let state = &draft.runs[&id].state;
    let has_lost = successor.execution.close().is_some_and(|close| close.lost);
    let has_all_callbacks = state.callbacks.waiting().iter().all(|callback| successor.callbacks.has(None, callback));
    // Temporal would report the run's termination nevertheless.
    let do_peers_stay_silent = !draft.is_shared_with_temporal();
    successor.is_same_chain(state) && !has_lost && has_all_callbacks && do_peers_stay_silent
}

/// Stops the current run if this cluster wrote it, and the erased run `winner` would have suppressed it. Returns whether the
/// current run has lost. See the test `a_run_that_lost_to_one_that_was_removed_is_ended_when_its_cluster_is_back`.
pub(super) fn stop_superseded(draft: &mut Draft<'_>, winner: RunId, version: FailoverVersion) -> bool {
    let Some(state) = draft.current_run().map(|run| &run.state) else { return false };
    let loser = state.run.run;
    if loser == winner || !state.is_open() || !suppression::is_own_and_older(draft, state, version) {
        return false;
    }
    if suppression::must_terminate_here(draft, state, version) {
        suppression::terminate_loser(draft, loser);
    } else {
        // A lost store wrote the run, and this store may not write under that version.
        *draft.current = None;
        suppression::make_zombie(draft.runs.get_mut(&loser).expect("it was just read"));
    }
    let state = &mut draft.runs.get_mut(&loser).expect("it was just read").state;
    state.lose_to(Suppression { run: winner, version, time: draft.now, shared: None });
    true
}

/// Records that the current run, which is closed, was closed differently in another cluster, where `successor` followed it.
/// The successor becomes current at once if it is here, otherwise when it arrives. Returns whether anything changed.
pub(super) fn supersede_by_successor(
    draft: &mut Draft<'_>,
    id: RunId,
    successor: RunId,
    version: FailoverVersion,
    shared: Option<VersionHistoryItem>,
) -> bool {
    if *draft.current != Some(id) {
        return false;
    }
    let run = draft.runs.get_mut(&id).expect("the current run is loaded");
    let is_news = run.state.local.verdict == Verdict::NotLost;
    if is_news {
        run.state.local.verdict = Verdict::Superseded(Suppression { run: id, version, time: draft.now, shared });
        run.changes.note_replicated();
    }
    let is_promoted = placement::promote_zombie(draft, successor);
    is_news || is_promoted
}

/// Makes `successor` current in place of an open run that is about to be removed. Returns whether it became current.
pub(super) fn yield_to_successor(draft: &mut Draft<'_>, id: RunId, successor: RunId) -> bool {
    let has_successor_lost_here = draft.runs.get(&successor).is_some_and(|run| run.state.execution.is_zombie());
    if *draft.current != Some(id) || !has_successor_lost_here {
        return false;
    }
    suppression::make_zombie(draft.runs.get_mut(&id).expect("the current run is loaded"));
    placement::promote_zombie(draft, successor)
}

/// Makes `successor` current if the current run was closed differently in another cluster. The successor followed that
/// run, though not directly. Returns whether it became current.
pub(super) fn promote_successor(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(run) = draft.runs.get(&successor) else { return false };
    let clock = RunClock::from_state(&run.state);
    let placement = policy::place(RunUpdate::Successor, clock, placement::describe_current(draft, successor));
    placement == Placement::BecomesCurrent && placement::promote_zombie(draft, successor)
}

/// Makes a zombie current if it has turned out to continue the run to which it lost. Returns whether it became current.
/// `removal_of` looks up the tombstone of a run. For example:
///
/// 1. `a` closes run 1, continues the chain to run 3, and erases run 1. Meanwhile `b` has a newer, open copy of run 1.
/// 2. Run 3 arrives in `b` and loses to that copy. Then the removal of run 1 arrives, and `b` has no current run.
/// 3. Run 3 was started under the version that closed run 1 in `a`. So run 3 comes after run 1, and must continue.
pub(crate) fn promote_continuation<'a>(
    draft: &mut Draft<'_>,
    id: RunId,
    removal_of: impl Fn(RunId) -> Option<&'a Removal>,
) -> bool {
    let Some(run) = draft.runs.get(&id) else { return false };
    if draft.current.is_some() || run.changes.is_touched() {
        return false;
    }
    let Some(winner) = run.state.local.verdict.suppression().and_then(|winner| removal_of(winner.run)) else {
        return false;
    };
    let was_winner_followed = winner.is_expired && winner.successor.is_some();
    let is_started_by_same_writer = winner.last().version == RunClock::at_start(&run.state).version;
    was_winner_followed && is_started_by_same_writer && placement::promote_zombie(draft, id)
}
