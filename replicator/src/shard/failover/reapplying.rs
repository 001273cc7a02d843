//! Inputs of losing branches, which the winner still has to get.

use alloc::vec::Vec;

use crate::{
    ids::WorkflowKey,
    shard::{
        Shard,
        timers::{REAPPLY_AFTER, Timer},
    },
    task::{HistoryTask, TaskKind, TransferTask},
    time::Timestamp,
};

impl Shard {
    /// Whether inputs of a losing branch have to wait. Later events may show that the winner already has them, or that a run
    /// between the two has: during a full resend, and while tasks of the workflow are in quarantine. The wait is limited,
    /// because a peer may not support full resends, and quarantine may last.
    pub(in crate::shard) fn is_reapplied_later(&mut self, now: Timestamp, task: &HistoryTask) -> bool {
        if task.kind != TaskKind::Transfer(TransferTask::Reapply) {
            return false;
        }
        let workflow = &task.run.workflow;
        let holds = self.quarantine.holds_of(workflow);
        let waits = self.failover.reapplications.wait_behind(now, task, holds)
            || self.is_being_seeded(workflow.namespace) && self.failover.reapplications.wait(now, workflow.namespace);
        if waits {
            self.timers.set_if_unset(Timer::Reapply, now + REAPPLY_AFTER);
        }
        waits
    }

    /// A task of the workflow has left quarantine. If it was the last one, inputs that waited for it go on now.
    pub(in crate::shard) fn reapply_released(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.quarantine.holds_of(workflow)
            && let Some(behind) = self.failover.reapplications.behind.remove(workflow)
        {
            behind.tasks.into_values().for_each(|task| self.offer(now, task));
        }
    }

    /// Look again at all inputs of losing branches that are still to be applied.
    pub(in crate::shard) fn reapply_all(&mut self, now: Timestamp) {
        let owed = self.queues.transfers().filter(|task| task.kind == TaskKind::Transfer(TransferTask::Reapply));
        let owed: Vec<HistoryTask> = owed.cloned().collect();
        self.failover.reapplications.keep_only(&owed);
        for task in owed {
            self.offer(now, task);
        }
    }
}
