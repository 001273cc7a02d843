//! Removes expired tombstones that are not needed any more.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{
    io::Transaction,
    shard::{Shard, in_flight::InFlightWrite},
    task::{Category, TaskKey},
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
        let due = self.tombstones.take_due(now);
        if due.is_empty() {
            return;
        }
        let (completed, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(|key| self.is_tombstone_obsolete(*key));
        if !waiting.is_empty() {
            self.tombstones.recheck_at.get_or_insert(now + RECHECK_INTERVAL);
        }
        if completed.is_empty() {
            return;
        }
        let completed: Vec<_> = completed.into_iter().map(|key| (Category::Tombstone, key)).collect();
        let Some(transaction) = self.storage.new_transaction() else { return };
        let in_flight = InFlightWrite { completed: completed.clone(), ..InFlightWrite::without_task_ids() };
        self.storage.begin_write(Transaction { completed, ..transaction }, in_flight);
    }

    /// Whether nothing can resurrect a removed run: no quarantined task can, and every cluster that may have a copy has
    /// received the removal.
    fn is_tombstone_obsolete(&self, key: TaskKey) -> bool {
        let Some(run) = self.tombstones.by_expiry.get(&key) else { return true };
        let Some(tombstone) = self.tombstones.get(&run.workflow, run.run) else { return true };
        if self.quarantine.contains_workflow(&run.workflow) {
            return false;
        }
        tombstone.awaits.iter().all(|cluster| self.has_received(*cluster, &run.workflow, key.id))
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
