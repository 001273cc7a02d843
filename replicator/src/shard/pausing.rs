//! Routes the steps of a handover: pauses and resumes a namespace, and reports how far the target cluster has caught up.

use super::{
    Shard,
    failover::PauseChange,
    in_flight::{InFlightWrite, PauseId},
};
use crate::{
    ids::NamespaceId,
    io::{Failure, HandoverProgress, Output},
    namespace::Namespace,
    placement::IdSet,
    time::Timestamp,
    version::ClusterName,
};
use alloc::{format, vec::Vec};

impl Shard {
    /// Starts watching a handover to the cluster `to`. The shard reports when that cluster has nearly caught up.
    pub fn watch_handover(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.handovers.watch(namespace, to);
        self.check_handovers();
    }

    /// Pauses or resumes writes according to the namespace record. Returns whether a pause has just ended.
    pub(super) fn update_pause(&mut self, now: Timestamp, namespace: &Namespace) -> bool {
        let change = self.handovers.update(now, namespace, namespace.has_share_in(self.meta.topology.current()));
        if matches!(change, Some(PauseChange::Began | PauseChange::Replaced)) {
            self.flush_buffers(now, namespace.id, &self.handovers.paused_ids(namespace.id));
        }
        matches!(change, Some(PauseChange::Ended | PauseChange::Replaced))
    }

    /// Ends the pauses that have expired, and fails the requests that have been parked for too long.
    pub(super) fn expire_pauses(&mut self, now: Timestamp) {
        while let Some(id) = self.handovers.pop_expired(now) {
            self.advance_namespace(now, id);
        }
        for id in self.handovers.take_request_timeouts(now) {
            self.fail_parked_requests(id);
        }
    }

    /// Reports the progress of the handovers.
    pub(super) fn check_handovers(&mut self) {
        self.release_confirmed_outputs();
        let (sender, meta) = (&self.sender, &self.meta);
        for id in self.handovers.take_caught_up(|to, id| sender.is_nearly_caught_up(to, id, meta, &self.storage)) {
            self.storage.emit(Output::Handover(id, HandoverProgress::NearlyCaughtUp));
        }
        if !self.is_ready() || !self.queues.knows_started_tasks() {
            return;
        }
        let (end, is_quiescent) = (self.storage.next_task_id(), |id, ids: &IdSet| self.workflows.is_quiescent(id, ids));
        self.handovers.record_watermarks(end, is_quiescent, |to, id| sender.owes_runs_to(to, id, meta));
        let drained = self.handovers.take_drained(|to, id, watermark| sender.has_acknowledged(to, id, watermark, meta));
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

    /// Reports these namespaces as drained, unless their pause has ended meanwhile.
    pub(super) fn on_drain_proved(&mut self, drained: &[PauseId]) {
        for pause in drained.iter().filter(|pause| self.handovers.is_current(pause)) {
            self.storage.emit(Output::Handover(pause.namespace, HandoverProgress::Drained));
        }
    }

    /// Fails the namespace's parked requests with a retryable error. All other work stays parked.
    fn fail_parked_requests(&mut self, id: NamespaceId) {
        let name = self.meta.namespaces.get(&id).map(|namespace| namespace.name.clone()).unwrap_or_default();
        for request in self.workflows.take_requests_in(id, &self.handovers.paused_ids(id)) {
            let text = format!("namespace {name} is being handed over to another cluster; try again");
            self.storage.fail_request(request, Failure::Unavailable(text));
        }
    }
}
