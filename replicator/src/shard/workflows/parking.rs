//! How work is parked at its workflow and retried, and how workflows are evicted.

use alloc::collections::BTreeSet;

use super::slot::Slot;
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunKey, WorkflowKey},
    shard::{Shard, timers::RETRY_DELAY, work::Work},
    time::Timestamp,
    workflow::kinds::schedules::temporal,
};

impl Shard {
    /// Parks `work` at its slot, and takes a turn if the slot is ready.
    pub(in crate::shard) fn park_and_advance(&mut self, now: Timestamp, key: WorkflowKey, work: Work) {
        self.workflows.touch(&key).parked.push_back(work);
        self.advance(now, &key);
    }

    /// Parks `work` at its slot without taking a turn. The caller advances the slot.
    pub(in crate::shard) fn park_work(&mut self, key: &WorkflowKey, work: Work) {
        self.workflows.touch(key).parked.push_back(work);
    }

    /// Advances every workflow of the namespace that has parked work.
    pub(in crate::shard) fn advance_namespace(&mut self, now: Timestamp, id: NamespaceId) {
        for key in self.workflows.with_parked_work_in(id) {
            self.advance(now, &key);
        }
    }

    /// Flushes the events that are buffered behind started workflow tasks, which are not replicated until then. A run
    /// that is not in memory is found by the timeout timer of its workflow task. Also returns schedules to the form in
    /// which Temporal can take them over.
    pub(in crate::shard) fn flush_buffers(&mut self, now: Timestamp, id: NamespaceId) {
        if planted(Defect::KeptBackIsForgotten) {
            return;
        }
        let mut to_flush: BTreeSet<RunKey> = BTreeSet::new();
        for (_, slot) in self.workflows.of_namespace(id) {
            let runs = slot
                .runs
                .values()
                .filter(|run| !run.state.local.buffered.is_empty() || temporal::must_be_suspended(&run.state));
            to_flush.extend(runs.map(|run| run.state.run.clone()));
        }
        // While a write is in flight, the cached run shows the state after that write, which may still fail.
        let is_known = |run: &&RunKey| {
            self.workflows.get(&run.workflow).is_some_and(|slot| !slot.is_writing() && slot.runs.contains_key(&run.run))
        };
        to_flush.extend(self.queues.runs_with_started_task(id).filter(|run| !is_known(run)).cloned());
        for run in to_flush {
            self.park_and_advance(now, run.workflow.clone(), Work::FlushBuffer(run));
        }
    }

    /// Schedules a retry of the workflow's parked work. New work does not shorten the backoff.
    pub(in crate::shard) fn schedule_retry(&mut self, now: Timestamp, key: &WorkflowKey) {
        if let Some(slot) = self.workflows.get_mut(key).filter(|slot| !slot.is_backing_off) {
            slot.is_backing_off = true;
            self.workflows.retries.insert((now + RETRY_DELAY, key.clone()));
        }
    }

    /// Retry the workflows whose backoff is over.
    pub(in crate::shard) fn retry_workflows(&mut self, now: Timestamp) {
        while let Some((_, key)) = self.workflows.retries.first().filter(|(due, _)| *due <= now).cloned() {
            self.workflows.retries.pop_first();
            if let Some(slot) = self.workflows.get_mut(&key) {
                slot.is_backing_off = false;
            }
            self.advance(now, &key);
        }
    }

    /// Evicts workflows, examining so few that every turn and every write can afford it.
    pub(in crate::shard) fn evict_some(&mut self) {
        self.evict(EVICTION_SCAN_LIMIT);
    }

    /// Evicts workflows, examining at most the given number.
    pub(in crate::shard) fn evict(&mut self, max_examined: usize) {
        for key in self.workflows.evict(max_examined, |key, slot| self.failover.pins_workflow(key, slot)) {
            self.sync_speculative_tasks(&key);
        }
    }

    /// Synchronizes the queues with the workflow's memory-only tasks. Does nothing while a write is in flight.
    pub(in crate::shard) fn sync_speculative_tasks(&mut self, key: &WorkflowKey) {
        let slot = self.workflows.get(key);
        if !slot.is_some_and(Slot::is_writing) {
            let runs = slot.into_iter().flat_map(|slot| slot.runs.values());
            self.queues.set_speculative(key, runs.flat_map(|run| &run.speculative_tasks).cloned().collect());
        }
    }
}

/// More than one, so that a slot that cannot be evicted does not block the rest.
const EVICTION_SCAN_LIMIT: usize = 8;
