//! Applies the parts of a run's state that no event records: attempts of activities, deliveries of callbacks, and buffered
//! events. Each task names the branch on which the peer made the change.

use proto::temporal::server::api::replication::v1::SyncActivityTaskAttributes;

use crate::{
    history::event::HistoryEvent,
    ids::{EventId, RunId},
    stream::{
        incoming::PeerState,
        outcome::{Obstacle, Received, require_fetched},
    },
    version::VersionHistory,
    workflow::{
        activities::sync_activity,
        transaction::{
            changes::TransactionPolicy,
            draft::{Draft, Run},
            postponed::Postponed,
        },
    },
};

/// Where the branch of a peer's change stands against the run's current branch.
enum PeerBranch {
    /// The current branch has all its events.
    Current,
    /// It has lost to the current branch.
    Lost,
}

/// # Errors
///
/// The change has arrived before the events that precede it.
fn locate(run: Option<&Run>, peer: &VersionHistory) -> Result<PeerBranch, Obstacle> {
    let missing_after = |after| Obstacle::MissingEvents { after, before: None };
    let histories = &run.ok_or(missing_after(None))?.state.histories;
    let local = &histories.current().versions;
    if local.contains(peer.last()) {
        Ok(PeerBranch::Current)
    } else if peer.contains(local.last()) {
        Err(missing_after(Some(local.last())))
    } else if peer.last().version <= local.last().version {
        Ok(PeerBranch::Lost)
    } else {
        Err(missing_after(histories.lowest_common_ancestor(peer).map(|(_, item)| item)))
    }
}

/// Applies a peer's attempt of an activity. The attempts of a branch that has lost do not count.
pub(super) fn receive_attempt(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    attributes: &SyncActivityTaskAttributes,
) -> Result<Received, Obstacle> {
    if let PeerBranch::Lost = locate(draft.runs.get(&id).map(|run| &**run), versions)? {
        return Ok(Received::Duplicate);
    }
    // Peers may have recorded the attempt on a branch that has since lost, and discarded it. The active cluster therefore
    // replicates the attempt again, as its own change.
    let policy =
        if draft.require_active_for(id).is_ok() { TransactionPolicy::Active } else { TransactionPolicy::Passive };
    let run = draft.runs.get_mut(&id).expect("its branch was just located");
    run.changes.require(policy)?;
    if !sync_activity::apply(&mut run.state, attributes, versions.last()) {
        return Ok(Received::Duplicate);
    }
    assert!(run.state.is_open(), "a closed run takes no attempt");
    match policy {
        TransactionPolicy::Active => {
            run.changes.note_update();
            run.changes.resent_activities.insert(EventId(attributes.scheduled_event_id));
        }
        TransactionPolicy::Passive => run.changes.note_replicated(),
    }
    Ok(Received::applied())
}

/// Applies what Temporal's state has besides its events, which are all here.
pub(super) fn receive_peer_state(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    state: &PeerState,
) -> Result<Received, Obstacle> {
    if let Some(successor) = state.successor
        && !draft.runs.contains_key(&successor)
    {
        require_fetched(draft, successor, None)?;
    }
    let mut received = Received::Duplicate;
    if is_on_current_branch(&draft.runs[&id], versions) {
        for attempt in &state.attempts {
            if let applied @ Received::Applied(_) = receive_attempt(draft, id, versions, attempt)? {
                received = applied;
            }
        }
    }
    Ok(received)
}

/// Records which callbacks a peer has delivered. Missing this only causes a callback to be delivered again, so no events are
/// fetched for it. The run may have later events; callbacks keep their numbers along a branch.
pub(super) fn receive_callbacks(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    attributes: &SyncActivityTaskAttributes,
) -> Result<Received, Postponed> {
    let Some(run) = draft.runs.get_mut(&id).filter(|run| is_on_current_branch(run, versions)) else {
        return Ok(Received::Duplicate);
    };
    run.changes.require(TransactionPolicy::Passive)?;
    if !run.state.callbacks.apply_peer_progress(&attributes.meridian_callbacks) {
        return Ok(Received::Duplicate);
    }
    run.changes.note_replicated();
    Ok(Received::applied())
}

/// Keeps the events that a peer has buffered. Signals count even if their branch has lost.
pub(super) fn receive_buffered(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    events: &[HistoryEvent],
) -> Result<Received, Obstacle> {
    locate(draft.runs.get(&id).map(|run| &**run), versions)?;
    draft.runs[&id].changes.require(TransactionPolicy::Passive)?;
    if !draft.keep_peer_events(id, versions, events) {
        return Ok(Received::Duplicate);
    }
    draft.runs.get_mut(&id).expect("it was just read").changes.note_replicated();
    Ok(Received::applied())
}

fn is_on_current_branch(run: &Run, peer: &VersionHistory) -> bool {
    run.state.histories.current().versions.contains(peer.last())
}
