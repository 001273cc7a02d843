//! What callers are shown of a run's requests, pause, reset and workflow task matches its history, as do the outcomes
//! of its inputs.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::{
    common::v1::Callback,
    enums::v1::EventType as Kind,
    history::v1::{HistoryEvent, history_event::Attributes as E},
    workflowservice::v1::DescribeWorkflowExecutionResponse as Description,
};
use replicator::{
    divergence::{Input, InputResolution, Origin},
    ids::EventId,
    io::{Call, Output, Report, Response},
    workflow::MutableState,
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct DescribeMatchesHistory;

impl Rule for DescribeMatchesHistory {
    fn invariant(&self) -> &'static str {
        "what callers are shown matches the run"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Replied(exchange) if exchange.is_isolated => {
                let Some(run) = exchange.after.filter(|run| is_ordinary(run)) else { return Ok(()) };
                match (exchange.call, exchange.reply) {
                    (_, Ok(Response::Described(description))) => check_description(context, run, description),
                    (_, Ok(Response::View(view))) => {
                        let is_idle = run.is_paused() && run.workflow_task.pending.is_none();
                        require(!is_idle || view.transient.is_empty(), "a paused run gets no task")
                    }
                    (Call::InputOutcomes(inputs), Ok(Response::InputOutcomes(outcomes))) => exchange
                        .current
                        .map_or(Ok(()), |current| check_input_outcomes(context, current, inputs, outcomes)),
                    _ => Ok(()),
                }
            }
            ClusterEvent::Emitted(Output::Report(report)) if !context.past.intercepted(&["writes"]) => {
                let Report::Reapplied { from, given, known, lost, .. } = &**report else { return Ok(()) };
                let recorded = context.here().state(from).map(|run| run.local.input_outcomes.keys().count());
                require(
                    recorded.is_none_or(|recorded| 0 < recorded || given + known + lost == 0),
                    "it records the outcomes of inputs",
                )
            }
            _ => Ok(()),
        }
    }
}

fn check_description(context: Context<'_>, run: &MutableState, description: &Description) -> Verdict {
    let more = description.workflow_extended_info.clone().unwrap_or_default();
    same("its reset", more.reset_run_id, run.local.reset_run.map(|run| run.to_string()).unwrap_or_default())?;
    let (mut requests, mut pause) = (BTreeMap::new(), None);
    for event in context.events(run, EventId::FIRST).chain(&run.local.buffered) {
        let is_written = 0 < event.event_id && event.event_id < run.next_event_id().0;
        match &event.attributes {
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) if !it.attached_request_id.is_empty() => {
                requests.insert(&it.attached_request_id, (if is_written { event.event_id } else { 0 }, !is_written));
            }
            Some(E::WorkflowExecutionSignaledEventAttributes(it))
                if !it.request_id.is_empty() && it.request_id != run.execution.start.public_request_id() =>
            {
                let place = (if is_written { event.event_id } else { 0 }, !is_written);
                requests.entry(&it.request_id).or_insert(place);
            }
            Some(E::WorkflowExecutionPausedEventAttributes(it)) => pause = Some((&it.identity, &it.reason)),
            _ => {}
        }
    }
    for (id, event) in update_requests(context.events(run, EventId::FIRST)) {
        // An entry describes one request. If callers use an ID twice, a start or a buffered attachment comes first.
        let attaches = |event: &HistoryEvent| {
            matches!(&event.attributes, Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it))
                if it.attached_request_id == *id)
        };
        if *id != run.execution.start.public_request_id() && !run.local.buffered.iter().any(attaches) {
            requests.insert(id, (event, false));
        }
    }
    let joined = more.request_id_infos.iter().filter(|(_, it)| it.event_type() != Kind::WorkflowExecutionStarted);
    same(
        "the requests that attached to it",
        joined.map(|(id, it)| (id, (it.event_id, it.buffered))).collect(),
        requests,
    )?;
    let shown = more.pause_info.as_ref().map(|it| (&it.identity, &it.reason));
    same("who paused it", shown, pause.filter(|_| shown.is_some()))?;
    // A speculative task exists only in memory.
    let Some(task) = run.workflow_task.pending.as_ref().filter(|task| !task.is_speculative()) else { return Ok(()) };
    let times =
        [Some(task.scheduled_time), Some(task.original_scheduled_time), task.started.as_ref().map(|it| it.time)];
    same(
        "its task",
        description
            .pending_workflow_task
            .map(|it| (it.attempt, [it.scheduled_time, it.original_scheduled_time, it.started_time])),
        Some((task.attempt, times.map(|time| time.map(Into::into)))),
    )
}

/// The requests that added a callback to an update, each with the event that accepted the update or attached the callback.
fn update_requests<'a>(events: impl Iterator<Item = &'a HistoryEvent>) -> impl Iterator<Item = (&'a String, i64)> {
    let (mut added, mut open, mut accepted) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    let mut add = |update: &'a String, callbacks: &'a [Callback], request: &'a String, attached_at: Option<i64>| {
        for callback in callbacks {
            if added.iter().all(|(known, _, _)| *known != (update, callback)) {
                added.push(((update, callback), request, attached_at));
            }
        }
    };
    for event in events {
        let request = match &event.attributes {
            Some(E::WorkflowExecutionUpdateAdmittedEventAttributes(it)) => it.request.as_ref(),
            Some(E::WorkflowExecutionUpdateAcceptedEventAttributes(it)) => {
                open.insert(&it.protocol_instance_id);
                accepted.insert(&it.protocol_instance_id, event.event_id);
                it.accepted_request.as_ref()
            }
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => {
                for it in it.workflow_update_options.iter().filter(|it| open.contains(&it.update_id)) {
                    add(
                        &it.update_id,
                        &it.attached_completion_callbacks,
                        &it.attached_request_id,
                        Some(event.event_id),
                    );
                }
                None
            }
            Some(E::WorkflowExecutionUpdateCompletedEventAttributes(it)) => {
                open.retain(|id| it.meta.as_ref().is_none_or(|meta| meta.update_id != **id));
                None
            }
            _ => None,
        };
        if let Some(request) = request
            && let Some(meta) = &request.meta
        {
            open.insert(&meta.update_id);
            add(&meta.update_id, &request.completion_callbacks, &request.request_id, None);
        }
    }
    added.into_iter().filter_map(move |((update, _), request, attached_at)| {
        Some((request, attached_at.or_else(|| accepted.get(update).copied())?))
    })
}

/// Every input that the current run has must have an outcome.
fn check_input_outcomes(
    context: Context<'_>,
    current: &MutableState,
    inputs: &[Input],
    outcomes: &[Option<InputResolution>],
) -> Verdict {
    let has = |input: &Input| {
        context.events(current, EventId::FIRST).any(|event| {
            Origin::from_links(event) == Some(input.origin)
                || matches!(&event.attributes, Some(E::WorkflowExecutionSignaledEventAttributes(it))
                    if !it.request_id.is_empty() && it.request_id == input.request_id)
        })
    };
    let is_sure = !context.past.had(&[Disturbance::ChannelFault]);
    require(
        inputs.len() == outcomes.len()
            && inputs.iter().zip(outcomes).all(|(input, outcome)| outcome.is_some() || !is_sure || !has(input)),
        "operators see which inputs the winner has",
    )
}
