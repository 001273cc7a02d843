//! Schedules the reapplication of losing branches' inputs to the winner.

use alloc::vec::Vec;

use crate::{
    ids::WorkflowKey,
    shard::{
        Shard,
        timers::{REAPPLY_RETRY_DELAY, Timer},
    },
    task::{HistoryTask, TaskKind, TransferTask},
    time::Timestamp,
};

impl Shard {
    /// Returns whether the task is a reapplication that must be deferred. During a resync, and while tasks of the
    /// workflow are quarantined, later events may show that the winner, or a run between the two, already has the
    /// inputs. The delay is bounded, because a peer may not support resyncs and a quarantine may last indefinitely.
    pub(in crate::shard) fn defer_reapplication(&mut self, now: Timestamp, task: &HistoryTask) -> bool {
        if task.kind != TaskKind::Transfer(TransferTask::Reapply) {
            return false;
        }
        let workflow = &task.run.workflow;
        let is_quarantined = self.quarantine.contains_workflow(workflow);
        let is_deferred = self.failover.reapplications.defer_for_quarantine(now, task, is_quarantined)
            || self.is_receiving_resync(workflow.namespace)
                && self.failover.reapplications.defer_for_resync(now, workflow.namespace);
        if is_deferred {
            self.timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY);
        }
        is_deferred
    }

    /// Resumes the workflow's deferred reapplications if its last task has left quarantine.
    pub(in crate::shard) fn resume_reapplications(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.quarantine.contains_workflow(workflow)
            && let Some(blocked) = self.failover.reapplications.blocked_by_quarantine.remove(workflow)
        {
            blocked.tasks.into_values().for_each(|task| self.reprocess_task(now, task));
        }
    }

    /// Reprocesses all pending reapplication tasks.
    pub(in crate::shard) fn retry_reapplications(&mut self, now: Timestamp) {
        let pending = self.queues.transfers().filter(|task| task.kind == TaskKind::Transfer(TransferTask::Reapply));
        let pending: Vec<HistoryTask> = pending.cloned().collect();
        self.failover.reapplications.retain_pending(&pending);
        for task in pending {
            self.reprocess_task(now, task);
        }
    }
}
