//! Routes work, and the results of reads and fetches, to the slots of the workflow cache.

use alloc::{format, string::String};

use super::{
    Shard,
    rollback::Suspicion,
    storage::ReadPurpose,
    timers::{REAPPLY_RETRY_DELAY, Timer},
    work::{FetchPeers, Work},
    workflows::{Cause, ReadOutcome, Slot},
};
use crate::{
    ids::{NamespaceId, RunId, WorkflowKey},
    io::{Failure, Load, LoadId, Loaded, Report},
    placement::IdSet,
    time::Timestamp,
};

impl Shard {
    /// Parks `work` at its slot, and takes a turn if the slot is ready.
    pub(super) fn park_and_advance(&mut self, now: Timestamp, key: WorkflowKey, work: Work) {
        self.workflows.park(&key, work);
        self.advance(now, &key);
    }

    /// Advances every workflow of the namespace that has parked work.
    pub(super) fn advance_namespace(&mut self, now: Timestamp, id: NamespaceId) {
        self.queues.unblock_timers(id);
        for key in self.workflows.with_parked_work_in(id) {
            self.advance(now, &key);
        }
    }

    /// Flushes the events that are buffered behind started workflow tasks, which are not replicated until then. A run
    /// that is not in memory is found by the timeout timer of its workflow task. Also returns schedules to the form in
    /// which Temporal can take them over.
    pub(super) fn flush_buffers(&mut self, now: Timestamp, id: NamespaceId, ids: &IdSet) {
        if ids.is_empty() {
            return;
        }
        let runs = self.workflows.runs_to_flush(id, self.queues.runs_with_started_task(id));
        for run in runs.into_iter().filter(|run| ids.contains(&run.workflow.workflow)) {
            self.park_and_advance(now, run.workflow.clone(), Work::FlushBuffer(run));
        }
    }

    /// Retries the workflows whose backoff is over.
    pub(super) fn retry_workflows(&mut self, now: Timestamp) {
        while let Some(key) = self.workflows.pop_due(now) {
            self.advance(now, &key);
        }
    }

    /// Evicts workflows, examining so few that every turn and every write can afford it.
    pub(super) fn evict_some(&mut self) {
        self.evict(EVICTION_SCAN_LIMIT);
    }

    /// Evicts workflows, examining at most the given number.
    pub(super) fn evict(&mut self, max_examined: usize) {
        for key in self.workflows.evict(max_examined, |key, slot| self.confirmations.pins_workflow(key, slot)) {
            self.sync_speculative_tasks(&key);
        }
    }

    /// Synchronizes the queues with the workflow's memory-only tasks. Does nothing while a write is in flight.
    pub(super) fn sync_speculative_tasks(&mut self, key: &WorkflowKey) {
        let slot = self.workflows.get(key);
        if !slot.is_some_and(Slot::is_writing) {
            let runs = slot.into_iter().flat_map(Slot::runs);
            self.queues.set_speculative(key, runs.flat_map(|run| &run.speculative_tasks).cloned().collect());
        }
    }

    /// Starts a read for a slot.
    pub(super) fn load_slot(&mut self, key: &WorkflowKey, load: Load) {
        let id = self.storage.begin_read(ReadPurpose::Slot(key.clone()), load);
        if let Some(slot) = self.workflows.get_mut(key) {
            slot.begin_read(id);
        }
    }

    /// Handles the result of a slot's read.
    pub(super) fn on_slot_loaded(&mut self, now: Timestamp, id: LoadId, key: &WorkflowKey, loaded: Loaded) {
        let Some(slot) = self.workflows.get_mut(key).filter(|slot| slot.is_reading(id)) else { return };
        let outcome = slot.on_loaded(loaded);
        // Events under lower task ids than the run's last ones would count as superseded, and would not be read back.
        let changed_below = slot.runs().map(|run| run.state.local.changed_below).max().unwrap_or_default();
        if self.storage.is_retained()
            && self.storage.next_task_id() < changed_below
            && matches!(outcome, ReadOutcome::Ready)
        {
            return self.suspect_rollback(now, Suspicion::StoreHas(changed_below));
        }
        match outcome {
            ReadOutcome::Ready => self.advance(now, key),
            ReadOutcome::Incomplete(load) => self.load_slot(key, load),
            ReadOutcome::RangeDamaged(Some(Work::Request(id, _)), problem) => {
                self.storage.fail_request(id, Failure::Damaged(format!("the history could not be read: {problem}")));
                self.advance(now, key);
            }
            ReadOutcome::RangeUnreadable(work, problem) | ReadOutcome::RangeDamaged(work, problem) => {
                work.into_iter().for_each(|work| self.fail_work(now, key, work, Cause::BranchUnreadable, &problem));
                self.advance(now, key);
            }
            ReadOutcome::Corrupt(work, run, problem) => {
                self.storage.report(Report::Damaged { run });
                work.into_iter().for_each(|work| self.fail_work(now, key, work, Cause::RunDamaged, &problem));
                self.on_slot_unreadable(now, key, Failure::Damaged, &problem);
            }
            ReadOutcome::Failed(problem) => self.on_slot_unreadable(now, key, Failure::Unavailable, &problem),
        }
    }

    /// Returns work whose data cannot be read to where it came from. `cause` is for a peer's task.
    fn fail_work(&mut self, now: Timestamp, key: &WorkflowKey, work: Work, cause: fn(String) -> Cause, problem: &str) {
        match work {
            Work::Incoming(inbound) => self.reject_inbound(now, *inbound, cause(problem.into())),
            Work::Request(id, _) => {
                self.storage
                    .fail_request(id, Failure::Unavailable(format!("the history could not be read: {problem}")));
            }
            Work::Resync(run, to) => self.on_resync_run_unreadable(now, run, to, problem.into()),
            // The task is still in its queue.
            Work::Task(_) => self.timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY),
            Work::CallCompleted(id, _) => self.outbound.retry_call(now, id),
            other => self.workflows.get_mut(key).expect("the work has just left its slot").park(other),
        }
    }

    fn on_slot_unreadable(&mut self, now: Timestamp, key: &WorkflowKey, failure: fn(String) -> Failure, problem: &str) {
        for id in self.workflows.on_read_failed(now, key) {
            self.storage.fail_request(id, failure(format!("the workflow could not be read: {problem}")));
        }
        self.sync_speculative_tasks(key);
    }

    /// Handles the result of a fetch from a peer, and resumes the work that waited for it.
    pub(super) fn on_fetched(&mut self, now: Timestamp, key: &WorkflowKey, run: RunId, loaded: Loaded) {
        let Some(source) = self.workflows.get(key).and_then(|slot| slot.fetch_source(run)) else { return };
        let unquiesced = self.unquiesced_peers(key.namespace);
        let peers = FetchPeers {
            is_source_recovering: self.sender.is_restored_peer_waiting(source, key.namespace),
            has_unquiesced_third: unquiesced.iter().any(|name| self.meta.topology.id_of(name) != Some(source)),
            has_restored: self.receiver.has_restored_peer(),
        };
        let outcome = self.workflows.on_fetched(now, (key, run), loaded, peers, &self.quarantine, &self.meta);
        let Some((rejection, reapplications)) = outcome else { return };
        rejection.into_iter().for_each(|rejection| self.on_rejected(now, rejection));
        reapplications.into_iter().for_each(|task| self.execute_task(now, task));
        self.advance(now, key);
    }
}

/// More than one, so that a slot that cannot be evicted does not block the rest.
const EVICTION_SCAN_LIMIT: usize = 8;
