//! How tasks enter quarantine, are retried, and leave it.

use alloc::{boxed::Box, collections::BTreeSet, string::ToString, vec, vec::Vec};

use prost::Message;
use proto::temporal::server::api::replication::v1::ReplicationTask;

use super::{SHORTEST, quarantine_key};
use crate::{
    ids::TaskId,
    io::{
        Failure, Output, QuarantinedTask, Report, RequestId, Response, StreamKey, StreamRole, Transaction,
        TransactionId,
    },
    shard::{
        Shard,
        in_flight::InFlight,
        timers::{RETRY, Timer},
        work::{Arrival, How, Refused, Work, unknown_run},
    },
    stream::Incoming,
    task::{Category, HistoryTask, Quarantined, TaskKey, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

impl Shard {
    /// The quarantined tasks, grouped by run, in arrival order.
    pub fn quarantined(&self) -> impl Iterator<Item = QuarantinedTask> + '_ {
        self.quarantine.runs.iter().flat_map(|(run, held)| {
            let first = held.first().map(|(key, _)| key);
            held.tasks.iter().map(move |(key, task)| QuarantinedTask {
                run: run.clone(),
                task: key.id,
                from: StreamKey { cluster: task.cluster, shard: task.shard, role: StreamRole::Target },
                source: task.source,
                message: task.message.clone(),
                reason: task.reason.clone(),
                since: task.since,
                tries: if first == Some(*key) { held.tries } else { 0 },
            })
        })
    }

    /// Retries a task immediately. Returns `false` unless it is the first of its run, which the others must wait for.
    pub fn retry_quarantined(&mut self, now: Timestamp, task: TaskId) -> bool {
        let key = quarantine_key(task);
        let run = self.quarantine.places.get(&key);
        let Some(held) = run.and_then(|run| self.quarantine.runs.get_mut(run)) else { return false };
        if held.first().is_none_or(|(first, _)| first != key) {
            return false;
        }
        (held.due, held.backoff) = (now, SHORTEST);
        self.retry_due(now);
        true
    }

    /// Removes tasks without applying them, in a single write. The tasks behind them are retried afterwards. The reply
    /// is sent once they are removed, and lists those that were found.
    pub fn skip_quarantined(&mut self, id: RequestId, tasks: &[TaskId]) {
        if !self.is_ready() {
            let failure = Failure::Unavailable("the shard is being acquired; try again".into());
            return self.storage.refuse(id, failure);
        }
        let named: BTreeSet<TaskKey> = tasks.iter().map(|task| quarantine_key(*task)).collect();
        let found: Vec<TaskKey> = named.into_iter().filter(|key| self.quarantine.is_at_rest(*key)).collect();
        let reply = Response::Skipped(found.iter().map(|key| key.id).collect());
        let reply = Output::Reply(id, Box::new(Ok(reply)));
        match self.drop_all_quarantined(found) {
            Some(transaction) => self.storage.say_after(transaction, reply),
            None => self.storage.say(reply),
        }
    }

    /// Quarantines a task that cannot be applied. Later tasks of its run queue behind it.
    pub(in crate::shard) fn quarantine(&mut self, now: Timestamp, refused: Refused) {
        if self.quarantine.has(&refused) {
            return self.on_applied(now, &[(refused.stream, refused.source)]);
        }
        if !self.is_ready() {
            return self.quarantine.keep_unwritten(refused);
        }
        let Some(ids) = self.storage.ids() else { return };
        let quarantined = Quarantined {
            cluster: refused.stream.cluster,
            shard: refused.stream.shard,
            source: refused.source,
            message: refused.task.encode_to_vec().into(),
            reason: refused.reason.clone(),
            since: now,
        };
        let task = HistoryTask {
            key: TaskKey { fire_time: Timestamp::ZERO, id: ids.next() },
            run: refused.run.clone(),
            version: FailoverVersion::EMPTY,
            kind: TaskKind::Quarantined(Box::new(quarantined)),
        };
        self.quarantine.add(now, task.clone());
        self.quarantine.writing.insert(task.key);
        let Some(transaction) = self.storage.transaction() else { return };
        let flight = InFlight {
            tasks: vec![task.clone()],
            applied: vec![(refused.stream, refused.source)],
            refused: Some(refused),
            ..InFlight::without_ids()
        };
        self.storage.write(Transaction { tasks: vec![task], ..transaction }, flight);
    }

    /// Removes a quarantined task that is obsolete.
    pub(in crate::shard) fn drop_quarantined(&mut self, key: TaskKey) {
        self.drop_all_quarantined(vec![key]);
    }

    /// Removes tasks in a single write. None of them is retried meanwhile.
    fn drop_all_quarantined(&mut self, keys: Vec<TaskKey>) -> Option<TransactionId> {
        if keys.is_empty() {
            return None;
        }
        let transaction = self.storage.transaction()?;
        let completed: Vec<_> = keys.iter().map(|key| (Category::Quarantine, *key)).collect();
        self.quarantine.writing.extend(keys);
        let flight = InFlight { completed: completed.clone(), ..InFlight::without_ids() };
        Some(self.storage.write(Transaction { completed, ..transaction }, flight))
    }

    /// Retries the tasks that are due, and the writes to quarantine that failed.
    pub(in crate::shard) fn retry_due(&mut self, now: Timestamp) {
        if self.quarantine.again <= now {
            for refused in core::mem::take(&mut self.quarantine.unwritten).into_values().flatten() {
                self.quarantine(now, refused);
            }
        }
        let due = self.quarantine.take_due(now);
        let has_tried = !due.is_empty();
        for (run, key, quarantined) in due {
            // A later release may be able to decode the task.
            let Ok(task) = ReplicationTask::decode(quarantined.message) else { continue };
            let Ok(incoming) = Incoming::parse(&task) else { continue };
            if !self.namespaces.contains_key(&run.workflow.namespace) {
                continue;
            }
            let stream = StreamKey { cluster: quarantined.cluster, shard: quarantined.shard, role: StreamRole::Target };
            self.park(
                now,
                run.workflow,
                Work::Incoming(Box::new(Arrival { stream, incoming, how: How::Quarantined(key) })),
            );
        }
        // A resync waits for the first few retries only.
        if has_tried {
            self.walk_all();
        }
    }

    /// Handles a task whose write to quarantine is durable.
    pub(in crate::shard) fn on_quarantined(&mut self, task: HistoryTask) {
        let TaskKind::Quarantined(quarantined) = task.kind else { return };
        self.quarantine.writing.remove(&task.key);
        let waits = || "blocked behind an earlier task of its run".to_string();
        let reason = if quarantined.reason.is_empty() { waits() } else { quarantined.reason };
        let run = (task.run != unknown_run()).then_some(task.run);
        self.report(Report::Refused { from: quarantined.cluster, task: quarantined.source, run, reason });
    }

    /// Handles a task whose write to quarantine failed.
    pub(in crate::shard) fn on_not_quarantined(&mut self, now: Timestamp, tasks: &[HistoryTask], refused: Refused) {
        for task in tasks {
            self.quarantine.remove(now, task.key);
        }
        self.quarantine.keep_unwritten(refused);
        self.quarantine.again = now + RETRY;
    }

    /// Handles a failed removal: the tasks remain quarantined.
    pub(in crate::shard) fn on_not_dropped(&mut self, completed: &[(Category, TaskKey)]) {
        for (_, key) in completed.iter().filter(|(category, _)| *category == Category::Quarantine) {
            self.quarantine.writing.remove(key);
        }
    }

    /// Handles a task that was removed from the store, because a retry applied it or an operator skipped it.
    pub(in crate::shard) fn on_released(&mut self, now: Timestamp, key: TaskKey) {
        if let Some((run, quarantined)) = self.quarantine.remove(now, key) {
            if !self.quarantine.holds(&run) {
                self.resend_released(now, &run, &quarantined, self.quarantine.has_inherited);
            }
            self.reapply_released(now, &run.workflow);
            self.quarantine.has_inherited &= !self.quarantine.runs.is_empty();
            self.report(Report::Released { from: quarantined.cluster, task: quarantined.source, run });
            self.timers.set_if_unset(Timer::Ack, now);
            self.retry_due(now);
            self.end_recoveries(now);
            self.walk_all();
        }
    }

    /// Adds a task that was loaded from the store.
    pub(in crate::shard) fn restore_quarantined(&mut self, now: Timestamp, task: HistoryTask) {
        self.quarantine.has_inherited = true;
        self.quarantine.add(now, task);
    }
}
