//! Applies a peer's removal of a run.
//!
//! **A deletion loses to events that its cluster had not seen,** because their writer did not know of the deletion. The
//! removal of an expired run always wins (`erased_rivals`).

use crate::{
    ids::RunId,
    ndc::RunClock,
    stream::{
        erased_rivals,
        outcome::{Obstacle, Received},
        survivor,
    },
    task::Removal,
    version::VersionHistoryItem,
    workflow::{
        state::mutable_state::Hidden,
        tasks::retention,
        transaction::{changes::TransactionPolicy, draft::Draft, postponed::Postponed},
    },
};

/// Hides a run that a peer's caller deleted after the event `last`, which is here.
pub(super) fn receive_hiding(
    draft: &mut Draft<'_>,
    id: RunId,
    last: VersionHistoryItem,
) -> Result<Received, Postponed> {
    let run = &draft.runs[&id];
    let has_later_version = last.version < RunClock::from_state(&run.state).version;
    if has_later_version || run.state.local.hidden == Some(Hidden::Deleted) {
        return Ok(Received::Duplicate);
    }
    run.changes.require(TransactionPolicy::Passive)?;
    retention::hide_deleted(draft, id);
    draft.runs.get_mut(&id).expect("it was just read").changes.note_replicated();
    Ok(Received::applied())
}

/// Handles a task that only stands in for events which the peer has erased. The removal itself arrives later.
pub(super) fn receive_stand_in(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: Option<&Removal>,
) -> Result<Received, Obstacle> {
    if !draft.runs.contains_key(&id) {
        return Ok(Received::Duplicate);
    }
    match receive_removal(draft, id, removal)? {
        Received::Survives(_) => Ok(Received::Duplicate),
        received => Ok(received),
    }
}

/// Handles the news that a peer has erased a run. `removal` says how far the run had progressed there, if the peer tells.
pub(super) fn receive_removal(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: Option<&Removal>,
) -> Result<Received, Obstacle> {
    let Some(removal) = removal else { return Ok(receive_bare_deletion(draft, id)) };
    if removal.is_expired {
        return erased_rivals::receive_expired(draft, id, removal);
    }
    match draft.runs.get(&id).map(|run| &run.state) {
        Some(state) if !removal.covers(state.histories.current().versions.last()) => {
            let has_survived_before = survivor::was_removed(state, removal.last());
            Ok(if has_survived_before { Received::Duplicate } else { Received::Survives(removal.last()) })
        }
        _ => Ok(erased_rivals::remove_run(draft, id, removal)?),
    }
}

/// A deletion that does not say how far the run had progressed applies only where it cannot destroy newer events: to a closed
/// run in a standby. It also applies to an open run of Temporal, which deletes a run without replicating its termination.
fn receive_bare_deletion(draft: &Draft<'_>, id: RunId) -> Received {
    let Some(run) = draft.runs.get(&id) else { return Received::Duplicate };
    let last = run.state.histories.current().versions.last();
    let is_closed_in_standby = !run.state.is_open() && draft.require_active().is_err();
    let is_of_temporal = draft.topology.follows_removals_of_temporal(draft.assignment.version, last.version);
    if is_closed_in_standby || is_of_temporal {
        Received::Deleted(Removal::from_last_event(last))
    } else {
        Received::Duplicate
    }
}
