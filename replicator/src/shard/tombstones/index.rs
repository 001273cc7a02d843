//! Tombstones and expired branches, by run.

use alloc::{boxed::Box, collections::BTreeMap};

use crate::{
    ids::{RunId, RunKey, WorkflowKey},
    task::{HistoryTask, TaskKey, TaskKind, Tombstone},
    version::FailoverVersion,
};

#[derive(Debug, Default)]
pub(super) struct Index {
    /// Of several tombstones of one run, the one that takes effect.
    pub(super) by_run: BTreeMap<WorkflowKey, BTreeMap<RunId, (TaskKey, Box<Tombstone>)>>,
    /// The records of expired branches, each with the last version of the peer's branch.
    expired_branches: BTreeMap<RunKey, BTreeMap<TaskKey, FailoverVersion>>,
}

impl Index {
    pub(super) fn add(&mut self, task: &HistoryTask) {
        if let TaskKind::ExpiredBranch(_) = &task.kind {
            self.expired_branches.entry(task.run.clone()).or_default().insert(task.key, task.version);
        }
        let TaskKind::Tombstone(tombstone) = &task.kind else { return };
        let runs = self.by_run.entry(task.run.workflow.clone()).or_default();
        if runs.get(&task.run.run).is_none_or(|(_, known)| supersedes(tombstone, known)) {
            runs.insert(task.run.run, (task.key, tombstone.clone()));
        }
    }

    pub(super) fn remove(&mut self, key: TaskKey, run: &RunKey) {
        if self.expired_branches.get_mut(run).is_some_and(|known| known.remove(&key).is_some() && known.is_empty()) {
            self.expired_branches.remove(run);
        }
        let Some(runs) = self.by_run.get_mut(&run.workflow) else { return };
        if runs.get(&run.run).is_some_and(|(known, _)| *known == key) {
            runs.remove(&run.run);
        }
        if runs.is_empty() {
            self.by_run.remove(&run.workflow);
        }
    }

    pub(super) fn has_expired_branch(&self, run: &RunKey, last: FailoverVersion) -> bool {
        self.expired_branches.get(run).is_some_and(|branches| branches.values().any(|known| *known == last))
    }
}

/// Whether a later tombstone of a run takes the place of an earlier one.
pub(super) fn supersedes(later: &Tombstone, earlier: &Tombstone) -> bool {
    earlier.removal.last().version < later.removal.last().version
        || !earlier.removal.is_expired && later.removal.covers(earlier.removal.last())
}
