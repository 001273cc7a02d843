//! How work is parked at its workflow and retried, and how workflows are evicted.

use alloc::collections::BTreeSet;

use super::slot::Slot;
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunKey, WorkflowKey},
    shard::{Shard, timers::RETRY, work::Work},
    time::Timestamp,
};

impl Shard {
    /// Parks `work` at its slot, and takes a turn if the slot is ready.
    pub(in crate::shard) fn park(&mut self, now: Timestamp, key: WorkflowKey, work: Work) {
        self.workflows.at(&key).parked.push_back(work);
        self.advance(now, &key);
    }

    /// Parks `work` at its slot without taking a turn. The caller advances the slot.
    pub(in crate::shard) fn park_quietly(&mut self, key: &WorkflowKey, work: Work) {
        self.workflows.at(key).parked.push_back(work);
    }

    /// Advances every workflow of the namespace that has parked work.
    pub(in crate::shard) fn advance_all(&mut self, now: Timestamp, id: NamespaceId) {
        for key in self.workflows.parked_in(id) {
            self.advance(now, &key);
        }
    }

    /// Flushes the events that are buffered behind started workflow tasks, which are not replicated until then. A run
    /// that is not in memory is found by the timeout timer of its workflow task.
    pub(in crate::shard) fn write_buffered(&mut self, now: Timestamp, id: NamespaceId) {
        if planted(Defect::KeptBackIsForgotten) {
            return;
        }
        let mut kept_back: BTreeSet<RunKey> = BTreeSet::new();
        for (_, slot) in self.workflows.of_namespace(id) {
            let runs = slot.runs.values().filter(|run| !run.state.local.buffered.is_empty());
            kept_back.extend(runs.map(|run| run.state.run.clone()));
        }
        // While a write is in flight, the cached run shows the state after that write, which may still fail.
        let is_known = |run: &&RunKey| {
            self.workflows.get(&run.workflow).is_some_and(|slot| !slot.is_writing() && slot.runs.contains_key(&run.run))
        };
        kept_back.extend(self.queues.with_a_worker(id).filter(|run| !is_known(run)).cloned());
        for run in kept_back {
            self.park(now, run.workflow.clone(), Work::Moved(run));
        }
    }

    /// Schedules a retry of the workflow's parked work. New work does not shorten the backoff.
    pub(in crate::shard) fn try_again(&mut self, now: Timestamp, key: &WorkflowKey) {
        if let Some(slot) = self.workflows.get_mut(key).filter(|slot| !slot.rests) {
            slot.rests = true;
            self.workflows.retries.insert((now + RETRY, key.clone()));
        }
    }

    /// Retry the workflows whose backoff is over.
    pub(in crate::shard) fn retry_workflows(&mut self, now: Timestamp) {
        while let Some((_, key)) = self.workflows.retries.first().filter(|(due, _)| *due <= now).cloned() {
            self.workflows.retries.pop_first();
            if let Some(slot) = self.workflows.get_mut(&key) {
                slot.rests = false;
            }
            self.advance(now, &key);
        }
    }

    /// Evicts workflows, examining so few that every turn and every write can afford it.
    pub(in crate::shard) fn evict_some(&mut self) {
        self.evict(LOOKS);
    }

    /// Evicts workflows, examining at most the given number.
    pub(in crate::shard) fn evict(&mut self, looks: usize) {
        for key in self.workflows.evict(looks, |key, slot| self.failover.needs_in_memory(key, slot)) {
            self.queue_unwritten(&key);
        }
    }

    /// Synchronizes the queues with the workflow's memory-only tasks. Does nothing while a write is in flight.
    pub(in crate::shard) fn queue_unwritten(&mut self, key: &WorkflowKey) {
        let slot = self.workflows.get(key);
        if !slot.is_some_and(Slot::is_writing) {
            let runs = slot.into_iter().flat_map(|slot| slot.runs.values());
            self.queues.set_unwritten(key, runs.flat_map(|run| &run.unwritten).cloned().collect());
        }
    }
}

/// More than one, so that a slot that cannot be evicted does not block the rest.
const LOOKS: usize = 8;
