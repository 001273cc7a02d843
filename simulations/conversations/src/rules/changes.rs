//! How a write may change a run, beyond what its events record: the queue of its next workflow task, its size, the
//! state that it keeps across a branch switch, and its retention.

use std::{collections::BTreeSet, time::Duration};

use proto::temporal::api::{enums::v1::EventType as Kind, history::v1::history_event::Attributes as E};
use replicator::{
    ids::NamespaceId,
    io::Transaction,
    namespace::NamespaceState,
    task::Category,
    workflow::{MutableState, conflicts::reapplied::LOST, workflow_tasks::workflow_task::WorkflowTask},
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{Moment, Rule, Scene, Trouble, is_worked_on};

pub(super) struct Changes;

impl Rule for Changes {
    fn promise(&self) -> &'static str {
        "a run makes only valid transitions"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let Moment::Committed(transaction, before) = *moment else { return Ok(()) };
        // Otherwise one write may contain several changes.
        let is_one_change = !scene.past.had(&[Trouble::Valve]);
        for old in before {
            let new = scene.here().state(&old.run).map(AsRef::as_ref);
            if is_one_change {
                check_retention(scene, transaction, old, new)?;
            }
            let Some(new) = new else { continue };
            check_end(scene, old, new)?;
            if old.histories.current().branch != new.histories.current().branch {
                check_switched(old, new)?;
            } else if is_one_change && is_ordinary(new) && new.is_open() {
                check_buffered(scene, old, new)?;
                if scene.has_decided(transaction, &new.run) {
                    check_task(scene, old, new)?;
                    check_size(scene, transaction, old, new)?;
                    check_targets(scene, old, new)?;
                }
            }
        }
        Ok(())
    }
}

/// A run is marked as having lost a conflict only if its last event says so.
fn check_end(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let Some(close) = run.execution.close().filter(|_| old.is_open()) else { return Ok(()) };
    let end = scene.event(run, close.event.0).and_then(|event| event.attributes.as_ref());
    let says_so = matches!(end, Some(E::WorkflowExecutionTerminatedEventAttributes(it))
        if it.identity == "history-service" && it.reason == LOST);
    same("whether it has lost", close.lost, says_so)
}

/// Checks the state that no event records, which must survive a branch switch.
fn check_switched(old: &MutableState, run: &MutableState) -> Verdict {
    let own =
        |run: &MutableState| (run.reset_request_id.clone(), run.execution.start.request_id.clone(), run.local.born);
    same("the state kept across a branch switch", own(run), own(old))?;
    require(old.local.reset_run.is_none() || run.local.reset_run.is_some(), "it still names its reset")?;
    require(
        old.local.gave_way.is_none() || run.local.gave_way.is_some() || !run.local.owed.lost,
        "a suppressed run still names the winner",
    )?;
    require(
        old.local.fates.keys().all(|origin| run.local.fates.get(origin).is_some()),
        "it still has the outcomes of its inputs",
    )
}

/// No event is buffered behind a task that a worker started before a failover. That worker cannot complete it here.
fn check_buffered(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let version = scene.here().records.get(&run.run.workflow.namespace).map(|record| record.failover_version);
    let has_grown = old.local.buffered.len() < run.local.buffered.len() && is_worked_on(run);
    let task = run.workflow_task.pending.as_ref().filter(|_| has_grown);
    require(
        task.is_none_or(|task| version <= Some(task.version)),
        "a failover ends a task before any event is buffered behind it",
    )
}

/// A first attempt goes to the sticky queue. If it fails there, the next task is a first attempt on the normal queue.
fn check_task(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let is_asked_to_stop = old.execution.cancel_requested.is_none() && run.execution.cancel_requested.is_some();
    require(
        !is_asked_to_stop || run.workflow_task.pending.is_some() || run.is_paused(),
        "a cancellation request gets a workflow task",
    )?;
    let Some(task) = run.workflow_task.pending.as_ref().filter(|task| old.next_event_id() <= task.scheduled) else {
        return Ok(());
    };
    let is_end = |kind| matches!(kind, Kind::WorkflowTaskFailed | Kind::WorkflowTaskTimedOut);
    let has_failed = scene.events(run, old.next_event_id()).any(|event| is_end(event.event_type()));
    if has_failed && old.workflow_task.pending.as_ref().is_some_and(|task| task.sticky && task.is_recorded) {
        return same("the task after a sticky one", (task.attempt, task.sticky), (1, false));
    }
    let is_plain = task.started.is_none() && task.attempt == 1 && old.local.sticky == run.local.sticky;
    require(!is_plain || task.sticky == run.local.sticky.is_some(), "a task is sticky if its run is")
}

/// A timer terminates a run that it would push over the history limits.
fn check_size(scene: Scene<'_>, transaction: &Transaction, old: &MutableState, run: &MutableState) -> Verdict {
    let limits = &scene.stage.settings.limits.usual;
    let is_due = |kind| matches!(kind, Kind::TimerFired | Kind::ActivityTaskTimedOut);
    let has_fired =
        is_of_timer(transaction) && scene.events(run, old.next_event_id()).any(|it| is_due(it.event_type()));
    if !has_fired || !scene.past.asked.is_empty() || scene.past.had(&[Trouble::Change]) {
        return Ok(());
    }
    let is_new = |task: &&WorkflowTask| task.is_recorded && old.next_event_id() <= task.scheduled;
    // A workflow task timeout is written regardless of how many buffered events it flushes.
    let task = run.workflow_task.pending.as_ref().filter(is_new).filter(|_| old.local.buffered.is_empty());
    require(
        task.is_none_or(|task| task.scheduled.0 <= limits.history_count.most),
        "its history is within the event limit",
    )?;
    require(
        task.is_none() || old.local.history_size <= limits.history_size.most,
        "its history is within the size limit",
    )
}

/// A run sends requests only to namespaces that are not deleted and are in the same clusters as its own.
fn check_targets(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let members = |id| {
        let record = scene.here().records.get(&id);
        let is_own = id == run.run.workflow.namespace;
        record.filter(|it| is_own || it.state != NamespaceState::Deleted).map(|it| BTreeSet::from_iter(it.members()))
    };
    let mut targets = scene.events(run, old.next_event_id()).filter_map(|event| match &event.attributes {
        Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(it)) => Some(&it.namespace_id),
        Some(E::SignalExternalWorkflowExecutionInitiatedEventAttributes(it)) => Some(&it.namespace_id),
        Some(E::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(it)) => Some(&it.namespace_id),
        _ => None,
    });
    targets.try_for_each(|id| {
        same(
            "the clusters of its target",
            NamespaceId::parse(id).ok().and_then(members),
            members(run.run.workflow.namespace),
        )
    })
}

/// Retention is postponed a minute at a time while a run has to notify others that it closed. On a standby it is
/// postponed for two minutes.
fn check_retention(
    scene: Scene<'_>,
    transaction: &Transaction,
    old: &MutableState,
    run: Option<&MutableState>,
) -> Verdict {
    let now = scene.stage.now;
    let Some(close) = old.execution.close().filter(|close| close.delete_after == now && is_of_timer(transaction))
    else {
        return Ok(());
    };
    let record = scene.here().records.get(&old.run.workflow.namespace);
    let Some(record) = record.filter(|it| !it.is_removed() && old.newest_version() <= it.failover_version) else {
        return Ok(());
    };
    let may_tell = scene.is_active(record.id) || now < close.time + Duration::from_secs(120);
    let has_news = old.ties.wanting().next().is_some() || old.callbacks.are_fresh();
    let waits = may_tell && has_news || old.local.outstanding.archive.is_some();
    let kept = old.local.resolved.map_or(close.time, |time| time.max(close.time)) + record.retention;
    // The retention may have changed while the write was held.
    let is_sure = !scene.past.had(&[super::Trouble::Valve]);
    match run.and_then(|run| run.execution.close()).map(|close| close.delete_after) {
        None if now < kept && is_sure => {
            require(old.local.is_deleted, "it is retained for the current retention period")
        }
        None => require(!waits || old.local.is_deleted, "it is retained while it has pending work"),
        Some(later) if now < later && later == kept => Ok(()),
        Some(later) if now < later && run.is_some_and(|run| run.histories == old.histories) => {
            same("its deletion time", Some(later), waits.then_some(now + Duration::from_secs(60)))
        }
        Some(_) => Ok(()),
    }
}

fn is_of_timer(transaction: &Transaction) -> bool {
    transaction.completed.iter().any(|(kind, _)| *kind == Category::Timer)
}
