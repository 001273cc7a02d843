//! A worker starts a workflow task.

use alloc::{boxed::Box, vec::Vec};

use proto::temporal::api::{
    enums::v1::SuggestContinueAsNewReason, history::v1::WorkflowTaskStartedEventAttributes,
    workflowservice::v1::PollWorkflowTaskQueueRequest,
};

use super::{find, queries, updates, view};
use crate::{
    history::event::Attributes,
    ids::EventId,
    io::{Failure, Request, Response, StartedWorkflowTask, TaskClaim},
    routing::Version,
    workflow::{
        MutableState,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Run, Transition},
            limits::RunLimits,
        },
        workflow_tasks::{
            speculative, task_failure,
            workflow_task::{WorkflowTask, WorkflowTaskStart},
        },
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    scheduled: EventId,
    request_id: &str,
    poll: &PollWorkflowTaskQueueRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    let task = transition.run.state.workflow_task.pending.as_ref().ok_or_else(find::no_task)?;
    let queue = poll.task_queue.as_ref().map_or("", |queue| &queue.name);
    let sticky = transition.run.state.local.sticky.as_ref().is_some_and(|sticky| sticky.task_queue == queue);
    #[allow(deprecated, reason = "build-id rules and sets still use it")]
    let worker = Version::from_poller(poll.deployment_options.as_ref(), poll.worker_version_capabilities.as_ref());
    match &task.started {
        // The worker is retrying because it did not get the first response.
        Some(start) if start.request_id == request_id => {}
        Some(_) => return Err(Failure::NotFound("Workflow task already started.".into())),
        None if task.scheduled != scheduled => return Err(find::no_task()),
        // The task was scheduled for updates that have been lost. Their callers will resend them.
        None if speculative::is_pending(transition.run) && !has_updates_or_queries(transition.run) => {
            speculative::forget(&mut transition);
            return Err(find::no_task());
        }
        None if transition.is_bound_to_other_version(worker.as_ref()) => {
            transition.run.changes.request(CloseStep::Redispatch);
            return Err(find::no_task());
        }
        None => {
            transition.note_workflow_task_start(task.scheduled_time);
            if !sticky {
                transition.clear_sticky();
            }
            start(&mut transition, request_id, &poll.identity);
        }
    }
    Ok(Response::WorkflowTask(Box::new(started(transition.run, sticky))))
}

/// Whether a workflow task would carry any update or query.
fn has_updates_or_queries(run: &Run) -> bool {
    updates::has_undecided_updates(run) || !run.queries.is_empty()
}

/// Start the pending workflow task.
pub(in crate::workflow) fn start(transition: &mut Transition<'_>, request_id: &str, identity: &str) {
    let state = &transition.run.state;
    let task = state.workflow_task.pending.as_ref().expect("a workflow task is pending");
    assert!(task.started.is_none(), "a workflow task starts once");
    // If events were written after the task was scheduled, or its version is older than the namespace's, reschedule it
    // with an event.
    let is_stale = task.scheduled != state.next_event_id() || task.version < transition.version;
    if task.is_transient() && is_stale {
        let is_speculative = task.is_speculative();
        task_failure::forget_transient(transition);
        if is_speculative {
            speculative::schedule(transition);
        }
        transition.schedule_workflow_task();
    }
    let reasons = reasons_to_continue_as_new(&transition.run.state, transition.limits);
    let history_size = transition.run.state.local.history_size;
    let is_outdated = transition.is_outdated();
    let (now, state) = (transition.now, &mut transition.run.state);
    let task = state.workflow_task.pending.as_mut().expect("it was scheduled again");
    if task.is_transient() {
        task.started = Some(WorkflowTaskStart {
            event: task.scheduled.next(),
            time: now,
            request_id: request_id.into(),
            identity: identity.into(),
            history_size,
            is_outdated,
            suggest_continue_as_new: !reasons.is_empty(),
            reasons,
        });
        if task.is_speculative() {
            speculative::note_change(transition.run);
        } else {
            transition.run.changes.note_update();
        }
        // The worker gets complete batches up to here, and the task's own events separately.
        transition.run.changes.finish_batch();
    } else {
        let attributes = WorkflowTaskStartedEventAttributes {
            scheduled_event_id: task.scheduled.0,
            identity: identity.into(),
            request_id: request_id.into(),
            suggest_continue_as_new: !reasons.is_empty(),
            suggest_continue_as_new_reasons: reasons,
            history_size_bytes: history_size,
            target_worker_deployment_version_changed: is_outdated,
            ..WorkflowTaskStartedEventAttributes::default()
        };
        transition.record(Attributes::WorkflowTaskStartedEventAttributes(attributes));
    }
    queries::send(transition.run);
    updates::send(transition.run);
}

/// The workflow task that the worker receives. `sticky`: the worker has the run cached.
pub(super) fn started(run: &Run, sticky: bool) -> StartedWorkflowTask {
    let state = &run.state;
    let task = state.workflow_task.pending.as_ref().expect("a workflow task is pending");
    let view = view::view(state);
    StartedWorkflowTask {
        claim: claim(task),
        workflow_type: state.execution.start.workflow_type().into(),
        task_queue: state.execution.start.task_queue().into(),
        previous_started: state.workflow_task.last_completed_started,
        sticky: sticky && state.workflow_task.last_completed_started > EventId::NONE,
        scheduled_time: task.scheduled_time,
        transient: view.transient.clone(),
        queries: queries::sent(run),
        messages: updates::messages(run),
        view,
    }
}

/// The contents of a started task's token.
pub(super) fn claim(task: &WorkflowTask) -> TaskClaim {
    let start = task.started.as_ref().expect("the workflow task is started");
    TaskClaim {
        scheduled: task.scheduled,
        started: start.event,
        started_time: start.time,
        attempt: task.attempt,
        version: task.version,
    }
}

fn reasons_to_continue_as_new(state: &MutableState, limits: &RunLimits) -> Vec<i32> {
    let (size, next_event, updates) = (state.local.history_size, state.next_event_id().0, limits.updates);
    let reasons = [
        (limits.history_size.suggest_continue_as_new <= size, SuggestContinueAsNewReason::HistorySizeTooLarge),
        (limits.history_count.suggest_continue_as_new <= next_event, SuggestContinueAsNewReason::TooManyHistoryEvents),
        (
            updates > 0 && (updates * 9).div_ceil(10) <= state.updates.table.len(),
            SuggestContinueAsNewReason::TooManyUpdates,
        ),
    ];
    reasons.into_iter().filter(|(applies, _)| *applies).map(|(_, reason)| reason.into()).collect()
}

/// The request id of a task that starts together with the completion of the previous one, as in Temporal's server.
pub(super) const INLINE_REQUEST_ID: &str = "request-from-RespondWorkflowTaskCompleted";
