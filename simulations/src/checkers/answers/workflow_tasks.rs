//! What a worker is given joins what it has, and only the worker that has a task can end it.

use proto::temporal::api::{
    history::v1::history_event::Attributes as E, workflowservice::v1::RespondWorkflowTaskCompletedRequest,
};
use replicator::{
    io::{Call, Failure, Response, TaskClaim},
    workflow::MutableState,
};

use super::{Exchange, commands, runs};
use crate::{
    checkers::{
        Replay,
        replay::history,
        verdict::{Verdict, require, same},
    },
    program::mistakes::CARELESS,
};

pub(super) fn check_given(exchange: &Exchange<'_>) -> Verdict {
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
    same("its task", Some((task.claim.scheduled.0, task.claim.started.0)), replay.task)?;
    same("the last task that was completed", task.previous_started.0, replay.seen)?;
    require(!replay.is_paused, "the run goes on")?;
    require(!task.sticky || 0 < replay.seen, "a worker that gets a part of the history has had the rest")?;
    let Some((E::WorkflowTaskScheduledEventAttributes(scheduled), _)) = replay.event(task.claim.scheduled.0) else {
        return Ok(());
    };
    same("its attempt", task.claim.attempt, scheduled.attempt)?;
    match (exchange.call, replay.event(task.claim.started.0)) {
        (Call::StartWorkflowTask { request_id, poll, .. }, Some((E::WorkflowTaskStartedEventAttributes(start), _))) => {
            require(
                !task.sticky || poll.task_queue.as_ref().is_some_and(|queue| queue.name.starts_with("sticky")),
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
    if matches!(exchange.reply, Err(Failure::NotFound(_))) {
        return require(!has(after, claim), "the task is over");
    }
    // A speculative task is not stored.
    require(
        has(before, claim)
            || runs(before) && before.workflow_task.pending.is_none() && claim.scheduled == before.next_event_id(),
        "the worker has the task",
    )?;
    require(exchange.reply.is_err() || !has(after, claim), "the task ends")?;
    match exchange.call {
        Call::CompleteWorkflowTask(_, completion) => check_completion(exchange, claim, completion, before, after),
        _ => require(exchange.reply.is_ok() && after.local.sticky.is_none(), "any worker may try again"),
    }
}

fn has(state: &MutableState, claim: &TaskClaim) -> bool {
    runs(state)
        && state.workflow_task.pending.as_ref().is_some_and(|task| {
            (task.scheduled, task.attempt, task.version, task.started.as_ref().map(|start| start.time))
                == (claim.scheduled, claim.attempt, claim.version, Some(claim.started_time))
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
    let is_careless = completion.binary_checksum == CARELESS;
    let closes = completion.commands.last().is_some_and(commands::closes);
    let Ok(Response::WorkflowTaskCompleted { reset_to, next, .. }) = exchange.reply else {
        // A cluster refuses what its peers have not announced, and what is meant for a namespace that it does not know.
        let depends = completion.commands.iter().any(commands::needs_others)
            || !matches!(exchange.reply, Err(Failure::InvalidArgument(_)));
        require(is_careless || depends || closes && !before.local.buffered.is_empty(), "a proper completion is taken")?;
        return same("the last completion", after.workflow_task.last_completed, before.workflow_task.last_completed);
    };
    require(!is_careless, "a mistake is refused")?;
    let goes_on = runs(after) && after.execution.options.pause.is_none();
    if goes_on && after.execution.versioning.is_none() {
        same("whether it has a sticky queue", after.local.sticky.is_some(), completion.sticky_attributes.is_some())?;
    }
    if let Some(next) = exchange.current.filter(|current| current.run != after.run) {
        let start = &next.execution.start.attributes;
        same(
            "what the next run inherits",
            (start.priority.as_ref(), start.prev_auto_reset_points.is_some()),
            (after.priority(), true),
        )?;
    }
    same("whether the run goes on", runs(after), !closes)?;
    same("its signals", exchange.signals(after).count(), exchange.signals(before).count())?;
    require(next.is_none() || completion.return_new_workflow_task, "only a worker that asks gets the next task")?;
    if let Some(event) = reset_to {
        require(
            completion.commands.is_empty() && before.next_event_id() == claim.scheduled,
            "only a task without events and commands is forgotten",
        )?;
        return same("where the worker goes back to", *event, before.workflow_task.last_completed_started);
    }
    require(
        !goes_on || !completion.force_create_new_workflow_task || after.workflow_task.pending.is_some(),
        "it gets the task that it asks for",
    )?;
    let mut events = exchange.events(after).skip(claim.started.0 as usize);
    require(
        matches!(events.next(), Some(E::WorkflowTaskCompletedEventAttributes(end)) if end.identity == completion.identity),
        "the history names the worker",
    )?;
    completion.commands.iter().try_for_each(|command| {
        commands::check(command, events.next().ok_or("a command has no event")?, exchange.current)
    })
}
