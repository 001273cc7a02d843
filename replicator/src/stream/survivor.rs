//! Runs that survive a peer's removal because they have progressed further here.
//!
//! Clusters that removed such a run fetch it again, but only its winning branch, and they have dropped late tasks for
//! its other branches. This cluster therefore sends them the whole run, and forwards such tasks when they arrive later.

use alloc::vec::Vec;

use super::whole_run;
use crate::{
    history::{HistoryBatch, event},
    ids::{ClusterId, RunId},
    io::BacklogTask,
    task::Removal,
    version::VersionHistoryItem,
    workflow::{
        MutableState,
        transaction::{changes::TransactionPolicy, draft::Draft, postponed::Postponed},
    },
};

/// Whether a deletion that the run survived covered this event.
#[must_use]
pub fn was_removed(state: &MutableState, event: VersionHistoryItem) -> bool {
    state.local.survived_deletion.is_some_and(|last| Removal::from_last_event(last).covers(event))
}

/// Record that a run survived a deletion made after event `last`, and build the tasks that send the whole run to every
/// peer.
///
/// # Errors
///
/// The run's changes must be written first, or its events must be read.
pub fn resend_to_peers(
    draft: &mut Draft<'_>,
    id: RunId,
    last: VersionHistoryItem,
) -> Result<Vec<BacklogTask>, Postponed> {
    let mut tasks = Vec::new();
    for peer in peers(draft) {
        tasks.extend(whole_run::build_tasks(draft, id, peer)?);
    }
    if !tasks.is_empty() {
        let run = draft.runs.get_mut(&id).expect("a run that has tasks is loaded");
        run.state.local.survived_deletion = Some(last);
        run.changes.note_bookkeeping(TransactionPolicy::Passive);
    }
    Ok(tasks)
}

/// Tasks that forward the batches which the draft backfills to losing branches, if peers may have dropped them along
/// with the run.
#[must_use]
pub fn forward_backfills(draft: &mut Draft<'_>) -> Vec<BacklogTask> {
    let mut rows = Vec::new();
    for run in draft.runs.values() {
        for (branch, batch) in &run.changes.backfill {
            let mut recipients = peers(draft);
            if !was_removed(&run.state, VersionHistoryItem { event_id: batch.last(), version: batch.version() }) {
                let writer =
                    draft.topology.owner(batch.version()).filter(|_| may_expire_first(draft, &run.state, batch));
                recipients.retain(|peer| Some(*peer) == writer);
            }
            let (history, batch) = (&run.state.histories.all()[*branch], core::slice::from_ref(batch));
            for peer in recipients {
                let tasks = whole_run::history_tasks(&run.state, history, batch, None, draft.now, peer);
                rows.extend(whole_run::assign_ids(&run.state, tasks, draft.task_ids));
            }
        }
    }
    rows
}

/// Whether the batch closes a losing branch so long ago that its writer may remove the run before it receives the winning
/// branch from this cluster. It keeps no tombstone once this cluster has acknowledged the close.
fn may_expire_first(draft: &Draft<'_>, state: &MutableState, batch: &HistoryBatch) -> bool {
    let close = batch.events().last().filter(|last| last.attributes.as_ref().is_some_and(event::closes_run));
    let age = close.and_then(|close| close.event_time).map(|time| draft.now.since(time.into()));
    draft.topology.is_mine(state.last_write_version()) && age.is_some_and(|age| age >= draft.namespace.retention / 2)
}

/// The other clusters of the namespace.
fn peers(draft: &Draft<'_>) -> Vec<ClusterId> {
    draft.namespace.peers(draft.topology).collect()
}
