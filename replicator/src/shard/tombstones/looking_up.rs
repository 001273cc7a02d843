//! Reads a workflow's tombstones from the overflow queue.

use alloc::vec::Vec;

use super::Tombstones;
use crate::{
    ids::WorkflowKey,
    io::Loaded,
    shard::{
        storage::{ReadPurpose, Storage},
        timers::RETRY_DELAY,
    },
    time::Timestamp,
};

impl Tombstones {
    /// Returns whether all of a workflow's tombstones are in memory. If not, they are read, and then the workflow and the
    /// outbound streams are advanced.
    pub(in crate::shard) fn require(&mut self, workflow: &WorkflowKey, storage: &mut Storage) -> bool {
        if self.has_all(workflow) {
            return true;
        }
        if let Some(load) = self.overflow.look_up(workflow) {
            storage.begin_read(ReadPurpose::Tombstones(workflow.clone()), load);
        }
        false
    }

    /// Handles a page of a lookup. Returns whether the lookup is complete.
    pub(in crate::shard) fn on_lookup_page(
        &mut self,
        now: Timestamp,
        workflow: &WorkflowKey,
        loaded: Loaded,
        storage: &mut Storage,
    ) -> bool {
        let Loaded::Tasks(rows) = loaded else {
            self.overflow.on_lookup_failed(now + RETRY_DELAY, workflow.clone());
            return false;
        };
        self.overflow.on_page(workflow, rows);
        self.continue_lookup(workflow, storage)
    }

    /// Repeats the lookups that have failed, if that is due. Returns the workflows that no longer need one.
    pub(in crate::shard) fn retry_lookups(&mut self, now: Timestamp, storage: &mut Storage) -> Vec<WorkflowKey> {
        if self.overflow.retry_at.is_none_or(|retry_at| now < retry_at) {
            return Vec::new();
        }
        self.overflow.take_failed().into_iter().filter(|workflow| self.continue_lookup(workflow, storage)).collect()
    }

    /// Evicts the results of lookups beyond a limit.
    pub(in crate::shard) fn trim_lookups(&mut self, limit: usize, is_in_use: impl Fn(&WorkflowKey) -> bool) {
        self.overflow.trim(limit, is_in_use);
    }

    fn continue_lookup(&self, workflow: &WorkflowKey, storage: &mut Storage) -> bool {
        let load = self.overflow.next_page(workflow);
        load.map(|load| storage.begin_read(ReadPurpose::Tombstones(workflow.clone()), load)).is_none()
    }
}
