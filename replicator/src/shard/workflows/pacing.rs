//! Counts the workflows that are being read or written for the queues' tasks, so that a burst of those cannot crowd out
//! callers.

use super::{
    Workflows,
    slot::{Phase, Slot},
};
use crate::ids::WorkflowKey;

impl Workflows {
    /// Counts a workflow that has just got a task, until its reads and writes have ended.
    pub(crate) fn count_as_background(&mut self, key: WorkflowKey, has_other_read: bool) {
        if has_other_read || self.get(&key).is_some_and(has_io) {
            self.background.insert(key);
        }
    }

    /// At least as many as are counted.
    pub(crate) fn background_count(&self) -> usize {
        self.background.len()
    }

    /// Stops counting the workflows without a read or a write. One that waits for a retry still counts if the store
    /// takes no writes, because every other would have to wait as well.
    pub(crate) fn release_background(&mut self, is_store_failing: bool, has_other_read: impl Fn(&WorkflowKey) -> bool) {
        let is_busy = |slot: &Slot| has_io(slot) || is_store_failing && slot.is_backing_off;
        self.background.retain(|key| self.slots.get(key).is_some_and(is_busy) || has_other_read(key));
    }
}

fn has_io(slot: &Slot) -> bool {
    matches!(slot.phase, Phase::Loading(_) | Phase::Committing(_))
}
