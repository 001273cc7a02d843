//! A reset happens once. The new run gets the signals of all later runs in the chain, and peers can identify the origin
//! of each.

use std::collections::BTreeMap;

use proto::temporal::api::{
    enums::v1::{ResetReapplyExcludeType as Exclude, ResetReapplyType as Reapply},
    history::v1::{HistoryEvent, history_event::Attributes as E},
    workflow::v1::post_reset_operation::Variant,
    workflowservice::v1::ResetWorkflowExecutionRequest as Reset,
};
use replicator::{
    divergence::Origin,
    ids::{EventId, RunId},
    io::{Call, Response},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Resets {
    /// The run that each request has created in each cluster.
    made: BTreeMap<(usize, String), RunId>,
    /// The run that the response to the last reset must name, if that reset is a retry.
    repeated: Option<RunId>,
}

impl Rule for Resets {
    fn promise(&self) -> &'static str {
        "a reset happens once, and reapplies later inputs"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Restored => self.made.clear(),
            Moment::Asked(_, request) => {
                let Call::Reset(wanted) = &request.call else { return Ok(()) };
                let current = scene.here().run(&request.workflow, None).filter(|run| run.is_open());
                let made = self.made.get(&(scene.at, wanted.request_id.clone())).copied();
                self.repeated = made.filter(|made| current.is_some_and(|run| run.run.run == *made));
            }
            Moment::Answered(exchange) if exchange.is_alone && scene.past.deleted.is_empty() => {
                let (Call::Reset(wanted), Ok(Response::Reset(told)), Some(base), Some(new)) =
                    (exchange.call, exchange.reply, exchange.after, exchange.current)
                else {
                    return Ok(());
                };
                if let Some(made) = self.repeated.take() {
                    return same("the run of a retried reset", &told.run_id, &made.to_string());
                }
                let is_made_now = exchange.before.is_some_and(|it| it.local.reset_run != base.local.reset_run);
                if is_made_now && told.run_id == new.run.run.to_string() {
                    if !wanted.request_id.is_empty() {
                        self.made.insert((scene.at, wanted.request_id.clone()), new.run.run);
                    }
                    check_reason(scene, wanted, base, new)?;
                    if !scene.past.had(&[Trouble::Cut, Trouble::Valve]) {
                        check_signals(scene, wanted, base, new)?;
                        check_updates(scene, wanted, base, new)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// The workflow task at the reset point fails, and carries the reset's reason.
fn check_reason(scene: Scene<'_>, wanted: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let finish = EventId(wanted.workflow_task_finish_event_id);
    let failed = scene.events(new, finish).find_map(|event| match &event.attributes {
        Some(E::WorkflowTaskFailedEventAttributes(it)) => Some(it),
        _ => None,
    });
    let failed = failed.ok_or("no workflow task fails")?;
    let start = scene.event(new, failed.started_event_id).and_then(|event| event.attributes.as_ref());
    require(matches!(start, Some(E::WorkflowTaskStartedEventAttributes(_))), "the task that fails has started")?;
    let added = wanted.post_reset_operations.last().and_then(|last| last.variant.as_ref());
    let sender = scene.events(new, finish).filter_map(|event| match &event.attributes {
        Some(E::WorkflowExecutionSignaledEventAttributes(it)) => Some(&it.identity),
        _ => None,
    });
    let sender = sender.last().filter(|_| matches!(added, Some(Variant::SignalWorkflow(_))));
    require(sender.is_none_or(|it| *it == wanted.identity), "its own signal is from its caller")?;
    same(
        "the failure's identity, reason and runs",
        (&*failed.identity, failed.failure.as_ref().map(|it| &it.message), &failed.base_run_id, &failed.new_run_id),
        ("history-service", Some(&wanted.reason), &base.run.run.to_string(), &new.run.run.to_string()),
    )
}

#[allow(deprecated, reason = "callers still use `reset_reapply_type`")]
fn check_signals(scene: Scene<'_>, wanted: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let (here, workflow) = (scene.here(), &base.run.workflow);
    if wanted.reset_reapply_exclude_types.contains(&Exclude::Signal.into())
        || wanted.reset_reapply_type() == Reapply::None
    {
        return Ok(());
    }
    let me = here.federation.topology.current();
    let has_peers = here.records.get(&workflow.namespace).is_some_and(|record| record.has_others_than(me));
    let finish = EventId(wanted.workflow_task_finish_event_id);
    let had = Vec::from_iter(scene.events(new, EventId::FIRST).filter_map(signal));
    let mut seen = Vec::from_iter(had.iter().filter(|(_, event)| event.event_id < finish.0).map(|(id, _)| *id));
    for run in chain(scene, base) {
        let first = if run.run == base.run { finish } else { EventId::FIRST };
        for (id, event) in scene.events(run, first).filter_map(signal) {
            if seen.contains(&id) {
                continue;
            }
            seen.push(id);
            let (_, again) = had.iter().find(|(other, _)| *other == id).ok_or("it lacks a signal")?;
            let adds_link = has_peers && Origin::named_by(event).is_none();
            same("the links of a signal", again.links.len(), event.links.len() + usize::from(adds_link))?;
        }
    }
    same("the order of its signals", Vec::from_iter(had.iter().map(|(id, _)| *id).take(seen.len())), seen)
}

#[allow(deprecated, reason = "callers still use `reset_reapply_type`")]
fn check_updates(scene: Scene<'_>, wanted: &Reset, base: &MutableState, new: &MutableState) -> Verdict {
    let is_excluded = wanted.reset_reapply_exclude_types.contains(&Exclude::Update.into())
        || matches!(wanted.reset_reapply_type(), Reapply::None | Reapply::Signal);
    let mut updates = chain(scene, base).skip(1).flat_map(|run| run.updates.table.keys());
    require(is_excluded || updates.all(|id| new.updates.table.get(id).is_some()), "it has the updates of later runs")
}

/// A run and its successors.
fn chain<'a>(scene: Scene<'a>, base: &'a MutableState) -> impl Iterator<Item = &'a MutableState> {
    std::iter::successors(Some(base), move |run| {
        scene.here().run(&base.run.workflow, Some(run.execution.close()?.next_run?)).map(AsRef::as_ref)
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
