//! Tracks a run's tasks in the shard's queues.
//!
//! The tasks that a run needs are derived from its state (`task_generation.rs`). The transaction that changes the state
//! also adds the missing tasks and deletes the unneeded ones, so no task outlives its purpose, and a promoted run has
//! all its tasks.

use crate::{
    ids::EventId,
    task::{Category, TaskKey},
    version::FailoverVersion,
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
    /// Schedules the first workflow task of a run that was started without it.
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
    /// The fingerprint of the directive that the offers of the run's activities were derived from.
    pub directive: u32,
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
    /// The fingerprint of the task's offer; zero if it has none. The task is replaced when the offer changes.
    pub offer: u32,
    /// The task's key in its queue.
    pub key: TaskKey,
}

impl OutstandingTasks {
    /// The keys of all tasks tracked here.
    pub(in crate::workflow) fn keys_mut(&mut self) -> impl Iterator<Item = &mut TaskKey> {
        // Without `..`, so that a new field cannot be forgotten.
        let Self {
            workflow_task,
            workflow_task_start_to_close,
            workflow_task_schedule_to_start,
            activity_timeout,
            user_timer,
            backoff,
            run_timeout,
            execution_timeout,
            retention,
            archive,
            reapply,
            diverged,
            deletion,
            call,
            directive: _,
        } = self;
        let attempts = [workflow_task, workflow_task_start_to_close, workflow_task_schedule_to_start];
        let timers = [activity_timeout, user_timer, backoff, run_timeout, execution_timeout, retention, archive];
        let others = timers.into_iter().chain([reapply, diverged, deletion, call]).flatten();
        attempts.into_iter().flatten().map(|task| &mut task.key).chain(others)
    }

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
