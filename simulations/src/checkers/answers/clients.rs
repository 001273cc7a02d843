//! What clients, operators and other workflows want of a run.

use proto::{
    meridian::errand::v1::{Errand, errand::What},
    temporal::api::{
        enums::v1::{
            QueryRejectCondition, UpdateWorkflowExecutionLifecycleStage as Stage, WorkflowExecutionStatus as Status,
        },
        history::v1::history_event::Attributes as E,
        workflowservice::v1::UpdateWorkflowExecutionRequest,
    },
};
use replicator::{
    io::{Call, Response, UpdateOutcome, UpdateStage, Updated},
    workflow::MutableState,
};

use super::{Exchange, runs};
use crate::{
    checkers::{
        Replay, described,
        replay::history,
        verdict::{Verdict, require, same},
    },
    program::BAD_UPDATE,
};

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    match (exchange.call, exchange.reply) {
        // A run that is over still answers for a signal that it has.
        (Call::Signal(wanted), reply) if reply.is_ok() && !runs(before) || exchange.succeeds(runs(before))? => {
            let mut events = exchange.events(if runs(before) { after } else { before }).rev();
            let is_it = |event: &E| matches!(event, E::WorkflowExecutionSignaledEventAttributes(has) if (&has.request_id, &has.signal_name, &has.identity) == (&wanted.request_id, &wanted.signal_name, &wanted.identity));
            require(events.any(is_it), "the run has the signal")
        }
        (Call::RequestCancel(_), _) if exchange.succeeds(true)? && runs(before) => {
            require(
                after.workflow_task.pending.is_some() || after.execution.options.pause.is_some(),
                "a worker will hear of it",
            )?;
            is_cancelled(exchange, after)
        }
        (Call::Terminate(_), _) if exchange.succeeds(runs(before))? => {
            same("its signals", exchange.signals(after).count(), exchange.signals(before).count())?;
            same("its status", after.execution.status(), Status::Terminated)
        }
        (Call::Delete, _) if exchange.succeeds(true)? => {
            require(after.local.is_deleted && !runs(after), "it is to be removed")
        }
        (Call::ResetSticky, Ok(_)) => require(after.local.sticky.is_none() || !runs(after), "it has no sticky queue"),
        // Peers may not have announced that they know pauses.
        (Call::Pause(wanted), reply) if reply.is_ok() || is_paused(exchange, before) => {
            exchange
                .succeeds(runs(before) && before.pause().is_none_or(|pause| pause.request_id == wanted.request_id))?;
            require(is_paused(exchange, after), "it is paused")
        }
        (Call::Unpause(_), _) if exchange.succeeds(runs(before) && is_paused(exchange, before))? => {
            require(!is_paused(exchange, after), "it goes on")
        }
        (Call::UpdateOptions(wanted), Ok(Response::Options(has))) => {
            let wanted = wanted
                .workflow_execution_options
                .as_ref()
                .and_then(|options| options.priority.as_ref())
                .or(before.priority());
            same("its priority", (has.priority.as_ref(), after.priority()), (wanted, wanted))
        }
        (Call::Describe, Ok(Response::Described(told))) => {
            described::check(told, after, &Replay::of(after, exchange.store)?)
        }
        (Call::Query { question, .. }, reply) => {
            let is_rejected = match (before.execution.close(), question.query_reject_condition()) {
                (None, _) => is_paused(exchange, before),
                (Some(close), QueryRejectCondition::NotCompletedCleanly) => close.status != Status::Completed,
                (Some(_), condition) => condition == QueryRejectCondition::NotOpen,
            };
            same(
                "whether it is rejected",
                matches!(reply, Ok(Response::Queried(told)) if told.query_rejected.is_some()),
                is_rejected,
            )?;
            let is_direct = matches!(reply, Ok(Response::QueryDirectly(_)));
            require(!is_direct || 0 < before.workflow_task.last_completed.0, "only a run that has begun is asked")?;
            let is_ready = 0 < before.workflow_task.last_completed.0
                && before.workflow_task.pending.as_ref().is_none_or(|task| task.attempt < 3);
            require(reply.is_ok() || !is_ready, "a run that workers can decide is asked")
        }
        (Call::Errand(errand), Ok(_)) if runs(before) => check_errand(exchange, errand, after),
        _ => Ok(()),
    }
}

fn check_errand<'a>(exchange: &Exchange<'a>, errand: &Errand, after: &'a MutableState) -> Verdict {
    let (start, from) = (&after.execution.start.attributes, errand.from.as_ref().ok_or("it is from nobody")?);
    let is_parent =
        (&start.parent_workflow_execution, start.parent_initiated_event_id) == (&from.execution, from.event_id);
    match &errand.what {
        Some(What::Cancel(_)) => is_cancelled(exchange, after),
        Some(What::CloseChild(close)) if is_parent && close.asks => is_cancelled(exchange, after),
        Some(What::CloseChild(_)) if is_parent => same("its status", after.execution.status(), Status::Terminated),
        Some(What::Signal(_)) => {
            let is_it = |event: &E| matches!(event, E::WorkflowExecutionSignaledEventAttributes(has) if has.external_workflow_execution == from.execution && !has.request_id.is_empty() && !has.signal_name.is_empty());
            require(exchange.events(after).any(is_it), "the run has the signal")
        }
        _ => Ok(()),
    }
}

fn is_cancelled<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> Verdict {
    require(
        exchange.events(state).any(|event| matches!(event, E::WorkflowExecutionCancelRequestedEventAttributes(_))),
        "the run has the request to cancel",
    )
}

fn is_paused<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> bool {
    let last = exchange.events(state).rfind(|event| {
        matches!(event, E::WorkflowExecutionPausedEventAttributes(_) | E::WorkflowExecutionUnpausedEventAttributes(_))
    });
    matches!(last, Some(E::WorkflowExecutionPausedEventAttributes(_)))
}

/// Calls that wait for a worker or for a read. Other things happen meanwhile.
pub(super) fn check_waiting<'a>(exchange: &Exchange<'a>, after: &'a MutableState) -> Verdict {
    let Some(before) = exchange.before.filter(|_| after.histories.all().len() == 1) else { return Ok(()) };
    match (exchange.call, exchange.reply) {
        (_, Ok(Response::Queried(told))) if told.query_rejected.is_none() && runs(after) => {
            let answer = told
                .query_result
                .as_ref()
                .and_then(|result| std::str::from_utf8(&result.payloads.first()?.data).ok()?.parse().ok());
            require(Some(exchange.signals(before).count()) <= answer, "the answer knows of every earlier signal")
        }
        (Call::Update(wanted) | Call::UpdateWithStart(_, wanted), Ok(Response::Updated(told)))
            if told.run == after.run.run =>
        {
            check_update(exchange, wanted, told, after)
        }
        (Call::Reset(wanted), Ok(Response::Reset(told))) => {
            let Some(new) =
                exchange.current.filter(|new| new.run.run.to_string() == told.run_id && new.local.record.0 == 1)
            else {
                return Ok(());
            };
            let shared = |state| {
                history(state, exchange.store)
                    .into_iter()
                    .take_while(|event| event.event_id < wanted.workflow_task_finish_event_id)
            };
            require(
                !runs(after) && shared(new).eq(shared(after)),
                "the new run takes over the beginning of the old one",
            )?;
            require(
                exchange.signals(after).all(|id| exchange.signals(new).any(|again| again == id)),
                "it has all signals",
            )
        }
        _ => Ok(()),
    }
}

fn check_update<'a>(
    exchange: &Exchange<'a>,
    wanted: &UpdateWorkflowExecutionRequest,
    told: &Updated,
    after: &'a MutableState,
) -> Verdict {
    let id = &wanted.request.as_ref().and_then(|request| request.meta.as_ref()).ok_or("it has no id")?.update_id;
    let is_awaited = wanted.wait_policy.is_some_and(|policy| policy.lifecycle_stage() == Stage::Completed);
    require(
        told.stage >= if is_awaited { UpdateStage::Completed } else { UpdateStage::Accepted },
        "it has come far enough",
    )?;
    same("whether it has an outcome", told.outcome.is_some(), told.stage == UpdateStage::Completed)?;
    same("whether it is rejected", told.is_rejected, id.ends_with(BAD_UPDATE))?;
    let accepts = |event: &E| matches!(event, E::WorkflowExecutionUpdateAcceptedEventAttributes(has) if has.protocol_instance_id == *id);
    same("whether the history has it", exchange.events(after).any(accepts), !told.is_rejected)?;
    let completes = |event: &E| matches!(event, E::WorkflowExecutionUpdateCompletedEventAttributes(has) if has.meta.as_ref().is_some_and(|meta| meta.update_id == *id));
    let completed = exchange.events(after).position(completes).map(|at| at as i64 + 1);
    match &told.outcome {
        Some(UpdateOutcome::Written { event, .. }) => same("the event of its outcome", Some(event.0), completed),
        Some(_) => require(completed.is_some() || told.is_rejected || !runs(after), "its outcome has a reason"),
        None => Ok(()),
    }
}
