//! Finds the conflicts that cannot be merged because one side is erased. The conflict report lists them as expired branches.

use crate::{
    history::HistoryBatch,
    ids::{EventId, RunId},
    stream::{Incoming, incoming::IncomingKind},
    task::{ExpiredBranch, Removal},
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::{MutableState, transaction::draft::Draft},
};

/// The peer's branch and this cluster's, if they have diverged and one of the two clusters has erased the run. `tombstone` is
/// this cluster's removal of the run.
pub(crate) fn unmerged_branches<'a>(
    draft: &Draft<'_>,
    incoming: &'a Incoming,
    tombstone: Option<&Removal>,
) -> Option<(&'a VersionHistory, ExpiredBranch)> {
    let stored = draft.runs.get(&incoming.run.run).map(|run| &run.state);
    let local_version = stored.map(MutableState::last_write_version).or(tombstone.map(|it| it.last().version));
    let remote = match &incoming.kind {
        IncomingKind::Deletion { removal: Some(removal), .. } if may_have_expired(draft, removal, local_version) => {
            &removal.versions
        }
        IncomingKind::History(history) if stored.is_none() => &history.versions,
        IncomingKind::Reference { versions, .. } if stored.is_none() => versions,
        _ => return None,
    };
    let local = match stored {
        Some(state) => branch_unknown_to_peer(state, remote)?,
        None => {
            // A task that goes further than a deletion brings the run back, and is merged.
            let stays_erased = |it: &&Removal| incoming.is_deletion() || it.covers(remote.last());
            &tombstone.filter(stays_erased)?.versions
        }
    };
    Some((remote, ExpiredBranch::between(remote, local)?))
}

/// Temporal does not say why it has removed a run. Its removal counts as an expiry if this cluster has written to the run since.
fn may_have_expired(draft: &Draft<'_>, removal: &Removal, local_version: Option<FailoverVersion>) -> bool {
    let is_of_temporal = draft.topology.is_of_temporal(removal.last().version);
    removal.is_expired || is_of_temporal && local_version.is_some_and(|version| draft.topology.is_mine(version))
}

/// A branch with events that the peer's erased branch lacks. Losing branches count while their inputs are pending, because
/// those inputs are removed with the run.
fn branch_unknown_to_peer<'a>(state: &'a MutableState, remote: &VersionHistory) -> Option<&'a VersionHistory> {
    let is_merged = state.histories.containing(remote.last()).is_some();
    if is_merged {
        return None;
    }
    let is_unsettled = state.has_pending_reapplications();
    let others = if is_unsettled { state.histories.all() } else { &[] };
    let mut branches = [state.histories.current()].into_iter().chain(others).map(|it| &it.versions);
    branches.find(|branch| !remote.contains(branch.last()))
}

/// The record of a peer's branch whose first events no store has any more, with the events that are left.
pub(crate) fn orphaned_branch(
    draft: &Draft<'_>,
    run: RunId,
    remote: &VersionHistory,
    batches: &[HistoryBatch],
) -> ExpiredBranch {
    let local = match draft.runs.get(&run) {
        Some(run) => run.state.histories.current().versions.clone(),
        None => VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version: draft.assignment.version }),
    };
    ExpiredBranch { remote: remote.clone(), local, salvaged: Default::default() }.with_events(batches)
}
