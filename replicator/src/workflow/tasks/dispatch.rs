//! Builds the offer to matching for a transfer task.

use crate::{
    io::{Dispatch, DispatchQueue},
    routing::{DispatchDirective, inherit_priority},
    task::{HistoryTask, Offer},
    workflow::{MutableState, activities::activity::Activity, workflow_tasks::workflow_task::WorkflowTask},
};

/// The offer of a transfer task, or `None` if the task is stale: the run has another in its place, or none.
#[must_use]
pub fn dispatch(state: &MutableState, task: &HistoryTask) -> Option<Dispatch> {
    let offer = task.offer()?;
    let outstanding = match offer.queue {
        DispatchQueue::Activity(_) => state.activities.table.get(&offer.scheduled)?.task?.key,
        DispatchQueue::Workflow(_) | DispatchQueue::Sticky(..) => state.local.outstanding.workflow_task?.key,
    };
    Dispatch::of(task).filter(|dispatch| outstanding == task.key && is_needed(state, dispatch))
}

/// The offer of a run's workflow task, if that waits for a worker.
#[must_use]
pub fn workflow_task_offer(state: &MutableState) -> Option<Offer> {
    let task = state.workflow_task.pending.as_ref().filter(|task| task.started.is_none() && !state.is_paused())?;
    Some(Offer {
        scheduled: task.scheduled,
        attempt: task.attempt,
        queue: workflow_queue(state, task),
        scheduled_time: task.scheduled_time,
        directive: inherited_directive(state),
    })
}

/// The directive of a run's workflow task, from which those of its activities are derived.
pub(super) fn inherited_directive(state: &MutableState) -> DispatchDirective {
    DispatchDirective { priority: state.execution.priority().cloned(), affinity: state.affinity_of_task() }
}

pub(super) fn activity_offer(state: &MutableState, activity: &Activity) -> Offer {
    Offer {
        scheduled: activity.scheduled,
        attempt: activity.attempt,
        queue: DispatchQueue::Activity(activity.task_queue().into()),
        scheduled_time: activity.scheduled_time,
        directive: DispatchDirective {
            priority: inherit_priority(activity.attributes.priority.as_ref(), state.execution.priority()),
            affinity: state.affinity_of_activity(activity),
        },
    }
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
