//! Maintains the workflow's current run within a draft. At most one run is running; the others are closed or zombies.

use alloc::boxed::Box;

use super::{
    RunClock,
    policy::{self, Change, Current, Placement},
};
use crate::{
    divergence::GaveWay,
    ids::RunId,
    version::{FailoverVersion, Topology, VersionHistoryItem},
    workflow::{
        MutableState,
        conflicts::reapplied,
        identity::SERVER,
        request::terminate,
        state::execution::Phase,
        transaction::draft::{Draft, Run, Transition},
    },
};

/// Whether the draft's changes to the current run must be written before a run with clock `target` suppresses it. For
/// any one run, a transaction either applies replicated changes or makes local ones, never both.
#[must_use]
pub fn must_wait(draft: &Draft<'_>, run: RunId, target: RunClock) -> bool {
    giving_way(draft, run, target).is_some_and(|(_, other)| other.changes.is_touched())
}

/// The current run, if a run with clock `target` would suppress it and this cluster would have to terminate it.
#[must_use]
pub fn loser<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a MutableState)> {
    let (current, other) = giving_way(draft, run, target)?;
    ends_by_us(draft, &other.state, target.version).then_some((current, &other.state))
}

/// The current run, if it is open and a different run with clock `target` would suppress it.
fn giving_way<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a Run)> {
    let current = draft.current.filter(|current| *current != run)?;
    let other = draft.runs.get(&current)?;
    (other.state.is_open() && target > RunClock::of(&other.state)).then_some((current, other))
}

/// Add a run that is new to this cluster, and decide whether it becomes current.
pub fn create(draft: &mut Draft<'_>, id: RunId, run: Run) {
    let has_successor = run.state.execution.close().is_some_and(|close| close.next_run.is_some());
    let placement = policy::place(Change::Created { has_successor }, RunClock::of(&run.state), current(draft, id));
    assert_ne!(placement, Placement::StaysCurrent, "a new run is not the current one");
    draft.runs.insert(id, Box::new(run));
    apply(draft, id, placement);
}

/// Decide whether a run is current after its history was extended or rebuilt.
pub fn update(draft: &mut Draft<'_>, id: RunId, rebuilt: bool) {
    let run = draft.runs.get(&id).expect("the run was just updated");
    let clock = RunClock::of(&run.state);
    let survives_deletion = match run.state.execution.close() {
        None => draft.buried.is_some_and(|buried| buried <= clock.version),
        Some(close) => close.next_run.is_none() && draft.deleted.is_some_and(|deleted| deleted < clock),
    };
    match policy::place(Change::Updated { survives_deletion }, clock, current(draft, id)) {
        Placement::StaysCurrent if rebuilt => forget_loss(draft, id),
        placement => apply(draft, id, placement),
    }
}

fn apply(draft: &mut Draft<'_>, id: RunId, placement: Placement) {
    match placement {
        Placement::StaysCurrent | Placement::Past => {}
        Placement::BecomesCurrent => become_current(draft, id, false),
        Placement::SuppressesCurrent => become_current(draft, id, true),
        Placement::Zombie => become_zombie(draft, id),
    }
}

fn current(draft: &Draft<'_>, target: RunId) -> Option<Current> {
    let id = (*draft.current)?;
    let state = &draft.runs.get(&id)?.state;
    Some(Current {
        clock: if is_outlived(state) { RunClock::of_start(state) } else { RunClock::of(state) },
        is_target: id == target,
        is_open: state.execution.phase == Phase::Running,
        is_closed_remotely: is_outlived(state),
    })
}

/// Whether the run is closed here and was closed differently in another cluster. Events after that remote close are
/// ignored when the run is compared with its successors.
fn is_outlived(state: &MutableState) -> bool {
    !state.is_open() && state.local.gave_way.is_some_and(|winner| winner.run == state.run.run)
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
        note_win(draft);
    }
    draft.carry_over(before, id, suppresses);
    if let Some(before) = before {
        note_loss(draft, before);
    }
}

/// Whether the run closed before this cluster started the current run, whose start clock is `current`. A current run
/// that a peer started does not count: it may follow a different close of this run.
#[must_use]
pub fn is_followed(state: &MutableState, current: Option<RunClock>, topology: &Topology) -> bool {
    let is_ours = |current: RunClock| topology.is_mine(current.version) && RunClock::of(state) < current;
    current.is_some_and(is_ours) && !state.is_open()
}

/// Keep the run as a non-current run. If it is open, it becomes a zombie.
fn become_zombie(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.execution.phase == Phase::Running
    {
        run.state.execution.phase = Phase::Zombie;
        run.changes.changed = true;
        run.changes.regenerate = true;
        note_win(draft);
    }
    note_loss(draft, id);
}

/// Record that the current run won over a run that only another cluster can terminate. When the winner is removed, it
/// leaves a tombstone for every cluster that was disconnected, because such a cluster may still have to learn of it.
fn note_win(draft: &mut Draft<'_>) {
    let Some(run) = draft.current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    if !run.changes.is_touched() {
        run.changes.uncounted = true;
        run.changes.passive = true;
    }
    run.changes.changed = true;
    run.changes.is_winner = true;
}

/// Suppress an open run in favour of a newer one. The cluster that wrote the run's last event terminates it under that
/// event's version. Other clusters keep it as a zombie until the termination is replicated to them.
fn suppress(draft: &mut Draft<'_>, id: RunId, by: RunId) {
    let ends = ends_by_us(draft, &draft.runs[&id].state, RunClock::of(&draft.runs[&by].state).version);
    let mut transition = draft.transition(id).expect("the policy has compared both runs");
    assert_eq!(transition.run.state.execution.phase, Phase::Running, "only a running run is suppressed");
    if ends {
        end_loser(&mut transition);
    } else {
        transition.run.state.execution.phase = Phase::Zombie;
        transition.run.changes.passive = true;
        transition.run.changes.changed = true;
    }
    transition.run.changes.regenerate = true;
}

/// Terminate a zombie whose last event this cluster wrote, flushing its buffered events; no other cluster will. The run
/// lost while this cluster was recovering from a backup and could not write. All resyncs have completed since.
pub fn end_forgotten(draft: &mut Draft<'_>, id: RunId) {
    if !is_forgotten(draft, id) || draft.runs[&id].changes.is_touched() {
        return;
    }
    let mut transition = draft.transition(id).expect("the zombie was just checked");
    transition.run.state.execution.phase = Phase::Running;
    end_loser(&mut transition);
    transition.run.changes.regenerate = true;
    note_loss(draft, id);
}

/// Whether the run is a zombie that this cluster must terminate.
#[must_use]
pub fn is_forgotten(draft: &Draft<'_>, id: RunId) -> bool {
    let current = draft.current.and_then(|current| draft.runs.get(&current));
    draft.runs.get(&id).zip(current).is_some_and(|(run, current)| {
        run.state.execution.is_zombie() && ends_by_us(draft, &run.state, RunClock::of(&current.state).version)
    })
}

/// Terminate an open run that another cluster has closed and removed. Its events after `shared` never reached another
/// cluster.
pub fn end_outlived(draft: &mut Draft<'_>, id: RunId, version: FailoverVersion, shared: Option<VersionHistoryItem>) {
    let (is_active, time) = (draft.require_active_for(id).is_ok(), draft.now);
    let Some(mut transition) = draft.transition(id) else { return };
    transition.run.state.execution.phase = Phase::Running;
    if !is_active {
        transition.version = transition.run.state.last_write_version();
    }
    end(&mut transition, OUTLIVED);
    transition.run.changes.regenerate = true;
    transition.run.state.local.gave_way = Some(GaveWay { run: id, version, time, shared });
}

/// Terminate the current run if it is older than run `by`, which another cluster has closed and removed and which would
/// otherwise have suppressed it. Returns whether the current run was terminated.
pub fn end_superseded(draft: &mut Draft<'_>, by: RunId, version: FailoverVersion) -> bool {
    let Some(current) = draft.current.filter(|current| *current != by) else { return false };
    let ends = |run: &Run| run.state.is_open() && ends_by_us(draft, &run.state, version);
    if !draft.runs.get(&current).is_some_and(|run| ends(run)) {
        return false;
    }
    let time = draft.now;
    let mut transition = draft.transition(current).expect("the current run was just checked");
    end_loser(&mut transition);
    let run = transition.run;
    run.changes.regenerate = true;
    run.state.lose(true);
    run.state.local.gave_way = Some(GaveWay { run: by, version, time, shared: None });
    true
}

/// Record that a closed run was closed differently in another cluster, where `successor` followed it. The successor
/// becomes current immediately if it exists here, otherwise when it arrives. Returns whether anything changed.
pub fn give_way_to_successor(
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
    let is_news = run.state.local.gave_way.is_none();
    if is_news {
        run.state.local.gave_way = Some(GaveWay { run: id, version, time, shared });
        run.changes.changed = true;
        run.changes.passive = true;
    }
    succeed(draft, successor) || is_news
}

/// Make `successor` current if the current run was closed differently in another cluster. The successor followed that
/// run, though not directly. Returns whether it became current.
pub fn follow_outlived(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(clock) = draft.runs.get(&successor).map(|run| RunClock::of(&run.state)) else { return false };
    let placement = policy::place(Change::Successor, clock, current(draft, successor));
    placement == Placement::BecomesCurrent && succeed(draft, successor)
}

/// Make `successor` the current run if it is a zombie. Returns whether it was one.
fn succeed(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(next) = draft.runs.get_mut(&successor).filter(|run| run.state.execution.is_zombie()) else { return false };
    next.changes.changed = true;
    next.changes.passive = true;
    become_current(draft, successor, false);
    true
}

fn end_loser(transition: &mut Transition<'_>) {
    transition.version = transition.run.state.last_write_version();
    end(transition, reapplied::LOST);
}

fn end(transition: &mut Transition<'_>, reason: &str) {
    let order = terminate::Order {
        reason: reason.into(),
        details: None,
        identity: SERVER.into(),
        links: alloc::vec::Vec::new(),
    };
    terminate::terminate(transition, order);
}

/// Whether this cluster is the one that terminates a suppressed run. It is not if both runs have the same version: the
/// termination event would make the suppressed run the newer one again.
fn ends_by_us(draft: &Draft<'_>, state: &MutableState, target: FailoverVersion) -> bool {
    let last = state.last_write_version();
    draft.topology.is_mine(last) && last < target && !draft.recovers
}

/// Turn a zombie back into a running run, and clear any record that it lost.
fn revive(run: &mut Run) {
    if run.state.execution.is_zombie() {
        run.state.execution.phase = Phase::Running;
        run.changes.regenerate = true;
    }
    run.changes.changed |= run.state.local.gave_way.take().is_some();
    if run.state.local.owed.lost {
        run.state.lose(false);
        run.changes.changed = true;
    }
}

/// The current run was terminated in favour of a removed run, but another cluster continued it, so it has not lost
/// after all.
fn forget_loss(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.local.owed.lost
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
/// - it is open and started after the current run, by version: a cluster that starts a run knows all earlier runs of
///   that version; or
/// - this cluster started the current run without knowing this one.
fn note_loss(draft: &mut Draft<'_>, id: RunId) {
    let Some(current) = draft.current.filter(|current| *current != id) else { return };
    let (Some(run), Some(other)) = (draft.runs.get(&id), draft.runs.get(&current)) else { return };
    let (mine, winner) = (RunClock::of_start(&run.state), RunClock::of_start(&other.state));
    let lost = match &run.state.execution.phase {
        Phase::Running => false,
        Phase::Closed(close) => close.lost,
        Phase::Zombie => mine > winner || draft.topology.is_mine(winner.version) && mine.version < winner.version,
    };
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.local.owed.lost != lost
    {
        run.state.lose(lost);
        let winner = GaveWay { run: current, version: winner.version, time: draft.now, shared: None };
        run.state.local.gave_way = lost.then_some(winner);
        run.changes.changed = true;
    }
}

/// Termination reason for a run that a reconnecting cluster still has open, but that was closed and removed elsewhere.
const OUTLIVED: &str = "it had ended in another cluster, which has removed it since; this cluster was away";
