//! Lists the tasks that a run has in the shard's queues, and forgets those that are done.

use alloc::vec::Vec;

use super::outstanding::WorkflowTaskRef;
use crate::{
    ids::TaskId,
    task::{Category, HistoryTask, OutdatedDispatch, TaskKey, TaskKind, TimerTask, TransferTask},
    workflow::{MutableState, state::mutable_state::FirstWrite},
};

impl MutableState {
    /// All tasks of the run in the shard's queues.
    pub fn outstanding(&self) -> impl Iterator<Item = (Category, TaskKey)> {
        let category = |is_retry| if is_retry { Category::Timer } else { Category::Transfer };
        let activities = self.activities.table.iter().filter_map(|(_, activity)| activity.task);
        self.local.outstanding.all().chain(activities.map(move |task| (category(task.is_retry), task.key)))
    }

    /// Adds an offset to the ids by which the run refers to its shard's queues. The task ids of events stay as they are.
    pub fn shift_task_ids(&mut self, offset: i64) {
        self.local.outstanding.keys_mut().for_each(|key| key.id.0 += offset);
        for scheduled in Vec::from_iter(self.activities.table.keys().copied()) {
            if let Some(task) = self.activities.table.get_mut(&scheduled).and_then(|activity| activity.task.as_mut()) {
                task.key.id.0 += offset;
            }
        }
        if let FirstWrite::At(id) = &mut self.local.first_write {
            id.0 += offset;
        }
        let is_close_replicated = self.local.close_replication_task_id != TaskId(0);
        if is_close_replicated {
            self.local.close_replication_task_id.0 += offset;
        }
    }

    /// Stop tracking a queued task that has fired or is obsolete. If the state still needs such a task, a new one is
    /// generated when the draft is closed. Returns whether the task was outstanding.
    pub fn forget_task(&mut self, task: &HistoryTask) -> bool {
        let outstanding = &mut self.local.outstanding;
        match &task.kind {
            TaskKind::Transfer(TransferTask::Dispatch(offer)) => {
                forget_ref(&mut outstanding.workflow_task, task.key)
                    || self.activities.forget_task(offer.scheduled, task.key)
            }
            TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Workflow { .. })) => {
                forget_ref(&mut outstanding.workflow_task, task.key)
            }
            TaskKind::Transfer(TransferTask::Reapply) => forget(&mut outstanding.reapply, task.key),
            TaskKind::Transfer(TransferTask::Delete) => forget(&mut outstanding.deletion, task.key),
            TaskKind::Transfer(TransferTask::Call) => forget(&mut outstanding.call, task.key),
            TaskKind::Transfer(TransferTask::Outdated(OutdatedDispatch::Activity { scheduled, .. }))
            | TaskKind::Timer(TimerTask::ActivityRetry { scheduled, .. }) => {
                self.activities.forget_task(*scheduled, task.key)
            }
            TaskKind::Timer(timer) => match timer {
                TimerTask::WorkflowTaskStartToClose { .. } => {
                    forget_ref(&mut outstanding.workflow_task_start_to_close, task.key)
                }
                TimerTask::WorkflowTaskScheduleToStart { .. } => {
                    forget_ref(&mut outstanding.workflow_task_schedule_to_start, task.key)
                }
                TimerTask::ActivityTimeout => forget(&mut outstanding.activity_timeout, task.key),
                TimerTask::UserTimer => forget(&mut outstanding.user_timer, task.key),
                TimerTask::WorkflowBackoff => forget(&mut outstanding.backoff, task.key),
                TimerTask::RunTimeout => forget(&mut outstanding.run_timeout, task.key),
                TimerTask::ExecutionTimeout => forget(&mut outstanding.execution_timeout, task.key),
                TimerTask::Retention => forget(&mut outstanding.retention, task.key),
                TimerTask::Archive => forget(&mut outstanding.archive, task.key),
                TimerTask::ActivityRetry { .. } => unreachable!("matched above"),
            },
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::Overflow(_)
            | TaskKind::ExpiredBranch(_)
            | TaskKind::Visibility(_)
            | TaskKind::Unreadable(_) => false,
        }
    }
}

fn forget(slot: &mut Option<TaskKey>, key: TaskKey) -> bool {
    slot.take_if(|known| *known == key).is_some()
}

fn forget_ref(slot: &mut Option<WorkflowTaskRef>, key: TaskKey) -> bool {
    slot.take_if(|known| known.key == key).is_some()
}
