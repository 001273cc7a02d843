//! How a write may change a run, beyond what its events record: the queue of its next workflow task, its size, the
//! state that it keeps across a branch switch, and its retention.

use std::{collections::BTreeSet, time::Duration};

use proto::temporal::api::{enums::v1::EventType as Kind, history::v1::history_event::Attributes as E};
use replicator::{
    ids::NamespaceId,
    io::Transaction,
    namespace::NamespaceState,
    task::Category,
    workflow::{MutableState, workflow_tasks::workflow_task::WorkflowTask},
};
use simulations::checkers::{
    has_evicted_worker, is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, has_started_task};

pub(super) struct RunTransitions;

impl Rule for RunTransitions {
    fn invariant(&self) -> &'static str {
        "a run makes only valid transitions"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        // Otherwise one write may contain several changes.
        let is_single_change = !context.past.had(&[Disturbance::ChannelFault]);
        for old in before {
            let new = context.here().state(&old.run).map(AsRef::as_ref);
            if is_single_change {
                check_retention(context, transaction, old, new)?;
            }
            let Some(new) = new else { continue };
            if old.histories.current().branch != new.histories.current().branch {
                check_switched(old, new)?;
            } else if is_single_change && is_ordinary(new) && new.is_open() {
                check_buffered(context, old, new)?;
                if context.has_decided(transaction, &new.run) {
                    check_task(context, old, new)?;
                    check_size(context, transaction, old, new)?;
                    check_targets(context, old, new)?;
                }
            }
        }
        Ok(())
    }
}

/// Checks the state that no event records, which must survive a branch switch.
fn check_switched(old: &MutableState, run: &MutableState) -> Verdict {
    let own = |run: &MutableState| {
        (run.reset_request_id.clone(), run.execution.start.request_id.clone(), run.local.first_write)
    };
    same("the state kept across a branch switch", own(run), own(old))?;
    same("its chain record", &run.chain, &old.chain)?;
    require(old.local.reset_run.is_none() || run.local.reset_run.is_some(), "it still names its reset")?;
    require(
        old.local.input_outcomes.keys().all(|origin| run.local.input_outcomes.get(origin).is_some()),
        "it still has the outcomes of its inputs",
    )
}

/// No event is buffered behind a task that a worker started before a failover. That worker cannot complete it here.
fn check_buffered(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let version = context.here().records.get(&run.run.workflow.namespace).map(|record| record.home().version);
    let has_grown = old.local.buffered.len() < run.local.buffered.len() && has_started_task(run);
    let task = run.workflow_task.pending.as_ref().filter(|_| has_grown);
    require(
        task.is_none_or(|task| version <= Some(task.version)),
        "a failover ends a task before any event is buffered behind it",
    )
}

/// A first attempt goes to the sticky queue. If it fails there, the next task is a first attempt on the normal queue,
/// unless its worker was only made to evict the run.
fn check_task(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let Some(task) = run.workflow_task.pending.as_ref().filter(|task| old.next_event_id() <= task.scheduled) else {
        return Ok(());
    };
    let is_end = |kind| matches!(kind, Kind::WorkflowTaskFailed | Kind::WorkflowTaskTimedOut);
    let has_failed = context.events(run, old.next_event_id()).any(|event| is_end(event.event_type()));
    if has_failed
        && !has_evicted_worker(old, run)
        && old.workflow_task.pending.as_ref().is_some_and(|task| task.sticky && task.is_recorded)
    {
        return same("the task after a sticky one", (task.attempt, task.sticky), (1, false));
    }
    let is_plain = task.started.is_none() && task.attempt == 1 && old.local.sticky == run.local.sticky;
    require(!is_plain || task.sticky == run.local.sticky.is_some(), "a task is sticky if its run is")
}

/// A timer terminates a run that it would push over the history limits.
fn check_size(context: Context<'_>, transaction: &Transaction, old: &MutableState, run: &MutableState) -> Verdict {
    let limits = &context.testbed.settings.limits.defaults;
    let is_due = |kind| matches!(kind, Kind::TimerFired | Kind::ActivityTaskTimedOut);
    let has_fired =
        completes_timer(transaction) && context.events(run, old.next_event_id()).any(|it| is_due(it.event_type()));
    if !has_fired || !context.past.pending.is_empty() || context.past.had(&[Disturbance::NamespaceChange]) {
        return Ok(());
    }
    let is_new = |task: &&WorkflowTask| task.is_recorded && old.next_event_id() <= task.scheduled;
    // A workflow task timeout is written regardless of how many buffered events it flushes.
    let task = run.workflow_task.pending.as_ref().filter(is_new).filter(|_| old.local.buffered.is_empty());
    require(
        task.is_none_or(|task| task.scheduled.0 <= limits.history_count.max),
        "its history is within the event limit",
    )?;
    require(task.is_none() || old.local.history_size <= limits.history_size.max, "its history is within the size limit")
}

/// A run sends requests only to namespaces that are not deleted and are in the same clusters as its own.
fn check_targets(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let members = |id| {
        let record = context.here().records.get(&id);
        let is_own = id == run.run.workflow.namespace;
        record.filter(|it| is_own || it.state != NamespaceState::Deleted).map(|it| BTreeSet::from_iter(it.members()))
    };
    let mut targets = context.events(run, old.next_event_id()).filter_map(|event| match &event.attributes {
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

/// Retention removes no run that has to notify others that it closed, or has lost and may have inputs to reapply. A
/// standby waits two minutes for that.
fn check_retention(
    context: Context<'_>,
    transaction: &Transaction,
    old: &MutableState,
    run: Option<&MutableState>,
) -> Verdict {
    let now = context.testbed.now;
    let Some(close) = old.execution.close().filter(|close| close.delete_after == now && completes_timer(transaction))
    else {
        return Ok(());
    };
    // A hidden run is gone for callers. The worlds check when it is erased.
    if old.local.hidden.is_some() || old.local.is_deleted || run.is_some_and(|run| run.local.hidden.is_none()) {
        return Ok(());
    }
    let record = context.here().records.get(&old.run.workflow.namespace);
    let Some(record) = record.filter(|it| !it.is_removed() && old.newest_version() <= it.home().version) else {
        return Ok(());
    };
    let may_notify = context.is_active(record.id) || now < close.time + Duration::from_secs(120);
    let has_notifications = old.pending_externals.needing_call().next().is_some() || old.callbacks.blocks_removal();
    let has_lost_elsewhere = close.lost && old.local.verdict.suppression().is_none() && !context.is_active(record.id);
    let has_no_barriers = !context.here().federation.topology.has_barriers();
    let is_unsettled = has_lost_elsewhere && has_no_barriers || old.has_pending_reapplications();
    let waits = may_notify && (has_notifications || is_unsettled) || old.local.outstanding.archive.is_some();
    let retained_until =
        old.local.conflict_resolved_at.map_or(close.time, |time| time.max(close.time)) + record.retention;
    require(retained_until <= now, "it is retained for the current retention period")?;
    require(!waits, "it is retained while it has pending work")
}

fn completes_timer(transaction: &Transaction) -> bool {
    transaction.completed.iter().any(|(kind, _)| *kind == Category::Timer)
}
