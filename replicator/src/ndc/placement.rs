//! Which run of the workflow is current, as of the draft. At most one run runs; the others are closed or zombies.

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

/// Whether the draft's changes to the current run have to be written before that run gives way to one of this clock. A
/// transaction either follows a peer in a run or writes to it.
#[must_use]
pub fn must_wait(draft: &Draft<'_>, run: RunId, target: RunClock) -> bool {
    giving_way(draft, run, target).is_some_and(|(_, other)| other.changes.is_touched())
}

/// The run that this cluster would terminate, because it is current and gives way to a run of this clock.
#[must_use]
pub fn loser<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a MutableState)> {
    let (current, other) = giving_way(draft, run, target)?;
    ends_by_us(draft, &other.state, target.version).then_some((current, &other.state))
}

/// The current run, if it is open and gives way to another one of this clock.
fn giving_way<'a>(draft: &'a Draft<'_>, run: RunId, target: RunClock) -> Option<(RunId, &'a Run)> {
    let current = draft.current.filter(|current| *current != run)?;
    let other = draft.runs.get(&current)?;
    (other.state.is_open() && target > RunClock::of(&other.state)).then_some((current, other))
}

/// Add a run that was not here.
pub fn create(draft: &mut Draft<'_>, id: RunId, run: Run) {
    let has_successor = run.state.execution.close().is_some_and(|close| close.next_run.is_some());
    let placement = policy::place(Change::Created { has_successor }, RunClock::of(&run.state), current(draft, id));
    assert_ne!(placement, Placement::StaysCurrent, "a new run is not the current one");
    draft.runs.insert(id, Box::new(run));
    apply(draft, id, placement);
}

/// Place a run whose history has changed.
pub fn update(draft: &mut Draft<'_>, id: RunId, rebuilt: bool) {
    let run = draft.runs.get(&id).expect("the run was just changed");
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

/// Whether the run is over, and had another end elsewhere. Whatever it did after that end does not count against the runs
/// that followed.
fn is_outlived(state: &MutableState) -> bool {
    !state.is_open() && state.local.gave_way.is_some_and(|winner| winner.run == state.run.run)
}

/// The run is the current one from here on; `suppresses` one that is open.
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

/// Whether a run closed before this cluster started the current one, which began at `current`. If a peer started the
/// current run, it may follow another end of this one.
#[must_use]
pub fn is_followed(state: &MutableState, current: Option<RunClock>, topology: &Topology) -> bool {
    let is_ours = |current: RunClock| topology.is_mine(current.version) && RunClock::of(state) < current;
    current.is_some_and(is_ours) && !state.is_open()
}

/// The run stays beside the current one. If it is open it is a zombie from here on.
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

/// The current run won over one that only another cluster can end. When it is removed, it leaves a tombstone for every
/// cluster that was away, because that cluster may have to learn of it.
fn note_win(draft: &mut Draft<'_>) {
    let Some(run) = draft.current.and_then(|current| draft.runs.get_mut(&current)) else { return };
    if !run.changes.is_touched() {
        run.changes.uncounted = true;
        run.changes.passive = true;
    }
    run.changes.changed = true;
    run.changes.is_winner = true;
}

/// An open run gives way to a newer one. The cluster that wrote its last event terminates it, under the version of that
/// event, and the others receive that. Until then they keep it as a zombie.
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

/// Terminate a zombie whose last event this cluster wrote, together with its buffered events: no other cluster does
/// that. The run lost while this cluster recovered from a backup, when it could not decide. Meanwhile all full resends
/// have come.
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

/// Whether a run is a zombie that this cluster has to end.
#[must_use]
pub fn is_forgotten(draft: &Draft<'_>, id: RunId) -> bool {
    let current = draft.current.and_then(|current| draft.runs.get(&current));
    draft.runs.get(&id).zip(current).is_some_and(|(run, current)| {
        run.state.execution.is_zombie() && ends_by_us(draft, &run.state, RunClock::of(&current.state).version)
    })
}

/// Terminate an open run that had closed in another cluster and was removed there. Its events after `shared` reached no
/// other cluster.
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

/// A run ended in another cluster and was removed there. If it is newer than the current one here, it would have taken that
/// one's place. Answers whether the current one was ended for that.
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

/// A closed run had another end elsewhere, which the successor followed. It becomes current if it is here, else when it
/// comes. Answers whether anything changed.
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

/// The current run had another end elsewhere. This one followed later, though not at once, and takes its place. Answers
/// whether it did.
pub fn follow_outlived(draft: &mut Draft<'_>, successor: RunId) -> bool {
    let Some(clock) = draft.runs.get(&successor).map(|run| RunClock::of(&run.state)) else { return false };
    let placement = policy::place(Change::Successor, clock, current(draft, successor));
    placement == Placement::BecomesCurrent && succeed(draft, successor)
}

/// Let a zombie be the current run, if it is one.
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

/// Whether this cluster terminates an open run that gives way. It does not if both have the same version: the event
/// that ends the run would make it the newer one again.
fn ends_by_us(draft: &Draft<'_>, state: &MutableState, target: FailoverVersion) -> bool {
    let last = state.last_write_version();
    draft.topology.is_mine(last) && last < target && !draft.recovers
}

/// A zombie runs again.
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

/// The current run was ended for one that was removed, but another cluster went on with it. So it has not lost after all.
fn forget_loss(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id)
        && run.state.local.owed.lost
        && run.state.execution.close().is_none_or(|close| !close.lost)
    {
        revive(run);
    }
}

/// Note whether a run that is not current has certainly lost, so that its inputs belong to the current one.
///
/// If the run ended and another followed, its inputs had their effect. That may be so even if the run is still open
/// here, because its end is on the way. So it has certainly lost only in these cases:
/// - it was terminated because it lost;
/// - it is open and was started after the current one, by version: whoever starts a run knows those that came before
///   under that version;
/// - this cluster started the current one, and did not know this run.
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

/// Why a run is terminated that a cluster still has when it is connected again.
const OUTLIVED: &str = "it had ended in another cluster, which has removed it since; this cluster was away";
