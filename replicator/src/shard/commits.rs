//! Routes the outcome of a write to the components that wait for it.

use alloc::{boxed::Box, vec::Vec};

use super::{
    Shard,
    in_flight::InFlight,
    timers::{RECORD_AFTER, RETRY, Timer},
    work::Work,
};
use crate::{
    defects::{Defect, planted},
    io::{Failure, Output, Report, TransactionId},
    task::{Category, HistoryTask, TaskKind, TransferTask},
    time::Timestamp,
};

impl Shard {
    /// Handles a durable write: releases the outputs that waited for it.
    pub(super) fn on_committed(&mut self, now: Timestamp, id: TransactionId, flight: InFlight) {
        self.note_proof(now);
        for (category, key) in &flight.completed {
            self.queues.remove(*category, *key);
        }
        let mut at_once = Vec::new();
        for task in flight.tasks {
            match &task.kind {
                TaskKind::Quarantined(_) => self.on_quarantined(task),
                TaskKind::Tombstone(_) => {
                    self.tombstones.add(&task);
                    self.send_late_removal(&task.run);
                }
                TaskKind::Transfer(kind) => {
                    let is_ours = matches!(kind, TransferTask::Reapply | TransferTask::Delete);
                    // The namespace may have become active here while the write was in flight.
                    if is_ours || flight.is_unoffered {
                        at_once.push(task.clone());
                    }
                    self.queues.add(task);
                }
                _ => self.queues.add(task),
            }
        }
        for row in flight.rows {
            // Persist a new segment, so that the backlog limit holds across restarts.
            if self.sender.add(now, row) {
                self.timers.set_if_unset(Timer::Record, now + RECORD_AFTER);
            }
        }
        self.storage.on_committed(id);
        self.on_drain_proved(&flight.drained);
        self.receiver.on_gaps_stored(flight.record.unwrap_or_default());
        self.on_applied(now, &flight.applied);
        self.on_seeded(now, &flight.seeded);
        if let Some((key, last)) = flight.removed {
            self.on_removed_written(key, last, true);
        }
        if let Some(key) = flight.workflow {
            self.workflows.on_committed(&key, id);
            self.look_at_buffer(&key);
            let is_active = self.is_active(key.namespace);
            let is_due = |task: &HistoryTask| is_active || task.kind == TaskKind::Transfer(TransferTask::Delete);
            for task in at_once.into_iter().filter(is_due) {
                if !self.is_reapplied_later(now, &task) {
                    self.park_quietly(&key, Work::Task(Box::new(task)));
                }
            }
            self.advance(now, &key);
            self.workflows.on_written(&key);
        }
        for (category, key) in flight.completed {
            match category {
                Category::Quarantine => self.on_released(now, key),
                Category::Tombstone => self.tombstones.remove(key),
                _ => {}
            }
        }
        self.settle();
        self.pump_soon(now);
        // The committed state can be evicted.
        self.evict_some();
        if self.storage.is_exhausted() {
            // A new range provides new task ids. No write is in flight that renewing the range could fence.
            self.renew();
        }
    }

    /// Handles a failed write condition: the cached state is stale, so it is reloaded and the work is decided again.
    pub(super) fn on_condition_failed(&mut self, now: Timestamp, id: TransactionId, flight: InFlight) {
        self.report(Report::ConditionFailed { workflow: flight.workflow.clone() });
        let key = flight.workflow.clone();
        self.reject(now, id, flight);
        if let Some(key) = key {
            self.workflows.invalidate(&key);
            self.advance(now, &key);
        }
    }

    /// Handles an unavailable store. Requests fail with a retryable error; all other work is retried internally.
    pub(super) fn on_store_unavailable(&mut self, now: Timestamp, id: TransactionId, flight: InFlight) {
        let key = flight.workflow.clone();
        if key.is_none() {
            self.timers.set_if_unset(Timer::Record, now + RETRY);
        }
        self.reject(now, id, flight);
        if let Some(key) = &key {
            self.workflows.invalidate(key);
        }
        if let Some(key) = key.filter(|_| !planted(Defect::RetriesAreForgotten)) {
            self.queue_unwritten(&key);
            self.try_again(now, &key);
        }
    }

    /// Handles a write that failed or whose outcome is unknown: fails its requests and requeues its other work.
    pub(super) fn reject(&mut self, now: Timestamp, id: TransactionId, mut flight: InFlight) {
        for output in self.storage.on_rejected(id) {
            if planted(Defect::FailedWriteIsAcknowledged) {
                self.storage.say(output);
            } else if let Output::Reply(request, _) = output {
                let failure = Failure::Unavailable("the outcome of the write is unknown; try again".into());
                self.storage.refuse(request, failure);
            } else if let Output::Call(call, _) = output {
                self.outbound.end_call(&call);
                flight.works.push(Work::Call(call.run));
            } else if let Output::Outbound(request, _) = output {
                self.outbound.end_request(&request);
                flight.works.push(Work::Call(request.run));
            }
        }
        self.on_drain_not_proved(&flight.drained);
        if let Some((key, last)) = flight.removed.take() {
            self.on_removed_written(key, last, false);
            self.timers.set_if_unset(Timer::Send, now + RETRY);
        }
        self.on_not_dropped(&flight.completed);
        self.keep_tombstones(&flight.completed);
        if let Some(gaps) = flight.record.take() {
            self.receiver.keep_gaps(gaps);
            self.sender.doubt_deletion();
            self.timers.set_if_unset(Timer::Record, now + RETRY);
        }
        if let Some(refused) = flight.refused.take() {
            self.on_not_quarantined(now, &flight.tasks, refused);
        }
        if flight.workflow.as_ref().is_some_and(|key| self.failover.has_replies_at(key)) {
            flight.works.push(Work::Look);
        }
        let Some(key) = flight.workflow else { return };
        for request in self.workflows.on_rejected(&key, flight.works) {
            self.storage.refuse(request, read_again());
        }
    }

    /// Fails the callers that wait on in-memory workflow state, which is about to be dropped.
    pub(super) fn refuse_callers(&mut self) {
        for request in self.workflows.forget_callers() {
            self.storage.refuse(request, read_again());
        }
    }
}

/// The error for a request whose in-memory state was dropped. It either had no effect, or its outcome is in the
/// history.
fn read_again() -> Failure {
    Failure::Unavailable("the workflow is being reloaded; try again".into())
}
