//! Maintains the workflow's current run within a draft. At most one run is running; the others are closed or zombies.

use alloc::boxed::Box;

use super::{
    RunClock,
    policy::{self, CurrentRun, Placement, RunUpdate},
};
use crate::{
    defects::{Defect, planted},
    divergence::Suppression,
    ids::RunId,
    task::Removal,
    version::{FailoverVersion, Feature, Topology, VersionHistoryItem},
    workflow::{
        MutableState,
        conflicts::reapplied::{self, CONTINUED_REMOTELY_REASON},
        identity::SERVER,
        request::terminate,
        state::execution::Phase,
        transaction::draft::{Draft, Run, Transition},
    },
};

/// Whether the draft's changes to the current run must be written before a run with clock `target` suppresses it. For
/// any one run, a transaction either applies replicated changes or makes local ones, never both.
#[must_use]
pub fn must_write_first(draft: &Draft<'_>, run: RunId, target: RunClock) -> bool {
    run_to_suppress(draft, run, target).is_some_and(|(_, other)| other.changes.is_touched())
}

/// The current run, if a run with clock `target` would suppress it and this cluster would have to terminate it.
#[must_use]
pub fn run_to_terminate<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a MutableState)> {
    let (current, other) = run_to_suppress(draft, run, target)?;
    must_terminate_locally(draft, &other.state, target.version).then_some((current, &other.state))
}

/// The current run, if it is open and a different run with clock `target` would suppress it.
fn run_to_suppress<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a Run)> {
    let current = draft.current.filter(|current| *current != run)?;
    let other = draft.runs.get(&current)?;
    (other.state.is_open() && target > RunClock::from_state(&other.state)).then_some((current, other))
}

/// Add a run that is new to this cluster, and decide whether it becomes current.
pub fn create(draft: &mut Draft<'_>, id: RunId, run: Run) {
    let has_successor = run.state.execution.close().is_some_and(|close| close.next_run.is_some());
    // A restored cluster gets its own run back, and the run that won over it is removed already.
    let has_lost = draft.is_recovering
        && run.state.is_open()
        && draft.tombstoned_version.is_some_and(|removed| is_own_and_older(draft, &run.state, removed));
    let change =
        if has_lost { RunUpdate::Updated { survives_deletion: false } } else { RunUpdate::Created { has_successor } };
    let placement = policy::place(change, RunClock::from_state(&run.state), current_run_info(draft, id));
    assert_ne!(placement, Placement::StaysCurrent, "a new run is not the current one");
    draft.runs.insert(id, Box::new(run));
    apply_placement(draft, id, placement);
}

/// Decide whether a run is current after its history was extended or rebuilt.
pub fn update(draft: &mut Draft<'_>, id: RunId, rebuilt: bool) {
    let run = draft.runs.get_mut(&id).expect("the run was just updated");
    // Another branch may not lead to the run with which this one lost.
    run.state.local.pending_reapplications.lost_with_chain &= !rebuilt;
    run.state.local.has_late_branch |= rebuilt && *draft.current != Some(id);
    let clock = RunClock::from_state(&run.state);
    let survives_deletion = match run.state.execution.close() {
        None => draft.tombstoned_version.is_some_and(|buried| buried <= clock.version),
        Some(close) => close.next_run.is_none() && draft.deleted_clock.is_some_and(|deleted| deleted < clock),
    };
    match policy::place(RunUpdate::Updated { survives_deletion }, clock, current_run_info(draft, id)) {
        Placement::StaysCurrent if rebuilt => undo_loss(draft, id),
        placement => apply_placement(draft, id, placement),
    }
}

fn apply_placement(draft: &mut Draft<'_>, id: RunId, placement: Placement) {
    match placement {
        Placement::StaysCurrent | Placement::Predecessor => {}
        Placement::BecomesCurrent => become_current(draft, id, false),
        Placement::SuppressesCurrent => become_current(draft, id, true),
        Placement::Zombie => become_zombie(draft, id),
    }
    lose_to_deleted_run(draft, id);
}

/// Mark a run that was terminated as a loser, if a caller has deleted the winner. Nothing can be reapplied, but the report
/// must list its inputs.
fn lose_to_deleted_run(draft: &mut Draft<'_>, id: RunId) {
    let Some((winner, RunClock { version, .. })) = draft.deleted_run.zip(draft.deleted_clock) else { return };
    let has_no_rival = draft.current.is_none_or(|current| current == id);
    let Some(run) = draft.runs.get_mut(&id).filter(|_| has_no_rival && winner != id) else { return };
    let has_lost =
        run.state.execution.close().is_some_and(|close| close.lost) && run.state.last_write_version() < version;
    if has_lost && run.state.local.suppressed_by.is_none() {
        run.state.set_lost(true);
        run.state.local.suppressed_by = Some(Suppression { run: winner, version, time: draft.now, shared: None });
        run.changes.changed = true;
    }
}

fn current_run_info(draft: &Draft<'_>, target: RunId) -> Option<CurrentRun> {
    let id = (*draft.current)?;
    let state = &draft.runs.get(&id)?.state;
    Some(CurrentRun {
        clock: if is_closed_remotely(state) { RunClock::at_start(state) } else { RunClock::from_state(state) },
        is_target: id == target,
        is_open: state.execution.phase == Phase::Running,
        is_closed_remotely: is_closed_remotely(state),
    })
}

/// Whether the run is closed here and was closed differently in another cluster. Events after that remote close are
/// ignored when the run is compared with its successors.
pub(crate) fn is_closed_remotely(state: &MutableState) -> bool {
    !state.is_open() && state.local.suppressed_by.is_some_and(|winner| winner.run == state.run.run)
}

/// Make the run current. `suppresses`: the previous current run is open and must be suppressed.
fn become_current(draft: &mut Draft<'_>, id: RunId, suppresses: bool) {
    let before = *draft.current;
    if suppresses && let Some(before) = before {
        suppress(draft, before, id);
    }
    *draft.current = Some(id);
    revive(draft.runs.get_mut(&id).expect("a run is placed after it was added"));
    if before.and_then(|before| draft.runs.get(&before)).is_some_and(|before| before.state.execution.is_zombie()) {
        mark_winner(draft);
    }
    // A loser of the same chain may have inherited inputs from runs that lose with it.
    let loser = before.and_then(|before| draft.runs.get(&before));
    let loser = loser.filter(|run| suppresses || run.state.execution.close().is_some_and(|close| close.lost));
    if loser.is_none_or(|loser| !loser.state.is_same_chain(&draft.runs[&id].state)) {
        draft.carry_over_reapplied(before, id, suppresses);
    }
    if let Some(before) = before {
        update_lost_flag(draft, before);
    }
}

/// Whether this cluster had the run's close when it started the current run, whose start clock is `current`. A current run
/// that a peer started does not count: it may follow a different close of this run.
#[must_use]
pub fn is_followed_by_local_run(state: &MutableState, current: Option<RunClock>, topology: &Topology) -> bool {
    let started_later_here = |current: RunClock| {
        topology.is_mine(current.version)
            && RunClock::from_state(state) < current
            && state.local.first_write_task_id <= current.task
    };
    current.is_some_and(started_later_here) && !state.is_open() && !state.local.has_late_branch
}

/// Keep the run as a non-current run. If it is open, it becomes a zombie.
fn become_zombie(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.execution.phase == Phase::Running
    {
        run.state.execution.phase = Phase::Zombie;
        run.changes.changed = true;
        run.changes.regenerate_tasks = true;
        mark_winner(draft);
    }
    update_lost_flag(draft, id);
}

/// Record that the current run won over a run that only another cluster can terminate. When the winner is removed, it
/// leaves a tombstone for every cluster that was disconnected, because such a cluster may still have to learn of it.
fn mark_winner(draft: &mut Draft<'_>) {
    let Some(run) = draft.current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    if !run.changes.is_touched() {
        run.changes.is_bookkeeping = true;
        run.changes.passive = true;
    }
    run.changes.changed = true;
    run.changes.is_winner = true;
}

/// Suppress an open run in favour of a newer one. The cluster that wrote the run's last event terminates it under that
/// event's version. Other clusters keep it as a zombie until the termination is replicated to them.
fn suppress(draft: &mut Draft<'_>, id: RunId, by: RunId) {
    let must_terminate =
        must_terminate_locally(draft, &draft.runs[&id].state, RunClock::from_state(&draft.runs[&by].state).version);
    let mut transition = draft.transition(id).expect("the policy has compared both runs");
    assert_eq!(transition.run.state.execution.phase, Phase::Running, "only a running run is suppressed");
    if must_terminate {
        terminate_loser(&mut transition);
    } else {
        make_zombie(transition.run);
    }
    transition.run.changes.regenerate_tasks = true;
}

fn make_zombie(run: &mut Run) {
    run.state.execution.phase = Phase::Zombie;
    run.changes.passive = true;
    run.changes.changed = true;
}

/// Handles the timer of a zombie in the active cluster. Its writer terminates a zombie as soon as it has the winner. So
/// one that is causally stable has no writer any more: that store was lost, or has left the namespace.
pub fn abandon_if_stable(draft: &mut Draft<'_>, id: RunId) {
    let (state, current) = (&draft.runs[&id].state, draft.current.and_then(|current| draft.runs.get(&current)));
    assert!(state.execution.is_zombie(), "only a zombie is abandoned");
    let is_continued = current.is_some_and(|current| current.state.descends_from(state) == Some(true));
    let unstable_for = draft.horizon.wait_for(state.local.changed_below);
    // An older peer would take the termination for the workflow's newest event, so the winner must be gone.
    let unsupported_for =
        draft.require_feature(Feature::CausalStability).err().and(current).map(|_| draft.namespace.retention);
    let mut transition = draft.transition(id).expect("it was just read");
    if let Some(delay) = unstable_for.or(unsupported_for) {
        transition.run.state.local.zombie_check = Some(transition.now + delay);
        transition.run.changes.awaits_stability = unstable_for.is_some();
        transition.run.changes.is_bookkeeping = true;
        return;
    }
    transition.run.state.execution.phase = Phase::Running;
    terminate_with_reason(
        &mut transition,
        if is_continued { reapplied::CLOSE_LOST_REASON } else { reapplied::ABANDONED_REASON },
    );
    transition.run.changes.regenerate_tasks = true;
    update_lost_flag(draft, id);
}

/// Terminate an open run that another cluster has closed and removed. Its events after `shared` never reached another
/// cluster.
pub fn terminate_closed_remotely(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: &Removal,
    shared: Option<VersionHistoryItem>,
) {
    let (is_active, time, version) = (draft.require_active_for(id).is_ok(), draft.now, removal.last().version);
    let is_continued = removal.successor.is_some_and(|successor| is_continued_by(draft, id, successor));
    let Some(mut transition) = draft.transition(id) else { return };
    transition.run.state.execution.phase = Phase::Running;
    if !is_active {
        transition.version = transition.run.state.last_write_version();
    }
    terminate_with_reason(
        &mut transition,
        if is_continued { CONTINUED_REMOTELY_REASON } else { CLOSED_REMOTELY_REASON },
    );
    transition.run.changes.regenerate_tasks = true;
    transition.run.state.local.suppressed_by = Some(Suppression { run: id, version, time, shared });
}

/// Whether `successor` will report the close of the run's chain to all that wait for it. An older peer would report the
/// run's termination nevertheless.
fn is_continued_by(draft: &Draft<'_>, id: RunId, successor: RunId) -> bool {
    draft.runs.get(&id).zip(draft.runs.get(&successor)).is_some_and(|(run, next)| {
        next.state.is_same_chain(&run.state)
            && next.state.execution.close().is_none_or(|close| !close.lost)
            && run.state.callbacks.waiting().iter().all(|callback| next.state.callbacks.has(None, callback))
            && draft.require_feature(Feature::ChainConflicts).is_ok()
    })
}

/// Terminate the current run if it is older than run `by`, which another cluster has closed and removed and which would
/// otherwise have suppressed it. If a lost store wrote it, it becomes a zombie. Returns whether the current run has lost.
pub fn terminate_superseded(draft: &mut Draft<'_>, by: RunId, version: FailoverVersion) -> bool {
    let Some(current) = draft.current.filter(|current| *current != by) else { return false };
    let has_lost = |run: &Run| run.state.is_open() && is_own_and_older(draft, &run.state, version);
    if !draft.runs.get(&current).is_some_and(|run| has_lost(run)) {
        return false;
    }
    let (time, is_writer_lost) = (draft.now, !must_terminate_locally(draft, &draft.runs[&current].state, version));
    if is_writer_lost {
        *draft.current = None;
    }
    let mut transition = draft.transition(current).expect("the current run was just checked");
    if is_writer_lost {
        make_zombie(transition.run);
    } else {
        terminate_loser(&mut transition);
    }
    let run = transition.run;
    run.changes.regenerate_tasks = true;
    run.state.set_lost(true);
    run.state.local.suppressed_by = Some(Suppression { run: by, version, time, shared: None });
    true
}

/// Record that a closed run was closed differently in another cluster, where `successor` followed it. The successor
/// becomes current immediately if it exists here, otherwise when it arrives. Returns whether anything changed.
pub fn supersede_by_successor(
    draft: &mut Draft<'_>,
    id: RunId,
    successor: RunId,
    version: FailoverVersion,
    shared: Option<VersionHistoryItem>,
) -> bool {
    if *draft.current != Some(id) {
        return false;
    }
    let time = draft.now;
    let Some(run) = draft.runs.get_mut(&id) else { return false };
    let is_new = run.state.local.suppressed_by.is_none();
    if is_new {
        run.state.local.suppressed_by = Some(Suppression { run: id, version, time, shared });
        run.changes.changed = true;
        run.changes.passive = true;
    }
    promote_zombie(draft, successor) || is_new
}

/// Prepare the removal of an open current run that another cluster has closed and removed. Its successor has lost to it
/// here, and must continue: it does so in every cluster that gets it later. Returns whether it became current.
pub fn yield_to_successor(draft: &mut Draft<'_>, id: RunId, successor: RunId) -> bool {
    if *draft.current != Some(id) || !draft.runs.get(&successor).is_some_and(|run| run.state.execution.is_zombie()) {
        return false;
    }
    let Some(run) = draft.runs.get_mut(&id) else { return false };
    make_zombie(run);
    run.changes.regenerate_tasks = true;
    promote_zombie(draft, successor)
}

/// Make `successor` current if the current run was closed differently in another cluster. The successor followed that
/// run, though not directly. Returns whether it became current.
pub fn promote_successor(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(clock) = draft.runs.get(&successor).map(|run| RunClock::from_state(&run.state)) else { return false };
    let placement = policy::place(RunUpdate::Successor, clock, current_run_info(draft, successor));
    placement == Placement::BecomesCurrent && promote_zombie(draft, successor)
}

/// Make a zombie current if the run to which it lost was removed, and the removal shows that the zombie's cluster went on
/// from that run. `removal` looks a removed run up. Returns whether it became current.
pub fn promote_continuation<'a>(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: impl Fn(RunId) -> Option<&'a Removal>,
) -> bool {
    let Some(run) = draft.runs.get(&id).filter(|run| draft.current.is_none() && !run.changes.is_touched()) else {
        return false;
    };
    let start = RunClock::at_start(&run.state).version;
    let winner = run.state.local.suppressed_by.and_then(|winner| removal(winner.run));
    winner.is_some_and(|it| it.is_expired && it.successor.is_some() && it.last().version == start)
        && promote_zombie(draft, id)
}

/// Make `successor` the current run if it is a zombie. Returns whether it was one.
fn promote_zombie(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(next) = draft.runs.get_mut(&successor).filter(|run| run.state.execution.is_zombie()) else { return false };
    next.changes.changed = true;
    next.changes.passive = true;
    become_current(draft, successor, false);
    true
}

fn terminate_loser(transition: &mut Transition<'_>) {
    transition.version = transition.run.state.last_write_version();
    terminate_with_reason(transition, reapplied::LOST_REASON);
}

fn terminate_with_reason(transition: &mut Transition<'_>, reason: &str) {
    let order = terminate::Termination {
        reason: reason.into(),
        details: None,
        identity: SERVER.into(),
        links: alloc::vec::Vec::new(),
    };
    terminate::terminate(transition, order);
}

/// Whether this cluster is the one that terminates a suppressed run. It is not if both runs have the same version: the
/// termination event would make the suppressed run the newer one again.
fn must_terminate_locally(draft: &Draft<'_>, state: &MutableState, target: FailoverVersion) -> bool {
    state.last_write_version() < target && draft.may_write_under(state.last_write_version())
}

/// Whether this cluster wrote the run's last event, under a version below `target`.
fn is_own_and_older(draft: &Draft<'_>, state: &MutableState, target: FailoverVersion) -> bool {
    let last = state.last_write_version();
    draft.topology.is_mine(last) && last < target
}

/// Turn a zombie back into a running run, and clear any record that it lost.
fn revive(run: &mut Run) {
    if run.state.execution.is_zombie() {
        run.state.execution.phase = Phase::Running;
        run.changes.regenerate_tasks = true;
    }
    run.changes.changed |= run.state.local.suppressed_by.take().is_some();
    run.changes.changed |= core::mem::take(&mut run.state.local.has_late_branch);
    if run.state.local.pending_reapplications.run_lost {
        run.state.set_lost(false);
        run.changes.changed = true;
    }
}

/// The current run was terminated in favour of a removed run, but another cluster continued it, so it has not lost
/// after all.
fn undo_loss(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.local.pending_reapplications.run_lost
        && run.state.execution.close().is_none_or(|close| !close.lost)
    {
        revive(run);
    }
}

/// Record whether a non-current run has definitely lost, in which case its inputs must be reapplied to the current run.
///
/// If the run closed and another run followed it, its inputs have taken effect. That is possible even while the run is
/// still open here, because its close event may be in flight. The run has therefore definitely lost only if:
/// - it was terminated because it lost;
/// - it started after the current run, by version: a cluster that starts a run knows all earlier runs of
///   that version; or
/// - this cluster started the current run without knowing this one;
/// - the current run belongs to its chain, and has missed it;
/// - another run of its chain has lost (`chains.rs`); or
/// - two clusters each started a chain for the same request, such as one time of a schedule.
fn update_lost_flag(draft: &mut Draft<'_>, id: RunId) {
    let Some(current) = draft.current.filter(|current| *current != id) else { return };
    let (Some(run), Some(other)) = (draft.runs.get(&id), draft.runs.get(&current)) else { return };
    let (state, other) = (&run.state, &other.state);
    let (start, winner) = (RunClock::at_start(state), RunClock::at_start(other));
    let pending = &state.local.pending_reapplications;
    let overlaps = start > winner && state.execution.close().is_some_and(|close| !close.lost);
    let with_chain = (pending.lost_with_chain
        || overlaps
        || other.has_missed(state)
        || is_repeated_start(state, other)
        || super::chains::is_reset_of_loser(draft, state))
        && other.descends_from(state) == Some(false)
        && !planted(Defect::RunOutlivesLosingBranch);
    let lost = match &state.execution.phase {
        Phase::Running => false,
        Phase::Closed(close) => close.lost || with_chain,
        Phase::Zombie => {
            with_chain || start > winner || draft.topology.is_mine(winner.version) && start.version < winner.version
        }
    };
    // Its chain ran to its end before the current one, but this cluster started that one without knowing it.
    let is_concurrent = !lost
        && state.execution.close().is_some_and(|close| close.next_run.is_none())
        && draft.topology.is_mine(winner.version)
        && start.version < winner.version
        && (pending.run_lost || run.changes.created)
        && other.descends_from(state) != Some(true)
        && !draft.is_recovering;
    let is_replacement = !state.is_same_chain(other) || state.lineage.reset_that_created(id).is_some();
    let newest_loser = other.local.newest_loser.max(Some(state.start_clock()).filter(|_| lost && is_replacement));
    let version = if start > winner { other.last_write_version() } else { winner.version };
    let run = draft.runs.get_mut(&id).expect("it was just read");
    if run.state.local.pending_reapplications.run_lost != lost {
        run.state.set_lost(lost);
        run.state.local.suppressed_by =
            lost.then_some(Suppression { run: current, version, time: draft.now, shared: None });
        run.changes.changed = true;
    }
    if is_concurrent {
        run.state.local.suppressed_by = Some(Suppression { run: current, version, time: draft.now, shared: None });
    }
    let pending = &mut run.state.local.pending_reapplications;
    run.changes.changed |= core::mem::replace(&mut pending.lost_with_chain, lost && with_chain) != (lost && with_chain);
    let other = draft.runs.get_mut(&current).expect("it was just read");
    if other.state.is_open() && other.state.local.newest_loser != newest_loser {
        other.state.local.newest_loser = newest_loser;
        other.changes.passive |= !other.changes.is_touched();
        other.note_bookkeeping();
    }
}

/// Whether one request started both chains, under different versions.
fn is_repeated_start(one: &MutableState, other: &MutableState) -> bool {
    let (first, second) = (&one.execution.start, &other.execution.start);
    !first.request_id.is_empty()
        && first.request_id == second.request_id
        && first.first_run != second.first_run
        && first.version != second.version
}

/// Termination reason for a run that a reconnecting cluster still has open, but that was closed and removed elsewhere.
pub const CLOSED_REMOTELY_REASON: &str =
    "it had ended in another cluster, which has removed it since; this cluster was away";
