//! Handover of a namespace: what this shard pauses, and when it reports that the target cluster has caught up.
//!
//! While writes are paused, requests and timers stay parked at their workflow, in order. Peers' tasks are still
//! applied, and reads are served. Events that were buffered behind started workflow tasks are flushed. Once no write is
//! in flight, the next task id is recorded as a watermark: every task of the namespace has a lower id, whatever other
//! namespaces write meanwhile. When the target cluster has acknowledged every stream up to the watermark, the shard
//! reports the namespace as drained, once.
//!
//! Writes resume when the namespace record says so, when the namespace is active elsewhere, or when the expiry time in
//! the record has passed. So they resume even if the initiator of the pause is gone.

use alloc::{format, vec::Vec};
use core::time::Duration;

use super::handovers::PauseState;
use crate::{
    ids::NamespaceId,
    io::{Failure, HandoverProgress, Output},
    namespace::Namespace,
    shard::{
        Shard,
        in_flight::{InFlightWrite, PauseId},
    },
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// Starts watching a handover to the cluster `to`. The shard reports when that cluster has nearly caught up.
    pub fn watch_handover(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.failover.handovers.catching_up.insert(namespace, to);
        self.check_handovers();
    }

    /// Pauses or resumes writes according to the namespace record. Returns whether a pause has just ended.
    pub(in crate::shard) fn update_pause(&mut self, now: Timestamp, namespace: &Namespace) -> bool {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.meta.topology.current());
        let pause = namespace.replication_state.pause().filter(|pause| is_active && now < pause.until);
        let Some(pause) = pause else {
            self.failover.handovers.catching_up.retain(|catching_up, _| is_active || *catching_up != id);
            return self.failover.handovers.paused.remove(&id).is_some();
        };
        self.failover.handovers.pause_count += 1;
        if let Some(state) = self.failover.handovers.paused.get_mut(&id) {
            if state.pause.to != pause.to {
                (state.number, state.is_drained) = (self.failover.handovers.pause_count, false);
            }
            state.pause = pause.clone();
            return false;
        }
        let (number, pause) = (self.failover.handovers.pause_count, pause.clone());
        let state = PauseState {
            number,
            pause,
            request_deadline: now + PARKED_REQUEST_TIMEOUT,
            watermark: None,
            is_drained: false,
        };
        self.failover.handovers.paused.insert(id, state);
        self.flush_buffers(now, id);
        false
    }

    /// Ends the pauses that have expired, and fails the requests that have been parked for too long.
    pub(in crate::shard) fn expire_pauses(&mut self, now: Timestamp) {
        let expired =
            self.failover.handovers.paused.iter().filter(|(_, state)| state.pause.until <= now).map(|(id, _)| *id);
        for id in expired.collect::<Vec<_>>() {
            self.failover.handovers.paused.remove(&id);
            self.advance_namespace(now, id);
        }
        let mut timed_out = Vec::new();
        for (id, state) in self.failover.handovers.paused.iter_mut().filter(|(_, state)| state.request_deadline <= now)
        {
            state.request_deadline = now + PARKED_REQUEST_TIMEOUT;
            timed_out.push(*id);
        }
        for id in timed_out {
            self.fail_parked_requests(id);
        }
    }

    /// Reports the progress of the handovers.
    pub(in crate::shard) fn check_handovers(&mut self) {
        self.release_confirmed_outputs();
        if self.failover.handovers.catching_up.is_empty() && self.failover.handovers.paused.is_empty() {
            return;
        }
        let caught_up = self
            .failover
            .handovers
            .catching_up
            .iter()
            .filter(|(id, to)| self.sender.is_nearly_caught_up(to, **id, &self.meta, &self.storage))
            .map(|(id, _)| *id);
        for id in caught_up.collect::<Vec<_>>() {
            self.failover.handovers.catching_up.remove(&id);
            self.storage.emit(Output::Handover(id, HandoverProgress::NearlyCaughtUp));
        }
        if !self.is_ready() || !self.queues.knows_started_tasks() {
            return;
        }
        // A resync writes tasks above any watermark that was recorded earlier.
        let resyncing: Vec<NamespaceId> = (self.failover.handovers.paused.iter())
            .filter(|(id, state)| {
                state.pause.to.as_ref().is_some_and(|to| self.sender.is_resyncing_to(to, **id, &self.meta))
            })
            .map(|(id, _)| *id)
            .collect();
        for id in &resyncing {
            self.failover.handovers.paused.entry(*id).and_modify(|state| state.watermark = None);
        }
        let is_quiescent = |id: &NamespaceId| !resyncing.contains(id) && self.workflows.is_quiescent(*id);
        let quiescent =
            self.failover.handovers.paused.iter().filter(|(id, state)| state.watermark.is_none() && is_quiescent(id));
        let quiescent: Vec<_> = quiescent.map(|(id, _)| *id).collect();
        let end = self.storage.next_task_id();
        for id in quiescent {
            self.failover.handovers.paused.entry(id).and_modify(|state| state.watermark = Some(end));
        }
        let drained = self
            .failover
            .handovers
            .paused
            .iter()
            .filter(|(id, state)| !state.is_drained && self.is_target_caught_up(**id, state));
        let drained: Vec<_> = drained.map(|(id, state)| PauseId { namespace: *id, number: state.number }).collect();
        for drain in &drained {
            self.failover.handovers.paused.entry(drain.namespace).and_modify(|state| state.is_drained = true);
        }
        match self.is_multi_host {
            true => self.prove_drained(drained),
            false => self.on_drain_proved(&drained),
        }
    }

    /// Another host may have taken the shard and be writing for these namespaces. Only a fenced write proves that none
    /// has.
    fn prove_drained(&mut self, drained: Vec<PauseId>) {
        if drained.is_empty() {
            return;
        }
        let Some(transaction) = self.storage.new_transaction() else { return };
        self.storage.begin_write(transaction, InFlightWrite { drained, ..InFlightWrite::without_task_ids() });
    }

    /// Reports these namespaces as drained, unless their pause has ended meanwhile. Another pause may have begun since.
    pub(in crate::shard) fn on_drain_proved(&mut self, drained: &[PauseId]) {
        for drain in drained {
            if self.failover.handovers.paused.get(&drain.namespace).is_some_and(|state| state.number == drain.number) {
                self.storage.emit(Output::Handover(drain.namespace, HandoverProgress::Drained));
            }
        }
    }

    /// Handles the failure of the write that was to prove ownership.
    pub(in crate::shard) fn on_drain_proof_failed(&mut self, drained: &[PauseId]) {
        for drain in drained {
            let state =
                self.failover.handovers.paused.get_mut(&drain.namespace).filter(|state| state.number == drain.number);
            if let Some(state) = state {
                state.is_drained = false;
            }
        }
    }

    fn is_target_caught_up(&self, id: NamespaceId, state: &PauseState) -> bool {
        let (Some(watermark), Some(to)) = (state.watermark, &state.pause.to) else { return false };
        self.sender.has_acknowledged(to, id, watermark, &self.meta)
    }

    /// Fails the namespace's parked requests with a retryable error. All other work stays parked.
    fn fail_parked_requests(&mut self, id: NamespaceId) {
        let name = self.meta.namespaces.get(&id).map(|namespace| namespace.name.clone()).unwrap_or_default();
        for request in self.workflows.take_requests_in(id) {
            let text = format!("namespace {name} is being handed over to another cluster; try again");
            self.storage.fail_request(request, Failure::Unavailable(text));
        }
    }
}

/// How long a request stays parked during a handover. Callers' deadlines are usually at least as long.
const PARKED_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
