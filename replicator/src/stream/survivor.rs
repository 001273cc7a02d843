//! Runs that survive a peer's deletion because they have progressed further here.
//!
//! Clusters that removed such a run fetch it again, but only its winning branch, and they have dropped late tasks for
//! its other branches. This cluster therefore sends them the whole run, and forwards such tasks when they arrive later.

use alloc::vec::Vec;

use super::whole_run::{self, WholeRunTasks};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, RunId},
    io::BacklogTask,
    task::Removal,
    version::VersionHistoryItem,
    workflow::{MutableState, transaction::draft::Draft},
};

/// Whether a deletion that the run survived covered this event.
#[must_use]
pub fn was_removed(state: &MutableState, event: VersionHistoryItem) -> bool {
    state.local.survived_deletion.is_some_and(|last| Removal::from_last_event(last).covers(event))
}

/// Record that a run survived a deletion made after event `last`, and build the tasks that send the whole run to every
/// peer.
#[must_use]
pub fn resend_to_peers(draft: &mut Draft<'_>, id: RunId, last: VersionHistoryItem) -> WholeRunTasks {
    let mut all = Vec::new();
    for peer in peers(draft) {
        match whole_run::build_tasks(draft, id, peer) {
            WholeRunTasks::Tasks(tasks) => all.extend(tasks),
            first => return first,
        }
    }
    if let Some(run) = draft.runs.get_mut(&id).filter(|_| !all.is_empty()) {
        run.state.local.survived_deletion = Some(last);
        (run.changes.changed, run.changes.passive, run.changes.is_bookkeeping) = (true, true, true);
    }
    WholeRunTasks::Tasks(all)
}

/// Tasks that forward the batches which the draft backfills to losing branches, if peers may have dropped them along
/// with the run.
#[must_use]
pub fn forward_backfills(draft: &mut Draft<'_>) -> Vec<BacklogTask> {
    let mut rows = Vec::new();
    for run in draft.runs.values() {
        for (branch, batch) in &run.changes.backfill {
            if !was_removed(&run.state, VersionHistoryItem { event_id: batch.last(), version: batch.version() }) {
                continue;
            }
            let (history, batch) = (&run.state.histories.all()[*branch], core::slice::from_ref(batch));
            for peer in peers(draft) {
                let tasks = whole_run::history_tasks(&run.state, history, batch, None, draft.now, peer);
                rows.extend(whole_run::assign_ids(&run.state, tasks, draft.task_ids));
            }
        }
    }
    rows
}

/// The other clusters of the namespace.
fn peers(draft: &Draft<'_>) -> Vec<ClusterId> {
    draft.namespace.peers(draft.topology).filter(|_| !planted(Defect::SurvivorIsNotSentBack)).collect()
}
