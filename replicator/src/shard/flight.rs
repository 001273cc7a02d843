//! Writes under way, and what their outcome means.

use alloc::{boxed::Box, vec::Vec};

use super::{
    Shard, handover::Drain, loading::RETRY, quarantine::Refused, slot::Phase, streams::RECORD_AFTER, work::Work,
};
use crate::{
    defects::{Defect, planted},
    ids::{RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, Failure, Output, Report, StreamKey, TransactionId},
    stream::seeds::Place,
    task::{Category, HistoryTask, TaskKey, TaskKind, TransferTask},
    time::Timestamp,
};

/// A write under way.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The slot that waits for it, if it is about a workflow.
    pub(super) workflow: Option<WorkflowKey>,
    /// No id that it draws is lower.
    pub(super) lowest: TaskId,
    /// Tasks that are in the queues once it is durable.
    pub(super) tasks: Vec<HistoryTask>,
    /// Whether the namespace was active elsewhere when it was decided, so that its tasks were not offered to workers.
    pub(super) is_unoffered: bool,
    /// Tasks that leave the queues with it.
    pub(super) completed: Vec<(Category, TaskKey)>,
    /// Replication tasks that it adds.
    pub(super) rows: Vec<BacklogTask>,
    /// Peers' tasks that it applies.
    pub(super) applied: Vec<(StreamKey, TaskId)>,
    /// What was decided, to be decided again if the write fails. Requests are not among it: they are answered.
    pub(super) works: Vec<Work>,
    /// Runs that it writes for a peer's full resend.
    pub(super) seeded: Vec<(StreamKey, RunKey)>,
    /// With the shard's own record: watermarks of peers that have gaps. They count when the record is durable.
    pub(super) record: Option<Vec<(StreamKey, TaskId)>>,
    /// A peer's task that it puts into quarantine.
    pub(super) refused: Option<Refused>,
    /// The removed runs that it reports to a peer, up to this one.
    pub(super) removed: Option<(StreamKey, Place)>,
    /// Namespaces of which it proves that the new side has everything, because the shard is still ours.
    pub(super) drained: Vec<Drain>,
}

impl InFlight {
    /// A write that draws no ids of replication tasks, and holds none back.
    pub(super) fn without_ids() -> Self {
        Self { lowest: TaskId(i64::MAX), ..Self::default() }
    }
}

impl Shard {
    /// The write is durable: release the outputs that waited for it.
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
                    // The namespace may have become active here while the write was under way.
                    if is_ours || flight.is_unoffered {
                        at_once.push(task.clone());
                    }
                    self.queues.add(task);
                }
                _ => self.queues.add(task),
            }
        }
        for row in flight.rows {
            // A new segment is stored, so that the limit of the backlog holds across restarts.
            if self.replication.add(now, row) {
                self.chores.record.get_or_insert(now + RECORD_AFTER);
            }
        }
        self.storage.on_committed(id);
        self.on_drain_proved(&flight.drained);
        for (key, high) in flight.record.into_iter().flatten() {
            if let Some(target) = self.targets.get_mut(&key) {
                target.on_watermark(high);
            }
        }
        self.on_applied(now, &flight.applied);
        self.on_seeded(now, &flight.seeded);
        if let Some((key, last)) = flight.removed {
            self.on_removed_written(key, last, true);
        }
        if let Some(key) = flight.workflow {
            if let Some(slot) = self.slots.get_mut(&key) {
                assert_eq!(slot.phase, Phase::Committing(id), "one write at a time");
                slot.phase = Phase::Ready;
            }
            self.look_at_buffer(&key);
            let is_active = self.is_active(key.namespace);
            let is_due = |task: &HistoryTask| is_active || task.kind == TaskKind::Transfer(TransferTask::Delete);
            for task in at_once.into_iter().filter(is_due) {
                if !self.is_reapplied_later(now, &task) {
                    self.park_quietly(&key, Work::Task(Box::new(task)));
                }
            }
            self.advance(now, &key);
            self.slots.on_written(&key);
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
        // What was written can be forgotten.
        self.evict_some();
        if self.storage.is_exhausted() {
            // A new range brings new ids; nothing is under way that the old one could fence.
            self.renew();
        }
    }

    /// What is stored is not what we thought: read it again and decide again.
    pub(super) fn on_condition_failed(&mut self, now: Timestamp, id: TransactionId, flight: InFlight) {
        self.report(Report::ConditionFailed { workflow: flight.workflow.clone() });
        let key = flight.workflow.clone();
        self.reject(now, id, flight);
        if let Some(key) = key {
            if let Some(slot) = self.slots.get_mut(&key) {
                slot.unload();
            }
            self.advance(now, &key);
        }
    }

    /// Nothing can be written now. Callers are told to try again; the rest is tried again without them.
    pub(super) fn on_store_unavailable(&mut self, now: Timestamp, id: TransactionId, flight: InFlight) {
        let key = flight.workflow.clone();
        if key.is_none() {
            self.chores.record.get_or_insert(now + RETRY);
        }
        self.reject(now, id, flight);
        if let Some(slot) = key.as_ref().and_then(|key| self.slots.get_mut(key)) {
            slot.unload();
        }
        if let Some(key) = key.filter(|_| !planted(Defect::RetriesAreForgotten)) {
            self.queue_unwritten(&key);
            self.try_again(now, &key);
        }
    }

    /// The write failed, or its outcome is unknown. Answer its requests so, and put the rest back.
    pub(super) fn reject(&mut self, now: Timestamp, id: TransactionId, mut flight: InFlight) {
        for output in self.storage.on_rejected(id) {
            if planted(Defect::FailedWriteIsAcknowledged) {
                self.storage.say(output);
            } else if let Output::Reply(request, _) = output {
                let failure = Failure::Unavailable("the write may or may not have happened; try again".into());
                self.storage.refuse(request, failure);
            } else if let Output::Call(call, _) = output {
                self.calls.end(&call);
                flight.works.push(Work::Call(call.run));
            } else if let Output::Outbound(request, _) = output {
                self.couriers.end(&request);
                flight.works.push(Work::Call(request.run));
            }
        }
        self.on_drain_not_proved(&flight.drained);
        if let Some((key, last)) = flight.removed.take() {
            self.on_removed_written(key, last, false);
            self.chores.pump.get_or_insert(now + RETRY);
        }
        self.on_not_dropped(&flight.completed);
        self.keep_tombstones(&flight.completed);
        if let Some(gaps) = flight.record.take() {
            self.gaps.extend(gaps);
            self.replication.doubt_deletion();
            self.chores.record.get_or_insert(now + RETRY);
        }
        if let Some(refused) = flight.refused.take() {
            self.on_not_quarantined(now, &flight.tasks, refused);
        }
        if flight.workflow.as_ref().is_some_and(|key| self.confirmations.waits_at(key)) {
            flight.works.push(Work::Look);
        }
        let Some(slot) = flight.workflow.and_then(|key| self.slots.get_mut(&key)) else { return };
        // What waited in memory goes with the state that is dropped.
        for request in slot.runs.values_mut().flat_map(|run| run.forget_callers()) {
            self.storage.refuse(request, read_again());
        }
        for work in flight.works.into_iter().rev() {
            slot.take_back(work);
        }
    }

    /// What is in memory of workflows is about to be dropped: tell those who wait for it.
    pub(super) fn refuse_callers(&mut self) {
        for run in self.slots.values_mut().flat_map(|slot| slot.runs.values_mut()) {
            for request in run.forget_callers() {
                self.storage.refuse(request, read_again());
            }
        }
    }

    fn renew(&mut self) {
        self.storage.forget_reads();
        for slot in self.slots.values_mut() {
            slot.forget_fetches();
            if matches!(slot.phase, Phase::Loading(_)) {
                slot.unload();
            }
        }
        self.seeders.forget_reads();
        assert!(self.storage.range().is_some(), "only an owner renews");
        self.queues.forget_stored();
        self.quarantine.clear();
        self.tombstones.clear();
        self.queues_read = false;
        self.acquire();
    }
}

/// What waited in memory is lost. Nothing came of it, or its outcome is in the history.
fn read_again() -> Failure {
    Failure::Unavailable("the workflow is being read again; try again".into())
}
