//! Builds the offer to matching for a transfer task.

use crate::{
    io::{Dispatch, DispatchQueue},
    routing::{DispatchDirective, inherit_priority},
    task::{HistoryTask, TaskKind, TransferTask},
    workflow::{MutableState, activities::activity::Activity, workflow_tasks::workflow_task::WorkflowTask},
};

/// The offer, or `None` if the task is stale: its workflow task or activity has started or ended, or is at a different
/// attempt.
#[must_use]
pub fn dispatch(state: &MutableState, task: &HistoryTask) -> Option<Dispatch> {
    let TaskKind::Transfer(transfer) = task.kind else { return None };
    if !state.execution.is_running() || state.is_paused() {
        return None;
    }
    let (scheduled, attempt, version) = match transfer {
        TransferTask::Workflow { scheduled, attempt } | TransferTask::Activity { scheduled, attempt } => {
            (scheduled, attempt, task.version)
        }
        TransferTask::Reapply | TransferTask::Delete | TransferTask::Call => return None,
    };
    if matches!(transfer, TransferTask::Workflow { .. }) {
        let is_match =
            |task: &&WorkflowTask| (task.scheduled, task.attempt, task.version) == (scheduled, attempt, version);
        workflow_task_offer(state, state.workflow_task.pending.as_ref().filter(is_match)?)
    } else {
        let is_match = |activity: &&Activity| activity.attempt == attempt && activity.version == version;
        activity_offer(state, state.activities.table.get(&scheduled).filter(is_match)?)
    }
}

/// The offers for all of a run's tasks that are waiting for a worker.
pub fn pending_offers(state: &MutableState) -> impl Iterator<Item = Dispatch> {
    let task = state.workflow_task.pending.as_ref().and_then(|task| workflow_task_offer(state, task));
    let due = state.activities.table.iter().filter(|(_, activity)| activity.task.is_some_and(|task| !task.is_retry));
    let all = task.into_iter().chain(due.filter_map(|(_, activity)| activity_offer(state, activity)));
    all.filter(|offer| is_needed(state, offer))
}

fn workflow_task_offer(state: &MutableState, task: &WorkflowTask) -> Option<Dispatch> {
    task.started.is_none().then(|| Dispatch {
        run: state.run.clone(),
        scheduled: task.scheduled,
        attempt: task.attempt,
        queue: workflow_queue(state, task),
        scheduled_time: task.scheduled_time,
        directive: DispatchDirective { affinity: state.affinity_of_task(), ..state.directive() },
    })
}

fn activity_offer(state: &MutableState, activity: &Activity) -> Option<Dispatch> {
    let attributes = &activity.attributes;
    activity.waits_for_worker().then(|| Dispatch {
        run: state.run.clone(),
        scheduled: activity.scheduled,
        attempt: activity.attempt,
        queue: DispatchQueue::Activity(activity.task_queue().into()),
        scheduled_time: activity.scheduled_time,
        directive: DispatchDirective {
            priority: inherit_priority(attributes.priority.as_ref(), state.execution.priority()),
            affinity: state.affinity_of_activity(activity),
        },
    })
}

/// Whether the run still needs an offer to be dispatched.
#[must_use]
pub fn is_needed(state: &MutableState, offer: &Dispatch) -> bool {
    let is_open = state.execution.is_running() && !state.is_paused();
    let waiting_attempt = match &offer.queue {
        DispatchQueue::Activity(_) => {
            let activity = state.activities.table.get(&offer.scheduled);
            activity.filter(|activity| activity.waits_for_worker()).map(|activity| activity.attempt)
        }
        DispatchQueue::Workflow(_) | DispatchQueue::Sticky(..) => {
            let pending = state.workflow_task.pending.as_ref();
            pending.filter(|task| task.scheduled == offer.scheduled && task.started.is_none()).map(|task| task.attempt)
        }
    };
    is_open && waiting_attempt == Some(offer.attempt)
}

/// The sticky queue of the worker that has the run cached, or else the normal task queue.
fn workflow_queue(state: &MutableState, task: &WorkflowTask) -> DispatchQueue {
    let normal = state.execution.start.task_queue();
    match &state.local.sticky {
        Some(sticky) if task.sticky => DispatchQueue::Sticky(sticky.task_queue.clone(), normal.into()),
        _ => DispatchQueue::Workflow(normal.into()),
    }
}
