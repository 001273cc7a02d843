//! How long the reapplication of losing branches' inputs is deferred.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::{
    ids::{NamespaceId, WorkflowKey},
    task::{HistoryTask, TaskKey},
    time::Timestamp,
};

/// The deadlines of deferred reapplications.
#[derive(Debug)]
pub(super) struct Reapplications {
    /// Until when reapplications wait for the resync of each namespace.
    pub(super) until: BTreeMap<NamespaceId, Timestamp>,
    /// The reapplications that wait for each workflow's quarantined tasks.
    pub(super) behind: BTreeMap<WorkflowKey, Behind>,
    /// The maximum delay in either case.
    pub(super) patience: Duration,
}

impl Default for Reapplications {
    fn default() -> Self {
        Self { until: BTreeMap::new(), behind: BTreeMap::new(), patience: PATIENCE }
    }
}

impl Reapplications {
    /// Returns whether to keep waiting for a resync of the namespace that is in progress.
    pub(super) fn wait(&mut self, now: Timestamp, namespace: NamespaceId) -> bool {
        now < *self.until.entry(namespace).or_insert(now + self.patience)
    }

    /// Returns whether the task must wait because its workflow has quarantined tasks. Ends the wait if it has none.
    pub(super) fn wait_behind(&mut self, now: Timestamp, task: &HistoryTask, holds: bool) -> bool {
        let workflow = &task.run.workflow;
        if holds {
            let first = Behind { until: now + self.patience, tasks: BTreeMap::new() };
            let behind = self.behind.entry(workflow.clone()).or_insert(first);
            behind.tasks.insert(task.key, task.clone());
            return now < behind.until;
        }
        self.behind.remove(workflow);
        false
    }

    /// Ends the wait of each workflow that has none of these tasks: its run was removed with its pending
    /// reapplications.
    pub(super) fn keep_only(&mut self, owed: &[HistoryTask]) {
        let owing: BTreeSet<&WorkflowKey> = owed.iter().map(|task| &task.run.workflow).collect();
        self.behind.retain(|workflow, _| owing.contains(workflow));
    }

    /// Records that the resync has ended. Returns whether a reapplication may have been waiting for it.
    pub(super) fn on_resent(&mut self, namespace: NamespaceId) -> bool {
        self.until.remove(&namespace).is_some()
    }
}

/// The reapplication tasks of one workflow that wait for its quarantined tasks.
#[derive(Debug)]
pub(super) struct Behind {
    pub(super) until: Timestamp,
    pub(super) tasks: BTreeMap<TaskKey, HistoryTask>,
}

/// The maximum time for which a reapplication is deferred.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entropy::Entropy,
        ids::{RunKey, TaskId},
        task::{TaskKind, TransferTask},
        version::FailoverVersion,
    };

    #[test]
    fn a_workflow_that_owed_nothing_in_between_waits_anew() {
        let workflow = WorkflowKey { namespace: NamespaceId(Entropy::new(1).uuid()), workflow: "order".into() };
        let task = HistoryTask {
            key: TaskKey { fire_time: Timestamp::ZERO, id: TaskId(1) },
            run: RunKey { workflow, run: Entropy::new(2).run_id() },
            version: FailoverVersion(1),
            kind: TaskKind::Transfer(TransferTask::Reapply),
        };
        let (mut waits, later) = (Reapplications::default(), Timestamp::ZERO + PATIENCE);
        assert!(waits.wait_behind(Timestamp::ZERO, &task, true));
        assert!(!waits.wait_behind(later, &task, true));
        waits.keep_only(&[]);
        assert!(waits.wait_behind(later, &task, true));
    }
}
