//! Schedules the reapplication of losing branches' inputs to the winner.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use crate::{
    ids::{NamespaceId, WorkflowKey},
    queue::Selection,
    shard::{
        Shard,
        timers::{REAPPLY_RETRY_DELAY, Timer},
        work::Work,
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
            || self.receiver.is_receiving_resync(workflow.namespace)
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
            blocked.tasks.into_values().for_each(|task| self.execute_task(now, task));
        }
    }

    /// Records whether the workflow's reapplications wait for the writer of a losing branch.
    pub(in crate::shard) fn set_waiting_for_writer(
        &mut self,
        now: Timestamp,
        workflow: &WorkflowKey,
        is_waiting: bool,
    ) {
        let deadlines = &mut self.failover.reapplications.writer_deadlines;
        if is_waiting {
            deadlines.entry(workflow.clone()).or_insert(now + MAX_WAIT_FOR_WRITER);
            self.timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY);
        } else {
            deadlines.remove(workflow);
        }
    }

    /// A peer has quiesced: retries the reapplications that may have been waiting for it.
    pub(in crate::shard) fn resume_waits_for_writer(&mut self, now: Timestamp, namespace: NamespaceId) {
        if self.failover.reapplications.writer_deadlines.keys().any(|workflow| workflow.namespace == namespace) {
            self.timers.set(Timer::Reapply, now);
        }
    }

    /// Parks the workflow's pending reapplication tasks. A standby checks them whenever the workflow gets a new run,
    /// while the run that may have the inputs is still among the latest.
    pub(in crate::shard) fn recheck_reapplications(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.queues.holds_all_reapplications() {
            self.queues.sweep(Selection::Reapplications);
        }
        for task in Vec::from_iter(self.queues.reapplications_of(workflow).cloned()) {
            if !self.defer_reapplication(now, &task) {
                self.park_work(workflow, Work::Task(Box::new(task)));
            }
        }
    }

    /// Reprocesses all pending reapplication tasks.
    pub(in crate::shard) fn retry_reapplications(&mut self, now: Timestamp) {
        let may_be_pending = |key: &WorkflowKey| {
            !self.queues.holds_all_reapplications() || self.queues.reapplications_of(key).next().is_some()
        };
        self.failover.reapplications.retain_pending(may_be_pending);
        self.queues.sweep(Selection::Reapplications);
        self.advance_queues(now);
    }
}

/// A caller that replaces a run stops it and starts the next one within seconds. The writer of a losing branch may never
/// learn of the failover.
const MAX_WAIT_FOR_WRITER: Duration = Duration::from_secs(10);
