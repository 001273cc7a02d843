//! External inputs of a losing branch or run are not lost with it.

use std::collections::BTreeSet;

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes as E};
use replicator::{divergence::InputOutcome, history::event::closes_run, ids::EventId, workflow::MutableState};
use simulations::checkers::{
    has_inherited_signal,
    verdict::{Verdict, require},
};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};

pub(super) struct InputsSurviveConflicts;

impl Rule for InputsSurviveConflicts {
    fn invariant(&self) -> &'static str {
        "the winner of a conflict gets the loser's inputs"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        if !context.past.had(&[Disturbance::Partition, Disturbance::ChannelFault])
            || context.past.had(&[Disturbance::Restore])
        {
            return Ok(());
        }
        match *observed {
            ClusterEvent::Idle if is_caught_up(context, 100) => {
                let has_lost =
                    |run: &&MutableState| 1 < run.histories.all().len() || run.local.verdict.suppression().is_some();
                let is_kept = |run: &&MutableState| {
                    !context.past.deleted.contains(&run.run.workflow) && run.local.outstanding.reapply.is_none()
                };
                context.writable_runs().filter(has_lost).filter(is_kept).try_for_each(|run| check(context, run))
            }
            _ => Ok(()),
        }
    }
}

/// `loser` is a run that has lost a conflict, or has a branch that did.
fn check(context: Context<'_>, loser: &MutableState) -> Verdict {
    let (here, workflow) = (context.here(), &loser.run.workflow);
    let runs = || here.states().filter(|run| run.run.workflow == *workflow);
    let Some(current) = here.run(workflow, None).filter(|_| !workflow.workflow.as_str().starts_with("temporal-sys-"))
    else {
        return Ok(());
    };
    // Inputs have no target run if the workflow was closed when they arrived, unless its namespace resets it for them.
    let ends =
        || runs().filter_map(|run| run.execution.close()).filter(|close| close.next_run.is_none() && !close.lost);
    let policy = here.records.get(&workflow.namespace).map(|record| record.closed_runs());
    let resets =
        policy.is_some_and(|policy| ends().all(|close| policy.resets(close.status, &here.federation.topology)));
    let was_closed = ends().next().is_some();
    let has_reset_point = runs().all(|run| EventId::NONE < run.workflow_task.last_completed || run.is_open());
    if was_closed && !(resets && has_reset_point) || context.past.had(&[Disturbance::ConfigChange]) {
        return Ok(());
    }
    let has_lost = |run: &MutableState| run.has_lost();
    let winning = runs().filter(|run| run.execution.close().is_none_or(|close| !close.lost) && !has_lost(run));
    let branches = Vec::from_iter(loser.histories.all().iter().map(|history| {
        let batches = here.store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
        batches.flat_map(|batch| batch.iter()).collect::<Vec<_>>()
    }));
    // A branch on which the run closed has consumed its inputs, unless it is the one with which the run has lost.
    let lost_branch = has_lost(loser).then_some(loser.histories.current_index());
    let others = branches.iter().enumerate().filter(|(index, _)| Some(*index) != lost_branch);
    let used = others.map(|(_, events)| events).filter(|events| {
        let end = events.last().and_then(|last| last.attributes.as_ref());
        end.is_some_and(|it| closes_run(it) && !matches!(it, E::WorkflowExecutionTerminatedEventAttributes(_)))
    });
    let known: BTreeSet<_> = winning
        .flat_map(|run| context.events(run, EventId::FIRST).chain(&run.local.buffered))
        .chain(used.flatten().copied())
        .filter_map(input_key)
        .collect();
    for events in &branches {
        let is_known = |event: &&HistoryEvent| {
            input_key(event).is_none_or(|it| known.contains(&it))
                || matches!(&event.attributes, Some(E::WorkflowExecutionSignaledEventAttributes(it))
                    if has_inherited_signal(current, &it.request_id))
        };
        require(events.iter().all(is_known), "it has every signal and update")?;
        // A request to stop is dropped if the run that followed it has lost.
        let is_replaced = |event: &HistoryEvent| {
            loser.local.input_outcomes.get(&loser.origin(event)).is_some_and(|it| it.outcome == InputOutcome::Replaced)
                && loser.local.newest_loser.is_some()
        };
        for event in events.iter().filter(|event| current.run == loser.run && !is_replaced(event)) {
            match &event.attributes {
                Some(E::WorkflowExecutionCancelRequestedEventAttributes(_)) if current.is_open() => {
                    let mut all = context.events(current, EventId::FIRST).chain(&current.local.buffered);
                    require(all.any(|it| it.event_type == event.event_type), "it has the cancellation request")?;
                }
                Some(E::WorkflowExecutionTerminatedEventAttributes(it)) if !it.identity.starts_with("history-") => {
                    require(!current.is_open(), "it is terminated")?;
                }
                _ => {}
            }
            let Some(E::NexusOperationCompletedEventAttributes(it)) = &event.attributes else { continue };
            require(
                current.operations.by_request_id(EventId(it.scheduled_event_id), &it.request_id).is_none(),
                "it has every operation's completion",
            )?;
        }
    }
    Ok(())
}

/// The key that identifies an input.
fn input_key(event: &HistoryEvent) -> Option<String> {
    match event.attributes.as_ref()? {
        E::WorkflowExecutionSignaledEventAttributes(it) => {
            Some(format!("signal {}", if it.request_id.is_empty() { &it.signal_name } else { &it.request_id }))
        }
        E::WorkflowExecutionUpdateAcceptedEventAttributes(it) => Some(it.protocol_instance_id.clone()),
        E::WorkflowExecutionUpdateAdmittedEventAttributes(it) => Some(it.request.clone()?.meta?.update_id),
        _ => None,
    }
}
