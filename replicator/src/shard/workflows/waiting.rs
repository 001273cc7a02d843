//! What other parts of the shard ask of the work and the callers that wait at workflows.

use alloc::vec::Vec;

use super::{
    Workflows,
    slot::{Phase, Slot},
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, WorkflowKey},
    io::{RequestId, TransactionId},
    shard::work::Work,
    time::Timestamp,
};

impl Workflows {
    /// How much work waits at a workflow.
    pub(crate) fn parked_at(&self, key: &WorkflowKey) -> usize {
        self.get(key).map_or(0, |slot| slot.parked.len())
    }

    /// The workflows at which work waits.
    pub(crate) fn parked(&self) -> Vec<WorkflowKey> {
        self.iter().filter(|(_, slot)| !slot.parked.is_empty()).map(|(key, _)| key.clone()).collect()
    }

    /// Those of one namespace.
    pub(super) fn parked_in(&self, namespace: NamespaceId) -> Vec<WorkflowKey> {
        let parked = self.of_namespace(namespace).filter(|(_, slot)| !slot.parked.is_empty());
        parked.map(|(key, _)| key.clone()).collect()
    }

    /// Whether no write is under way for a namespace, and no buffered events are still to be written because it moved.
    pub(crate) fn is_quiet_in(&self, namespace: NamespaceId) -> bool {
        let is_busy = |slot: &Slot| slot.is_writing() || slot.parked.iter().any(|work| matches!(work, Work::Moved(..)));
        self.of_namespace(namespace).all(|(_, slot)| planted(Defect::SettledTooEarly) || !is_busy(slot))
    }

    /// When the next workflow is retried.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.retries.first().map(|(due, _)| *due)
    }

    /// A workflow's write is durable.
    pub(crate) fn on_committed(&mut self, key: &WorkflowKey, id: TransactionId) {
        if let Some(slot) = self.get_mut(key) {
            assert_eq!(slot.phase, Phase::Committing(id), "one write at a time");
            slot.phase = Phase::Ready;
        }
    }

    /// A workflow's write failed: its work is decided again. Answers the callers who waited in the state that is dropped.
    pub(crate) fn on_rejected(&mut self, key: &WorkflowKey, works: Vec<Work>) -> Vec<RequestId> {
        let Some(slot) = self.get_mut(key) else { return Vec::new() };
        works.into_iter().rev().for_each(|work| slot.take_back(work));
        slot.runs.values_mut().flat_map(|run| run.forget_callers()).collect()
    }

    /// Drop what is loaded of a workflow. Its work stays.
    pub(crate) fn invalidate(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.get_mut(key) {
            slot.unload();
        }
    }

    /// The reads and fetches under way will not be answered.
    pub(crate) fn forget_reads(&mut self) {
        for slot in self.slots.values_mut() {
            slot.forget_fetches();
            if matches!(slot.phase, Phase::Loading(_)) {
                slot.unload();
            }
        }
    }

    /// A caller no longer waits. Answers whether its workflow is in memory.
    pub(crate) fn forget_caller(&mut self, key: &WorkflowKey, id: RequestId) -> bool {
        let Some(slot) = self.get_mut(key) else { return false };
        slot.parked.retain(|work| !work.is_question(id));
        slot.parked.iter_mut().for_each(|work| work.forget_caller(id));
        for run in slot.runs.values_mut() {
            run.queries.retain(|_, query| query.request != id);
            run.updates.callers.retain(|caller| caller.request != id);
        }
        self.weigh(key);
        true
    }

    /// Drop all queries and updates that are only in memory. Answers their callers.
    pub(crate) fn forget_callers(&mut self) -> Vec<RequestId> {
        let runs = self.slots.values_mut().flat_map(|slot| slot.runs.values_mut());
        runs.flat_map(|run| run.forget_callers()).collect()
    }

    /// The same for one namespace.
    pub(crate) fn take_callers_in(&mut self, namespace: NamespaceId) -> Vec<RequestId> {
        let slots = self.slots.iter_mut().filter(|(key, _)| key.namespace == namespace);
        let callers = slots.flat_map(|(_, slot)| slot.runs.values_mut()).flat_map(|run| {
            let updates = core::mem::take(&mut run.updates).callers.into_iter().map(|caller| caller.request);
            updates.chain(core::mem::take(&mut run.queries).into_values().map(|query| query.request))
        });
        callers.collect()
    }

    /// Take the requests that are parked in a namespace. All other work stays.
    pub(crate) fn take_requests_in(&mut self, namespace: NamespaceId) -> Vec<RequestId> {
        let mut requests = Vec::new();
        for key in self.parked_in(namespace) {
            let slot = self.get_mut(&key).expect("work is parked at its slot");
            for work in core::mem::take(&mut slot.parked) {
                match work {
                    Work::Request(id, _) => requests.push(id),
                    work => slot.parked.push_back(work),
                }
            }
        }
        requests
    }
}
