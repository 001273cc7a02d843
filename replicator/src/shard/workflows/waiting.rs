//! The operations that other components of the shard perform on workflows' parked work and waiting callers.

use alloc::{collections::BTreeSet, vec::Vec};

use super::{
    Workflows,
    slot::{Phase, Slot},
};
use crate::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    io::{Call, RequestId, TransactionId},
    placement::IdSet,
    shard::{timers::RETRY_DELAY, work::Work},
    time::Timestamp,
    workflow::kinds::schedules::temporal,
};

impl Workflows {
    /// The number of work items that are parked at a workflow.
    pub(crate) fn parked_count(&self, key: &WorkflowKey) -> usize {
        self.get(key).map_or(0, Slot::parked_count)
    }

    /// The workflows that have parked work.
    pub(crate) fn with_parked_work(&self) -> Vec<WorkflowKey> {
        self.iter().filter(|(_, slot)| !slot.parked.is_empty()).map(|(key, _)| key.clone()).collect()
    }

    /// The namespace's workflows that have parked work.
    pub(crate) fn with_parked_work_in(&self, namespace: NamespaceId) -> Vec<WorkflowKey> {
        let parked = self.of_namespace(namespace).filter(|(_, slot)| !slot.parked.is_empty());
        parked.map(|(key, _)| key.clone()).collect()
    }

    /// Whether these workflows have no write in flight and no pending flush of buffered events.
    pub(crate) fn is_quiescent(&self, namespace: NamespaceId, ids: &IdSet) -> bool {
        let is_busy =
            |slot: &Slot| slot.is_writing() || slot.parked.iter().any(|work| matches!(work, Work::FlushBuffer(..)));
        self.of_namespace(namespace).all(|(key, slot)| !is_busy(slot) || !ids.contains(&key.workflow))
    }

    /// The write of a workflow that is in flight.
    pub(crate) fn write_in_flight(&self, key: &WorkflowKey) -> Option<TransactionId> {
        if let Phase::Committing(id) = self.get(key)?.phase { Some(id) } else { None }
    }

    /// When the next workflow is retried.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.retries.first().map(|(due, _)| *due)
    }

    /// Marks a workflow's write as durable.
    pub(crate) fn on_committed(&mut self, key: &WorkflowKey, id: TransactionId) {
        if let Some(slot) = self.get_mut(key) {
            assert_eq!(slot.phase, Phase::Committing(id), "one write at a time");
            slot.phase = if core::mem::take(&mut slot.is_being_repaired) { Phase::Empty } else { Phase::Ready };
        }
    }

    /// Drops a workflow's loaded state for the write of a repair. Returns the callers that were waiting on that state.
    pub(crate) fn begin_repair(&mut self, key: &WorkflowKey, write: TransactionId) -> Vec<RequestId> {
        let slot = self.touch(key);
        let callers = slot.runs.values_mut().flat_map(|run| run.take_callers()).collect();
        slot.unload();
        (slot.phase, slot.is_being_repaired) = (Phase::Committing(write), true);
        self.update_size(key);
        callers
    }

    /// Requeues the work of a workflow's failed write. Returns the callers that were waiting on the discarded state.
    pub(crate) fn on_write_failed(&mut self, key: &WorkflowKey, work_to_retry: Vec<Work>) -> Vec<RequestId> {
        let Some(slot) = self.get_mut(key) else { return Vec::new() };
        work_to_retry.into_iter().rev().for_each(|work| slot.requeue(work));
        slot.runs.values_mut().flat_map(|run| run.take_callers()).collect()
    }

    /// Drops a workflow's loaded state. Its parked work stays.
    pub(crate) fn invalidate(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.get_mut(key) {
            slot.unload();
        }
    }

    /// Abandons the reads and fetches in flight, whose results will not be delivered.
    pub(crate) fn abandon_reads(&mut self) {
        for slot in self.slots.values_mut() {
            slot.abandon_fetches();
            if matches!(slot.phase, Phase::Loading(_)) {
                slot.unload();
            }
        }
    }

    /// Removes a parked request. Returns whether there was one. A reset may be parked between its steps, and stays.
    pub(crate) fn withdraw(&mut self, key: &WorkflowKey, id: RequestId) -> bool {
        let Some(slot) = self.get_mut(key) else { return false };
        let must_stay = |call: &Call| {
            call.is_from_worker() || matches!(call, Call::Reset(_) | Call::PlanRewind(_) | Call::Rewind(_))
        };
        let before = slot.parked.len();
        slot.parked
            .retain(|work| !matches!(work, Work::Request(of, request) if *of == id && !must_stay(&request.call)));
        slot.parked.len() < before
    }

    /// Detaches a caller that has stopped waiting. Returns whether its workflow is in memory.
    pub(crate) fn detach_caller(&mut self, key: &WorkflowKey, id: RequestId) -> bool {
        let Some(slot) = self.get_mut(key) else { return false };
        slot.parked.retain(|work| !work.is_read_only_request(id));
        slot.parked.iter_mut().for_each(|work| work.detach_caller(id));
        for run in slot.runs.values_mut() {
            run.queries.retain(|_, query| query.request != id);
            run.updates.callers.retain(|caller| caller.request != id);
        }
        self.update_size(key);
        true
    }

    /// Drops all queries and updates that exist only in memory, and returns their callers.
    pub(crate) fn take_callers(&mut self) -> Vec<RequestId> {
        let runs = self.slots.values_mut().flat_map(|slot| slot.runs.values_mut());
        runs.flat_map(|run| run.take_callers()).collect()
    }

    /// Drops these workflows' queries and updates that exist only in memory, and returns their callers.
    pub(crate) fn take_callers_in(&mut self, namespace: NamespaceId, ids: &IdSet) -> Vec<RequestId> {
        let slots = self.slots.iter_mut().filter(|(key, _)| key.namespace == namespace && ids.contains(&key.workflow));
        let callers = slots.flat_map(|(_, slot)| slot.runs.values_mut()).flat_map(|run| {
            let updates = core::mem::take(&mut run.updates).callers.into_iter().map(|caller| caller.request);
            updates.chain(core::mem::take(&mut run.queries).into_values().map(|query| query.request))
        });
        callers.collect()
    }

    /// Takes these workflows' parked requests. All other work stays parked.
    pub(crate) fn take_requests_in(&mut self, namespace: NamespaceId, ids: &IdSet) -> Vec<RequestId> {
        let keys = self.with_parked_work_in(namespace);
        keys.iter()
            .filter(|key| ids.contains(&key.workflow))
            .flat_map(|key| self.get_mut(key).expect("work is parked at its slot").take_requests())
            .collect()
    }

    /// Parks work at its slot. The caller advances the slot.
    pub(crate) fn park(&mut self, key: &WorkflowKey, work: Work) {
        self.touch(key).park(work);
    }

    /// Schedules a retry of the workflow's parked work. New work does not shorten the backoff.
    pub(crate) fn schedule_retry(&mut self, now: Timestamp, key: &WorkflowKey) {
        if let Some(slot) = self.get_mut(key).filter(|slot| !slot.is_backing_off) {
            slot.is_backing_off = true;
            self.retries.insert((now + RETRY_DELAY, key.clone()));
        }
    }

    /// Returns a workflow whose backoff is over.
    pub(crate) fn pop_due(&mut self, now: Timestamp) -> Option<WorkflowKey> {
        self.next_due().filter(|due| *due <= now)?;
        let (_, key) = self.retries.pop_first()?;
        if let Some(slot) = self.get_mut(&key) {
            slot.is_backing_off = false;
        }
        Some(key)
    }

    /// The namespace's runs that may have buffered events, and its schedules that Temporal could not take over as they are.
    /// `started` are the runs with a started workflow task, whether or not they are in memory.
    pub(crate) fn runs_to_flush<'a>(
        &self,
        id: NamespaceId,
        started: impl Iterator<Item = &'a RunKey>,
    ) -> BTreeSet<RunKey> {
        let cached = self.of_namespace(id).flat_map(|(_, slot)| slot.runs()).map(|run| &run.state);
        let cached = cached.filter(|state| !state.local.buffered.is_empty() || temporal::must_be_suspended(state));
        // While a write is in flight, the cached run shows the state after that write, which may still fail.
        let is_known = |run: &RunKey| {
            self.get(&run.workflow).is_some_and(|slot| !slot.is_writing() && slot.runs.contains_key(&run.run))
        };
        cached.map(|state| state.run.clone()).chain(started.filter(|run| !is_known(run)).cloned()).collect()
    }
}
