//! Routes the steps of a failover: the promotion of the new active cluster, and the quiescing of the others.

use alloc::collections::BTreeSet;

use super::failover::InboundStreams;
use crate::{
    defects::{Defect, planted},
    ids::NamespaceId,
    io::{Failure, Output, StreamKey},
    namespace::Namespace,
    queue::Selection,
    shard::{Shard, timers::Timer},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

impl Shard {
    /// Handles a possible change of the namespace's active cluster or failover version.
    pub(super) fn update_active_cluster(
        &mut self,
        now: Timestamp,
        previous: Option<&Namespace>,
        namespace: &Namespace,
    ) {
        let id = namespace.id;
        let me = self.meta.topology.current().clone();
        let was_active = previous.is_some_and(|previous| previous.is_active_in(&me));
        if previous.is_some_and(|previous| previous.failover_version < namespace.failover_version) {
            self.lost_targets.schedule(now, id, &mut self.timers);
            self.earlier_writes.schedule(now, namespace, &mut self.timers);
        }
        if previous.is_none_or(|previous| !previous.is_on(&me)) {
            self.recoveries.recover_if_unknown(now, id, &mut self.receiver, &self.meta, &mut self.timers);
        } else if previous.is_some_and(|previous| previous.resumed_in.is_some()) && namespace.resumed_in.is_none() {
            self.recoveries.recover_namespace(now, id, &mut self.receiver, &self.meta, &mut self.timers);
        }
        match (previous, was_active, namespace.is_active_in(&me)) {
            (None, _, is_active) => {
                if !is_active && self.is_ready() {
                    self.begin_quiescing(now, namespace);
                }
                self.reprocess_tasks(now, [id]);
                self.on_namespace_known(now, id);
            }
            (Some(previous), false, true) => self.promote(now, namespace, &previous.active),
            (Some(_), true, false) => self.demote(now, namespace),
            // Runs whose last event had a higher version than the namespace were not writable. They may be now.
            (Some(previous), true, true) if previous.failover_version < namespace.failover_version => {
                self.reprocess_tasks(now, [id]);
            }
            // The new active cluster is waiting for this one to announce the namespace as quiesced.
            (Some(previous), false, false)
                if previous.failover_version < namespace.failover_version && self.is_ready() =>
            {
                self.quiesce_after_failover(now, namespace);
            }
            (Some(_), false, false) | (Some(_), true, true) => {}
        }
    }

    /// Quiesces a namespace. If another host may have taken the shard, a write must first prove that none has. Failovers
    /// that follow while it is in flight share the next write of the shard record.
    fn quiesce_after_failover(&mut self, now: Timestamp, namespace: &Namespace) {
        if !self.is_multi_host {
            return self.begin_quiescing(now, namespace);
        }
        let is_proving = self.gates.require_proof(self.storage.next_write());
        self.begin_quiescing(now, namespace);
        if is_proving {
            self.timers.set(Timer::Record, now);
        } else {
            self.prove_ownership();
        }
    }

    /// Opens the gates that have timed out.
    pub(super) fn open_expired_gates(&mut self, now: Timestamp) {
        for id in self.gates.expired(now) {
            self.open_gate(now, id);
        }
    }

    /// Handles a peer's announcement, on one stream, that it has stopped writing for a namespace.
    pub(super) fn on_peer_quiesced(
        &mut self,
        now: Timestamp,
        stream: StreamKey,
        id: NamespaceId,
        version: FailoverVersion,
    ) {
        // The peer knows of a newer failover. The cluster that initiated it may be unable to replicate it.
        if self.meta.namespaces.get(&id).is_some_and(|known| version > known.failover_version) {
            self.storage.emit(Output::RefreshNamespace { namespace: id, from: stream.cluster });
        }
        if self.meta.namespaces.get(&id).is_some_and(|known| self.inbound().has_answered(stream.cluster, known))
            && self.gates.on_answered(id, stream.cluster)
        {
            self.find_lost_workflow_tasks();
            self.advance_queues(now);
        }
        self.reapplications.on_peer_quiesced(now, id, &mut self.timers);
        if !self.inbound().is_resync_pending(stream, id) && self.gates.on_quiesced(stream, id, version) {
            self.open_gate(now, id);
        }
    }

    /// Handles the completion of a namespace's resync on one stream.
    pub(super) fn on_resync_complete(&mut self, now: Timestamp, stream: StreamKey, id: NamespaceId) {
        let Some(version) = self.meta.namespaces.get(&id).map(|namespace| namespace.failover_version) else { return };
        if self.receiver.target(stream).is_some_and(|target| target.is_quiesced(id, version)) {
            self.on_peer_quiesced(now, stream, id, version);
        }
    }

    /// Stops waiting for a closed stream.
    pub(super) fn on_inbound_stream_closed(&mut self, now: Timestamp, stream: StreamKey) {
        for id in self.gates.on_stream_closed(stream) {
            self.open_gate(now, id);
        }
        // The stream of a frozen cluster may outlast the failover.
        let unanswered = self.gates.take_unanswered(stream.cluster);
        if !unanswered.is_empty() {
            unanswered.into_iter().for_each(|id| self.check_unquiesced_peers(id));
            self.find_lost_workflow_tasks();
            self.advance_queues(now);
        }
    }

    /// Retries the activities that a lost cluster had started, if the namespace's policy says so.
    fn check_unquiesced_peers(&mut self, id: NamespaceId) {
        let Some(namespace) = self.meta.namespaces.get(&id).filter(|_| self.meta.is_active(id)) else { return };
        let is_any_lost = self.gates.check_peers(namespace, &InboundStreams::new(&self.meta, &self.receiver));
        if is_any_lost && namespace.retries_lost_activities() {
            self.queues.scan_activities(id);
        }
    }

    /// Announces to peers the namespaces that have quiesced: they are active elsewhere, and have no write in flight
    /// here.
    pub(super) fn announce_quiesced(&mut self) {
        self.gates.check_proof(|write| self.storage.has_committed_since(write));
        // Until it has read the timeouts of workflow tasks, a shard does not know which runs have buffered events.
        if !self.is_ready() || !self.queues.knows_started_tasks() {
            return;
        }
        // Not `readable_end`: their tasks may be held behind a lower id of another namespace.
        let end = self.storage.next_task_id();
        for (id, version) in self.gates.take_quiesced(|id| self.workflows.is_quiescent(id)) {
            self.sender.announce_quiesced(end, id, version);
        }
    }

    /// Returns the namespace's other clusters, except the active one, that have not yet announced it as quiesced, or
    /// whose last events have not arrived. Each cluster replicates only its own writes.
    #[must_use]
    pub fn unquiesced_peers(&self, id: NamespaceId) -> BTreeSet<ClusterName> {
        self.meta.namespaces.get(&id).map(|namespace| self.inbound().unquiesced_peers(namespace)).unwrap_or_default()
    }

    pub(super) fn inbound(&self) -> InboundStreams<'_> {
        InboundStreams::new(&self.meta, &self.receiver)
    }

    /// Makes runs look for their children and Nexus handlers, if a failover or a restore may have lost some.
    pub(super) fn recheck_callers(&mut self, now: Timestamp) {
        for id in self.lost_targets.take_callers(&self.receiver, &self.meta) {
            self.queues.sweep(Selection::Calls(id));
        }
        self.advance_queues(now);
    }

    fn promote(&mut self, now: Timestamp, namespace: &Namespace, from: &ClusterName) {
        let awaited = self.inbound().unanswered_streams(from, namespace);
        if !self.gates.close(now, namespace, awaited) {
            self.open_gate(now, namespace.id);
        }
    }

    fn open_gate(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(report) = self.gates.open(id) else { return };
        self.storage.report(report);
        self.check_unquiesced_peers(id);
        if !planted(Defect::PromotionOffersNothing) {
            self.reprocess_tasks(now, [id]);
        }
        self.advance_namespace(now, id);
    }

    fn demote(&mut self, now: Timestamp, namespace: &Namespace) {
        let was_held = self.gates.open(namespace.id).is_some();
        // A shard that is not ready does this when it becomes ready.
        if self.is_ready() {
            self.quiesce_after_failover(now, namespace);
        }
        if was_held {
            self.advance_namespace(now, namespace.id);
        }
    }

    /// Quiesces a namespace that is active elsewhere: flushes the events that are buffered behind its started workflow
    /// tasks, and then announces it to peers as quiesced. The failover may have happened while the shard had no owner,
    /// or while a run was not in memory. Such a run is found by the timeout timer of its workflow task.
    pub(super) fn begin_quiescing(&mut self, now: Timestamp, namespace: &Namespace) {
        self.gates.begin_quiescing(namespace.id, namespace.failover_version);
        self.redirect_callers(namespace);
        self.sender.withdraw_quiesced(namespace.id);
        self.flush_buffers(now, namespace.id);
        self.announce_quiesced();
    }

    /// Updates and queries are served by the active cluster, so the callers that wait for one here are redirected to
    /// it.
    fn redirect_callers(&mut self, namespace: &Namespace) {
        let here = self.meta.topology.current().as_str();
        for request in self.workflows.take_callers_in(namespace.id) {
            let failure = Failure::NotActive {
                namespace: namespace.name.clone(),
                current: here.into(),
                active: namespace.active.as_str().into(),
            };
            self.storage.fail_request(request, failure);
        }
    }
}
