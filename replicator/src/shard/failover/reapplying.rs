//! Schedules the reapplication of losing branches' inputs to the winner.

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
    /// Returns whether the task is a reapplication that must be deferred. During a resync, and while tasks of the
    /// workflow are quarantined, later events may show that the winner, or a run between the two, already has the
    /// inputs. The delay is bounded, because a peer may not support resyncs and a quarantine may last indefinitely.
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

    /// Resumes the workflow's deferred reapplications if its last task has left quarantine.
    pub(in crate::shard) fn reapply_released(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.quarantine.holds_of(workflow)
            && let Some(behind) = self.failover.reapplications.behind.remove(workflow)
        {
            behind.tasks.into_values().for_each(|task| self.offer(now, task));
        }
    }

    /// Reprocesses all pending reapplication tasks.
    pub(in crate::shard) fn reapply_all(&mut self, now: Timestamp) {
        let owed = self.queues.transfers().filter(|task| task.kind == TaskKind::Transfer(TransferTask::Reapply));
        let owed: Vec<HistoryTask> = owed.cloned().collect();
        self.failover.reapplications.keep_only(&owed);
        for task in owed {
            self.offer(now, task);
        }
    }
}
