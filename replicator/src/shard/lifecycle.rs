//! How a shard is acquired, loads its record and its queues, becomes ready, and is lost or released.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1::ShardRecord;

use super::{
    Shard,
    in_flight::InFlightWrite,
    restore::{Restore, gaps_of, narrow_gap},
    rollback::Suspicion,
    storage::ReadPurpose,
    timers::{LARGE_RECORD_NAMESPACES, RETRY_DELAY, Timer},
    work::Work,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, RangeId, StoreIncarnation, TaskId},
    io::{CommitOutcome, Load, Loaded, Report, Transaction},
    resharding,
    shard::sender::{Predecessor, schedule_frontier},
    stability::{Barriers, PendingBarrier, StabilityTracker},
    stream::terms::Term,
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
};

impl Shard {
    /// Acquires the shard: fences its previous owner and loads its state.
    pub fn acquire(&mut self) {
        self.acquire_range(false);
    }

    /// Acquires the shard, optionally skipping ahead to a range far above all earlier ones.
    fn acquire_range(&mut self, skip_ahead: bool) {
        self.timers.clear(Timer::Acquire);
        self.storage.acquire(skip_ahead);
    }

    /// Releases the shard: nothing more is decided. Writes in flight still get their replies. Once there are none
    /// ([`Self::is_writing`]), another host may acquire the shard. Work that is still parked has not been processed.
    pub fn release(&mut self) {
        self.storage.begin_release();
        self.timers.clear(Timer::Acquire);
    }

    /// Drops the in-memory state and reacquires the shard. Called when other hosts have considered this one dead, so
    /// that one of them may have owned the shard meanwhile.
    pub fn reacquire(&mut self, now: Timestamp) {
        if self.storage.is_retained() {
            self.on_ownership_lost(now, CommitOutcome::Unknown);
        }
    }

    /// Handles the task ids that a peer has received from the incarnations of this store.
    pub(super) fn on_used_task_ids(&mut self, now: Timestamp, watermarks: &BTreeMap<u64, i64>) {
        self.used_task_ids.add(watermarks);
        if self.storage.is_retained()
            && self
                .meta
                .store_incarnation
                .is_some_and(|own| self.used_task_ids.may_contain(own, self.storage.next_task_id()))
        {
            self.reload(now);
        }
    }

    /// Handles the result of acquiring the shard.
    pub(super) fn on_shard_loaded(&mut self, now: Timestamp, skip_ahead: bool, loaded: Loaded) {
        let Loaded::Shard { range, state, store_incarnation } = loaded else {
            self.timers.set(Timer::Acquire, now + RETRY_DELAY);
            return;
        };
        // An unreadable record is treated as missing: peers are sent tasks that they may already have.
        let mut record = ShardRecord::decode(state).unwrap_or_else(|_| {
            self.receiver.assume_all_missed();
            ShardRecord::default()
        });
        let retired = self.meta.topology.retired();
        let has_retired_peer =
            record.peer_shard_counts.iter().any(|peer| retired.contains(&ClusterId(peer.cluster_id)));
        resharding::follow_topology(&mut record, self.meta.shard, &self.meta.topology);
        super::old_records::convert(&mut record, now);
        let written_in = store_incarnation_of(&record);
        let is_restored = written_in.is_some_and(|written| written != store_incarnation)
            && !planted(Defect::RestoredStoreReusesVersion);
        if is_restored && !skip_ahead {
            return self.acquire_range(true);
        }
        self.storage.become_owned(range);
        if self.used_task_ids.may_contain(store_incarnation, self.storage.next_task_id()) {
            return self.acquire_range(true);
        }
        if !is_restored && let Some(used) = self.id_used_before(range) {
            return self.stop_as_rolled_back(None, used);
        }
        let has_had_other_owner = self.last_range.replace(range).is_none_or(|last| last.next(skip_ahead) != range);
        self.confirmations.on_acquired(self.storage.next_task_id());
        if written_in != Some(store_incarnation) || has_retired_peer {
            self.timers.set(Timer::Record, now);
        }
        self.meta.store_incarnation = Some(store_incarnation);
        self.earlier_writes.restore(&record);
        self.recoveries.restore(&record);
        (self.stability, self.barriers) =
            (StabilityTracker::from_record(&record, store_incarnation), Barriers::default());
        self.meta.restore = Restore::from_record(&record);
        self.meta.gaps = gaps_of(&record, self.storage.next_task_id());
        self.existed_since = match record.existed_since {
            0 => self.existed_since.min(now),
            since => Timestamp(since),
        };
        if let Some(written_in) = written_in.filter(|_| is_restored) {
            self.on_backup_found(now, &record, written_in);
        }
        self.begin_term(now, &record, is_restored, has_had_other_owner);
        self.restore_streams(now, &record, written_in.unwrap_or(store_incarnation), has_had_other_owner);
        if is_restored {
            self.sender.assume_sent_below(self.storage.next_task_id());
            self.recoveries.begin_recovery(
                now,
                &self.sender,
                &mut self.receiver,
                &self.meta,
                &mut self.storage,
                &mut self.timers,
            );
        }
        // If no other owner came between two ranges, the queues are as this one left them.
        if self.exhausted_range.take().is_some_and(|before| before.next(false) == range) && !is_restored {
            return self.become_ready(now, false);
        }
        self.abandon_tasks_of_closed_streams();
        self.queues.clear_stored();
        self.quarantine.clear();
        self.tombstones.clear();
        let load = self.queues.read_first_transfer_page();
        self.storage.begin_read(ReadPurpose::Queue(Category::Transfer), load);
    }

    /// Forgets what this process knows of the store incarnation that a backup has replaced.
    fn on_backup_found(&mut self, now: Timestamp, record: &ShardRecord, written_in: StoreIncarnation) {
        self.meta.restore = Some(Restore::of_backup(now, record, written_in, self.storage.next_task_id()));
        self.receiver.clear_stored();
        self.sender.clear_queue();
        self.stability.on_restored();
        self.suspicion = None;
        self.meta.is_record_loaded = false;
    }

    /// Draws the term of the tasks that this range will write.
    fn begin_term(&mut self, now: Timestamp, record: &ShardRecord, is_restored: bool, has_had_other_owner: bool) {
        let predecessor = match (is_restored, has_had_other_owner) {
            (true, _) => Predecessor::LostStore,
            (false, true) => Predecessor::OtherHost,
            (false, false) => Predecessor::ThisHost,
        };
        let term = Term::new(self.terms.next_u64() ^ now.0.cast_unsigned());
        self.sender.begin_term(term, self.storage.next_task_id(), record, predecessor);
    }

    /// Restores replication from a record that was `written_in` a store incarnation. After the first load, the in-memory state is
    /// newer than the record, except for what another owner has added.
    fn restore_streams(
        &mut self,
        now: Timestamp,
        record: &ShardRecord,
        written_in: StoreIncarnation,
        has_had_other_owner: bool,
    ) {
        let is_first = !core::mem::replace(&mut self.meta.is_record_loaded, true);
        self.sender.restore(record, self.storage.next_task_id(), is_first);
        if is_first {
            self.receiver.restore(record);
            self.receiver.check_stated_terms(now, &mut self.timers);
            for namespace in self.meta.namespaces.clone().values() {
                self.adopt(namespace, written_in);
            }
        } else if has_had_other_owner {
            self.receiver.inherit_resyncs(record, &self.meta);
        }
    }

    fn load_queue(&mut self, category: Category, after: Option<TaskKey>, limit: usize) {
        self.storage.begin_read(ReadPurpose::Queue(category), Load::Tasks { category, after, limit });
    }

    /// The tasks of a page that the shard needs before it is ready. `None`: the shard is acquired again.
    fn accept_page(&mut self, now: Timestamp, category: Category, loaded: Loaded) -> Option<Vec<HistoryTask>> {
        let Loaded::Tasks(tasks) = loaded else {
            // Without its queues the shard does not know which tasks are pending.
            self.timers.set(Timer::Acquire, now + RETRY_DELAY);
            self.storage.disown();
            return None;
        };
        let has_own_ids = matches!(category, Category::Transfer | Category::Timer | Category::Replication);
        match tasks.iter().map(|task| task.key.id).max() {
            Some(highest) if has_own_ids && self.storage.next_task_id() <= highest => {
                self.suspect_rollback(now, Suspicion::StoreHas(highest));
                None
            }
            _ => Some(tasks),
        }
    }

    /// Handles a loaded page of a queue.
    pub(super) fn on_queue_loaded(&mut self, now: Timestamp, category: Category, loaded: Loaded) {
        let Some(tasks) = self.accept_page(now, category, loaded) else { return };
        match category {
            Category::Transfer => {
                self.queues.on_read(category, tasks, &self.uncommitted_tasks());
                let load = self.queues.read_first_timer_page(now + STARTED_TASK_HORIZON);
                self.storage.begin_read(ReadPurpose::Queue(Category::Timer), load);
            }
            Category::Timer => {
                self.queues.on_read(category, tasks, &self.uncommitted_tasks());
                let load = self.quarantine.read_page(self.queues.limits());
                self.storage.begin_read(ReadPurpose::Queue(Category::Quarantine), load);
            }
            Category::Quarantine => {
                self.on_quarantine_page(now, tasks);
                self.load_queue(Category::Tombstone, None, PAGE_SIZE);
            }
            Category::Tombstone => {
                tasks.iter().for_each(|task| self.tombstones.add(task));
                match tasks.last().filter(|_| tasks.len() >= PAGE_SIZE) {
                    Some(last) => self.load_queue(category, Some(last.key), PAGE_SIZE),
                    None => self.load_queue(Category::TombstoneOverflow, None, 1),
                }
            }
            Category::Replication => self.on_backup_tasks_loaded(now, &tasks),
            _ => {
                if !tasks.is_empty() {
                    self.tombstones.on_overflow_found(now);
                }
                match self.meta.gaps.last_start().filter(|_| !self.recoveries.is_empty()) {
                    Some(id) => {
                        let after = TaskKey { fire_time: Timestamp::ZERO, id }.previous();
                        self.load_queue(Category::Replication, Some(after), PAGE_SIZE);
                    }
                    None => self.count_newest_tasks(now, self.sender.uncounted_after()),
                }
            }
        }
    }

    /// Handles a page of the replication tasks that a backup has beyond those that its record knows. The restore has not skipped
    /// their ids, so peers can prove that they have had the runs of these tasks.
    fn on_backup_tasks_loaded(&mut self, now: Timestamp, tasks: &[HistoryTask]) {
        let in_backup = tasks.iter().take_while(|task| narrow_gap(&mut self.meta.gaps, task.key.id)).count();
        if in_backup > 0 {
            self.timers.set(Timer::Record, now);
        }
        match tasks.last().filter(|_| in_backup >= PAGE_SIZE) {
            Some(last) => self.load_queue(Category::Replication, Some(last.key), PAGE_SIZE),
            None => self.count_newest_tasks(now, self.sender.uncounted_after()),
        }
    }

    /// Reads the replication tasks after an id, which the record has not counted. That is the last step before the shard is ready.
    fn count_newest_tasks(&mut self, now: Timestamp, after: Option<TaskId>) {
        let Some(id) = after else { return self.become_ready(now, true) };
        let after = Some(TaskKey { fire_time: Timestamp::ZERO, id });
        let load = Load::Tasks { category: Category::Replication, after, limit: PAGE_SIZE };
        self.storage.begin_read(ReadPurpose::UncountedTasks, load);
    }

    /// Handles a page of those tasks.
    pub(super) fn on_newest_tasks_loaded(&mut self, now: Timestamp, loaded: Loaded) {
        let Some(tasks) = self.accept_page(now, Category::Replication, loaded) else { return };
        let continues_after = tasks.get(PAGE_SIZE - 1).map(|last| last.key.id);
        self.sender.count_stored(tasks.iter().map(|task| task.key.id), continues_after.is_none());
        self.count_newest_tasks(now, continues_after);
    }

    fn become_ready(&mut self, now: Timestamp, are_queues_new: bool) {
        if let Some((peer, lost)) = self.task_that_only_a_peer_has() {
            return self.stop_as_rolled_back(Some(peer), lost);
        }
        self.storage.set_queues_loaded(true);
        self.sender.state_terms(&self.meta, &mut self.storage);
        if let Some(range) = self.storage.range() {
            self.storage.report(Report::Ready { range, tasks: self.queues.held() });
        }
        // Peers' tasks that could not be written to quarantine yet must precede the tasks that arrive from here on.
        self.retry_due_quarantined(now);
        for namespace in self.meta.namespaces.clone().values() {
            self.update_memberships(now, namespace.id);
            if !namespace.is_active_in(self.meta.topology.current()) {
                self.begin_quiescing(now, namespace, &self.meta.standby_ids(namespace));
            }
            let paused = self.handovers.paused_ids(namespace.id);
            if !paused.is_empty() {
                // A pause may have begun before the queues were loaded, and they show which runs have a started
                // workflow task.
                self.flush_buffers(now, namespace.id, &paused);
            }
        }
        let ids: Vec<_> = self.meta.namespaces.keys().copied().filter(|_| are_queues_new).collect();
        self.reprocess_tasks(now, ids);
        // A stream may have opened before the record showed which clusters had left.
        self.sender.remind_rejoined_peers(&self.meta, &mut self.storage);
        self.sender.recheck_acked_resyncs(now, &self.meta, &mut self.timers);
        for key in self.workflows.with_parked_work() {
            self.advance(now, &key);
        }
        self.send_to_all_peers(now);
        schedule_frontier(&mut self.timers, &self.meta, now);
        self.schedule_barriers(now);
        self.request_resyncs(now);
        self.advance_resyncs();
    }

    /// Catches up on what needed the runs with a started workflow task, if the first page of timers did not have them all.
    pub(super) fn on_started_tasks_known(&mut self, now: Timestamp) {
        for id in Vec::from_iter(self.meta.namespaces.keys().copied()) {
            self.flush_buffers(now, id, &self.gates.quiescing_ids(id).union(&self.handovers.paused_ids(id)));
        }
        for key in self.confirmations.workflows_awaiting_flush() {
            self.park_and_advance(now, key, Work::CheckBuffer);
        }
        self.announce_quiesced();
        self.send_to_all_peers(now);
    }

    /// The range under which this host believes that it owns the shard.
    #[must_use]
    pub fn range(&self) -> Option<RangeId> {
        self.storage.range()
    }

    /// Handles the range that the driver has read from the store. An idle shard writes nothing, so it would not learn otherwise that
    /// another host has owned it, nor of the tasks that that host has scheduled. The read may be stale, so a write decides.
    pub fn handle_stored_range(&mut self, now: Timestamp, stored: Option<RangeId>) {
        if self.storage.is_retained() && self.storage.range() != stored {
            self.prove_ownership(now);
        }
    }

    /// Whether an announcement, a gap or the response to a barrier waits for a write that proves ownership.
    pub(super) fn awaits_ownership_proof(&self) -> bool {
        let is_unproved = |barrier: &PendingBarrier| !self.storage.has_committed_since(barrier.write);
        self.sender.awaits_proof(&self.storage)
            || self.is_multi_host && (self.gates.awaits_proof() || self.barriers.pending().any(is_unproved))
    }

    /// Begins an empty write, which fails if another host has acquired the shard.
    pub(super) fn prove_ownership(&mut self, now: Timestamp) {
        self.timers.set(Timer::OwnershipProof, now + PROOF_RETRY_DELAY);
        if let Some(transaction) = self.storage.new_transaction() {
            self.storage.begin_write(transaction, InFlightWrite::without_task_ids());
        }
    }

    /// Drops all state that depends on owning the shard, and reacquires it under a new range.
    ///
    /// Requests whose write has an unknown outcome get an error that says so; their callers learn the outcome by
    /// retrying. Parked work waits until the shard is reacquired; the tasks of closed streams are then dropped.
    pub(super) fn on_ownership_lost(&mut self, now: Timestamp, outcome: CommitOutcome) {
        self.storage.report(Report::OwnershipLost { outcome });
        self.reload(now);
    }

    pub(super) fn reload(&mut self, now: Timestamp) {
        for (id, in_flight) in self.storage.take_writes() {
            self.on_write_failed(now, id, in_flight);
        }
        self.storage.abandon_reads();
        self.fail_waiting_callers();
        self.workflows.unload_all();
        self.queues.clear();
        self.quarantine.clear();
        self.tombstones.clear();
        self.outbound.clear();
        self.exhausted_range = None;
        self.storage.set_queues_loaded(false);
        self.handovers.reset_watermarks();
        self.confirmations.on_ownership_lost();
        self.sender.on_writes_abandoned();
        self.sender.rewind();
        self.sender.abandon_reads();
        self.acquire();
    }

    /// Reacquires the shard to get a range with new task ids.
    pub(super) fn renew_range(&mut self, now: Timestamp) {
        self.storage.abandon_reads();
        self.workflows.abandon_reads();
        self.sender.abandon_reads();
        assert!(self.storage.range().is_some(), "only the shard's owner renews its range");
        self.queues.abandon_read(Category::Transfer);
        self.queues.abandon_read(Category::Timer);
        self.quarantine.abandon_read();
        self.tombstones.abandon_reads(now);
        self.exhausted_range = self.storage.range().filter(|_| self.storage.queues_loaded());
        self.storage.set_queues_loaded(false);
        self.acquire();
    }

    /// If the shard record is dirty, returns it with the last replication task that can be deleted. Only one record
    /// write is in flight at a time: writes may commit in any order, so the older record could overwrite the newer.
    /// `carried`: the last replication task of the write that will have the record.
    pub(super) fn take_dirty_record(
        &mut self,
        now: Timestamp,
        carried: Option<TaskId>,
    ) -> Option<(Bytes, Option<TaskId>)> {
        let is_small = self.meta.namespaces.count() < LARGE_RECORD_NAMESPACES;
        if !self.timers.get(Timer::Record).is_some_and(|due| is_small || due <= now)
            || self.storage.writes_in_flight().any(|in_flight| in_flight.record_gaps.is_some())
        {
            return None;
        }
        self.timers.clear(Timer::Record);
        // Carried tasks have their ids, but their write is not in flight yet, and so does not hold the readable end back.
        if carried.is_none() {
            self.sender.settle(&self.storage);
        }
        let replicated = self.sender.truncate_queue(now, &self.meta, &self.storage);
        let mut record = ShardRecord {
            life: self
                .meta
                .store_incarnation
                .map(|store_incarnation| Bytes::copy_from_slice(store_incarnation.as_bytes()))
                .unwrap_or_default(),
            written_at: now.0,
            existed_since: self.existed_since.0,
            restore: self.meta.restore.map(Restore::to_stored),
            gaps: self.meta.gaps.to_wire(),
            peer_shard_counts: resharding::peer_shard_counts(&self.meta.topology),
            ..ShardRecord::default()
        };
        self.sender.save(&mut record, carried, !self.recoveries.is_empty(), &self.meta);
        self.receiver.save(&mut record, &self.meta);
        self.earlier_writes.save(&mut record);
        self.recoveries.save(&mut record);
        self.stability.save(&mut record, &self.meta.namespaces);
        self.timers.clear(Timer::StoreAcks);
        Some((record.encode_to_vec().into(), replicated))
    }

    /// Persists peers' progress in a write of its own, because no other write came to carry the record.
    pub(super) fn write_record(&mut self, now: Timestamp) {
        if self.storage.range().is_none() {
            return;
        }
        let Some((state, replicated)) = self.take_dirty_record(now, None) else { return };
        let Some(transaction) = self.storage.new_transaction() else { return };
        let record_gaps = Some(self.receiver.take_gaps());
        let in_flight = InFlightWrite { record_gaps, ..InFlightWrite::without_task_ids() };
        self.storage.begin_write(Transaction { replicated, shard_state: Some(state), ..transaction }, in_flight);
    }
}

/// The store incarnation in which the record was written, if it names one.
fn store_incarnation_of(record: &ShardRecord) -> Option<StoreIncarnation> {
    record.life.as_ref().try_into().ok().map(StoreIncarnation::from_bytes)
}

/// Tombstones per read.
const PAGE_SIZE: usize = 1000;

/// A stored workflow task times out within this time: its timeout is two minutes at most, or ten after failed attempts,
/// and the clock that started it may have been ahead.
const STARTED_TASK_HORIZON: Duration = Duration::from_secs(20 * 60);

/// The delay before a write that was to prove ownership is repeated.
const PROOF_RETRY_DELAY: Duration = Duration::from_secs(1);
