//! Removes expired tombstones that are not needed any more.

use alloc::vec::Vec;
use core::time::Duration;

use super::overflow::Pass;
use crate::{
    ids::RunKey,
    io::{Load, Loaded, Transaction},
    shard::{Shard, in_flight::InFlightWrite, storage::ReadPurpose, timers::RETRY_DELAY},
    task::{Category, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
};

impl Shard {
    /// Removes the tombstones that have expired.
    pub(in crate::shard) fn expire_tombstones(&mut self, now: Timestamp) {
        if self.tombstones.recheck_at.is_some_and(|recheck_at| recheck_at <= now) {
            self.tombstones.recheck_at = None;
            let removing = self.storage.writes_in_flight().flat_map(|in_flight| &in_flight.completed);
            self.tombstones.expiring = removing.map(|(_, key)| *key).collect();
        }
        if self.storage.range().is_none() {
            return;
        }
        if self.tombstones.overflow.retry_at.is_some_and(|retry_at| retry_at <= now) {
            self.tombstones.overflow.take_failed().into_iter().for_each(|workflow| self.continue_lookup(now, workflow));
        }
        if self.tombstones.overflow.pass_at.take_if(|pass_at| *pass_at <= now).is_some() {
            let after = self.tombstones.overflow.pass.get_or_insert(Pass { after: None, earliest: None }).after;
            let load = Load::Tasks { category: Category::TombstoneOverflow, after, limit: self.queues.limits().page };
            self.storage.begin_read(ReadPurpose::TombstonePass(self.queues.limits().page), load);
        }
        let due = self.tombstones.take_due(now);
        if due.is_empty() {
            return;
        }
        let (completed, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(|key| self.is_tombstone_obsolete(*key));
        if !waiting.is_empty() {
            self.tombstones.recheck_at.get_or_insert(now + RECHECK_INTERVAL);
        }
        self.delete_tombstones(Category::Tombstone, completed);
    }

    /// Handles a page of the pass over the overflow queue, which was read with this limit.
    pub(in crate::shard) fn on_tombstone_pass_loaded(&mut self, now: Timestamp, limit: usize, loaded: Loaded) {
        let Loaded::Tasks(rows) = loaded else {
            self.tombstones.overflow.pass_at = Some(now + RETRY_DELAY);
            return;
        };
        let Some(Pass { mut earliest, .. }) = self.tombstones.overflow.pass.take() else { return };
        let after = rows.last().map(|row| row.key).filter(|_| limit <= rows.len());
        let mut obsolete = Vec::new();
        for (key, task) in rows.into_iter().map(|row| (row.key, row.out_of_overflow())) {
            // Deleted rows count, too: the next pass finds them if their deletion fails.
            earliest = earliest.into_iter().chain([task.key.fire_time]).min();
            let tombstone = if let TaskKind::Tombstone(tombstone) = &task.kind { Some(&**tombstone) } else { None };
            if task.key.fire_time <= now && self.is_obsolete(key, &task.run, tombstone) {
                obsolete.push(key);
            }
        }
        let pause = if obsolete.is_empty() { Duration::ZERO } else { PAUSE_AFTER_DELETION };
        self.delete_tombstones(Category::TombstoneOverflow, obsolete);
        let mut writing = self.storage.writes_in_flight().flat_map(|write| &write.tasks);
        let is_writing = writing.any(|task| matches!(task.kind, TaskKind::Overflow(_)));
        let overflow = &mut self.tombstones.overflow;
        match (after, earliest) {
            (Some(_), _) => (overflow.pass, overflow.pass_at) = (Some(Pass { after, earliest }), Some(now + pause)),
            (None, None) if !is_writing => overflow.on_empty(),
            (None, _) => overflow.pass_at = Some(earliest.unwrap_or(now).max(now + RECHECK_INTERVAL)),
        }
    }

    fn delete_tombstones(&mut self, category: Category, keys: Vec<TaskKey>) {
        if keys.is_empty() {
            return;
        }
        let completed: Vec<_> = keys.into_iter().map(|key| (category, key)).collect();
        let Some(transaction) = self.storage.new_transaction() else { return };
        let in_flight = InFlightWrite { completed: completed.clone(), ..InFlightWrite::without_task_ids() };
        self.storage.begin_write(Transaction { completed, ..transaction }, in_flight);
    }

    fn is_tombstone_obsolete(&self, key: TaskKey) -> bool {
        let Some(run) = self.tombstones.by_expiry.get(&key) else { return true };
        self.is_obsolete(key, run, self.tombstones.get(&run.workflow, run.run))
    }

    /// Whether nothing can resurrect a removed run: no quarantined task can, and every cluster that may have a copy has
    /// received the removal or is retired.
    fn is_obsolete(&self, key: TaskKey, run: &RunKey, tombstone: Option<&Tombstone>) -> bool {
        tombstone.is_none_or(|tombstone| {
            let mut awaited = tombstone.awaits.iter().filter(|cluster| !self.topology.retired().contains(cluster));
            !self.quarantine.contains_workflow(&run.workflow)
                && awaited.all(|cluster| self.has_received(*cluster, &run.workflow, key.id))
        })
    }

    /// Requeues tombstones whose removal failed.
    pub(in crate::shard) fn on_tombstone_removal_failed(&mut self, completed: &[(Category, TaskKey)]) {
        for (category, key) in completed {
            if *category == Category::Tombstone {
                self.tombstones.expiring.remove(key);
            }
        }
    }
}

/// How often expired tombstones that wait for a cluster are rechecked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Keeps a pass from reading faster than the store deletes.
const PAUSE_AFTER_DELETION: Duration = Duration::from_millis(50);
