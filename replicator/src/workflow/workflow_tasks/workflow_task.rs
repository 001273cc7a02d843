//! Workflow task state: at most one task is pending, and consecutive failed attempts write only one event.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    enums::v1::{TaskQueueKind, TimeoutType, WorkflowTaskFailedCause},
    history::v1::{
        WorkflowTaskCompletedEventAttributes, WorkflowTaskFailedEventAttributes, WorkflowTaskScheduledEventAttributes,
        WorkflowTaskStartedEventAttributes, WorkflowTaskTimedOutEventAttributes,
    },
};

use crate::{
    ids::EventId,
    time::{Timestamp, duration},
    version::FailoverVersion,
    workflow::state::event_context::{EventContext, Reason},
};

/// The pending workflow task, and its position in a streak of failed attempts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkflowTasks {
    /// The task that is scheduled or started.
    pub pending: Option<WorkflowTask>,
    /// The attempt number of the next task: 1 unless a streak of failures continues.
    pub next_attempt: i32,
    /// Started event of the last completed task, or none.
    pub last_completed_started: EventId,
    /// Completed event of the last completed task, or none.
    pub last_completed: EventId,
    /// When the last completed task's chain of heartbeats began. A task that is scheduled by the event right after a
    /// completion, and at the same time, continues the chain, because that completion wrote nothing else.
    pub last_completed_original: Timestamp,
    /// When the last task was completed.
    pub last_completed_time: Timestamp,
}

/// A workflow task.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkflowTask {
    /// Version of the task.
    pub version: FailoverVersion,
    /// The scheduled event id. For a transient task (attempt above 1), the id that such an event would have had.
    pub scheduled: EventId,
    /// When the task was scheduled.
    pub scheduled_time: Timestamp,
    /// When the task's chain of heartbeats began.
    pub original_scheduled_time: Timestamp,
    /// The attempt number within its streak; the first is 1.
    pub attempt: i32,
    /// Whether the scheduled event is in the history. For a transient task it is not until the task completes.
    pub is_recorded: bool,
    /// The start-to-close timeout.
    pub timeout: Duration,
    /// Whether the task was scheduled on the sticky queue.
    pub sticky: bool,
    /// Set once a worker has started the task. For a transient task, only its scheduling is replicated.
    pub started: Option<WorkflowTaskStart>,
}

/// The start of a workflow task by a worker.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkflowTaskStart {
    /// The started event id. For a transient task, the id that such an event would have had.
    pub event: EventId,
    /// Start time.
    pub time: Timestamp,
    /// Id of the request that started the task.
    pub request_id: String,
    /// Identity of the worker.
    pub identity: String,
    /// History size in bytes at the start; part of the event.
    pub history_size: i64,
    /// Whether the worker got the suggestion to continue as new.
    pub suggest_continue_as_new: bool,
    /// The reasons for that suggestion, as API enum values. Earlier releases did not store them.
    pub reasons: Vec<i32>,
    /// Whether the worker was notified that new runs go to another version.
    pub is_outdated: bool,
}

impl WorkflowTasks {
    /// Replaces a transient task: either that task is being recorded, or this is a new one.
    pub(in crate::workflow) fn apply_scheduled(
        &mut self,
        at: EventContext,
        attributes: &WorkflowTaskScheduledEventAttributes,
    ) -> Result<(), Reason> {
        if self.pending.as_ref().is_some_and(|task| task.is_recorded) {
            return Err("a workflow task is pending");
        }
        let continues = at.event == self.last_completed.next() && at.time == self.last_completed_time;
        let attempt = attributes.attempt.max(1);
        self.next_attempt = attempt;
        self.pending = Some(WorkflowTask {
            version: at.version,
            scheduled: at.event,
            scheduled_time: at.time,
            original_scheduled_time: if continues { self.last_completed_original } else { at.time },
            attempt,
            is_recorded: true,
            timeout: non_zero(duration(attributes.start_to_close_timeout.as_ref())),
            sticky: attributes.task_queue.as_ref().is_some_and(|queue| queue.kind == i32::from(TaskQueueKind::Sticky)),
            started: None,
        });
        Ok(())
    }

    pub(in crate::workflow) fn apply_started(
        &mut self,
        at: EventContext,
        attributes: &WorkflowTaskStartedEventAttributes,
    ) -> Result<(), Reason> {
        let task = self.recorded(attributes.scheduled_event_id)?;
        if task.started.is_some() {
            return Err("the workflow task is started");
        }
        // From here on the task belongs to the cluster that started it.
        task.version = at.version;
        task.started = Some(WorkflowTaskStart {
            event: at.event,
            time: at.time,
            request_id: attributes.request_id.clone(),
            identity: attributes.identity.clone(),
            history_size: attributes.history_size_bytes,
            suggest_continue_as_new: attributes.suggest_continue_as_new,
            reasons: attributes.suggest_continue_as_new_reasons.clone(),
            is_outdated: attributes.target_worker_deployment_version_changed,
        });
        Ok(())
    }

    pub(in crate::workflow) fn apply_completed(
        &mut self,
        at: EventContext,
        attributes: &WorkflowTaskCompletedEventAttributes,
    ) -> Result<(), Reason> {
        let task = self.recorded(attributes.scheduled_event_id)?;
        let start = task.started.as_ref().ok_or("the workflow task is not started")?;
        let (started, original) = (start.event, task.original_scheduled_time);
        if started.0 != attributes.started_event_id {
            return Err("the workflow task was started by another event");
        }
        *self = Self {
            pending: None,
            next_attempt: 1,
            last_completed_started: started,
            last_completed: at.event,
            last_completed_original: original,
            last_completed_time: at.time,
        };
        Ok(())
    }

    /// `base` is the run's own workflow task timeout.
    pub(in crate::workflow) fn apply_failed(
        &mut self,
        at: EventContext,
        attributes: &WorkflowTaskFailedEventAttributes,
        base: Duration,
    ) -> Result<(), Reason> {
        let sticky = self.recorded(attributes.scheduled_event_id)?.sticky;
        let fresh = matches!(
            attributes.cause(),
            WorkflowTaskFailedCause::ResetWorkflow
                | WorkflowTaskFailedCause::FailoverCloseCommand
                | WorkflowTaskFailedCause::WorkflowPauseRequestedBeforeTaskStarted
        );
        self.end_attempt(at, base, sticky || fresh);
        Ok(())
    }

    /// `base` is the run's own workflow task timeout.
    pub(in crate::workflow) fn apply_timed_out(
        &mut self,
        at: EventContext,
        attributes: &WorkflowTaskTimedOutEventAttributes,
        base: Duration,
    ) -> Result<(), Reason> {
        let sticky = self.recorded(attributes.scheduled_event_id)?.sticky;
        self.end_attempt(at, base, sticky || attributes.timeout_type() == TimeoutType::ScheduleToStart);
        Ok(())
    }

    /// Schedule the next attempt of a streak without an event, with the id that its event would have. `last_event` and
    /// `time` are those of the event that ended the previous attempt. After an attempt without events, they are the
    /// last event of the history and the current time. `base` is the run's own workflow task timeout.
    pub fn schedule_transient(
        &mut self,
        last_event: EventId,
        time: Timestamp,
        version: FailoverVersion,
        base: Duration,
    ) {
        self.next_attempt = self.next_attempt.max(1).saturating_add(1);
        self.pending = Some(WorkflowTask {
            version,
            scheduled: last_event.next(),
            scheduled_time: time,
            original_scheduled_time: time,
            attempt: self.next_attempt,
            is_recorded: false,
            timeout: attempt_timeout(self.next_attempt, base),
            sticky: false,
            started: None,
        });
    }

    /// End the streak of failures without a completion: the next task is a first attempt.
    pub(in crate::workflow) fn forget_streak(&mut self) {
        self.pending = None;
        self.next_attempt = 1;
    }

    /// End the streak if the pending task has no events, because a newly written event has made it obsolete.
    pub(in crate::workflow) fn forget_transient(&mut self) {
        if self.pending.as_ref().is_some_and(|task| !task.is_recorded) {
            self.forget_streak();
        }
    }

    fn end_attempt(&mut self, at: EventContext, base: Duration, fresh: bool) {
        if fresh {
            self.forget_streak();
        } else {
            self.schedule_transient(at.event, at.time, at.version, base);
        }
    }

    fn recorded(&mut self, scheduled: i64) -> Result<&mut WorkflowTask, Reason> {
        let task = self.pending.as_mut().filter(|task| task.is_recorded && task.scheduled.0 == scheduled);
        task.ok_or("no such workflow task is pending")
    }
}

/// The timeout of an attempt. It grows from the fourth attempt on, so that a worker that never responds is not retried
/// in a hot loop. It has no jitter, so that every cluster computes the same value.
#[must_use]
pub fn attempt_timeout(attempt: i32, base: Duration) -> Duration {
    let base = non_zero(base);
    let Some(doublings) = u32::try_from(attempt).ok().and_then(|attempt| attempt.checked_sub(4)) else { return base };
    let backoff = INITIAL_BACKOFF.saturating_mul(1 << doublings.min(16));
    base + backoff.min(MAX_BACKOFF)
}

/// A peer's task may have no timeout, but must still end.
fn non_zero(timeout: Duration) -> Duration {
    if timeout.is_zero() { DEFAULT_TIMEOUT } else { timeout }
}

/// The default timeout of a workflow task.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Added to the timeout of the fourth attempt, and doubled from there.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum backoff that is added to the timeout.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

impl WorkflowTask {
    /// Whether the history does not show it until it completes.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        !self.is_recorded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_attempts_may_take_longer() {
        for (attempt, seconds) in
            [(1, 10), (3, 10), (4, 15), (5, 20), (6, 30), (10, 330), (11, 610), (12, 610), (99, 610)]
        {
            let timeout = attempt_timeout(attempt, Duration::from_secs(10));
            assert_eq!(timeout.as_secs(), seconds, "attempt {attempt}");
        }
    }
}
