//! A worker completes a workflow task.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    deployment::v1::WorkerDeploymentVersion,
    enums::v1::{TimeoutType, VersioningBehavior, WorkflowTaskFailedCause},
    history::v1::WorkflowTaskCompletedEventAttributes,
    workflowservice::v1::RespondWorkflowTaskCompletedRequest,
};

use super::{
    find, queries, savepoint::Savepoint, stale_cache, start_activity, start_workflow_task,
    start_workflow_task::INLINE_REQUEST_ID, terminate, updates,
};
use crate::{
    history::event::Attributes,
    ids::{EventId, RunId},
    io::{Failure, Reply, Request, RequestId, Response, StartedWorkflowTask, TaskClaim},
    routing::Version,
    time::duration,
    workflow::{
        chains::succession,
        command,
        command::{Completion, Refusal},
        failure,
        identity::SERVER,
        state::mutable_state::Sticky,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Transition},
        },
        workflow_tasks::{speculative, task_failure, transient::record_transient, workflow_task::WorkflowTask},
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    claim: &TaskClaim,
    completion: &RespondWorkflowTaskCompletedRequest,
) -> Result<Response, Failure> {
    let run = find::run(draft, request)?;
    let task = find::started_task(&draft.runs[&run].state, claim)?.clone();
    check_fields(completion)?;
    if let Some(worker) = sticky(completion).filter(|worker| stale_cache::is_suspect(draft, run, &worker.task_queue)) {
        stale_cache::evict(&mut draft.transition(run).expect("the run is loaded"), worker);
        return Err(find::no_task());
    }
    command::check_sequence(&completion.commands)?;
    if is_heartbeat(completion) && draft.now.since(task.original_scheduled_time) > MAX_HEARTBEAT_DURATION {
        task_failure::time_out(&mut draft.transition(run).expect("the run is loaded"), TimeoutType::StartToClose);
        return Err(find::no_task());
    }
    // Once the completed event is written, only commands and messages can still be rejected.
    let may_be_refused = !completion.commands.is_empty() || !completion.messages.is_empty();
    let savepoint =
        draft.runs.get_mut(&run).filter(|_| may_be_refused).map(|run| Savepoint::capture(run, &completion.messages));
    match complete(draft, run, &task, completion) {
        Ok(response) => Ok(response),
        Err(refusal) => {
            savepoint
                .expect("a command or message was refused")
                .restore(draft.runs.get_mut(&run).expect("the run is loaded"));
            let mut transition = draft.transition(run).expect("the run is loaded");
            let mut replies = Vec::new();
            let failure = refuse(&mut transition, &task, &refusal, &completion.identity, &mut replies);
            draft.replies.append(&mut replies);
            Err(failure)
        }
    }
}

fn complete(
    draft: &mut Draft<'_>,
    run: RunId,
    task: &WorkflowTask,
    completion: &RespondWorkflowTaskCompletedRequest,
) -> Result<Response, Refusal> {
    let mut transition = draft.transition(run).expect("the run is loaded");
    let reset_to = speculative::discard_point(transition.run, task, completion);
    let event = if reset_to.is_some() {
        speculative::forget(&mut transition);
        EventId::NONE
    } else {
        record_transient(&mut transition, task);
        transition.record(Attributes::WorkflowTaskCompletedEventAttributes(completed(task, completion)))
    };
    // A worker that has seen only a discarded first task has nothing worth caching.
    if reset_to != Some(EventId::NONE) {
        transition.run.state.local.sticky = sticky(completion);
    }
    transition.run.updates.is_closing = false;
    let mut work = Completion {
        transition: &mut transition,
        event,
        identity: &completion.identity,
        own_buffered_events: 0,
        successor: None,
        messages: completion.messages.iter().collect(),
        replies: Vec::new(),
    };
    completion.commands.iter().try_for_each(|command| work.execute(command))?;
    work.receive_remaining()?;
    let Completion { successor, mut replies, .. } = work;

    // If the run has closed, callers waiting for its updates are notified of that instead.
    if !is_heartbeat(completion) && transition.run.state.is_open() {
        updates::reject_ignored(transition.run, transition.now, &mut replies);
    }
    queries::deliver_results(transition.run, &completion.query_results, transition.limits.blob_size, &mut replies);
    let activities = start_activity::start_eagerly(&mut transition, completion, worker(completion).as_ref());
    let next = schedule_next_task(&mut transition, completion);
    draft.replies.append(&mut replies);
    if let Some(successor) = successor {
        succession::start_successor(draft, run, successor);
    }
    Ok(Response::WorkflowTaskCompleted { reset_to, next: next.map(Box::new), activities })
}

/// Whether the completion is a heartbeat: the worker only asks for more time.
fn is_heartbeat(completion: &RespondWorkflowTaskCompletedRequest) -> bool {
    completion.force_create_new_workflow_task && completion.commands.is_empty() && completion.messages.is_empty()
}

/// Flush the events that were buffered during the task, and schedule the next task if one is needed.
fn schedule_next_task(
    transition: &mut Transition<'_>,
    completion: &RespondWorkflowTaskCompletedRequest,
) -> Option<StartedWorkflowTask> {
    if !transition.run.state.is_open() {
        return None;
    }
    let flushed = transition.flush_buffered();
    if flushed
        || completion.force_create_new_workflow_task
        || transition.run.changes.needs(CloseStep::ScheduleWorkflowTask)
    {
        transition.schedule_workflow_task();
    }
    speculative::schedule(transition);
    if transition.run.state.workflow_task.pending.is_none() || !completion.return_new_workflow_task {
        return None;
    }
    // A worker that forces a new task is in the middle of its work and keeps the run. Otherwise the run may move to
    // another worker version.
    let worker = worker(completion);
    let stays = completion.force_create_new_workflow_task
        || transition.version_for(&transition.run.state.affinity_of_task()) == worker;
    if !stays || transition.is_bound_to_other_version(worker.as_ref()) {
        return None;
    }
    start_workflow_task::start(transition, INLINE_REQUEST_ID, &completion.identity);
    // The worker has the run cached, whether or not it asked for its sticky queue.
    Some(start_workflow_task::started(transition.run, true))
}

/// A rejected completion fails its task. A transient attempt is left to time out instead, so that a worker that repeats
/// its mistake neither fills the history nor spins.
fn refuse(
    transition: &mut Transition<'_>,
    task: &WorkflowTask,
    refusal: &Refusal,
    identity: &str,
    replies: &mut Vec<(RequestId, Reply)>,
) -> Failure {
    let message = refusal.message();
    let failure = Some(failure::server(message.clone()));
    if refusal.terminates {
        task_failure::end_started(transition, refusal.cause, failure, identity);
        let termination = terminate::Termination {
            reason: message.clone(),
            details: None,
            identity: SERVER.into(),
            links: Vec::new(),
        };
        terminate::terminate(transition, termination);
    } else if task.attempt == 1 || refusal.cause == WorkflowTaskFailedCause::UnhandledCommand {
        updates::abort_sent(transition.run, replies);
        task_failure::fail(transition, refusal.cause, failure, identity);
        transition.run.updates.is_closing = refusal.cause == WorkflowTaskFailedCause::UnhandledCommand;
    }
    Failure::InvalidArgument(message)
}

fn completed(
    task: &WorkflowTask,
    completion: &RespondWorkflowTaskCompletedRequest,
) -> WorkflowTaskCompletedEventAttributes {
    let start = task.started.as_ref().expect("the task is started");
    let deployment = completion.deployment_options.as_ref().filter(|options| !options.deployment_name.is_empty());
    #[allow(deprecated, reason = "what workers send is kept for them")]
    WorkflowTaskCompletedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        started_event_id: start.event.0,
        identity: completion.identity.clone(),
        binary_checksum: completion.binary_checksum.clone(),
        worker_version: completion.worker_version_stamp.clone(),
        sdk_metadata: completion.sdk_metadata.clone(),
        metering_metadata: completion.metering_metadata,
        versioning_behavior: completion.versioning_behavior().into(),
        worker_deployment_name: deployment.map(|options| options.deployment_name.clone()).unwrap_or_default(),
        deployment_version: deployment.map(|options| WorkerDeploymentVersion {
            deployment_name: options.deployment_name.clone(),
            build_id: options.build_id.clone(),
        }),
        ..WorkflowTaskCompletedEventAttributes::default()
    }
}

/// The worker's sticky queue, if it keeps the run in its cache.
fn sticky(completion: &RespondWorkflowTaskCompletedRequest) -> Option<Sticky> {
    let attributes = completion.sticky_attributes.as_ref()?;
    let queue = attributes.worker_task_queue.as_ref().filter(|queue| !queue.name.is_empty())?;
    Some(Sticky {
        task_queue: queue.name.clone(),
        schedule_to_start: duration(attributes.schedule_to_start_timeout.as_ref()),
    })
}

#[allow(deprecated, reason = "build-id rules and sets still use it")]
fn worker(completion: &RespondWorkflowTaskCompletedRequest) -> Option<Version> {
    Version::from_deployment_options(completion.deployment_options.as_ref())
        .or_else(|| Version::from_stamp(completion.worker_version_stamp.as_ref()))
}

fn is_versioned(completion: &RespondWorkflowTaskCompletedRequest) -> bool {
    completion.versioning_behavior() != VersioningBehavior::Unspecified
}

/// Reject fields that are invalid or unsupported.
fn check_fields(completion: &RespondWorkflowTaskCompletedRequest) -> Result<(), Failure> {
    if is_versioned(completion) && Version::from_deployment_options(completion.deployment_options.as_ref()).is_none() {
        return Err(Failure::InvalidArgument("versioning_behavior needs deployment_options in versioned mode".into()));
    }
    let filled = [("page_number", completion.page_number != 0), ("intermediate_page", completion.intermediate_page)];
    if completion.messages.iter().any(|message| message.body.is_none()) {
        return Err(Failure::InvalidArgument("nil message body".into()));
    }
    match filled.into_iter().find(|(_, is_filled)| *is_filled) {
        Some((field, _)) => Err(Failure::InvalidArgument(alloc::format!("{field} is not supported"))),
        None => Ok(()),
    }
}

/// Maximum time for which a worker may keep a task alive with heartbeats.
const MAX_HEARTBEAT_DURATION: Duration = Duration::from_secs(30 * 60);
