//! Removes expired tombstones that are not needed any more.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Tombstones, overflow::Pass};
use crate::{
    ids::RunKey,
    io::{Load, Loaded, Transaction},
    shard::{
        in_flight::InFlightWrite,
        storage::{ReadPurpose, Storage},
        timers::RETRY_DELAY,
    },
    task::{Category, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
};

impl Tombstones {
    /// Removes the tombstones that have expired.
    pub(in crate::shard) fn expire(
        &mut self,
        now: Timestamp,
        page: usize,
        is_obsolete: impl Fn(TaskKey, &RunKey, &Tombstone) -> bool,
        storage: &mut Storage,
    ) {
        if self.recheck_at.is_some_and(|recheck_at| recheck_at <= now) {
            self.recheck_at = None;
            let removing = storage.writes_in_flight().flat_map(|in_flight| &in_flight.completed);
            self.expiring = removing.map(|(_, key)| *key).collect();
        }
        if storage.range().is_none() {
            return;
        }
        if self.overflow.pass_at.take_if(|pass_at| *pass_at <= now).is_some() {
            let after = self.overflow.pass.get_or_insert(Pass { after: None, earliest: None }).after;
            let load = Load::Tasks { category: Category::TombstoneOverflow, after, limit: page };
            storage.begin_read(ReadPurpose::TombstonePass(page), load);
        }
        let due = self.take_due(now);
        if due.is_empty() {
            return;
        }
        let can_go = |key: &TaskKey| {
            self.by_expiry
                .get(key)
                .is_none_or(|run| self.get(&run.workflow, run.run).is_none_or(|it| is_obsolete(*key, run, it)))
        };
        let (completed, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(can_go);
        if !waiting.is_empty() {
            self.recheck_at.get_or_insert(now + RECHECK_INTERVAL);
        }
        delete_tombstones(storage, Category::Tombstone, completed);
    }

    /// Handles a page of the pass over the overflow queue, which was read with this limit.
    pub(in crate::shard) fn on_pass_loaded(
        &mut self,
        now: Timestamp,
        limit: usize,
        loaded: Loaded,
        is_obsolete: impl Fn(TaskKey, &RunKey, &Tombstone) -> bool,
        storage: &mut Storage,
    ) {
        let Loaded::Tasks(rows) = loaded else {
            self.overflow.pass_at = Some(now + RETRY_DELAY);
            return;
        };
        let Some(Pass { mut earliest, .. }) = self.overflow.pass.take() else { return };
        let after = rows.last().map(|row| row.key).filter(|_| limit <= rows.len());
        let mut obsolete = Vec::new();
        for (key, task) in rows.into_iter().map(|row| (row.key, row.out_of_overflow())) {
            // Deleted rows count, too: the next pass finds them if their deletion fails.
            earliest = earliest.into_iter().chain([task.key.fire_time]).min();
            let tombstone = if let TaskKind::Tombstone(tombstone) = &task.kind { Some(&**tombstone) } else { None };
            if task.key.fire_time <= now && tombstone.is_none_or(|it| is_obsolete(task.key, &task.run, it)) {
                obsolete.push(key);
            }
        }
        let pause = if obsolete.is_empty() { Duration::ZERO } else { PAUSE_AFTER_DELETION };
        delete_tombstones(storage, Category::TombstoneOverflow, obsolete);
        let mut writing = storage.writes_in_flight().flat_map(|write| &write.tasks);
        let is_writing = writing.any(|task| matches!(task.kind, TaskKind::Overflow(_)));
        let overflow = &mut self.overflow;
        match (after, earliest) {
            (Some(_), _) => (overflow.pass, overflow.pass_at) = (Some(Pass { after, earliest }), Some(now + pause)),
            (None, None) if !is_writing => overflow.on_empty(),
            (None, _) => overflow.pass_at = Some(earliest.unwrap_or(now).max(now + RECHECK_INTERVAL)),
        }
    }

    /// Requeues tombstones whose removal failed.
    pub(in crate::shard) fn on_tombstone_removal_failed(&mut self, completed: &[(Category, TaskKey)]) {
        for (category, key) in completed {
            if *category == Category::Tombstone {
                self.expiring.remove(key);
            }
        }
    }
}

fn delete_tombstones(storage: &mut Storage, category: Category, keys: Vec<TaskKey>) {
    if keys.is_empty() {
        return;
    }
    let completed: Vec<_> = keys.into_iter().map(|key| (category, key)).collect();
    let Some(transaction) = storage.new_transaction() else { return };
    let in_flight = InFlightWrite { completed: completed.clone(), ..InFlightWrite::without_task_ids() };
    storage.begin_write(Transaction { completed, ..transaction }, in_flight);
}

/// How often expired tombstones that wait for a cluster are rechecked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Keeps a pass from reading faster than the store deletes.
const PAUSE_AFTER_DELETION: Duration = Duration::from_millis(50);
