//! Stops an open run that a newer run replaces.
//!
//! **The cluster that wrote the run's last event terminates the run, under the version of that event.** Under the newest
//! version, the termination would give the loser the highest clock. Every other cluster keeps the run as a zombie until the
//! termination arrives.

use alloc::vec::Vec;

use super::RunClock;
use crate::{
    ids::RunId,
    version::FailoverVersion,
    workflow::{
        MutableState,
        conflicts::reapplied,
        identity::SERVER,
        request::terminate,
        state::execution::Phase,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Run, Transition},
            postponed::Postponed,
        },
    },
};

/// Requires that the draft has not changed the run that another run with this clock would suppress. The suppression may be
/// this cluster's own change or a replicated one, so it cannot share a transaction with earlier changes.
///
/// # Errors
///
/// The draft must be written first.
pub(crate) fn require_rival_untouched(draft: &Draft<'_>, newer: RunId, clock: RunClock) -> Result<(), Postponed> {
    run_to_suppress(draft, newer, clock).map_or(Ok(()), |rival| rival.changes.require_untouched())
}

/// The current run, if another run with this clock would suppress it, and this cluster would have to terminate it.
pub(crate) fn run_to_terminate<'a>(draft: &'a Draft<'_>, newer: RunId, clock: RunClock) -> Option<&'a MutableState> {
    let rival = &run_to_suppress(draft, newer, clock)?.state;
    must_terminate_here(draft, rival, clock.version).then_some(rival)
}

fn run_to_suppress<'a>(draft: &'a Draft<'_>, newer: RunId, clock: RunClock) -> Option<&'a Run> {
    let current = draft.current_run()?;
    let is_other_run = *draft.current != Some(newer);
    let is_older = RunClock::from_state(&current.state) < clock;
    (is_other_run && is_older && current.state.is_open()).then_some(current)
}

/// Suppresses the running run `id` in favour of the run `winner`.
pub(super) fn suppress(draft: &mut Draft<'_>, id: RunId, winner: RunId) {
    let state = &draft.runs[&id].state;
    assert!(state.execution.is_running(), "only a running run is suppressed");
    if must_terminate_here(draft, state, RunClock::from_state(&draft.runs[&winner].state).version) {
        terminate_loser(draft, id);
    } else {
        make_zombie(draft.runs.get_mut(&id).expect("it was just read"));
    }
}

/// Whether this cluster terminates a run that loses to a run of the version `winner`. It does not if both runs have the same
/// version: the termination would make the loser the newer run again.
pub(crate) fn must_terminate_here(draft: &Draft<'_>, loser: &MutableState, winner: FailoverVersion) -> bool {
    loser.last_write_version() < winner && draft.may_write_under(loser.last_write_version())
}

/// Whether this cluster wrote the run's last event, under a version below `other`. A lost store of this cluster counts too.
pub(crate) fn is_own_and_older(draft: &Draft<'_>, state: &MutableState, other: FailoverVersion) -> bool {
    let last = state.last_write_version();
    draft.topology.is_mine(last) && last < other
}

/// Stops a run that another cluster must terminate.
pub(crate) fn make_zombie(run: &mut Run) {
    run.state.execution.phase = Phase::Zombie;
    run.changes.note_replicated();
    run.changes.request(CloseStep::RegenerateTasks);
}

/// Terminates a run whose last event this cluster has written.
pub(crate) fn terminate_loser(draft: &mut Draft<'_>, id: RunId) {
    let version = draft.runs[&id].state.last_write_version();
    assert!(draft.may_write_under(version), "invariant 4: only the owner of a version writes under it");
    let mut transition = draft.transition(id).expect("it was just read");
    transition.version = version;
    terminate(&mut transition, reapplied::LOST_REASON);
}

/// Terminates an open run, which may be a zombie, in the server's name.
pub(crate) fn terminate(transition: &mut Transition<'_>, reason: &str) {
    transition.run.state.execution.phase = Phase::Running;
    let termination =
        terminate::Termination { reason: reason.into(), details: None, identity: SERVER.into(), links: Vec::new() };
    terminate::terminate(transition, termination);
    transition.run.changes.request(CloseStep::RegenerateTasks);
}
