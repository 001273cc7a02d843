//! How a shard is acquired, loads its record and its queues, becomes ready, and is lost or released.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1::ShardRecord;

use super::{
    Shard,
    in_flight::InFlight,
    storage::Wanted,
    timers::{RETRY, Timer},
};
use crate::{
    defects::{Defect, planted},
    ids::{Life, TaskId},
    io::{CommitOutcome, Load, Loaded, Report, Transaction},
    namespace::Namespace,
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
};

impl Shard {
    /// Acquires the shard: fences its previous owner and loads its state.
    pub fn acquire(&mut self) {
        self.acquire_range(false);
    }

    /// Acquires the shard, optionally skipping ahead to a range far above all earlier ones.
    fn acquire_range(&mut self, leaps: bool) {
        self.timers.clear(Timer::Acquire);
        self.storage.acquire(leaps);
    }

    /// Releases the shard: nothing more is decided. Writes in flight still get their replies. Once there are none
    /// ([`Self::is_writing`]), another host may acquire the shard. Work that is still parked has not been processed.
    pub fn release(&mut self) {
        self.storage.leave();
        self.timers.clear(Timer::Acquire);
    }

    /// Drops the in-memory state and reacquires the shard. Called when other hosts have considered this one dead, so
    /// that one of them may have owned the shard meanwhile.
    pub fn doubt(&mut self, now: Timestamp) {
        if self.storage.is_kept() {
            self.lose(now, CommitOutcome::Unknown);
        }
    }

    /// Handles the result of acquiring the shard.
    pub(super) fn on_shard_loaded(&mut self, now: Timestamp, leaps: bool, loaded: Loaded) {
        let Loaded::Shard { range, state, life } = loaded else {
            self.timers.set(Timer::Acquire, now + RETRY);
            return;
        };
        // An unreadable record is treated as missing: peers are sent tasks that they may already have.
        let record = ShardRecord::decode(state).unwrap_or_default();
        let written_in = life_of(&record);
        let is_restored = written_in.is_some_and(|written| written != life) && !planted(Defect::RestoredIsTrusted);
        if is_restored && !leaps {
            return self.acquire_range(true);
        }
        self.storage.become_owned(range);
        if written_in != Some(life) {
            self.timers.set(Timer::Record, now);
        }
        self.life = Some(life);
        self.failover.restore(&record);
        if is_restored {
            // The in-memory state belongs to the previous store incarnation.
            self.receiver.forget_stored();
            self.sender.forget_queue();
            self.is_record_read = false;
        }
        // After the first load, the in-memory state is newer than the record.
        let is_first = !core::mem::replace(&mut self.is_record_read, true);
        self.sender.restore(&record, self.storage.drawn_end(), is_first);
        if is_first {
            self.receiver.restore(&record);
        }
        if is_restored {
            self.recover(now);
        }
        self.read_queue(Category::Transfer, None);
    }

    fn read_queue(&mut self, category: Category, after: Option<TaskKey>) {
        self.storage.read(Wanted::Queue(category), Load::Tasks { category, after, limit: PAGE });
    }

    /// Handles a loaded page of a queue.
    pub(super) fn on_queue_loaded(&mut self, now: Timestamp, category: Category, loaded: Loaded) {
        let Loaded::Tasks(tasks) = loaded else {
            // Without its queues the shard does not know which tasks are pending, so acquire it again.
            self.timers.set(Timer::Acquire, now + RETRY);
            self.storage.disown();
            return;
        };
        let last = tasks.last().map(|task: &HistoryTask| task.key).filter(|_| tasks.len() >= PAGE);
        for task in tasks {
            match category {
                Category::Quarantine => self.restore_quarantined(now, task),
                Category::Timer if planted(Defect::TimersAreNotReadBack) => {}
                Category::Tombstone => self.tombstones.add(&task),
                _ => self.queues.add(task),
            }
        }
        match (last, category) {
            (Some(last), _) => self.read_queue(category, Some(last)),
            (None, Category::Transfer) => self.read_queue(Category::Timer, None),
            (None, Category::Timer) => self.read_queue(Category::Quarantine, None),
            (None, Category::Quarantine) => self.read_queue(Category::Tombstone, None),
            (None, _) => self.become_ready(now),
        }
    }

    fn become_ready(&mut self, now: Timestamp) {
        self.queues_read = true;
        self.note_proof(now);
        if let Some(range) = self.storage.range() {
            self.report(Report::Ready { range, tasks: self.queues.len() });
        }
        // Peers' tasks that could not be written to quarantine yet must precede the tasks that arrive from here on.
        self.retry_due(now);
        let namespaces: Vec<Namespace> = self.namespaces.values().cloned().collect();
        for namespace in namespaces {
            self.note_members(now, namespace.id);
            if !namespace.is_active_in(self.topology.current()) {
                self.leave(now, &namespace);
            } else if self.failover.is_paused(namespace.id) {
                // A pause may have begun before the queues were loaded, and they show which runs have a started
                // workflow task.
                self.write_buffered(now, namespace.id);
            }
            self.offer_all(now, namespace.id);
        }
        // A stream may have opened before the record showed which clusters had left.
        self.remind_of_rejoined();
        for key in self.workflows.parked() {
            self.advance(now, &key);
        }
        self.pump_all();
        self.want_seeds(now);
        self.walk_all();
    }

    /// Postpones the next ownership check, because a write has just proved ownership.
    pub(super) fn note_proof(&mut self, now: Timestamp) {
        if self.has_rivals {
            self.timers.set(Timer::OwnershipCheck, now + PROOF);
        }
    }

    /// Drops all state that depends on owning the shard, and reacquires it under a new range.
    ///
    /// Requests whose write has an unknown outcome get an error that says so; their callers learn the outcome by
    /// retrying. Parked work waits until the shard is reacquired.
    pub(super) fn lose(&mut self, now: Timestamp, outcome: CommitOutcome) {
        self.report(Report::OwnershipLost { outcome });
        for (id, flight) in self.storage.take_writes() {
            self.reject(now, id, flight);
        }
        self.storage.forget_reads();
        self.refuse_callers();
        self.workflows.unload();
        self.queues.clear();
        self.quarantine.clear();
        self.tombstones.clear();
        self.outbound.clear();
        self.queues_read = false;
        self.failover.forget_marks();
        self.sender.rewind();
        self.sender.forget_reads();
        self.acquire();
    }

    /// Reacquires the shard to get a range with new task ids.
    pub(super) fn renew(&mut self) {
        self.storage.forget_reads();
        self.workflows.forget_reads();
        self.sender.forget_reads();
        assert!(self.storage.range().is_some(), "only the shard's owner renews its range");
        self.queues.forget_stored();
        self.quarantine.clear();
        self.tombstones.clear();
        self.queues_read = false;
        self.acquire();
    }

    /// If the shard record is dirty, returns it with the last replication task that can be deleted. Only one record
    /// write is in flight at a time: writes may commit in any order, so the older record could overwrite the newer.
    pub(super) fn take_record(&mut self, now: Timestamp) -> Option<(Bytes, Option<TaskId>)> {
        if self.timers.get(Timer::Record).is_none() || self.storage.writes().any(|flight| flight.record.is_some()) {
            return None;
        }
        self.timers.clear(Timer::Record);
        let replicated = self.truncate_queue(now);
        let mut record = ShardRecord {
            life: self.life.map(|life| Bytes::copy_from_slice(life.as_bytes())).unwrap_or_default(),
            ..ShardRecord::default()
        };
        self.sender.store(&mut record);
        self.receiver.store(&mut record);
        self.failover.store(&mut record);
        self.timers.clear(Timer::StoreAcks);
        Some((record.encode_to_vec().into(), replicated))
    }

    /// Persists peers' progress in a write of its own, because no other write came to carry the record.
    pub(super) fn write_record(&mut self, now: Timestamp) {
        if self.storage.range().is_none() {
            return;
        }
        let Some((state, replicated)) = self.take_record(now) else { return };
        let Some(transaction) = self.storage.transaction() else { return };
        let record = Some(self.receiver.take_gaps());
        let flight = InFlight { record, ..InFlight::without_ids() };
        self.storage.write(Transaction { replicated, shard_state: Some(state), ..transaction }, flight);
    }
}

/// The store incarnation in which the record was written, if it names one.
fn life_of(record: &ShardRecord) -> Option<Life> {
    record.life.as_ref().try_into().ok().map(Life::from_bytes)
}

/// Tasks per read of a queue.
const PAGE: usize = 1000;

/// A shard that has written nothing for this long writes its record, to check that it is still the owner.
const PROOF: Duration = Duration::from_secs(5);
