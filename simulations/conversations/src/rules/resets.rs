//! A reset happens once. The new run gets the signals of all later runs in the chain, and peers can identify the origin
//! of each.

use std::collections::BTreeMap;

use proto::temporal::api::{
    enums::v1::{ResetReapplyExcludeType as Exclude, ResetReapplyType as Reapply},
    history::v1::{HistoryEvent, history_event::Attributes as E},
    workflowservice::v1::ResetWorkflowExecutionRequest as Reset,
};
use replicator::{
    divergence::Origin,
    ids::{EventId, RunId},
    io::{Call, Response},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct Resets {
    /// The run that each request has created in each cluster.
    created: BTreeMap<(usize, String), RunId>,
    /// The run that the response to the last reset must name, if that reset is a retry.
    repeated: Option<RunId>,
}

impl Rule for Resets {
    fn invariant(&self) -> &'static str {
        "a reset happens once, and reapplies later inputs"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Restored => self.created.clear(),
            ClusterEvent::Requested(_, request) => {
                let Call::Reset(reset) = &request.call else { return Ok(()) };
                let current = context.here().run(&request.workflow, None).filter(|run| run.is_open());
                let created = self.created.get(&(context.at, reset.request_id.clone())).copied();
                self.repeated = created.filter(|created| current.is_some_and(|run| run.run.run == *created));
            }
            ClusterEvent::Replied(exchange) if exchange.is_isolated && context.past.deleted.is_empty() => {
                let (Call::Reset(reset), Ok(Response::Reset(response)), Some(base), Some(new)) =
                    (exchange.call, exchange.reply, exchange.after, exchange.current)
                else {
                    return Ok(());
                };
                if let Some(created) = self.repeated.take() {
                    return same("the run of a retried reset", &response.run_id, &created.to_string());
                }
                let is_created_now = exchange.before.is_some_and(|it| it.local.reset_run != base.local.reset_run);
                if is_created_now && response.run_id == new.run.run.to_string() {
                    if !reset.request_id.is_empty() {
                        self.created.insert((context.at, reset.request_id.clone()), new.run.run);
                    }
                    if !context.past.had(&[Disturbance::Partition, Disturbance::ChannelFault]) {
                        check_signals(context, reset, base, new)?;
                        check_updates(context, reset, base, new)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[allow(deprecated, reason = "callers still use `reset_reapply_type`")]
fn check_signals(context: Context<'_>, reset: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let (here, workflow) = (context.here(), &base.run.workflow);
    if reset.reset_reapply_exclude_types.contains(&Exclude::Signal.into())
        || reset.reset_reapply_type() == Reapply::None
    {
        return Ok(());
    }
    let me = here.federation.topology.current();
    let has_peers = here.records.get(&workflow.namespace).is_some_and(|record| record.has_members_other_than(me));
    let finish = EventId(reset.workflow_task_finish_event_id);
    let had = Vec::from_iter(context.events(new, EventId::FIRST).filter_map(signal));
    let mut seen = Vec::from_iter(had.iter().filter(|(_, event)| event.event_id < finish.0).map(|(id, _)| *id));
    for run in chain(context, base) {
        let first = if run.run == base.run { finish } else { EventId::FIRST };
        for (id, event) in context.events(run, first).filter_map(signal) {
            if seen.contains(&id) {
                continue;
            }
            seen.push(id);
            let (_, again) = had.iter().find(|(other, _)| *other == id).ok_or("it lacks a signal")?;
            let adds_link = has_peers && Origin::from_links(event).is_none();
            same("the links of a signal", again.links.len(), event.links.len() + usize::from(adds_link))?;
        }
    }
    same("the order of its signals", Vec::from_iter(had.iter().map(|(id, _)| *id).take(seen.len())), seen)
}

#[allow(deprecated, reason = "callers still use `reset_reapply_type`")]
fn check_updates(context: Context<'_>, reset: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let is_excluded = reset.reset_reapply_exclude_types.contains(&Exclude::Update.into())
        || matches!(reset.reset_reapply_type(), Reapply::None | Reapply::Signal);
    let mut updates = chain(context, base).skip(1).flat_map(|run| run.updates.table.keys());
    require(is_excluded || updates.all(|id| new.updates.table.get(id).is_some()), "it has the updates of later runs")
}

/// A run and its successors.
fn chain<'a>(context: Context<'a>, base: &'a MutableState) -> impl Iterator<Item = &'a MutableState> {
    std::iter::successors(Some(base), move |run| {
        context.here().run(&base.run.workflow, Some(run.execution.close()?.next_run?)).map(AsRef::as_ref)
    })
}

/// A signal with its request id, if it has one.
fn signal(event: &HistoryEvent) -> Option<(&str, &HistoryEvent)> {
    match &event.attributes {
        Some(E::WorkflowExecutionSignaledEventAttributes(it)) if !it.request_id.is_empty() => {
            Some((&it.request_id, event))
        }
        _ => None,
    }
}
