//! Tracks a run's tasks in the shard's queues.
//!
//! The tasks that a run needs are derived from its state (`task_generation.rs`). The transaction that changes the state
//! also adds the missing tasks and deletes the unneeded ones, so no task outlives its purpose, and a promoted run has
//! all its tasks.

use crate::{
    ids::EventId,
    task::{Category, HistoryTask, TaskKey, TaskKind, TimerTask, TransferTask},
    version::FailoverVersion,
    workflow::MutableState,
};

/// A run's outstanding tasks, except for per-activity tasks, which are tracked in the activities' entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OutstandingTasks {
    /// Dispatches the workflow task to matching.
    pub workflow_task: Option<WorkflowTaskRef>,
    /// Times out the started workflow task.
    pub workflow_task_start_to_close: Option<WorkflowTaskRef>,
    /// Times out the workflow task in the sticky queue.
    pub workflow_task_schedule_to_start: Option<WorkflowTaskRef>,
    /// Checks the activity timeouts. Fires no later than the earliest one.
    pub activity_timeout: Option<TaskKey>,
    /// Checks the user timers. Fires no later than the earliest one.
    pub user_timer: Option<TaskKey>,
    /// Schedules the first workflow task of a delayed run.
    pub backoff: Option<TaskKey>,
    /// Times out the run.
    pub run_timeout: Option<TaskKey>,
    /// Times out the chain of runs.
    pub execution_timeout: Option<TaskKey>,
    /// Deletes the closed run.
    pub retention: Option<TaskKey>,
    /// Archives the closed run. Retention waits for it.
    pub archive: Option<TaskKey>,
    /// Reapplies the inputs of losing branches to the current run.
    pub reapply: Option<TaskKey>,
    /// Lets operators find a run that diverged.
    pub diverged: Option<TaskKey>,
    /// Removes the run.
    pub deletion: Option<TaskKey>,
    /// Marks that the run has pending calls to other workflows.
    pub call: Option<TaskKey>,
}

/// An outstanding task for one attempt of the workflow task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WorkflowTaskRef {
    /// Scheduled event.
    pub scheduled: EventId,
    /// Attempt.
    pub attempt: i32,
    /// Whether the attempt goes to the sticky queue.
    pub sticky: bool,
    /// Version of the workflow task. The task is stale if the pending workflow task has a different version.
    pub version: FailoverVersion,
    /// The task's key in its queue.
    pub key: TaskKey,
}

impl OutstandingTasks {
    /// All tasks tracked here. [`MutableState::outstanding`] also includes the per-activity tasks.
    pub fn all(&self) -> impl Iterator<Item = (Category, TaskKey)> {
        let attempt = |task: Option<WorkflowTaskRef>| task.map(|task| task.key);
        let timers = [
            attempt(self.workflow_task_start_to_close),
            attempt(self.workflow_task_schedule_to_start),
            self.activity_timeout,
            self.user_timer,
            self.backoff,
            self.run_timeout,
            self.execution_timeout,
            self.retention,
            self.archive,
        ];
        let transfer =
            attempt(self.workflow_task).into_iter().chain(self.reapply).chain(self.deletion).chain(self.call);
        let transfer = transfer.map(|key| (Category::Transfer, key));
        let diverged = self.diverged.map(|key| (Category::Divergence, key));
        transfer.chain(timers.into_iter().flatten().map(|key| (Category::Timer, key))).chain(diverged)
    }
}

impl MutableState {
    /// All tasks of the run in the shard's queues.
    pub fn outstanding(&self) -> impl Iterator<Item = (Category, TaskKey)> {
        let category = |is_retry| if is_retry { Category::Timer } else { Category::Transfer };
        let activities = self.activities.table.iter().filter_map(|(_, activity)| activity.task);
        self.local.outstanding.all().chain(activities.map(move |task| (category(task.is_retry), task.key)))
    }

    /// Stop tracking a queued task that has fired or is obsolete. If the state still needs such a task, a new one is
    /// generated when the draft is closed. Returns whether the task was outstanding.
    pub fn forget_task(&mut self, task: &HistoryTask) -> bool {
        let outstanding = &mut self.local.outstanding;
        match &task.kind {
            TaskKind::Transfer(TransferTask::Workflow { .. }) => forget_ref(&mut outstanding.workflow_task, task.key),
            TaskKind::Transfer(TransferTask::Reapply) => forget(&mut outstanding.reapply, task.key),
            TaskKind::Transfer(TransferTask::Delete) => forget(&mut outstanding.deletion, task.key),
            TaskKind::Transfer(TransferTask::Call) => forget(&mut outstanding.call, task.key),
            TaskKind::Transfer(TransferTask::Activity { scheduled, .. })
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
            | TaskKind::Visibility(_) => false,
        }
    }
}

fn forget(slot: &mut Option<TaskKey>, key: TaskKey) -> bool {
    slot.take_if(|known| *known == key).is_some()
}

fn forget_ref(slot: &mut Option<WorkflowTaskRef>, key: TaskKey) -> bool {
    slot.take_if(|known| known.key == key).is_some()
}
