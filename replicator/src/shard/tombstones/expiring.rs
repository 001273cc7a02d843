//! Removes expired tombstones that are not needed any more.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{
    io::Transaction,
    shard::{Shard, in_flight::InFlight},
    task::{Category, TaskKey},
    time::Timestamp,
};

impl Shard {
    /// Removes the tombstones that have expired.
    pub(in crate::shard) fn remove_tombstones(&mut self, now: Timestamp) {
        if self.tombstones.again.is_some_and(|again| again <= now) {
            self.tombstones.again = None;
            let removing = self.storage.writes().flat_map(|flight| &flight.completed);
            self.tombstones.leaving = removing.map(|(_, key)| *key).collect();
        }
        if self.storage.range().is_none() {
            return;
        }
        let due = self.tombstones.take_due(now);
        if due.is_empty() {
            return;
        }
        let (completed, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(|key| self.is_over_everywhere(*key));
        if !waiting.is_empty() {
            self.tombstones.again.get_or_insert(now + AGAIN);
        }
        if completed.is_empty() {
            return;
        }
        let completed: Vec<_> = completed.into_iter().map(|key| (Category::Tombstone, key)).collect();
        let Some(transaction) = self.storage.transaction() else { return };
        let flight = InFlight { completed: completed.clone(), ..InFlight::without_ids() };
        self.storage.write(Transaction { completed, ..transaction }, flight);
    }

    /// Whether nothing can resurrect a removed run: no quarantined task can, and every cluster that may have a copy has
    /// received the removal.
    fn is_over_everywhere(&self, key: TaskKey) -> bool {
        let Some(run) = self.tombstones.due.get(&key) else { return true };
        let Some(tombstone) = self.tombstones.of(&run.workflow, run.run) else { return true };
        if self.quarantine.holds_of(&run.workflow) {
            return false;
        }
        tombstone.awaits.iter().all(|cluster| self.has_heard(*cluster, &run.workflow, key.id))
    }

    /// Requeues tombstones whose removal failed.
    pub(in crate::shard) fn keep_tombstones(&mut self, completed: &[(Category, TaskKey)]) {
        for (category, key) in completed {
            if *category == Category::Tombstone {
                self.tombstones.leaving.remove(key);
            }
        }
    }
}

/// How often expired tombstones that wait for a cluster are rechecked.
const AGAIN: Duration = Duration::from_secs(600);
