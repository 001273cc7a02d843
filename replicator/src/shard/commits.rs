//! Routes the outcome of a write to the components that wait for it.

use alloc::{boxed::Box, vec::Vec};

use super::{
    Shard,
    in_flight::InFlightWrite,
    tasks::is_local,
    timers::{RETRY_DELAY, Timer},
    work::Work,
};
use crate::{
    io::{Failure, Output, Report, TransactionId},
    shard::sender::schedule_frontier,
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
};

impl Shard {
    /// Handles a durable write: releases the outputs that waited for it.
    pub(super) fn on_committed(&mut self, now: Timestamp, id: TransactionId, in_flight: InFlightWrite) {
        for (category, key) in &in_flight.completed {
            self.queues.remove(*category, *key, in_flight.workflow.as_ref());
        }
        let immediate = self.add_written_tasks(in_flight.tasks, in_flight.is_undispatched);
        let has_tasks = !in_flight.replication_tasks.is_empty();
        for row in in_flight.replication_tasks {
            self.confirmations.add_unconfirmed(&row.task, &self.workflows, &self.meta);
            self.sender.add(now, row);
        }
        if has_tasks {
            self.sender.settle(&self.storage);
            schedule_frontier(&mut self.timers, &self.meta, now);
            // The record must count the tasks, even if no acknowledgement comes.
            self.timers.set_for_progress(Timer::StoreAcks, now, &self.meta);
        }
        self.storage.on_committed(id);
        self.on_drain_proved(&in_flight.drained);
        if let Some(gaps) = in_flight.record_gaps {
            self.receiver.on_gaps_stored(gaps);
            self.stability.on_saved();
            self.drop_missed_tasks(now);
        }
        self.on_applied(now, &in_flight.applied);
        self.on_runs_resynced(now, &in_flight.resynced_runs);
        if let Some((key, last)) = in_flight.last_removal {
            self.sender.on_removals_written(key, last, true);
        }
        if let Some(key) = in_flight.workflow {
            self.workflows.on_committed(&key, id);
            self.offer_tasks();
            self.drop_obsolete_requests(&key);
            self.check_buffer_flushed(&key);
            let is_active = self.meta.is_active(&key);
            let is_due = |task: &HistoryTask| is_active || is_local(&task.kind);
            for task in immediate.into_iter().filter(is_due) {
                if !self.defer_reapplication(now, &task) {
                    self.workflows.park(&key, Work::Task(Box::new(task)));
                }
            }
            self.advance(now, &key);
            self.workflows.on_written(&key);
        }
        for (category, key) in in_flight.completed {
            match category {
                Category::Quarantine => self.on_quarantine_released(now, key),
                Category::Tombstone => self.tombstones.remove(key),
                _ => {}
            }
        }
        self.announce_quiesced();
        if !self.awaits_ownership_proof() {
            self.timers.clear(Timer::OwnershipProof);
        }
        self.schedule_send_of_write(now, has_tasks);
        // The committed state can be evicted.
        self.evict_some();
        if self.storage.needs_new_range() {
            // A new range provides new task ids. No write is in flight that renewing the range could fence.
            self.renew_range(now);
        }
    }

    /// Gives durable tasks to the components that hold them. Returns those that may be executed at once.
    fn add_written_tasks(&mut self, tasks: Vec<HistoryTask>, is_undispatched: bool) -> Vec<HistoryTask> {
        let mut immediate = Vec::new();
        for task in tasks {
            match &task.kind {
                TaskKind::Quarantined(_) => self.quarantine.on_written(task, &mut self.storage),
                TaskKind::Tombstone(_) => {
                    self.tombstones.add(&task);
                    self.sender.send_late_removal(&task.run, &self.tombstones, &self.meta, &mut self.storage);
                }
                TaskKind::Overflow(overflow) => {
                    let removed = matches!(overflow.kind, TaskKind::Tombstone(_)).then(|| task.run.clone());
                    self.tombstones.add_overflow(task);
                    removed.iter().for_each(|run| {
                        self.sender.send_late_removal(run, &self.tombstones, &self.meta, &mut self.storage)
                    });
                }
                TaskKind::ExpiredBranch(_) => self.tombstones.add(&task),
                TaskKind::Transfer(_) if task.offer().is_none() => {
                    // The namespace may have become active here while the write was in flight.
                    if is_local(&task.kind) || is_undispatched {
                        immediate.push(task.clone());
                    }
                    self.queues.add(task);
                }
                _ => self.queues.add(task),
            }
        }
        immediate
    }

    /// Handles a failed write condition: the cached state is stale, so it is reloaded and the work is decided again.
    pub(super) fn on_condition_failed(&mut self, now: Timestamp, id: TransactionId, in_flight: InFlightWrite) {
        self.storage.report(Report::ConditionFailed { workflow: in_flight.workflow.clone() });
        let key = in_flight.workflow.clone();
        self.on_write_failed(now, id, in_flight);
        if let Some(key) = key {
            self.workflows.invalidate(&key);
            self.advance(now, &key);
        }
    }

    /// Handles an unavailable store. Requests fail with a retryable error; all other work is retried internally.
    pub(super) fn on_store_unavailable(&mut self, now: Timestamp, id: TransactionId, in_flight: InFlightWrite) {
        self.storage.on_unavailable();
        let key = in_flight.workflow.clone();
        if key.is_none() {
            self.timers.set_if_unset(Timer::Record, now + RETRY_DELAY);
        }
        self.on_write_failed(now, id, in_flight);
        if let Some(key) = &key {
            self.workflows.invalidate(key);
        }
        if let Some(key) = key {
            self.sync_speculative_tasks(&key);
            self.workflows.schedule_retry(now, &key);
        }
    }

    /// Handles a write that failed or whose outcome is unknown: fails its requests and requeues its other work.
    pub(super) fn on_write_failed(&mut self, now: Timestamp, id: TransactionId, mut in_flight: InFlightWrite) {
        for output in self.storage.on_write_failed(id) {
            if let Output::Reply(request, _) = output {
                let failure = Failure::Unavailable("the outcome of the write is unknown; try again".into());
                self.storage.fail_request(request, failure);
            } else if let Output::Call(call, _) = output {
                self.outbound.end_call(&call);
                in_flight.work_to_retry.push(Work::CheckOutbound(call.run));
            } else if let Output::Outbound(request, _) = output {
                self.outbound.end_request(&request);
                in_flight.work_to_retry.push(Work::CheckOutbound(request.run));
            }
        }
        self.handovers.on_proof_failed(&in_flight.drained);
        if let Some((key, last)) = in_flight.last_removal.take() {
            self.sender.on_removals_written(key, last, false);
            self.timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
        }
        self.quarantine.on_removal_failed(&in_flight.completed);
        self.tombstones.on_tombstone_removal_failed(&in_flight.completed);
        if let Some(gaps) = in_flight.record_gaps.take() {
            self.receiver.requeue_gaps(gaps);
            self.sender.on_record_failed();
            self.timers.set_if_unset(Timer::Record, now + RETRY_DELAY);
        }
        if let Some(rejected) = in_flight.quarantined.take() {
            self.quarantine.on_write_failed(now, &in_flight.tasks, rejected);
        }
        if in_flight.workflow.as_ref().is_some_and(|key| self.confirmations.is_awaiting_flush(key)) {
            in_flight.work_to_retry.push(Work::CheckBuffer);
        }
        let Some(key) = in_flight.workflow else { return };
        for request in self.workflows.on_write_failed(&key, in_flight.work_to_retry) {
            self.storage.fail_request(request, reloading_failure());
        }
    }

    /// Fails the callers that wait on in-memory workflow state, which is about to be dropped.
    pub(super) fn fail_waiting_callers(&mut self) {
        for request in self.workflows.take_callers() {
            self.storage.fail_request(request, reloading_failure());
        }
    }
}

/// The error for a request whose in-memory state was dropped. It either had no effect, or its outcome is in the
/// history.
fn reloading_failure() -> Failure {
    Failure::Unavailable("the workflow is being reloaded; try again".into())
}
