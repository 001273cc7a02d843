//! How long the reapplication of losing branches' inputs is deferred.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{
    ids::{NamespaceId, WorkflowKey},
    shard::timers::{REAPPLY_RETRY_DELAY, Timer, Timers},
    task::{HistoryTask, TaskKey},
    time::Timestamp,
};

/// The deadlines of deferred reapplications.
#[derive(Debug)]
pub(crate) struct Reapplications {
    /// Until when reapplications wait for the resync of each namespace.
    resync_deadlines: BTreeMap<NamespaceId, Timestamp>,
    /// The reapplications that wait for each workflow's quarantined tasks.
    blocked_by_quarantine: BTreeMap<WorkflowKey, BlockedTasks>,
    /// The maximum delay in either case.
    max_delay: Duration,
    /// Until when each workflow's reapplications wait for the writer of a losing branch to quiesce.
    writer_deadlines: BTreeMap<WorkflowKey, Timestamp>,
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
    /// Returns whether a reapplication must be deferred. During a resync, and while tasks of the
    /// workflow are quarantined, later events may show that the winner, or a run between the two, already has the
    /// inputs. The delay is bounded, because a peer may not support resyncs and a quarantine may last indefinitely.
    pub(crate) fn defer(
        &mut self,
        now: Timestamp,
        task: &HistoryTask,
        is_quarantined: bool,
        is_resyncing: bool,
        timers: &mut Timers,
    ) -> bool {
        let is_deferred = self.defer_for_quarantine(now, task, is_quarantined)
            || is_resyncing && self.defer_for_resync(now, task.run.workflow.namespace);
        if is_deferred {
            timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY);
        }
        is_deferred
    }

    /// Returns the reapplications that have waited for the workflow's quarantined tasks.
    pub(crate) fn unblock(&mut self, workflow: &WorkflowKey) -> Vec<HistoryTask> {
        self.blocked_by_quarantine
            .remove(workflow)
            .into_iter()
            .flat_map(|blocked| blocked.tasks.into_values())
            .collect()
    }

    /// Records whether the workflow's reapplications wait for the writer of a losing branch.
    pub(crate) fn set_waiting_for_writer(
        &mut self,
        now: Timestamp,
        workflow: &WorkflowKey,
        is_waiting: bool,
        timers: &mut Timers,
    ) {
        let deadlines = &mut self.writer_deadlines;
        if is_waiting {
            deadlines.entry(workflow.clone()).or_insert(now + MAX_WAIT_FOR_WRITER);
            timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY);
        } else {
            deadlines.remove(workflow);
        }
    }

    /// A peer has quiesced: retries the reapplications that may have been waiting for it.
    pub(crate) fn on_peer_quiesced(&mut self, now: Timestamp, namespace: NamespaceId, timers: &mut Timers) {
        if self.writer_deadlines.keys().any(|workflow| workflow.namespace == namespace) {
            timers.set(Timer::Reapply, now);
        }
    }

    /// Whether the workflow's reapplications may still wait for the writer of a losing branch.
    pub(crate) fn may_wait_for_writer(&self, now: Timestamp, workflow: &WorkflowKey) -> bool {
        self.writer_deadlines.get(workflow).is_none_or(|deadline| now < *deadline)
    }

    /// Sets the maximum time for which reapplications are deferred.
    #[cfg(test)]
    pub(crate) fn set_max_reapply_delay(&mut self, max_delay: Duration) {
        self.max_delay = max_delay;
    }

    /// Returns whether to keep waiting for a resync of the namespace that is in progress.
    fn defer_for_resync(&mut self, now: Timestamp, namespace: NamespaceId) -> bool {
        now < *self.resync_deadlines.entry(namespace).or_insert(now + self.max_delay)
    }

    /// Returns whether the task must wait because its workflow has quarantined tasks. Ends the wait if it has none.
    fn defer_for_quarantine(&mut self, now: Timestamp, task: &HistoryTask, is_quarantined: bool) -> bool {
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
    pub(crate) fn retain_pending(&mut self, is_pending: impl Fn(&WorkflowKey) -> bool) {
        self.blocked_by_quarantine.retain(|workflow, _| is_pending(workflow));
        self.writer_deadlines.retain(|workflow, _| is_pending(workflow));
    }

    /// Records that the resync has ended. Returns whether a reapplication may have been waiting for it.
    pub(crate) fn on_resync_complete(&mut self, namespace: NamespaceId) -> bool {
        self.resync_deadlines.remove(&namespace).is_some()
    }
}

/// The reapplication tasks of one workflow that wait for its quarantined tasks.
#[derive(Debug)]
struct BlockedTasks {
    deadline: Timestamp,
    tasks: BTreeMap<TaskKey, HistoryTask>,
}

/// The maximum time for which a reapplication is deferred.
pub(crate) const MAX_REAPPLY_DELAY: Duration = Duration::from_secs(60);

/// A caller that replaces a run stops it and starts the next one within seconds. The writer of a losing branch may never
/// learn of the failover.
const MAX_WAIT_FOR_WRITER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entropy::Entropy,
        ids::{FailoverVersion, RunKey, TaskId},
        task::{TaskKind, TransferTask},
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
