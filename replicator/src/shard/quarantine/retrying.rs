//! How tasks enter quarantine, are retried, and leave it.

use alloc::{boxed::Box, collections::BTreeSet, string::ToString, vec, vec::Vec};

use prost::Message;
use proto::temporal::server::api::replication::v1::ReplicationTask;

use super::{INITIAL_BACKOFF, Quarantine, quarantine_key};
use crate::{
    ids::TaskId,
    io::{QuarantinedTask, Report, StreamKey, StreamRole, Transaction, TransactionId},
    shard::{
        in_flight::InFlightWrite,
        storage::Storage,
        timers::RETRY_DELAY,
        work::{InboundOrigin, InboundTask, RejectedTask, unknown_run},
    },
    stream::{Incoming, incoming::undecodable},
    task::{Category, HistoryTask, Quarantined, TaskKey, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

impl Quarantine {
    /// The quarantined tasks that are in memory, grouped by run, in arrival order.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = QuarantinedTask> + '_ {
        self.runs.iter().flat_map(|(run, entry)| {
            let first = entry.head().map(|(key, _)| key);
            entry.tasks.iter().map(move |(key, task)| QuarantinedTask {
                run: run.clone(),
                task: key.id,
                from: StreamKey { cluster: task.cluster, shard: task.shard, role: StreamRole::Target },
                source: task.source,
                message: task.message.clone(),
                reason: task.reason.clone(),
                since: task.since,
                tries: if first == Some(*key) { entry.attempts } else { 0 },
            })
        })
    }

    /// Makes a task due immediately. Returns `false` unless it is the first of its run, which the others must wait for.
    pub(crate) fn expedite(&mut self, now: Timestamp, task: TaskId) -> bool {
        let key = quarantine_key(task);
        let run = self.run_by_key.get(&key);
        let Some(entry) = run.and_then(|run| self.runs.get_mut(run)) else { return false };
        if entry.head().is_none_or(|(first, _)| first != key) {
            return false;
        }
        (entry.retry_at, entry.backoff) = (now, INITIAL_BACKOFF);
        true
    }

    /// Those of these tasks that are quarantined, and neither being written nor removed.
    pub(crate) fn stored_among(&self, tasks: &[TaskId]) -> Vec<TaskKey> {
        let requested: BTreeSet<TaskKey> = tasks.iter().map(|task| quarantine_key(*task)).collect();
        requested.into_iter().filter(|key| self.is_stored(*key)).collect()
    }

    /// Quarantines a task that cannot be applied. Later tasks of its run queue behind it.
    pub(crate) fn begin_write(&mut self, now: Timestamp, rejected: RejectedTask, storage: &mut Storage) {
        if !storage.is_ready() {
            return self.push_unwritten(rejected);
        }
        let Some(ids) = storage.task_ids() else { return };
        let quarantined = Quarantined {
            cluster: rejected.stream.cluster,
            shard: rejected.stream.shard,
            source: rejected.source_task_id,
            message: undecodable(&rejected.task)
                .map_or_else(|| rejected.task.encode_to_vec(), |all| all.to_vec())
                .into(),
            reason: rejected.reason.clone(),
            since: now,
        };
        let task = HistoryTask {
            key: TaskKey { fire_time: Timestamp::ZERO, id: ids.next() },
            run: rejected.run.clone(),
            version: FailoverVersion::EMPTY,
            kind: TaskKind::Quarantined(Box::new(quarantined)),
        };
        self.add(now, task.clone());
        self.in_flight.insert(task.key);
        let Some(transaction) = storage.new_transaction() else { return };
        let in_flight = InFlightWrite {
            tasks: vec![task.clone()],
            applied: vec![(rejected.stream, rejected.source_task_id)],
            quarantined: Some(rejected),
            ..InFlightWrite::without_task_ids()
        };
        storage.begin_write(Transaction { tasks: vec![task], ..transaction }, in_flight);
    }

    /// Removes tasks in a single write. None of them is retried meanwhile.
    pub(crate) fn begin_removal(&mut self, keys: Vec<TaskKey>, storage: &mut Storage) -> Option<TransactionId> {
        if keys.is_empty() {
            return None;
        }
        let transaction = storage.new_transaction()?;
        let completed: Vec<_> = keys.iter().map(|key| (Category::Quarantine, *key)).collect();
        self.in_flight.extend(keys);
        let in_flight = InFlightWrite { completed: completed.clone(), ..InFlightWrite::without_task_ids() };
        Some(storage.begin_write(Transaction { completed, ..transaction }, in_flight))
    }

    /// Returns the tasks whose write to quarantine failed, if its retry is due.
    pub(crate) fn take_unwritten(&mut self, now: Timestamp) -> Vec<RejectedTask> {
        if now < self.retry_unwritten_at {
            return Vec::new();
        }
        core::mem::take(&mut self.unwritten).into_values().flatten().collect()
    }

    /// Handles a task whose write to quarantine is durable.
    pub(crate) fn on_written(&mut self, task: HistoryTask, storage: &mut Storage) {
        self.window.reader.on_added(&task);
        let TaskKind::Quarantined(quarantined) = task.kind else { return };
        self.in_flight.remove(&task.key);
        let blocked_reason = || "blocked behind an earlier task of its run".to_string();
        let reason = if quarantined.reason.is_empty() { blocked_reason() } else { quarantined.reason };
        let run = (task.run != unknown_run()).then_some(task.run);
        storage.report(Report::Quarantined { from: quarantined.cluster, task: quarantined.source, run, reason });
    }

    /// Handles a task whose write to quarantine failed.
    pub(crate) fn on_write_failed(&mut self, now: Timestamp, tasks: &[HistoryTask], rejected: RejectedTask) {
        for task in tasks {
            self.remove(now, task.key);
        }
        self.push_unwritten(rejected);
        self.retry_unwritten_at = now + RETRY_DELAY;
    }

    /// Handles a failed removal: the tasks remain quarantined.
    pub(crate) fn on_removal_failed(&mut self, completed: &[(Category, TaskKey)]) {
        for (_, key) in completed.iter().filter(|(category, _)| *category == Category::Quarantine) {
            self.in_flight.remove(key);
        }
    }

    /// Whether some of the tasks may date from before this host acquired the shard.
    pub(crate) fn has_inherited(&self) -> bool {
        self.has_inherited
    }

    /// Follows up on the release of a task.
    pub(crate) fn on_released(&mut self, now: Timestamp) {
        self.has_inherited &= !self.runs.is_empty() || 0 < self.count_in_store() || !self.is_counted();
        // The tasks behind it may be on the next page.
        self.window.read_at = Some(now);
    }
}

/// Parses a quarantined task for a retry. If that fails, the task stays: a later release may be able to decode it.
pub(crate) fn parse_quarantined(key: TaskKey, task: Quarantined) -> Option<InboundTask> {
    proto::limits::Limits::INTERNAL.check::<ReplicationTask>(&task.message).ok()?;
    let incoming = Incoming::parse(&ReplicationTask::decode(task.message).ok()?).ok()?;
    let stream = StreamKey { cluster: task.cluster, shard: task.shard, role: StreamRole::Target };
    Some(InboundTask { stream, incoming, origin: InboundOrigin::Quarantined(key) })
}
