//! Failover of a namespace between clusters.
//!
//! A forced failover does not depend on the old active cluster. But if that cluster is reachable, a short wait avoids a
//! conflict. The old active cluster learns of the failover, flushes the events that were buffered behind started
//! workflow tasks, and then announces on every stream that the namespace is quiesced: it has stopped writing for it.
//! Until then, and until any resync of the namespace from that cluster is complete, the new active cluster holds its
//! decisions. It holds them only briefly, and not at all if no stream is open.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::{gates::Gate, quiescence::InboundStreams};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId},
    io::{Failure, Output, Report, StreamKey},
    namespace::Namespace,
    queue::Selection,
    shard::{Shard, timers::Timer},
    stream::Target,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
    workflow::transaction::draft::{Quiescence, was_restored},
};

impl Shard {
    /// Handles a possible change of the namespace's active cluster or failover version.
    pub(in crate::shard) fn update_active_cluster(
        &mut self,
        now: Timestamp,
        previous: Option<&Namespace>,
        namespace: &Namespace,
    ) {
        let id = namespace.id;
        let me = self.meta.topology.current().clone();
        let was_active = previous.is_some_and(|previous| previous.is_active_in(&me));
        if previous.is_some_and(|previous| previous.failover_version < namespace.failover_version) {
            self.schedule_recheck(now, id);
            self.schedule_earlier_writes(now, namespace);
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
        let is_proving = self.failover.gates.ownership_proof.replace(self.storage.next_write()).is_some();
        self.begin_quiescing(now, namespace);
        if is_proving {
            self.timers.set(Timer::Record, now);
        } else {
            self.prove_ownership();
        }
    }

    /// Opens the gates that have timed out.
    pub(in crate::shard) fn open_expired_gates(&mut self, now: Timestamp) {
        for id in self.failover.gates.expired(now) {
            self.open_gate(now, id);
        }
    }

    /// Handles a peer's announcement, on one stream, that it has stopped writing for a namespace.
    pub(in crate::shard) fn on_peer_quiesced(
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
        if self.meta.namespaces.get(&id).is_some_and(|known| self.has_answered(stream.cluster, known))
            && self.failover.gates.unanswered.remove(&(id, stream.cluster))
        {
            self.find_lost_workflow_tasks();
            self.advance_queues(now);
        }
        self.resume_waits_for_writer(now, id);
        if !self.is_resync_pending(stream, id) && self.failover.gates.on_quiesced(stream, id, version) {
            self.open_gate(now, id);
        }
    }

    /// Handles the completion of a namespace's resync on one stream.
    pub(in crate::shard) fn on_resync_complete(&mut self, now: Timestamp, stream: StreamKey, id: NamespaceId) {
        let Some(version) = self.meta.namespaces.get(&id).map(|namespace| namespace.failover_version) else { return };
        if self.receiver.target(stream).is_some_and(|target| target.is_quiesced(id, version)) {
            self.on_peer_quiesced(now, stream, id, version);
        }
    }

    fn is_resync_pending(&self, stream: StreamKey, id: NamespaceId) -> bool {
        self.receiver.resyncs().pending_streams(id).any(|pending| pending == stream)
    }

    /// Stops waiting for a closed stream.
    pub(in crate::shard) fn on_inbound_stream_closed(&mut self, now: Timestamp, stream: StreamKey) {
        for id in self.failover.gates.on_stream_closed(stream) {
            self.open_gate(now, id);
        }
        // The stream of a frozen cluster may outlast the failover.
        let unanswered = self.failover.gates.take_unanswered(stream.cluster);
        if !unanswered.is_empty() {
            unanswered.into_iter().for_each(|id| self.check_unquiesced_peers(id));
            self.find_lost_workflow_tasks();
            self.advance_queues(now);
        }
    }

    /// Whether everything that a cluster wrote before the failover has arrived.
    fn has_answered(&self, cluster: ClusterId, namespace: &Namespace) -> bool {
        self.has_quiesced(cluster, namespace)
            && self.receiver.resyncs().pending_streams(namespace.id).all(|stream| stream.cluster != cluster)
    }

    /// A cluster that has not reacted to a failover is lost, unless it is connected. Then the results of its tasks may
    /// still arrive, and a retry would conflict with them.
    fn check_unquiesced_peers(&mut self, id: NamespaceId) {
        let Some(namespace) = self.meta.namespaces.get(&id).filter(|_| self.meta.is_active(id)) else { return };
        let peers =
            namespace.members().filter(|it| **it != namespace.active).filter_map(|it| self.meta.topology.id_of(it));
        for cluster in Vec::from_iter(peers.filter(|it| !self.has_answered(*it, namespace))) {
            if self.receiver.targets().any(|target| target.is_open && target.key.cluster == cluster) {
                self.failover.gates.unanswered.insert((id, cluster));
            } else if namespace.retries_lost_activities() {
                self.queues.scan_activities(id);
            }
        }
    }

    /// Announces to peers the namespaces that have quiesced: they are active elsewhere, and have no write in flight
    /// here.
    pub(in crate::shard) fn announce_quiesced(&mut self) {
        // Until it has read the timeouts of workflow tasks, a shard does not know which runs have buffered events.
        self.failover.gates.ownership_proof.take_if(|write| self.storage.has_committed_since(*write));
        if !self.is_ready() || !self.queues.knows_started_tasks() || self.failover.gates.ownership_proof.is_some() {
            return;
        }
        let quiesced: Vec<_> =
            self.failover.gates.quiescing().filter(|(id, _)| self.workflows.is_quiescent(*id)).collect();
        // Not `readable_end`: their tasks may be held behind a lower id of another namespace.
        let end = self.storage.next_task_id();
        for (id, version) in quiesced {
            self.failover.gates.finish_quiescing(id);
            self.sender.announce_quiesced(end, id, version);
        }
    }

    /// Returns the namespace's other clusters, except the active one, that have not yet announced it as quiesced, or
    /// whose last events have not arrived. Each cluster replicates only its own writes.
    #[must_use]
    pub fn unquiesced_peers(&self, id: NamespaceId) -> BTreeSet<ClusterName> {
        let Some(namespace) = self.meta.namespaces.get(&id) else { return BTreeSet::new() };
        let streams = InboundStreams::new(self.meta.shard, &self.meta.topology, &self.receiver);
        let is_quiesced = |peer: &ClusterName| {
            self.meta.topology.id_of(peer).is_some_and(|peer| streams.is_quiesced(peer, namespace))
        };
        let others =
            namespace.members().filter(|name| *name != self.meta.topology.current() && **name != namespace.active);
        others.filter(|peer| !is_quiesced(peer)).cloned().collect()
    }

    /// Whether a cluster has announced the namespace as quiesced, and its last events have arrived.
    pub(in crate::shard) fn has_quiesced(&self, cluster: ClusterId, namespace: &Namespace) -> bool {
        InboundStreams::new(self.meta.shard, &self.meta.topology, &self.receiver).is_quiesced(cluster, namespace)
    }

    /// Whether a member of the namespace other than `peer` may have written what has not arrived.
    pub(in crate::shard) fn has_unquiesced_third_peer(&self, id: NamespaceId, peer: ClusterId) -> bool {
        self.unquiesced_peers(id).iter().any(|name| self.meta.topology.id_of(name) != Some(peer))
    }

    /// Notes that a namespace has failed over, or that one of its clusters was restored.
    pub(in crate::shard) fn schedule_recheck(&mut self, now: Timestamp, id: NamespaceId) {
        self.failover.failed_over.insert(id);
        self.timers.set_if_unset(Timer::LostTargets, now + RECHECK_DELAY);
    }

    /// Makes runs look for their children and Nexus handlers, if a failover or a restore may have lost some.
    /// The failovers of a whole region share one pass.
    pub(in crate::shard) fn recheck_callers(&mut self, now: Timestamp) {
        let may_lack_writes = |id: &NamespaceId| {
            self.receiver.has_restored_peer()
                || !self.unquiesced_peers(*id).is_empty()
                || self.meta.namespaces.get(id).is_some_and(|it| was_restored(it, &self.meta.topology))
        };
        let lacking: Vec<_> = self.failover.failed_over.iter().copied().filter(may_lack_writes).collect();
        self.failover.failed_over.clear();
        // A promotion has covered the namespace's own runs, but not those that a restored peer has sent since.
        let includes_own = self.receiver.has_restored_peer();
        let callers =
            self.meta.namespaces.keys().copied().filter(|id| lacking.iter().any(|other| includes_own || other != id));
        for id in callers.filter(|id| self.meta.is_active(*id)).collect::<Vec<_>>() {
            self.queues.sweep(Selection::Calls(id));
        }
        self.advance_queues(now);
    }

    fn promote(&mut self, now: Timestamp, namespace: &Namespace, from: &ClusterName) {
        let peer = self.meta.topology.id_of(from);
        let streams = self.receiver.targets().filter(|target| target.is_open && Some(target.key.cluster) == peer);
        let has_quiesced = |target: &&Target| target.is_quiesced(namespace.id, namespace.failover_version);
        let awaited_streams =
            streams.filter(|target| !has_quiesced(target) || self.is_resync_pending(target.key, namespace.id));
        let awaited_streams: BTreeSet<StreamKey> = awaited_streams.map(|target| target.key).collect();
        let gate = Gate { version: namespace.failover_version, awaited_streams, deadline: now + GATE_TIMEOUT };
        let can_open = gate.awaited_streams.is_empty() || planted(Defect::NobodyIsWaitedFor);
        self.failover.gates.close(namespace.id, gate);
        if can_open {
            self.open_gate(now, namespace.id);
        }
    }

    fn open_gate(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(gate) = self.failover.gates.open(id) else { return };
        self.storage.report(Report::Promoted {
            namespace: id,
            version: gate.version,
            unheard: gate.awaited_streams.len(),
        });
        self.check_unquiesced_peers(id);
        if !planted(Defect::PromotionOffersNothing) {
            self.reprocess_tasks(now, [id]);
        }
        self.advance_namespace(now, id);
    }

    fn demote(&mut self, now: Timestamp, namespace: &Namespace) {
        let was_held = self.failover.gates.open(namespace.id).is_some();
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
    pub(in crate::shard) fn begin_quiescing(&mut self, now: Timestamp, namespace: &Namespace) {
        self.failover.gates.begin_quiescing(namespace.id, namespace.failover_version);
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

/// The maximum time for which a promoted namespace waits for the old active cluster. It covers a round trip between
/// distant regions plus a group commit, and is too short for users to notice.
const GATE_TIMEOUT: Duration = Duration::from_millis(250);
/// By this time after a failover, the clusters that are connected have quiesced.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
