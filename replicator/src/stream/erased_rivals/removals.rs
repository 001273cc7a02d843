//! Applies a peer's task about a run that the peer or this cluster has erased.
//!
//! A step that changes which run is current is written alone. It returns [`Postponed::AfterWrite`], and the task is then
//! decided again.

use super::runs;
use crate::{
    divergence::SuppressionCause,
    ids::RunId,
    stream::{
        Incoming,
        incoming::IncomingKind,
        outcome::{Obstacle, Received, require_fetched},
    },
    task::Removal,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::transaction::{draft::Draft, postponed::Postponed},
};

/// Handles a run that another cluster has closed, and has erased after its retention.
pub(crate) fn receive_expired(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> Result<Received, Obstacle> {
    let Some(run) = draft.runs.get(&id) else {
        if !is_current(draft, removal.successor) {
            supersede_current(draft, id, removal.last().version)?;
        }
        if let Some(successor) = removal.successor {
            follow_successor(draft, successor)?;
        }
        return Ok(Received::Deleted(removal.clone()));
    };
    let local = &run.state.histories.current().versions;
    let shared = local.lowest_common_ancestor(&removal.versions);
    let has_diverged = shared != Some(local.last());
    match (run.state.is_open(), has_diverged) {
        // This cluster removes a closed run on its own retention timer.
        (false, false) => Ok(Received::Duplicate),
        (false, true) => Ok(keep_closed_copy(draft, id, removal, shared)?),
        (true, false) => Ok(remove_run(draft, id, removal)?),
        (true, true) if draft.may_write_under(local.last().version) => terminate_own_copy(draft, id, removal, shared),
        (true, true) => Ok(remove_copy_of_other_writer(draft, id, removal)?),
    }
}

/// Handles a run that is closed here, and was closed differently in the cluster that has erased it.
fn keep_closed_copy(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: &Removal,
    shared: Option<VersionHistoryItem>,
) -> Result<Received, Postponed> {
    let version = removal.last().version;
    let Some(successor) = removal.successor else {
        supersede_current(draft, id, version)?;
        return Ok(Received::Duplicate);
    };
    draft.require_untouched([id, successor])?;
    let has_changed = runs::supersede_by_successor(draft, id, successor, version, shared);
    Ok(if has_changed { Received::applied() } else { Received::Duplicate })
}

/// Terminates an open run to which this cluster has written events that no other cluster has. Operators must be able to find
/// those events, so the run is kept for its retention period.
fn terminate_own_copy(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: &Removal,
    shared: Option<VersionHistoryItem>,
) -> Result<Received, Obstacle> {
    let run = &draft.runs[&id];
    run.changes.require_untouched()?;
    // If the successor continues the chain, then the successor reports the result, and the termination must not.
    let is_result_awaited = !run.state.callbacks.waiting().is_empty()
        || run.state.execution.start.attributes.parent_workflow_execution.is_some();
    if is_result_awaited
        && let Some(successor) = removal.successor
        && !draft.runs.contains_key(&successor)
    {
        require_fetched(draft, successor, None)?;
    }
    runs::terminate_closed_remotely(draft, id, removal, shared);
    Err(Postponed::AfterWrite.into())
}

/// Removes an open run whose diverged events a third cluster or a lost store has written. The successor may have lost to
/// those events here, and takes the run's place first.
fn remove_copy_of_other_writer(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> Result<Received, Postponed> {
    if let Some(successor) = removal.successor
        && !draft.is_recovering()
    {
        draft.require_untouched([id, successor])?;
        write_first_if(runs::yield_to_successor(draft, id, successor))?;
    }
    remove_run(draft, id, removal)
}

/// Removes a run as a peer did. The run may have progressed further there than here, and have won over the current run.
pub(crate) fn remove_run(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> Result<Received, Postponed> {
    let may_have_won = removal.successor.is_none() && *draft.current != Some(id);
    if may_have_won {
        supersede_current(draft, id, removal.last().version)?;
    }
    Ok(Received::Deleted(removal.clone()))
}

/// Handles a task for a run that is erased here. The task adds nothing to that run, but may show that the current run has lost.
/// `has_ended_chain`: no run followed the erased run here.
pub(crate) fn receive_for_erased_run(
    draft: &mut Draft<'_>,
    incoming: &Incoming,
    has_ended_chain: bool,
) -> Result<(), Postponed> {
    let successor = incoming.successor();
    if has_ended_chain
        && !is_current(draft, successor)
        && let Some(version) = last_version_at_peer(incoming)
    {
        supersede_current(draft, incoming.run.run, version)?;
    }
    successor.map_or(Ok(()), |successor| follow_successor(draft, successor))
}

/// The version of the run's last event in the cluster that sent the task, if the task tells.
fn last_version_at_peer(incoming: &Incoming) -> Option<FailoverVersion> {
    match &incoming.kind {
        IncomingKind::History(_) | IncomingKind::Reference { .. } => Some(incoming.version()),
        IncomingKind::Deletion { removal, .. } => removal.as_ref().map(|removal| removal.last().version),
        IncomingKind::Activity { .. } => None,
    }
}

/// The removal of a run that was terminated here because it had expired elsewhere, if late events of the other branch have
/// reopened it. Had those events arrived first, [`receive_expired`] would have removed the run. See the test
/// `events_that_arrive_after_its_removal_do_not_reopen_a_run_that_was_terminated_for_it`.
pub(crate) fn removal_of_reopened(draft: &Draft<'_>, id: RunId) -> Option<Removal> {
    let state = &draft.runs.get(&id)?.state;
    let remote_close = state.local.verdict.suppression().filter(|it| it.cause(id) == SuppressionCause::RemoteClose)?;
    let is_reopened = state.is_open() && state.last_write_version() <= remote_close.version;
    is_reopened.then(|| Removal {
        is_expired: true,
        successor: draft.current.filter(|current| *current != id),
        ..Removal::from_versions(state.histories.current().versions.clone())
    })
}

/// Rule 3: an older run that is open here has lost to the erased run `winner`, whose last event has this version.
fn supersede_current(draft: &mut Draft<'_>, winner: RunId, version: FailoverVersion) -> Result<(), Postponed> {
    draft.require_untouched(*draft.current)?;
    write_first_if(runs::stop_superseded(draft, winner, version))
}

/// Rule 2, for an erased run that does not exist here. The current run may precede both the erased run and its successor.
fn follow_successor(draft: &mut Draft<'_>, successor: RunId) -> Result<(), Postponed> {
    draft.require_untouched(draft.current.iter().copied().chain([successor]))?;
    write_first_if(runs::promote_successor(draft, successor))
}

/// Whether the successor that a removal names is the current run. That run has then not lost to the erased run.
fn is_current(draft: &Draft<'_>, successor: Option<RunId>) -> bool {
    successor.is_some() && successor == *draft.current
}

fn write_first_if(has_changed: bool) -> Result<(), Postponed> {
    if has_changed { Err(Postponed::AfterWrite) } else { Ok(()) }
}
