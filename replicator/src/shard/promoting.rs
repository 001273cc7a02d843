//! Routes the steps of a failover: the promotion of the new active cluster, and the quiescing of the others.

use alloc::collections::BTreeSet;

use super::failover::InboundStreams;
use crate::{
    ids::NamespaceId,
    io::{Failure, Output, StreamKey},
    namespace::Namespace,
    placement::{IdSet, VersionMap},
    queue::Selection,
    shard::{Shard, timers::Timer},
    time::Timestamp,
    version::ClusterName,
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
        let share = namespace.share_of(&me);
        let moved =
            previous.map(|it| namespace.placement.versions().ahead_of(&it.placement.versions())).unwrap_or_default();
        let executed_before = previous.map_or(IdSet::NONE, |previous| previous.executed_ids(&me));
        self.queues.set_share(id, &executed_before, namespace.executed_ids(&me));
        if !moved.is_empty() {
            self.lost_targets.schedule(now, id, &mut self.timers);
            self.earlier_writes.schedule(now, namespace, &mut self.timers);
        }
        if previous.is_none_or(|previous| !previous.is_on(&me)) {
            self.recoveries.recover_if_unknown(now, id, &mut self.receiver, &self.meta, &mut self.timers);
        } else if previous.is_some_and(|previous| previous.resumed_in.is_some()) && namespace.resumed_in.is_none() {
            self.recoveries.recover_namespace(now, id, &mut self.receiver, &self.meta, &mut self.timers);
        }
        let Some(previous) = previous else {
            if !share.is_all() && self.is_ready() {
                self.begin_quiescing(now, namespace, &share.complement());
            }
            self.reprocess_tasks(now, [id]);
            return self.on_namespace_known(now, id);
        };
        let before = previous.share_of(&me);
        // Their new active cluster waits for this one, even if it was a standby for them already.
        let (gained, elsewhere) = (share.without(&before), moved.union(&before).without(&share));
        if !gained.is_empty() {
            self.promote(now, previous, namespace, &gained);
        }
        if !elsewhere.is_empty() {
            self.demote(now, namespace, &elsewhere);
        }
        // Runs whose last event had a higher version than their ID were not writable. They may be now.
        if !moved.intersection(&share).intersection(&before).is_empty() {
            self.reprocess_tasks(now, [id]);
        }
    }

    /// Quiesces a namespace. If another host may have taken the shard, a write must first prove that none has. Failovers
    /// that follow while it is in flight share the next write of the shard record.
    fn quiesce_after_failover(&mut self, now: Timestamp, namespace: &Namespace, ids: &IdSet) {
        if !self.is_multi_host {
            return self.begin_quiescing(now, namespace, ids);
        }
        let is_proving = self.gates.require_proof(self.storage.next_write());
        self.begin_quiescing(now, namespace, ids);
        if is_proving {
            self.timers.set(Timer::Record, now);
        } else {
            self.prove_ownership(now);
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
        versions: &VersionMap,
    ) {
        // The peer knows of a newer failover. The cluster that initiated it may be unable to replicate it.
        if self.meta.namespaces.get(&id).is_some_and(|known| !known.placement.versions().covers(versions)) {
            self.storage.emit(Output::RefreshNamespace { namespace: id, from: stream.cluster });
        }
        if self.meta.namespaces.get(&id).is_some_and(|known| self.inbound().has_answered(stream.cluster, known))
            && self.gates.on_answered(id, stream.cluster)
        {
            self.find_lost_workflow_tasks();
            self.advance_queues(now);
        }
        self.reapplications.on_peer_quiesced(now, id, &mut self.timers);
        if !self.inbound().is_resync_pending(stream, id) && self.gates.on_quiesced(stream, id, versions) {
            self.open_gate(now, id);
        }
    }

    /// Handles the completion of a namespace's resync on one stream.
    pub(super) fn on_resync_complete(&mut self, now: Timestamp, stream: StreamKey, id: NamespaceId) {
        let Some(namespace) = self.meta.namespaces.get(&id) else { return };
        if let Some(announced) = self.receiver.target(stream).and_then(|target| target.quiesced(id)) {
            // A newer version has caused a refresh when it was announced.
            let versions = announced.zip(&namespace.placement, |theirs, ours| ours.version.min(*theirs));
            self.on_peer_quiesced(now, stream, id, &versions);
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
        let Some(namespace) = self.meta.namespaces.get(&id).filter(|_| self.meta.has_share(id)) else { return };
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
        // A restored store has yet to get back what it wrote. A third cluster must not conclude that it has all of those writes.
        let awaits_recovery =
            |id| !self.recoveries.is_empty() && self.meta.namespaces.get(&id).is_some_and(|it| 2 < it.clusters.len());
        let is_due = |id, ids: &IdSet| self.workflows.is_quiescent(id, ids) && !awaits_recovery(id);
        for (id, versions) in self.gates.take_quiesced(is_due) {
            self.sender.announce_quiesced(end, id, &versions);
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

    fn promote(&mut self, now: Timestamp, previous: &Namespace, namespace: &Namespace, ids: &IdSet) {
        let (sources, versions) = (previous.placement.clusters_of(ids), namespace.placement.versions().only(ids));
        let awaited = self.inbound().unanswered_streams(&sources, namespace.id, &versions);
        if !self.gates.close(now, namespace, ids, awaited) {
            self.open_gate(now, namespace.id);
        }
    }

    fn open_gate(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(report) = self.gates.open(id) else { return };
        self.storage.report(report);
        self.resume_work(now, id);
    }

    /// Takes up all work of a namespace that has waited, after a promotion or the end of a soft deletion.
    pub(super) fn resume_work(&mut self, now: Timestamp, id: NamespaceId) {
        self.check_unquiesced_peers(id);
        self.reprocess_tasks(now, [id]);
        self.advance_namespace(now, id);
    }

    fn demote(&mut self, now: Timestamp, namespace: &Namespace, ids: &IdSet) {
        let was_held = self.gates.release(namespace.id, ids);
        // A shard that is not ready does this when it becomes ready.
        if self.is_ready() {
            self.quiesce_after_failover(now, namespace, ids);
        }
        if was_held {
            self.advance_namespace(now, namespace.id);
        }
    }

    /// Quiesces workflows that are active elsewhere: flushes the events that are buffered behind their started workflow
    /// tasks, and then announces them to peers as quiesced. The failover may have happened while the shard had no owner,
    /// or while a run was not in memory. Such a run is found by the timeout timer of its workflow task.
    pub(super) fn begin_quiescing(&mut self, now: Timestamp, namespace: &Namespace, ids: &IdSet) {
        self.gates.begin_quiescing(namespace.id, ids, self.meta.standby_versions(namespace));
        for active in namespace.placement.clusters_of(ids) {
            self.redirect_callers(namespace, &active);
        }
        self.sender.withdraw_quiesced(namespace.id);
        self.flush_buffers(now, namespace.id, ids);
        self.announce_quiesced();
    }

    /// Updates and queries are served by the active cluster, so the callers that wait for one here are redirected to
    /// it.
    fn redirect_callers(&mut self, namespace: &Namespace, active: &ClusterName) {
        let here = self.meta.topology.current().as_str();
        for request in self.workflows.take_callers_in(namespace.id, &namespace.placement.share_of(active)) {
            let failure = Failure::NotActive {
                namespace: namespace.name.clone(),
                current: here.into(),
                active: active.as_str().into(),
            };
            self.storage.fail_request(request, failure);
        }
    }
}
