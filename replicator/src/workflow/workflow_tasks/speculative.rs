//! Speculative workflow tasks, which leave no trace unless they have an effect.
//!
//! A worker may reject an update, and the history must then look as if it had never been requested. A task that is
//! needed only for updates therefore has no events until it completes, fails or times out, only the ids that they would
//! have. Any other event displaces it, and the next task is a normal one. It is never replicated.
//!
//! It is not stored either, unless the run is written for another reason. If the task is lost from memory, so are its
//! updates: their callers resend them, and its worker is told that the task does not exist.

use proto::temporal::api::{
    protocol::v1::Message, update::v1::Rejection, workflowservice::v1::RespondWorkflowTaskCompletedRequest,
};

use super::{
    transient::record_transient,
    workflow_task::{WorkflowTask, WorkflowTasks, attempt_timeout},
};
use crate::{
    ids::EventId,
    workflow::{
        request,
        transaction::{
            changes::{ChangeKind, CloseStep},
            draft::{Run, Transition},
        },
    },
};

impl WorkflowTask {
    /// Whether the task exists only for updates, and has no events yet.
    #[must_use]
    pub fn is_speculative(&self) -> bool {
        !self.is_recorded && self.attempt == 1
    }
}

impl WorkflowTasks {
    /// Drop a speculative task, because another event has taken its event id.
    pub(in crate::workflow) fn forget_speculative(&mut self) {
        if self.pending.as_ref().is_some_and(WorkflowTask::is_speculative) {
            self.pending = None;
        }
    }
}

/// Schedule a speculative task if updates need one and no task is pending.
pub(in crate::workflow) fn schedule(transition: &mut Transition<'_>) {
    if request::has_unsent_updates(transition.run) {
        add_task(transition);
    }
}

fn add_task(transition: &mut Transition<'_>) {
    let state = &transition.run.state;
    let can_progress = state.execution.is_running() && !state.is_paused();
    if !can_progress || state.workflow_task.pending.is_some() {
        return;
    }
    // Events of this turn get a normal task, which carries the updates. Peers would not know of a speculative one. During the
    // delay of the first workflow task, events get no task. An update does, and ends the delay unless it is rejected.
    if transition.run.changes.needs(CloseStep::ScheduleWorkflowTask)
        && !transition.run.changes.is_passive()
        && !state.execution.backoff_pending
    {
        return;
    }
    let task = WorkflowTask {
        version: transition.version,
        scheduled: state.next_event_id(),
        scheduled_time: transition.now,
        original_scheduled_time: transition.now,
        attempt: 1,
        is_recorded: false,
        timeout: attempt_timeout(1, state.execution.start.task_timeout()),
        sticky: state.local.sticky.is_some(),
        started: None,
    };
    transition.run.state.workflow_task.pending = Some(task);
    note_change(transition.run);
}

/// A caller has retried an update that is waiting for a worker: make sure that it has a task. Events of another cluster
/// may have displaced its task, and then no worker has it either. Or an event admitted it, and only another cluster
/// knows of its rejection.
pub(in crate::workflow) fn renew(transition: &mut Transition<'_>) {
    if transition.run.state.workflow_task.pending.is_none() {
        transition.run.updates.sent.clear();
        if request::has_undecided_updates(transition.run) {
            add_task(transition);
        }
    }
}

/// Mark a speculative change, which does not count as a state transition of the run.
pub(in crate::workflow) fn note_change(run: &mut Run) {
    if !run.changes.is_touched() {
        run.changes.kind = ChangeKind::Bookkeeping;
    }
    run.changes.request(CloseStep::KeepSpeculativeTask);
}

/// Drop the tasks that are only in memory; they are regenerated if the run still needs them. Returns the offer that has
/// to be withdrawn, if no worker took it.
pub(in crate::workflow) fn drop_unwritten(run: &mut Run) -> Option<EventId> {
    let offered = run.state.local.outstanding.workflow_task;
    for task in core::mem::take(&mut run.speculative_tasks) {
        run.state.forget_task(&task);
    }
    let offered = offered.filter(|_| run.state.local.outstanding.workflow_task.is_none())?.scheduled;
    let is_taken = |task: &WorkflowTask| task.scheduled == offered && task.started.is_some();
    (!run.state.workflow_task.pending.as_ref().is_some_and(is_taken)).then_some(offered)
}

/// Drop the pending task if it is speculative.
pub(in crate::workflow) fn forget(transition: &mut Transition<'_>) {
    if is_pending(transition.run) {
        transition.run.state.workflow_task.forget_speculative();
        note_change(transition.run);
        transition.run.changes.note_update();
    }
}

/// If the pending task is speculative, write the events that it would have had, because it had an effect. `identity` is
/// who caused that. As in Temporal, the event names this identity instead of the worker that has the task.
pub(in crate::workflow) fn record(transition: &mut Transition<'_>, identity: &str) {
    if is_pending(transition.run) {
        let mut task = transition.run.state.workflow_task.pending.clone().expect("it is pending");
        if let Some(start) = &mut task.started {
            start.identity = identity.into();
        }
        record_transient(transition, &task);
    }
}

/// Whether the pending task is speculative.
pub(in crate::workflow) fn is_pending(run: &Run) -> bool {
    run.state.workflow_task.pending.as_ref().is_some_and(WorkflowTask::is_speculative)
}

/// Whether a completed task can be discarded: the worker only rejects updates, and is able to discard the events that
/// it saw with the task. Returns the event that the worker resets to, or `None` if the task has to be recorded.
pub(in crate::workflow) fn discard_point(
    run: &Run,
    task: &WorkflowTask,
    completion: &RespondWorkflowTaskCompletedRequest,
) -> Option<EventId> {
    let only_rejects = completion.commands.is_empty()
        && !completion.force_create_new_workflow_task
        && completion.messages.iter().all(is_rejection);
    let completed = run.state.workflow_task.last_completed;
    let shown = task.scheduled.0 - completed.max(EventId::FIRST).next().0;
    let can_forget = completion.capabilities.is_some_and(|can| can.discard_speculative_workflow_task_with_events);
    let limit = if can_forget { MAX_DISCARDED_EVENTS } else { 0 };
    let has_position = completed > EventId::NONE || run.state.execution.backoff_pending;
    let is_discardable = task.is_speculative() && only_rejects && has_position && shown <= limit;
    is_discardable.then_some(run.state.workflow_task.last_completed_started)
}

fn is_rejection(message: &Message) -> bool {
    message.body.as_ref().is_some_and(|body| body.to_msg::<Rejection>().is_ok())
}

/// Maximum number of events that a worker has to discard.
const MAX_DISCARDED_EVENTS: i64 = 10;
