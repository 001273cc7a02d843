//! Inputs of losing branches, which the winner still has to get.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Shard, loading::REST};
use crate::{
    ids::{NamespaceId, WorkflowKey},
    task::{HistoryTask, TaskKey, TaskKind, TransferTask},
    time::Timestamp,
};

/// Until when they wait.
#[derive(Debug)]
pub(super) struct Reapplications {
    /// For the full resend of a namespace.
    until: BTreeMap<NamespaceId, Timestamp>,
    /// For a workflow's tasks in quarantine.
    behind: BTreeMap<WorkflowKey, Behind>,
    patience: Duration,
}

/// The tasks of one workflow that wait behind its quarantine.
#[derive(Debug)]
struct Behind {
    until: Timestamp,
    tasks: BTreeMap<TaskKey, HistoryTask>,
}

impl Default for Reapplications {
    fn default() -> Self {
        Self { until: BTreeMap::new(), behind: BTreeMap::new(), patience: PATIENCE }
    }
}

impl Reapplications {
    /// Wait so long for a full resend, and no longer.
    #[cfg(test)]
    pub(super) fn limit(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// A full resend of the namespace is under way. Answers whether to wait for its end.
    fn wait(&mut self, now: Timestamp, namespace: NamespaceId) -> bool {
        now < *self.until.entry(namespace).or_insert(now + self.patience)
    }

    /// Tasks of the workflow are in quarantine, or not any more. Answers whether to wait for them.
    fn wait_behind(&mut self, now: Timestamp, task: &HistoryTask, holds: bool) -> bool {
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

    /// Forget the wait of each workflow that has none of these tasks: its run was removed with what it owed.
    fn keep_only(&mut self, owed: &[HistoryTask]) {
        let owing: BTreeSet<&WorkflowKey> = owed.iter().map(|task| &task.run.workflow).collect();
        self.behind.retain(|workflow, _| owing.contains(workflow));
    }

    /// The full resend has ended. Answers whether anything may have waited for that.
    pub(super) fn on_resent(&mut self, namespace: NamespaceId) -> bool {
        self.until.remove(&namespace).is_some()
    }
}

impl Shard {
    /// Whether inputs of a losing branch have to wait. Later events may show that the winner already has them, or that a run
    /// between the two has: during a full resend, and while tasks of the workflow are in quarantine. The wait is limited,
    /// because a peer may not support full resends, and quarantine may last.
    pub(super) fn is_reapplied_later(&mut self, now: Timestamp, task: &HistoryTask) -> bool {
        if task.kind != TaskKind::Transfer(TransferTask::Reapply) {
            return false;
        }
        let workflow = &task.run.workflow;
        let holds = self.quarantine.holds_of(workflow);
        let waits = self.reapplications.wait_behind(now, task, holds)
            || self.is_being_seeded(workflow.namespace) && self.reapplications.wait(now, workflow.namespace);
        if waits {
            self.chores.reapply.get_or_insert(now + REST);
        }
        waits
    }

    /// A task of the workflow has left quarantine. If it was the last one, inputs that waited for it go on now.
    pub(super) fn reapply_released(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.quarantine.holds_of(workflow)
            && let Some(behind) = self.reapplications.behind.remove(workflow)
        {
            behind.tasks.into_values().for_each(|task| self.offer(now, task));
        }
    }

    /// Look again at all inputs of losing branches that are still to be applied.
    pub(super) fn reapply_all(&mut self, now: Timestamp) {
        let owed = self.queues.transfers().filter(|task| task.kind == TaskKind::Transfer(TransferTask::Reapply));
        let owed: Vec<HistoryTask> = owed.cloned().collect();
        self.reapplications.keep_only(&owed);
        for task in owed {
            self.offer(now, task);
        }
    }
}

/// How long inputs of losing branches wait.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entropy::Entropy,
        ids::{RunKey, TaskId},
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
