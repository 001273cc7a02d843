//! Reads a workflow's tombstones from the overflow queue.

use crate::{
    ids::WorkflowKey,
    io::Loaded,
    shard::{Shard, storage::ReadPurpose, timers::RETRY_DELAY, workflows::Slot},
    time::Timestamp,
};

impl Shard {
    /// Returns whether all of a workflow's tombstones are in memory. If not, they are read, and then the workflow and the
    /// outbound streams are advanced.
    pub(in crate::shard) fn require_tombstones(&mut self, workflow: &WorkflowKey) -> bool {
        if self.tombstones.has_all(workflow) {
            return true;
        }
        if let Some(load) = self.tombstones.overflow.look_up(workflow) {
            self.storage.begin_read(ReadPurpose::Tombstones(workflow.clone()), load);
        }
        false
    }

    /// Handles a page of a lookup.
    pub(in crate::shard) fn on_tombstones_loaded(&mut self, now: Timestamp, workflow: WorkflowKey, loaded: Loaded) {
        let Loaded::Tasks(rows) = loaded else {
            return self.tombstones.overflow.on_lookup_failed(now + RETRY_DELAY, workflow);
        };
        self.tombstones.overflow.on_page(&workflow, rows);
        self.continue_lookup(now, workflow);
        let is_in_use = |key: &WorkflowKey| self.workflows.get(key).is_some_and(|slot: &Slot| !slot.is_idle());
        self.tombstones.overflow.trim(self.queues.limits().tasks, is_in_use);
    }

    pub(super) fn continue_lookup(&mut self, now: Timestamp, workflow: WorkflowKey) {
        if let Some(load) = self.tombstones.overflow.next_page(&workflow) {
            self.storage.begin_read(ReadPurpose::Tombstones(workflow), load);
        } else {
            self.advance(now, &workflow);
            self.announce_quiesced();
            self.send_to_all_peers(now);
        }
    }
}
