//! How long the reapplication of losing branches' inputs is deferred.

use alloc::collections::BTreeMap;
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
    pub(super) resync_deadlines: BTreeMap<NamespaceId, Timestamp>,
    /// The reapplications that wait for each workflow's quarantined tasks.
    pub(super) blocked_by_quarantine: BTreeMap<WorkflowKey, BlockedTasks>,
    /// The maximum delay in either case.
    pub(super) max_delay: Duration,
    /// Until when each workflow's reapplications wait for the writer of a losing branch to quiesce.
    pub(super) writer_deadlines: BTreeMap<WorkflowKey, Timestamp>,
}

impl Default for Reapplications {
    fn default() -> Self {
        Self {
            resync_deadlines: BTreeMap::new(),
            blocked_by_quarantine: BTreeMap::new(),
            max_delay: MAX_REAPPLY_DELAY,
            writer_deadlines: BTreeMap::new(),
        }
    }
}

impl Reapplications {
    /// Returns whether to keep waiting for a resync of the namespace that is in progress.
    pub(super) fn defer_for_resync(&mut self, now: Timestamp, namespace: NamespaceId) -> bool {
        now < *self.resync_deadlines.entry(namespace).or_insert(now + self.max_delay)
    }

    /// Returns whether the task must wait because its workflow has quarantined tasks. Ends the wait if it has none.
    pub(super) fn defer_for_quarantine(&mut self, now: Timestamp, task: &HistoryTask, is_quarantined: bool) -> bool {
        let workflow = &task.run.workflow;
        if is_quarantined {
            let first = BlockedTasks { deadline: now + self.max_delay, tasks: BTreeMap::new() };
            let blocked = self.blocked_by_quarantine.entry(workflow.clone()).or_insert(first);
            blocked.tasks.insert(task.key, task.clone());
            return now < blocked.deadline;
        }
        self.blocked_by_quarantine.remove(workflow);
        false
    }

    /// Ends the wait of each workflow that has no reapplications: its run was removed with them.
    pub(super) fn retain_pending(&mut self, is_pending: impl Fn(&WorkflowKey) -> bool) {
        self.blocked_by_quarantine.retain(|workflow, _| is_pending(workflow));
        self.writer_deadlines.retain(|workflow, _| is_pending(workflow));
    }

    /// Records that the resync has ended. Returns whether a reapplication may have been waiting for it.
    pub(super) fn on_resync_complete(&mut self, namespace: NamespaceId) -> bool {
        self.resync_deadlines.remove(&namespace).is_some()
    }
}

/// The reapplication tasks of one workflow that wait for its quarantined tasks.
#[derive(Debug)]
pub(super) struct BlockedTasks {
    pub(super) deadline: Timestamp,
    pub(super) tasks: BTreeMap<TaskKey, HistoryTask>,
}

/// The maximum time for which a reapplication is deferred.
pub(crate) const MAX_REAPPLY_DELAY: Duration = Duration::from_secs(60);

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
    fn the_delay_restarts_once_no_reapplication_was_pending() {
        let workflow = WorkflowKey { namespace: NamespaceId(Entropy::new(1).uuid()), workflow: "order".into() };
        let task = HistoryTask {
            key: TaskKey { fire_time: Timestamp::ZERO, id: TaskId(1) },
            run: RunKey { workflow, run: Entropy::new(2).run_id() },
            version: FailoverVersion(1),
            kind: TaskKind::Transfer(TransferTask::Reapply),
        };
        let (mut waits, later) = (Reapplications::default(), Timestamp::ZERO + MAX_REAPPLY_DELAY);
        assert!(waits.defer_for_quarantine(Timestamp::ZERO, &task, true));
        assert!(!waits.defer_for_quarantine(later, &task, true));
        waits.retain_pending(|_| false);
        assert!(waits.defer_for_quarantine(later, &task, true));
    }
}
