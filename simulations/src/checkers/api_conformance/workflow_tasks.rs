//! A workflow task continues the history that its worker already has, and only the worker that holds a task can end it.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::{Command, command::Attributes as C},
    enums::v1::{CommandType, TaskQueueKind, WorkflowTaskFailedCause},
    history::v1::history_event::Attributes as E,
    workflowservice::v1::RespondWorkflowTaskCompletedRequest,
};
use replicator::{
    ids::EventId,
    io::{Call, Failure, Response, StartedActivity, TaskClaim},
    workflow::MutableState,
};

use super::{Exchange, commands, completion_errors::CompletionErrors, is_running};
use crate::{
    checkers::{
        Replay,
        defaults::duration_or_zero,
        replay::history,
        verdict::{Verdict, require, same},
    },
    program::mistakes::INVALID_CHECKSUM_MARKER,
};

pub(super) fn check_started_task(exchange: &Exchange<'_>) -> Verdict {
    let Ok(
        Response::WorkflowTask(task)
        | Response::StartedEagerly(_, task)
        | Response::WorkflowTaskCompleted { next: Some(task), .. },
    ) = exchange.reply
    else {
        return Ok(());
    };
    let Some(state) = exchange.current.filter(|state| {
        state.run == task.view.run && state.histories.current().branch == task.view.histories.current().branch
    }) else {
        return Ok(());
    };
    let stored =
        history(state, exchange.store).into_iter().take_while(|event| event.event_id < task.view.next_event_id.0);
    let mut replay = Replay::default();
    stored.chain(&task.transient).try_for_each(|event| replay.read(event))?;
    require(task.transient.iter().all(|event| event.version == task.claim.version.0), "its events have its version")?;
    same("its task", Some((task.claim.scheduled.0, task.claim.started.0)), replay.task)?;
    same("the last task that was completed", task.previous_started.0, replay.last_seen_event)?;
    require(!replay.is_paused, "the run is not paused")?;
    require(
        !task.sticky || 0 < replay.last_seen_event,
        "a worker that gets a partial history has seen the earlier events",
    )?;
    let Some((E::WorkflowTaskScheduledEventAttributes(scheduled), _)) = replay.event(task.claim.scheduled.0) else {
        return Ok(());
    };
    same("its attempt", task.claim.attempt, scheduled.attempt)?;
    let before = state.histories.current().versions.version_of(task.claim.scheduled.previous());
    require(task.claim.attempt == 1 || before == Some(task.claim.version), "a failover resets the attempt count")?;
    let Some((E::WorkflowTaskStartedEventAttributes(start), _)) = replay.event(task.claim.started.0) else {
        return Err("its task has not started".into());
    };
    let (limits, began) = (exchange.context.limits, replay.start()?);
    same(
        "its workflow type and task queue",
        (Some(&task.workflow_type), Some(&task.task_queue)),
        (began.workflow_type.as_ref().map(|kind| &kind.name), began.task_queue.as_ref().map(|queue| &queue.name)),
    )?;
    let queue = scheduled.task_queue.clone().unwrap_or_default();
    require(queue.kind() != TaskQueueKind::Unspecified, "its queue has a kind")?;
    same(
        "its normal queue",
        if queue.kind() == TaskQueueKind::Sticky { &queue.normal_name } else { &queue.name },
        &task.task_queue,
    )?;
    // From the fourth attempt on, a task gets a longer timeout.
    let more = u32::try_from(scheduled.attempt - 4).map_or(0, |doublings| (5 << doublings.min(7)).min(600));
    same(
        "its timeout",
        duration_or_zero(scheduled.start_to_close_timeout),
        duration_or_zero(began.workflow_task_timeout) + Duration::from_secs(more),
    )?;
    let next = if task.transient.is_empty() { task.claim.started } else { task.claim.scheduled };
    let reasons = [
        limits.history_size.suggest_continue_as_new <= start.history_size_bytes,
        limits.history_count.suggest_continue_as_new <= next.0,
    ];
    if exchange.is_isolated
        && exchange.before.is_some_and(|before| before.local.record_version != state.local.record_version)
    {
        same(
            "its reasons to continue as new",
            start.suggest_continue_as_new_reasons.len(),
            reasons.into_iter().filter(|is| *is).count(),
        )?;
        same("whether continue-as-new is suggested", start.suggest_continue_as_new, reasons.contains(&true))?;
    }
    require(0 < start.history_size_bytes || task.previous_started.0 == 0, "it says how large the history is")?;
    match exchange.call {
        Call::StartWorkflowTask { request_id, poll, .. } => {
            require(
                !task.sticky || poll.task_queue.as_ref().is_some_and(|queue| queue.name != task.task_queue),
                "other workers get all of the history",
            )?;
            same("its worker", (&start.request_id, &start.identity), (request_id, &poll.identity))
        }
        _ => Ok(()),
    }
}

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let (Call::CompleteWorkflowTask(claim, _) | Call::FailWorkflowTask(claim, _)) = exchange.call else {
        return Ok(());
    };
    if has_evicted_worker(before, after) {
        check_eviction(exchange, claim, before, after)?;
    }
    if matches!(exchange.reply, Err(Failure::NotFound(_))) {
        return require(!holds_task(after, claim), "the task has ended");
    }
    // A speculative task is not stored.
    require(
        holds_task(before, claim)
            || is_running(before)
                && before.workflow_task.pending.is_none()
                && claim.scheduled == before.next_event_id(),
        "the worker has the task",
    )?;
    require(exchange.reply.is_err() || !holds_task(after, claim), "the task ends")?;
    match exchange.call {
        Call::CompleteWorkflowTask(_, completion) => check_completion(exchange, claim, completion, before, after),
        Call::FailWorkflowTask(_, failed) if failed.cause() == WorkflowTaskFailedCause::GrpcMessageTooLarge => {
            require(!is_running(after), "a task that is too large closes the run")
        }
        _ => {
            let is_next = after.workflow_task.pending.is_some() || after.is_paused();
            require(exchange.reply.is_ok() && after.local.sticky.is_none() && is_next, "any worker may retry the task")
        }
    }
}

/// Whether a task failed because its worker may have cached a losing branch.
#[must_use]
pub fn has_evicted_worker(before: &MutableState, after: &MutableState) -> bool {
    before.local.evictions != after.local.evictions
}

/// Only a worker with a cache is refused, once, and only in a run that began before a failover. It gets the next task.
fn check_eviction(exchange: &Exchange<'_>, claim: &TaskClaim, before: &MutableState, after: &MutableState) -> Verdict {
    require(before.start_clock().0 < claim.version, "the run began under an older version")?;
    if let Call::FailWorkflowTask(_, failed) = exchange.call {
        let is_first_attempt = after.workflow_task.pending.as_ref().is_none_or(|next| next.attempt == 1);
        same("the cause that a cache may explain", failed.cause(), WorkflowTaskFailedCause::NonDeterministicError)?;
        return require(is_first_attempt, "the next failure is recorded");
    }
    let (Call::CompleteWorkflowTask(_, completion), Err(_)) = (exchange.call, exchange.reply) else {
        return Err("a worker is made to evict the run, and its completion is not refused".into());
    };
    let queue = completion.sticky_attributes.as_ref().and_then(|it| it.worker_task_queue.as_ref());
    let queue = &queue.ok_or("a worker without a cache is refused")?.name;
    require(!before.local.evictions.contains(claim.version, queue), "a worker is refused once")?;
    same("the last completion", after.workflow_task.last_completed, before.workflow_task.last_completed)?;
    if !is_running(after) || after.is_paused() {
        return Ok(());
    }
    require(matches!(exchange.reply, Err(Failure::NotFound(_))), "the refusal is one on which SDKs evict")?;
    let next = after.workflow_task.pending.as_ref().ok_or("no task follows the refusal")?;
    same("the attempt of the next task", next.attempt, 1)?;
    let sticky = after.local.sticky.as_ref().filter(|_| next.sticky).map(|sticky| &sticky.task_queue);
    require(sticky == Some(queue) || after.execution.versioning.is_some(), "the same worker gets the next task")
}

fn holds_task(state: &MutableState, claim: &TaskClaim) -> bool {
    is_running(state) && is_pending_task(state, claim)
}

/// Whether a task token identifies the run's started workflow task.
pub fn is_pending_task(state: &MutableState, claim: &TaskClaim) -> bool {
    state.workflow_task.pending.as_ref().is_some_and(|task| {
        (task.scheduled, task.attempt, task.version, task.started.as_ref().map(|start| (start.event, start.time)))
            == (claim.scheduled, claim.attempt, claim.version, Some((claim.started, claim.started_time)))
    })
}

fn check_completion<'a>(
    exchange: &Exchange<'a>,
    claim: &TaskClaim,
    completion: &RespondWorkflowTaskCompletedRequest,
    before: &'a MutableState,
    after: &'a MutableState,
) -> Verdict {
    #[allow(deprecated, reason = "older workers still send it")]
    let is_corrupted = completion.binary_checksum == INVALID_CHECKSUM_MARKER;
    let (closes, errors) = (
        completion.commands.last().is_some_and(commands::closes),
        CompletionErrors::of(completion, before, exchange.context.limits),
    );
    let Ok(Response::WorkflowTaskCompleted { reset_to, next, activities }) = exchange.reply else {
        return check_refusal(exchange, &errors, claim, before, after);
    };
    require(
        !is_corrupted && errors.certain.is_empty(),
        &format!("an invalid completion is rejected: {:?}", errors.certain),
    )?;
    check_eager(exchange, completion, activities, after)?;
    check_cancels(completion, before, after)?;
    let is_unpaused = is_running(after) && after.execution.options.pause.is_none();
    if is_unpaused && after.execution.versioning.is_none() {
        let asked = completion.sticky_attributes.as_ref().and_then(|it| it.worker_task_queue.as_ref());
        // As in Temporal, a worker that has seen nothing but a discarded first task does not keep the run.
        let has_completed_a_task = EventId::NONE < after.workflow_task.last_completed;
        same(
            "whether it has a sticky queue",
            after.local.sticky.is_some(),
            has_completed_a_task && asked.is_some_and(|queue| !queue.name.is_empty()),
        )?;
    }
    if let Some(next) = exchange.current.filter(|current| current.run != after.run) {
        let start = &next.execution.start.attributes;
        same(
            "what the next run inherits",
            (start.priority.as_ref(), start.prev_auto_reset_points.is_some()),
            (after.priority(), true),
        )?;
    }
    same("whether the run keeps running", is_running(after), !closes)?;
    same("its signals", exchange.signals(after).count(), exchange.signals(before).count())?;
    require(next.is_none() || completion.return_new_workflow_task, "only a worker that asks gets the next task")?;
    same("whether the task is discarded", reset_to.is_some(), is_discarded(claim, completion, before))?;
    if let Some(event) = reset_to {
        return same("the event to which the worker resets", *event, before.workflow_task.last_completed_started);
    }
    require(
        !is_unpaused || !completion.force_create_new_workflow_task || after.workflow_task.pending.is_some(),
        "it gets the task that it asks for",
    )?;
    let cancels =
        completion.commands.iter().any(|command| command.command_type() == CommandType::RequestCancelActivityTask);
    let has_reason = completion.force_create_new_workflow_task || !before.local.buffered.is_empty() || cancels;
    let pending = after.workflow_task.pending.as_ref().filter(|task| task.is_recorded);
    require(pending.is_none() || has_reason, "no task follows without a reason")?;
    let is_free =
        after.execution.versioning.is_none() && !exchange.context.may_route && completion.deployment_options.is_none();
    require(
        pending.is_none() || !is_free || next.is_some() == completion.return_new_workflow_task,
        "a worker that asks gets the next task",
    )?;
    let mut events = exchange.events(after).skip(claim.started.0 as usize);
    require(
        matches!(events.next(), Some(E::WorkflowTaskCompletedEventAttributes(end)) if end.identity == completion.identity),
        "the history names the worker",
    )?;
    // A rejection writes no event.
    let rejections = completion
        .messages
        .iter()
        .filter(|it| it.body.as_ref().is_some_and(|body| body.type_url.ends_with("Rejection")));
    let rejects = |command: &&Command| {
        matches!(&command.attributes, Some(C::ProtocolMessageCommandAttributes(named))
        if rejections.clone().any(|it| it.id == named.message_id))
    };
    completion.commands.iter().filter(|command| !rejects(command)).try_for_each(|command| {
        commands::check(command, events.next().ok_or("a command has no event")?, after, exchange.current)
    })
}

/// Whether a task is discarded: it is speculative, and its worker only rejects updates and can discard the events that
/// came with the task.
fn is_discarded(claim: &TaskClaim, completion: &RespondWorkflowTaskCompletedRequest, before: &MutableState) -> bool {
    let (completed, mut messages) = (before.workflow_task.last_completed.0, completion.messages.iter());
    let can_forget = completion.capabilities.is_some_and(|can| can.discard_speculative_workflow_task_with_events);
    (claim.attempt, claim.scheduled) == (1, before.next_event_id())
        && completion.commands.is_empty()
        && !completion.force_create_new_workflow_task
        && messages.all(|it| it.body.as_ref().is_some_and(|body| body.type_url.ends_with("Rejection")))
        && (0 < completed || before.execution.backoff_pending)
        && claim.scheduled.0 - completed.max(1) - 1 <= if can_forget { 10 } else { 0 }
}

/// A rejection has a valid cause and fails the task, so that another task can follow. Only an exceeded size limit
/// closes the run.
fn check_refusal(
    exchange: &Exchange<'_>,
    errors: &CompletionErrors,
    claim: &TaskClaim,
    before: &MutableState,
    after: &MutableState,
) -> Verdict {
    same("the last completion", after.workflow_task.last_completed, before.workflow_task.last_completed)?;
    let Err(Failure::InvalidArgument(why)) = exchange.reply else { return Ok(()) };
    require(
        errors.certain.iter().chain(&errors.possible).any(|cause| why.starts_with(cause)),
        "a valid completion is accepted",
    )?;
    if !why.starts_with(char::is_uppercase) {
        return Ok(());
    }
    if errors.possible.is_empty() && (!errors.is_large || errors.certain.len() == 1) {
        same("whether the run keeps running", is_running(after), !errors.is_large)?;
    }
    // Later attempts are left to time out, so that a worker does not fail in a tight loop.
    let fails = claim.attempt == 1 || why.starts_with("UnhandledCommand") || !is_running(after);
    same("whether the task ends", !holds_task(after, claim), fails)
}

/// An activity whose cancellation is requested closes immediately, unless a worker is running it.
fn check_cancels(
    completion: &RespondWorkflowTaskCompletedRequest,
    before: &MutableState,
    after: &MutableState,
) -> Verdict {
    for command in completion.commands.iter().filter(|_| is_running(after)) {
        let Some(C::RequestCancelActivityTaskCommandAttributes(requested)) = &command.attributes else { continue };
        let [old, new] = [before, after].map(|run| run.activities.table.get(&EventId(requested.scheduled_event_id)));
        let is_in_progress = old.is_some_and(|old| old.started.is_some() && !old.is_closing);
        same("whether an activity stays pending after its cancellation request", new.is_some(), is_in_progress)?;
    }
    Ok(())
}

/// A worker gets the activities that it requests for eager execution.
fn check_eager(
    exchange: &Exchange<'_>,
    completion: &RespondWorkflowTaskCompletedRequest,
    tasks: &[StartedActivity],
    after: &MutableState,
) -> Verdict {
    let asked = completion.commands.iter().filter_map(|command| match &command.attributes {
        Some(C::ScheduleActivityTaskCommandAttributes(it)) if it.request_eager_execution => Some(&it.activity_id),
        _ => None,
    });
    let may = exchange.context.limits.eager_activities && is_running(after) && !after.is_paused();
    let asked: Vec<_> = asked.filter(|id| may && after.activities.by_id(id).is_some()).collect();
    for task in tasks {
        let activity =
            after.activities.table.get(&task.scheduled).filter(|it| asked.contains(&&it.attributes.activity_id));
        super::activities::check_task(
            task,
            after,
            activity.ok_or("it gets an activity that it did not ask for")?,
            exchange,
        )?;
    }
    let is_free =
        !exchange.context.may_route && after.execution.versioning.is_none() && completion.deployment_options.is_none();
    require(!is_free || tasks.len() == asked.len(), "it gets the activities that it asks for")
}
