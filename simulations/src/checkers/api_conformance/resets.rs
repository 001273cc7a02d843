//! A reset starts a run from a point in another run, and reapplies the external inputs that arrived after that point.
#![allow(deprecated, reason = "callers still use `reset_reapply_type`")]

use std::collections::BTreeSet;

use proto::temporal::api::{
    enums::v1::{EventType, ResetReapplyExcludeType as Exclude, ResetReapplyType as Reapply},
    history::v1::{HistoryEvent, WorkflowExecutionSignaledEventAttributes as Signaled, history_event::Attributes as E},
    workflow::v1::post_reset_operation::Variant,
    workflowservice::v1::ResetWorkflowExecutionRequest as Reset,
};
use replicator::{
    history::event::external_event,
    io::{Call, Response},
    workflow::MutableState,
};

use super::{Exchange, is_running};
use crate::checkers::{
    Replay,
    replay::history,
    verdict::{Verdict, require, same},
};

/// `base`: the run that was reset, in its current state.
pub(super) fn check<'a>(exchange: &Exchange<'a>, base: &'a MutableState) -> Verdict {
    let (Call::Reset(requested), Some(before)) = (exchange.call, exchange.before) else { return Ok(()) };
    if let Ok(Response::Reset(response)) = exchange.reply
        && exchange.is_isolated
        && !requested.request_id.is_empty()
        && before.reset_request_id == requested.request_id
        && is_running(before)
    {
        return same("the run id returned for a repeated reset", &response.run_id, &before.run.run.to_string());
    }
    if let (Ok(Response::Reset(response)), Some(new)) = (exchange.reply, exchange.current)
        && exchange.is_isolated
        && before.local.reset_run != base.local.reset_run
        && response.run_id == new.run.run.to_string()
    {
        check_reason(exchange, requested, base, new)?;
    }
    if 1 < base.histories.all().len() {
        return Ok(());
    }
    let shared = |state| {
        history(state, exchange.store)
            .into_iter()
            .take_while(|event| event.event_id < requested.workflow_task_finish_event_id)
    };
    let Ok(Response::Reset(response)) = exchange.reply else {
        let is_after_task_start =
            shared(before).last().is_some_and(|last| last.event_type() == EventType::WorkflowTaskStarted);
        let is_plain = requested.post_reset_operations.is_empty() && !exchange.is_refused_for("not known");
        let is_inside = requested.workflow_task_finish_event_id < before.next_event_id().0;
        // Another call may have made another run the current one.
        return require(
            !(exchange.is_isolated && exchange.is_invalid() && is_plain && is_after_task_start && is_inside),
            "a run is reset to the end of a workflow task",
        );
    };
    let is_new = |new: &&MutableState| new.run.run.to_string() == response.run_id && new.local.record_version.0 == 1;
    // An earlier attempt may have created the run, in one write with other calls.
    let is_made_now = |new: &&MutableState| new.run != base.run && before.local.reset_run != Some(new.run.run);
    let Some(new) = exchange.current.filter(is_new).filter(is_made_now) else { return Ok(()) };
    if base.local.reset_run != Some(new.run.run) {
        return require(
            new.reset_request_id == requested.request_id && !exchange.is_isolated
                || before.local.record_version == base.local.record_version,
            "the base names the new run",
        );
    }
    // If the point is an earlier reset's failure of a task, the new run may schedule and start that task anew.
    let point = requested.workflow_task_finish_event_id;
    let is_at_earlier_reset = base.lineage.resets().iter().any(|reset| reset.event.0 == point);
    let as_shared = |event: &HistoryEvent| {
        let is_of_task =
            matches!(event.event_type(), EventType::WorkflowTaskScheduled | EventType::WorkflowTaskStarted);
        let may_be_written_anew = is_at_earlier_reset && is_of_task && point - 2 <= event.event_id;
        (event.event_type, (!may_be_written_anew).then(|| event.clone()))
    };
    require(
        !is_running(base) && shared(new).map(as_shared).eq(shared(base).map(as_shared)),
        "the new run shares the old run's history up to the reset point",
    )?;
    let mut replay = Replay::default();
    shared(new).try_for_each(|event| replay.read(event))?;
    let is_repeated = replay.events.iter().any(|it| {
        replay.last_seen_event < it.event_id
            && matches!(it.event_type(), EventType::WorkflowTaskFailed | EventType::WorkflowTaskTimedOut)
    });
    require(replay.task.is_some() || is_repeated, "a workflow task is pending at the reset point")?;
    // Another call may have closed the run in the same write.
    require(
        new.workflow_task.pending.is_some() || new.is_paused() || !is_running(new),
        "a worker will continue the new run",
    )?;
    check_externals(exchange, requested, base, new)?;
    check_inputs(exchange, requested, base, new)
}

/// The workflow task at the reset point fails, and carries the reset's reason.
fn check_reason(exchange: &Exchange<'_>, reset: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let events = history(new, exchange.store);
    let later = || events.iter().filter(|event| reset.workflow_task_finish_event_id <= event.event_id);
    let failed = later().find_map(|event| match &event.attributes {
        Some(E::WorkflowTaskFailedEventAttributes(it)) => Some(it),
        _ => None,
    });
    let failed = failed.ok_or("no workflow task fails")?;
    let start = events.iter().find(|event| event.event_id == failed.started_event_id);
    require(
        start.is_some_and(|it| it.event_type() == EventType::WorkflowTaskStarted),
        "the task that fails has started",
    )?;
    let added = reset.post_reset_operations.last().and_then(|last| last.variant.as_ref());
    let mut senders = later().filter_map(|event| match &event.attributes {
        Some(E::WorkflowExecutionSignaledEventAttributes(it)) => Some(&it.identity),
        _ => None,
    });
    let sender = senders.next_back().filter(|_| matches!(added, Some(Variant::SignalWorkflow(_))));
    require(sender.is_none_or(|it| *it == reset.identity), "its own signal is from its caller")?;
    same(
        "the failure's identity, reason and runs",
        (&*failed.identity, failed.failure.as_ref().map(|it| &it.message), &failed.base_run_id, &failed.new_run_id),
        ("history-service", Some(&reset.reason), &base.run.run.to_string(), &new.run.run.to_string()),
    )
}

/// Results that other workflows reported after the reset point reach the new run immediately and in order.
fn check_externals<'a>(
    exchange: &Exchange<'a>,
    requested: &Reset,
    base: &'a MutableState,
    new: &'a MutableState,
) -> Verdict {
    let finish = requested.workflow_task_finish_event_id;
    let results = |state| {
        let later = exchange.events(state).skip(finish as usize - 1);
        Vec::from_iter(later.filter_map(external_event).filter(|(begun, _)| begun.0 < finish))
    };
    require(
        !exchange.is_isolated || results(new).starts_with(&results(base)),
        "the new run has the results that other workflows reported",
    )
}

/// An input that a reset reapplies.
#[derive(PartialEq)]
enum Input<'a> {
    Signal(&'a Signaled),
    Update(&'a str),
}

fn signal(event: &E) -> Option<Input<'_>> {
    match event {
        E::WorkflowExecutionSignaledEventAttributes(it) => Some(Input::Signal(it)),
        _ => None,
    }
}

fn update(event: &E) -> Option<Input<'_>> {
    Some(Input::Update(match event {
        E::WorkflowExecutionUpdateAcceptedEventAttributes(it) => &it.protocol_instance_id,
        E::WorkflowExecutionUpdateAdmittedEventAttributes(it) => &it.request.as_ref()?.meta.as_ref()?.update_id,
        _ => return None,
    }))
}

fn check_inputs<'a>(
    exchange: &Exchange<'a>,
    requested: &Reset,
    base: &'a MutableState,
    new: &'a MutableState,
) -> Verdict {
    let excludes = |kind: Exclude| requested.reset_reapply_exclude_types.contains(&kind.into());
    let has_signals = !excludes(Exclude::Signal) && requested.reset_reapply_type() != Reapply::None;
    let has_updates =
        !excludes(Exclude::Update) && !matches!(requested.reset_reapply_type(), Reapply::None | Reapply::Signal);
    let inputs = |state, kind: fn(&E) -> Option<Input<'_>>| -> Vec<_> {
        // An update may be admitted first and accepted later. An update from before the reset point is not reapplied.
        let (mut seen, first) = (BTreeSet::new(), requested.workflow_task_finish_event_id as usize - 1);
        let mut is_new = |input: &Input<'a>| match input {
            Input::Signal(_) => true,
            Input::Update(id) => seen.insert(*id),
        };
        let all = exchange.events(state).enumerate().filter_map(|(place, event)| Some((place, kind(event)?)));
        all.filter(|(place, it)| is_new(it) && first <= *place).map(|(_, it)| it).collect()
    };
    let added = requested
        .post_reset_operations
        .iter()
        .filter(|it| matches!(it.variant, Some(Variant::SignalWorkflow(_))))
        .count();
    // Later runs of the chain contribute more inputs.
    let has_more = base.execution.close().is_some_and(|close| close.next_run.is_some());
    for (what, kind, is_included, added) in
        [("signals", signal as fn(&E) -> Option<Input<'_>>, has_signals, added), ("updates", update, has_updates, 0)]
    {
        let (old, new) = (if is_included { inputs(base, kind) } else { Vec::new() }, inputs(new, kind));
        require(new.starts_with(&old), &format!("it has the {what} of the old run, in their order"))?;
        if exchange.is_isolated && !(has_more && is_included) {
            same(&format!("the number of its {what}"), new.len(), old.len() + added)?;
        }
    }
    let ends = |state| {
        exchange
            .events(state)
            .filter(|event| {
                matches!(event, E::NexusOperationCompletedEventAttributes(it)
            if it.scheduled_event_id < requested.workflow_task_finish_event_id)
            })
            .count()
    };
    require(excludes(Exclude::Nexus) || ends(base) <= ends(new), "it has the completed operations")?;
    let late = exchange
        .events(new)
        .skip(requested.workflow_task_finish_event_id as usize - 1)
        .any(|event| matches!(event, E::NexusOperationCompletedEventAttributes(_)));
    require(!excludes(Exclude::Nexus) || !late, "it excludes the completions of operations")
}
