//! A write changes something, and leaves its run within the limits.

use std::collections::BTreeSet;

use prost::Message;
use proto::temporal::api::{enums::v1::WorkflowTaskFailedCause as Cause, history::v1::history_event::Attributes as E};
use replicator::{
    io::{Call, Output, Transaction},
    workflow::{MutableState, activities::activity::Activity},
};
use simulations::{
    checkers::verdict::{Verdict, require, same},
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::attempts};

#[derive(Default)]
pub(super) struct WriteLimits {
    /// The highest limit on callbacks under which an update was sent. Its callbacks are written when it is accepted.
    callbacks_of_updates: usize,
}

impl Rule for WriteLimits {
    fn invariant(&self) -> &'static str {
        "a write changes something, within the limits"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        if let ClusterEvent::Step(step, _) = *observed
            && step.contains("update")
        {
            self.callbacks_of_updates =
                self.callbacks_of_updates.max(context.testbed.settings.limits.defaults.callbacks);
        }
        if let ClusterEvent::Emitted(output) = *observed {
            return check_record(context, output);
        }
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        // Where other hosts may acquire the shard, an empty write proves that none has.
        let is_empty = *transaction == Transaction::new(transaction.id, transaction.shard, transaction.range);
        require(!is_empty || context.testbed.settings.is_multi_host, "a write is not empty")?;
        for (old, run) in context.written(transaction, before) {
            check_limits(run)?;
            let Some(old) = old else { continue };
            check_counted(context, transaction, old, run)?;
            check_callbacks(context, old, run, self.callbacks_of_updates)?;
            if is_decided_here(context.at, transaction, &run.run) && old.next_event_id() < run.next_event_id() {
                check_failed(context, old, run)?;
                let is_behind = |(_, activity): (_, &Activity)| run.last_write_version() < activity.version;
                let is_ended_by_peer = run.execution.close().is_some_and(|close| close.lost);
                let is_flushed = !old.local.buffered.is_empty();
                require(
                    is_ended_by_peer || is_flushed || !old.activities.table.iter().any(is_behind),
                    "it does not write to a run that has seen a later failover",
                )?;
            }
        }
        Ok(())
    }
}

/// Writes may commit in any order, so a write of the shard's record waits for the previous one.
fn check_record(context: Context<'_>, output: &Output) -> Verdict {
    let range = |output: &Output| match output {
        Output::Commit(write) => write.shard_state.as_ref().map(|_| write.range),
        _ => None,
    };
    let Some(own) = range(output) else { return Ok(()) };
    let mut held =
        context.here().interceptors.get("writes").into_iter().flat_map(|interceptor| interceptor.held.iter().flatten());
    require(held.all(|earlier| range(earlier) != Some(own)), "one record is written at a time")
}

fn check_limits(run: &MutableState) -> Verdict {
    let buffered = &run.local.buffered;
    let bytes: usize = buffered.iter().map(Message::encoded_len).sum();
    require(
        buffered.len() <= MAX_BUFFERED_EVENTS && bytes <= MAX_BUFFERED_BYTES,
        "the buffered events are within their limits",
    )?;
    let open = run.updates.table.iter().filter(|(_, update)| !update.is_completed());
    same(
        "its updates without an outcome",
        run.updates.open.values().collect(),
        BTreeSet::from_iter(open.map(|it| it.0)),
    )
}

/// Callers may attach only a limited number of callbacks. Buffered ones count, too.
fn check_callbacks(context: Context<'_>, old: &MutableState, run: &MutableState, earlier_limit: usize) -> Verdict {
    let count = |run: &MutableState| {
        let waiting = run.local.buffered.iter().map(|event| match &event.attributes {
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => it.attached_completion_callbacks.len(),
            _ => 0,
        });
        run.callbacks.table.len() + waiting.sum::<usize>()
    };
    let limit = context.testbed.settings.limits.defaults.callbacks.max(count(old));
    let accepts_update = old.updates.table.len() < run.updates.table.len();
    let limit = if accepts_update { limit.max(earlier_limit) } else { limit };
    require(
        count(run) <= limit || context.past.had(&[Disturbance::Partition, Disturbance::ChannelFault]),
        "its callbacks are within the limit",
    )
}

/// Checks the state transition count, which callers see.
fn check_counted(context: Context<'_>, transaction: &Transaction, old: &MutableState, run: &MutableState) -> Verdict {
    let counted = run.local.state_transitions - old.local.state_transitions;
    if old.histories.current().versions != run.histories.current().versions {
        return same("the transitions that new events count as", counted, 1);
    }
    let mut same_again = run.clone();
    (same_again.local.record_version, same_again.local.state_transitions) =
        (old.local.record_version, old.local.state_transitions);
    // The active cluster also writes a run for state that it has only in memory.
    let may_be_same = context.is_active(run.run.workflow.namespace)
        || context.past.had(&[Disturbance::LocalChannelFault, Disturbance::NamespaceChange]);
    // A restarted peer resends several states of an activity, and the last is the one that the standby already had.
    let is_repeated = context.past.had(&[Disturbance::Restart]) && !run.activities.table.is_empty();
    require(same_again != *old || may_be_same || is_repeated, "a standby writes a run only if it has changed")?;
    // A speculative task is kept in memory, with its timers.
    let mut for_timers = same_again;
    for_timers.local.outstanding = old.local.outstanding.clone();
    let is_for_update = context.past.pending.values().any(|pending| matches!(pending.request.call, Call::Update(_)))
        && context.past.pending.values().all(|pending| !matches!(pending.request.call, Call::CompleteWorkflowTask(..)))
        && transaction.completed.is_empty()
        && !context.past.had(&[Disturbance::LocalChannelFault, Disturbance::NamespaceChange]);
    require(!is_for_update || for_timers != *old, "a speculative task needs no write")?;
    // Local bookkeeping is not a transition: completed reapplications, a reset, an external request, a retry that is
    // due.
    let offers = |run: &MutableState| Vec::from_iter(run.activities.table.iter().map(|(_, it)| it.task));
    let is_bookkeeping = old.local.pending_reapplications.reapplied_through()
        != run.local.pending_reapplications.reapplied_through()
        || old.local.reset_run != run.local.reset_run
        || old.pending_externals != run.pending_externals && !context.past.had(&[Disturbance::Partition])
        || offers(old) != offers(run) && context.is_active(run.run.workflow.namespace);
    let public = |it: &MutableState| {
        let tables = (it.histories.clone(), it.callbacks.clone(), it.operations.clone(), it.workflow_task.clone());
        (
            it.digest(),
            tables,
            it.execution.phase.clone(),
            it.local.buffered.len(),
            it.has_lost(),
            (it.local.is_deleted, it.local.hidden),
        )
    };
    let is_same = || public(old) == public(run) && attempts(old) == attempts(run);
    require(
        counted == 0 || !is_bookkeeping || context.past.had(&[Disturbance::ChannelFault]) || !is_same(),
        "local bookkeeping is not a transition",
    )
}

/// Only a failover, a handover or a conflict takes a workflow task away from its worker.
fn check_failed(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    // The refusal of a worker's cache has the same cause, and a rule of its own.
    let is_taken = old.local.evictions == run.local.evictions && context.events(run, old.next_event_id()).any(|event| {
        matches!(&event.attributes, Some(E::WorkflowTaskFailedEventAttributes(it)) if it.cause() == Cause::FailoverCloseCommand && it.identity.starts_with("history"))
    });
    let Some(record) = context.here().records.get(&run.run.workflow.namespace) else { return Ok(()) };
    let is_held = context.pause(record.id).is_some();
    let has_failed_over = old.last_write_version() != record.home().version || !context.is_active(record.id);
    let may_be_late = context.past.had(&[Disturbance::ChannelFault, Disturbance::Partition, Disturbance::Restore]);
    require(!is_taken || is_held || has_failed_over || may_be_late, "a task fails for a failover only if there is one")
}

const MAX_BUFFERED_EVENTS: usize = 100;
const MAX_BUFFERED_BYTES: usize = 2 << 20;
