//! What the removal of a run adds to the transaction of its turn.

use alloc::vec::Vec;

use super::slot::Slot;
use crate::{
    ids::{RunId, WorkflowKey},
    io::{CurrentWrite, RunChange, RunWrite, VisibilityWrite},
    shard::erasure::RemovalReason,
    task::Removal,
    workflow::transaction::close::ClosedDraft,
};

impl Slot {
    /// The removal of a run in its present state.
    pub(crate) fn removal_of(&self, id: RunId, reason: RemovalReason) -> Option<Removal> {
        let (state, is_expired) = (&self.runs.get(&id)?.state, matches!(reason, RemovalReason::Retention(_)));
        let is_deleted = matches!(reason, RemovalReason::Deleted | RemovalReason::DeletedEverywhere);
        Some(Removal {
            versions: state.histories.current().versions.clone(),
            is_expired,
            successor: self.current.filter(|current| is_expired && *current != id),
            current_task_id: (is_deleted && self.current == Some(id)).then_some(state.last_event_task_id),
            is_hidden: false,
        })
    }

    /// Deletes a run, and discards all other changes that the turn made to it.
    pub(crate) fn delete_run(&mut self, key: &WorkflowKey, id: RunId, closed: &mut ClosedDraft) {
        // Earlier fetches are irrelevant to tasks that arrive for the run later.
        self.fetched.remove(&id);
        let Some(run) = self.runs.remove(&id) else { return };
        let branches = run.state.histories.all().iter().map(|history| &history.branch);
        let branches = branches.chain(&run.state.local.replaced_branches).cloned().collect();
        let written = closed.runs.iter().position(|write| write.run.run == id);
        let expected = match written {
            Some(index) => closed.runs.remove(index).expected,
            None => Some(run.state.local.record_version),
        };
        let is_stored = expected.is_some();
        let added: Vec<_> = closed.tasks.iter().filter(|task| task.run.run == id).map(|task| task.key).collect();
        closed.tasks.retain(|task| task.run.run != id);
        closed.visibility.retain(|VisibilityWrite::Put(record)| record.run.run != id);
        closed.hidden.retain(|(hidden, _)| hidden.run != id);
        let own_branches: Vec<_> = run.state.histories.all().iter().map(|history| history.branch.id).collect();
        closed.history.retain(|batch| !own_branches.contains(&batch.branch));
        closed.completed.extend(run.state.outstanding().filter(|(_, key)| !added.contains(key)));
        if is_stored {
            closed.runs.push(RunWrite { run: run.state.run.clone(), expected, change: RunChange::Delete { branches } });
        }
        if self.current == Some(id) {
            self.current = None;
            let before = closed.current.take().map_or(Some(id), |write| write.expected);
            closed.current = Some(CurrentWrite { workflow: key.clone(), expected: before, next: None });
        }
    }
}
