//! Maintains the workflow's current run within a draft.
//!
//! **The run with the highest clock is current, and no other run is running** (invariants 5 and 17). [`policy::place`] makes
//! that decision. This module collects the facts for the decision, and carries it out.

use alloc::boxed::Box;

use super::{
    RunClock, losers, policy,
    policy::{CurrentRun, Placement, RunUpdate},
    suppression,
};
use crate::{
    ids::RunId,
    version::Topology,
    workflow::{
        MutableState,
        conflicts::verdict::Verdict,
        state::execution::Phase,
        transaction::{
            changes::{CloseStep, TransactionPolicy},
            draft::{Draft, Run},
        },
    },
};

/// Adds a run that is new to this cluster, and decides whether it becomes current.
pub fn create(draft: &mut Draft<'_>, id: RunId, run: Run) {
    let placement = place_as_new(draft, id, &run.state);
    assert_ne!(placement, Placement::StaysCurrent, "a new run is not the current one");
    let earlier = draft.runs.insert(id, Box::new(run));
    debug_assert!(earlier.is_none(), "run {id} is created twice");
    carry_out(draft, id, placement);
}

/// Decides whether a run is current after its current branch was extended.
pub fn on_extended(draft: &mut Draft<'_>, id: RunId) {
    carry_out(draft, id, place_updated(draft, id));
}

/// Decides whether a run is current after another of its branches became current.
pub fn on_branch_switched(draft: &mut Draft<'_>, id: RunId) {
    let run = draft.runs.get_mut(&id).expect("the run was just updated");
    // The run may have lost because of a run that its old branch led to. The new branch need not lead there.
    run.state.local.verdict = run.state.local.verdict.without_chain();
    if *draft.current != Some(id) {
        run.state.local.has_late_branch = true;
    }
    let placement = if is_last_run_yet_to_arrive(draft) {
        place_as_new(draft, id, &draft.runs[&id].state)
    } else {
        place_updated(draft, id)
    };
    match placement {
        Placement::StaysCurrent => undo_loss(draft, id),
        placement => carry_out(draft, id, placement),
    }
}

/// Whether the workflow lacks a current run although it has lost none to a removal. The order of two branches must not matter then:
///
/// 1. `b` receives run 1, which has continued as run 2. Run 1 does not become current, because run 2 is on its way.
/// 2. A branch of run 1 arrives that wins, and that has no successor. Run 1 becomes current, as if this branch had arrived first.
/// 3. Run 2 arrives, and loses to run 1.
fn is_last_run_yet_to_arrive(draft: &Draft<'_>) -> bool {
    draft.current.is_none() && draft.erased.highest_version.is_none() && draft.erased.deleted_clock.is_none()
}

fn place_as_new(draft: &Draft<'_>, id: RunId, state: &MutableState) -> Placement {
    let change = if is_own_run_beaten_by_erased_run(draft, state) {
        RunUpdate::Updated { survives_deletion: false }
    } else {
        let has_successor = state.execution.close().is_some_and(|close| close.next_run.is_some());
        RunUpdate::Created { has_successor }
    };
    policy::place(change, RunClock::from_state(state), describe_current(draft, id))
}

fn place_updated(draft: &Draft<'_>, id: RunId) -> Placement {
    let state = &draft.runs[&id].state;
    let change = RunUpdate::Updated { survives_deletion: is_ahead_of_erased_runs(draft, state) };
    policy::place(change, RunClock::from_state(state), describe_current(draft, id))
}

/// Whether the run's writer knew of the erased runs, and has treated the run as current nevertheless.
fn is_ahead_of_erased_runs(draft: &Draft<'_>, state: &MutableState) -> bool {
    let clock = RunClock::from_state(state);
    match state.execution.close() {
        None => draft.erased.highest_version.is_some_and(|erased| erased <= clock.version),
        Some(close) => close.next_run.is_none() && draft.erased.deleted_clock.is_some_and(|deleted| deleted < clock),
    }
}

/// Whether a restored cluster gets an open run of its own back, and the run that won over it is erased already.
fn is_own_run_beaten_by_erased_run(draft: &Draft<'_>, state: &MutableState) -> bool {
    draft.is_recovering()
        && state.is_open()
        && draft.erased.highest_version.is_some_and(|erased| suppression::is_own_and_older(draft, state, erased))
}

/// The current run, as the policy compares it with the run `target`.
pub(crate) fn describe_current(draft: &Draft<'_>, target: RunId) -> Option<CurrentRun> {
    let state = &draft.current_run()?.state;
    let is_closed_remotely = state.is_closed_remotely();
    Some(CurrentRun {
        clock: if is_closed_remotely { RunClock::at_start(state) } else { RunClock::from_state(state) },
        is_target: *draft.current == Some(target),
        is_open: state.execution.is_running(),
        is_closed_remotely,
    })
}

fn carry_out(draft: &mut Draft<'_>, id: RunId, placement: Placement) {
    match placement {
        Placement::StaysCurrent | Placement::Predecessor => {}
        Placement::BecomesCurrent => become_current(draft, id, PreviousRun::NotRunning),
        Placement::SuppressesCurrent => become_current(draft, id, PreviousRun::Running),
        Placement::Zombie => stay_behind(draft, id),
    }
    losers::record_loss_to_deleted_run(draft, id);
}

/// The state of the run that was current before.
#[derive(Clone, Copy, Eq, PartialEq)]
enum PreviousRun {
    /// It must be suppressed.
    Running,
    /// It is closed or a zombie, or there was none.
    NotRunning,
}

fn become_current(draft: &mut Draft<'_>, id: RunId, previous_state: PreviousRun) {
    let previous = *draft.current;
    let suppresses = previous_state == PreviousRun::Running;
    if suppresses {
        suppression::suppress(draft, previous.expect("the policy has compared both runs"), id);
    }
    *draft.current = Some(id);
    revive(draft.runs.get_mut(&id).expect("a run is placed after it was added"));

    let previous_run = previous.and_then(|previous| draft.runs.get(&previous)).map(|run| &run.state);
    let has_left_zombie = previous_run.is_some_and(|state| state.execution.is_zombie());
    // A loser of the same chain may have inherited inputs from runs that lose with it. Those inputs must be reapplied again.
    let is_loser_of_same_chain = previous_run.is_some_and(|state| {
        (suppresses || losers::was_terminated_as_loser(state)) && state.is_same_chain(&draft.runs[&id].state)
    });
    if has_left_zombie {
        note_win_over_zombie(draft);
    }
    if !is_loser_of_same_chain {
        draft.carry_over_reapplied(previous, id, suppresses);
    }
    if let Some(previous) = previous {
        losers::judge_and_record(draft, previous);
    }
}

/// Makes `successor` the current run if it is a zombie. Returns whether it was one.
pub(crate) fn promote_zombie(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(run) = draft.runs.get_mut(&successor).filter(|run| run.state.execution.is_zombie()) else { return false };
    run.changes.note_replicated();
    become_current(draft, successor, PreviousRun::NotRunning);
    true
}

/// Keeps a run that is not current. If it is open, it becomes a zombie.
fn stay_behind(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.execution.is_running()
    {
        run.state.execution.phase = Phase::Zombie;
        run.changes.note_update();
        run.changes.request(CloseStep::RegenerateTasks);
        note_win_over_zombie(draft);
    }
    losers::judge_and_record(draft, id);
}

/// Records that the current run has won over a run that only another cluster can terminate. That cluster may still have to
/// learn of the winner after the winner is erased.
fn note_win_over_zombie(draft: &mut Draft<'_>) {
    let Some(winner) = draft.current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    winner.changes.note_bookkeeping(TransactionPolicy::Passive);
    winner.changes.request(CloseStep::ForgetFirstWrite);
}

/// Turns a zombie back into a running run, and clears every record of its loss.
fn revive(run: &mut Run) {
    if run.state.execution.is_zombie() {
        run.state.execution.phase = Phase::Running;
        run.changes.request(CloseStep::RegenerateTasks);
    }
    let local = &mut run.state.local;
    if local.verdict != Verdict::NotLost || local.has_late_branch {
        local.verdict = Verdict::NotLost;
        local.has_late_branch = false;
        run.changes.note_update();
    }
}

/// Clears the loss of the current run, if its new branch does not end with the termination of a loser. For example:
///
/// 1. `a` terminates run 1, because run 1 has lost to a run that is erased.
/// 2. `c` has continued run 1 under a higher version.
/// 3. The branch of `c` arrives in `a` and wins, so run 1 has not lost after all.
fn undo_loss(draft: &mut Draft<'_>, id: RunId) {
    let run = draft.runs.get_mut(&id).expect("the run was just updated");
    if run.state.has_lost() && !losers::was_terminated_as_loser(&run.state) {
        revive(run);
    }
}

/// Whether this cluster had the run's close when it started the current run, whose start clock is `current`. A current run
/// that a peer started does not count: it may follow a different close of this run.
#[must_use]
pub fn is_followed_by_local_run(state: &MutableState, current: Option<RunClock>, topology: &Topology) -> bool {
    let Some(current) = current else { return false };
    let is_started_here = topology.is_mine(current.version);
    let is_started_later = RunClock::from_state(state) < current && state.local.first_write.earliest() <= current.task;
    let had_this_close = !state.is_open() && !state.local.has_late_branch;
    is_started_here && is_started_later && had_this_close
}
