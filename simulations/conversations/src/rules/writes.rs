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

use super::{Moment, Rule, Scene, Trouble, peers::attempts};

pub(super) struct Writes;

impl Rule for Writes {
    fn promise(&self) -> &'static str {
        "a write changes something, within the limits"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        if let Moment::Said(output) = *moment {
            return check_record(scene, output);
        }
        let Moment::Committed(transaction, before) = *moment else { return Ok(()) };
        // Where other hosts may acquire the shard, an empty write proves that none has.
        let is_empty = *transaction == Transaction::of(transaction.id, transaction.shard, transaction.range);
        require(!is_empty || scene.stage.settings.has_rivals, "a write is not empty")?;
        for (old, run) in scene.written(transaction, before) {
            check_limits(run)?;
            let Some(old) = old else { continue };
            check_counted(scene, transaction, old, run)?;
            check_callbacks(scene, old, run)?;
            if is_decided_here(scene.at, transaction, &run.run) && old.next_event_id() < run.next_event_id() {
                check_failed(scene, old, run)?;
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
fn check_record(scene: Scene<'_>, output: &Output) -> Verdict {
    let range = |output: &Output| match output {
        Output::Commit(write) => write.shard_state.as_ref().map(|_| write.range),
        _ => None,
    };
    let Some(own) = range(output) else { return Ok(()) };
    let mut held = scene.here().valves.get("writes").into_iter().flat_map(|valve| valve.held.iter().flatten());
    require(held.all(|earlier| range(earlier) != Some(own)), "one record is written at a time")
}

fn check_limits(run: &MutableState) -> Verdict {
    let buffered = &run.local.buffered;
    let bytes: usize = buffered.iter().map(Message::encoded_len).sum();
    require(
        buffered.len() <= MOST_BUFFERED && bytes <= MOST_BUFFERED_BYTES,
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
fn check_callbacks(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let count = |run: &MutableState| {
        let waiting = run.local.buffered.iter().map(|event| match &event.attributes {
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => it.attached_completion_callbacks.len(),
            _ => 0,
        });
        run.callbacks.table.len() + waiting.sum::<usize>()
    };
    let most = scene.stage.settings.limits.usual.callbacks.max(count(old));
    require(count(run) <= most || scene.past.had(&[Trouble::Cut, Trouble::Valve]), "its callbacks are within the limit")
}

/// Checks the state transition count, which callers see.
fn check_counted(scene: Scene<'_>, transaction: &Transaction, old: &MutableState, run: &MutableState) -> Verdict {
    let counted = run.local.state_transitions - old.local.state_transitions;
    if old.histories.current().versions != run.histories.current().versions {
        return same("the transitions that new events count as", counted, 1);
    }
    let mut same_again = run.clone();
    (same_again.local.record, same_again.local.state_transitions) = (old.local.record, old.local.state_transitions);
    // The active cluster also writes a run for state that it has only in memory.
    let may_be_same =
        scene.is_active(run.run.workflow.namespace) || scene.past.had(&[Trouble::InnerValve, Trouble::Change]);
    // A restarted peer resends several states of an activity, and the last is the one that the standby already had.
    let is_repeated = scene.past.had(&[Trouble::Restart]) && !run.activities.table.is_empty();
    require(same_again != *old || may_be_same || is_repeated, "a standby writes a run only if it has changed")?;
    // A speculative task is kept in memory, with its timers.
    let mut for_timers = same_again;
    for_timers.local.outstanding = old.local.outstanding.clone();
    let is_for_update = scene.past.asked.values().any(|asked| matches!(asked.request.call, Call::Update(_)))
        && scene.past.asked.values().all(|asked| !matches!(asked.request.call, Call::CompleteWorkflowTask(..)))
        && transaction.completed.is_empty()
        && !scene.past.had(&[Trouble::InnerValve, Trouble::Change]);
    require(!is_for_update || for_timers != *old, "a speculative task needs no write")?;
    // Local bookkeeping is not a transition: completed reapplications, a reset, an external request, a retry that is
    // due.
    let offers = |run: &MutableState| Vec::from_iter(run.activities.table.iter().map(|(_, it)| it.task));
    let is_noted = old.local.owed.paid() != run.local.owed.paid()
        || old.local.reset_run != run.local.reset_run
        || old.ties != run.ties && !scene.past.had(&[Trouble::Cut])
        || offers(old) != offers(run) && scene.is_active(run.run.workflow.namespace);
    let public = |it: &MutableState| {
        let tables = (it.histories.clone(), it.callbacks.clone(), it.operations.clone(), it.workflow_task.clone());
        (
            it.digest(),
            tables,
            it.execution.phase.clone(),
            it.local.buffered.len(),
            it.local.owed.lost,
            it.local.is_deleted,
        )
    };
    let is_same = || public(old) == public(run) && attempts(old) == attempts(run);
    require(
        counted == 0 || !is_noted || scene.past.had(&[Trouble::Valve]) || !is_same(),
        "local bookkeeping is not a transition",
    )
}

/// Only a failover, a handover or a conflict takes a workflow task away from its worker.
fn check_failed(scene: Scene<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let is_taken = scene.events(run, old.next_event_id()).any(|event| {
        matches!(&event.attributes, Some(E::WorkflowTaskFailedEventAttributes(it)) if it.cause() == Cause::FailoverCloseCommand && it.identity.starts_with("history"))
    });
    let Some(record) = scene.here().records.get(&run.run.workflow.namespace) else { return Ok(()) };
    let is_held = scene.pause(record.id).is_some();
    let has_moved = old.last_write_version() != record.failover_version || !scene.is_active(record.id);
    let may_be_late = scene.past.had(&[Trouble::Valve, Trouble::Cut, Trouble::Restore]);
    require(!is_taken || is_held || has_moved || may_be_late, "a task fails for a failover only if there is one")
}

const MOST_BUFFERED: usize = 100;
const MOST_BUFFERED_BYTES: usize = 2 << 20;
