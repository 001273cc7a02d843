//! Routes transfer and timer tasks to their workflows.

use alloc::boxed::Box;

use super::{Shard, work::Work};
use crate::{
    defects::{Defect, planted},
    ids::NamespaceId,
    task::{HistoryTask, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
};

impl Shard {
    /// Routes due timers to their workflows. Timers of a namespace that is active elsewhere wait until it is active
    /// here.
    pub(super) fn fire_timers(&mut self, now: Timestamp) {
        while let Some(task) = self.queues.pop_due(now) {
            if task.kind == TaskKind::Timer(TimerTask::Archive) {
                self.on_archival_due(now, task.run.workflow.namespace, task.key);
            } else if self.is_active(task.run.workflow.namespace) || is_local(&task.kind) {
                self.park_and_advance(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
            }
        }
    }

    /// Reprocesses every pending task of a namespace. Tasks for workers are dispatched to matching, and timers fire
    /// that became due while the namespace was active elsewhere.
    pub(super) fn reprocess_tasks(&mut self, now: Timestamp, id: NamespaceId) {
        for task in self.queues.tasks_to_reprocess(id) {
            self.reprocess_task(now, task);
        }
        self.fire_timers(now);
    }

    /// Reprocesses one pending task.
    pub(super) fn reprocess_task(&mut self, now: Timestamp, task: HistoryTask) {
        let namespace = task.run.workflow.namespace;
        match task.kind {
            TaskKind::Transfer(_) if self.defer_reapplication(now, &task) => {}
            TaskKind::Transfer(_) => {
                if is_local(&task.kind) || self.is_active(namespace) {
                    self.park_and_advance(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
                }
            }
            TaskKind::Timer(_) if planted(Defect::MissedTimersAreForgotten) => {}
            TaskKind::Timer(_) => self.queues.requeue_timer(task.key),
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::ExpiredBranch(_)
            | TaskKind::Visibility(_) => {}
        }
    }
}

/// Whether every cluster executes the task itself, active or not.
pub(super) fn is_local(kind: &TaskKind) -> bool {
    matches!(
        kind,
        TaskKind::Timer(TimerTask::Retention) | TaskKind::Transfer(TransferTask::Delete | TransferTask::Reapply)
    )
}
