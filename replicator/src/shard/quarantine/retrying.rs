//! How tasks enter quarantine, are retried, and leave it.

use alloc::{boxed::Box, collections::BTreeSet, string::ToString, vec, vec::Vec};

use prost::Message;
use proto::temporal::server::api::replication::v1::ReplicationTask;

use super::{INITIAL_BACKOFF, quarantine_key};
use crate::{
    ids::TaskId,
    io::{
        Failure, Output, QuarantinedTask, Report, RequestId, Response, StreamKey, StreamRole, Transaction,
        TransactionId,
    },
    shard::{
        Shard,
        in_flight::InFlightWrite,
        timers::{RETRY_DELAY, Timer},
        work::{InboundOrigin, InboundTask, RejectedTask, Work, unknown_run},
    },
    stream::Incoming,
    stream::incoming::undecodable,
    task::{Category, HistoryTask, Quarantined, TaskKey, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

impl Shard {
    /// The quarantined tasks that are in memory, grouped by run, in arrival order.
    pub fn quarantined(&self) -> impl Iterator<Item = QuarantinedTask> + '_ {
        self.quarantine.runs.iter().flat_map(|(run, entry)| {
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

    /// Retries a task immediately. Returns `false` unless it is the first of its run, which the others must wait for.
    pub fn retry_quarantined(&mut self, now: Timestamp, task: TaskId) -> bool {
        let key = quarantine_key(task);
        let run = self.quarantine.run_by_key.get(&key);
        let Some(entry) = run.and_then(|run| self.quarantine.runs.get_mut(run)) else { return false };
        if entry.head().is_none_or(|(first, _)| first != key) {
            return false;
        }
        (entry.retry_at, entry.backoff) = (now, INITIAL_BACKOFF);
        self.retry_due_quarantined(now);
        true
    }

    /// Removes tasks without applying them, in a single write. The tasks behind them are retried afterwards. The reply
    /// is sent once they are removed, and lists those that were found.
    pub fn skip_quarantined(&mut self, id: RequestId, tasks: &[TaskId]) {
        if !self.is_ready() {
            let failure = Failure::Unavailable("the shard is being acquired; try again".into());
            return self.storage.fail_request(id, failure);
        }
        let requested: BTreeSet<TaskKey> = tasks.iter().map(|task| quarantine_key(*task)).collect();
        let found: Vec<TaskKey> = requested.into_iter().filter(|key| self.quarantine.is_stored(*key)).collect();
        let reply = Response::Skipped(found.iter().map(|key| key.id).collect());
        let reply = Output::Reply(id, Box::new(Ok(reply)));
        match self.drop_quarantined_batch(found) {
            Some(transaction) => self.storage.emit_after_commit(transaction, reply),
            None => self.storage.emit(reply),
        }
    }

    /// Quarantines a task that cannot be applied. Later tasks of its run queue behind it.
    pub(in crate::shard) fn quarantine_task(&mut self, now: Timestamp, rejected: RejectedTask) {
        if self.quarantine.contains_task(&rejected) {
            return self.on_applied(now, &[(rejected.stream, rejected.source_task_id)]);
        }
        if !self.is_ready() {
            return self.quarantine.push_unwritten(rejected);
        }
        let Some(ids) = self.storage.task_ids() else { return };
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
        self.quarantine.add(now, task.clone());
        self.quarantine.in_flight.insert(task.key);
        let Some(transaction) = self.storage.new_transaction() else { return };
        let in_flight = InFlightWrite {
            tasks: vec![task.clone()],
            applied: vec![(rejected.stream, rejected.source_task_id)],
            quarantined: Some(rejected),
            ..InFlightWrite::without_task_ids()
        };
        self.storage.begin_write(Transaction { tasks: vec![task], ..transaction }, in_flight);
    }

    /// Removes a quarantined task that is obsolete.
    pub(in crate::shard) fn drop_quarantined(&mut self, key: TaskKey) {
        self.drop_quarantined_batch(vec![key]);
    }

    /// Removes tasks in a single write. None of them is retried meanwhile.
    fn drop_quarantined_batch(&mut self, keys: Vec<TaskKey>) -> Option<TransactionId> {
        if keys.is_empty() {
            return None;
        }
        let transaction = self.storage.new_transaction()?;
        let completed: Vec<_> = keys.iter().map(|key| (Category::Quarantine, *key)).collect();
        self.quarantine.in_flight.extend(keys);
        let in_flight = InFlightWrite { completed: completed.clone(), ..InFlightWrite::without_task_ids() };
        Some(self.storage.begin_write(Transaction { completed, ..transaction }, in_flight))
    }

    /// Retries the tasks that are due, and the writes to quarantine that failed.
    pub(in crate::shard) fn retry_due_quarantined(&mut self, now: Timestamp) {
        if self.quarantine.retry_unwritten_at <= now {
            for rejected in core::mem::take(&mut self.quarantine.unwritten).into_values().flatten() {
                self.quarantine_task(now, rejected);
            }
        }
        let due = self.quarantine.take_due(now);
        let has_retried = !due.is_empty();
        for (run, key, quarantined) in due {
            // A later release may be able to decode the task.
            let Ok(()) = proto::limits::Limits::INTERNAL.check::<ReplicationTask>(&quarantined.message) else {
                continue;
            };
            let Ok(task) = ReplicationTask::decode(quarantined.message) else { continue };
            let Ok(incoming) = Incoming::parse(&task) else { continue };
            if !self.meta.namespaces.contains_key(&run.workflow.namespace) {
                continue;
            }
            let stream = StreamKey { cluster: quarantined.cluster, shard: quarantined.shard, role: StreamRole::Target };
            self.park_and_advance(
                now,
                run.workflow,
                Work::Incoming(Box::new(InboundTask { stream, incoming, origin: InboundOrigin::Quarantined(key) })),
            );
        }
        // A resync waits for the first few retries only.
        if has_retried {
            self.advance_resyncs();
        }
    }

    /// Handles a task whose write to quarantine is durable.
    pub(in crate::shard) fn on_quarantined(&mut self, task: HistoryTask) {
        self.quarantine.window.reader.on_added(&task);
        let TaskKind::Quarantined(quarantined) = task.kind else { return };
        self.quarantine.in_flight.remove(&task.key);
        let blocked_reason = || "blocked behind an earlier task of its run".to_string();
        let reason = if quarantined.reason.is_empty() { blocked_reason() } else { quarantined.reason };
        let run = (task.run != unknown_run()).then_some(task.run);
        self.storage.report(Report::Quarantined { from: quarantined.cluster, task: quarantined.source, run, reason });
    }

    /// Handles a task whose write to quarantine failed.
    pub(in crate::shard) fn on_quarantine_write_failed(
        &mut self,
        now: Timestamp,
        tasks: &[HistoryTask],
        rejected: RejectedTask,
    ) {
        for task in tasks {
            self.quarantine.remove(now, task.key);
        }
        self.quarantine.push_unwritten(rejected);
        self.quarantine.retry_unwritten_at = now + RETRY_DELAY;
    }

    /// Handles a failed removal: the tasks remain quarantined.
    pub(in crate::shard) fn on_quarantine_removal_failed(&mut self, completed: &[(Category, TaskKey)]) {
        for (_, key) in completed.iter().filter(|(category, _)| *category == Category::Quarantine) {
            self.quarantine.in_flight.remove(key);
        }
    }

    /// Handles a task that was removed from the store, because a retry applied it or an operator skipped it.
    pub(in crate::shard) fn on_quarantine_released(&mut self, now: Timestamp, key: TaskKey) {
        if let Some((run, quarantined)) = self.quarantine.remove(now, key) {
            if !self.quarantine.contains_run(&run) {
                self.resync_released_run(now, &run, &quarantined, self.quarantine.has_inherited);
            }
            self.resume_reapplications(now, &run.workflow);
            self.quarantine.has_inherited &=
                !self.quarantine.runs.is_empty() || 0 < self.quarantined_in_store() || !self.quarantine.is_counted();
            self.storage.report(Report::Released { from: quarantined.cluster, task: quarantined.source, run });
            self.timers.set_if_unset(Timer::Ack, now);
            // The tasks behind it may be on the next page.
            self.quarantine.window.read_at = Some(now);
            self.retry_due_quarantined(now);
            self.finish_recoveries(now);
            self.advance_resyncs();
        }
    }
}
