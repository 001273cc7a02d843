//! Resyncs from peers: how this cluster gets the data that the streams no longer carry, when it joins late or was
//! disconnected for too long. `sender/resyncing.rs` is the other side.

use alloc::{collections::BTreeSet, vec::Vec};

use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    io::{Report, StreamKey, StreamRole},
    namespace::Namespace,
    shard::{Shard, timers::Timer},
    stream::{resync::ResyncProgress, target::Target},
    time::Timestamp,
    workflow::transaction::draft::TaskIds,
};

impl Shard {
    /// Requests a resync of each namespace that this shard has never had in full, according to its record.
    pub(in crate::shard) fn request_resyncs(&mut self, now: Timestamp) {
        let pending = self.receiver.resyncs.pending().map(|(id, _)| id);
        let ids: BTreeSet<NamespaceId> = self.namespaces.keys().copied().chain(pending).collect();
        self.request_resyncs_of(now, &Vec::from_iter(ids));
    }

    /// The same for some namespaces.
    pub(in crate::shard) fn request_resyncs_of(&mut self, now: Timestamp, ids: &[NamespaceId]) {
        if !self.is_record_loaded {
            return;
        }
        ids.iter().for_each(|id| self.cancel_resyncs_from_departed(now, *id));
        self.request_recovery_resyncs(now);
        for namespace in ids.iter().filter_map(|id| self.namespaces.get(id)) {
            if namespace.is_replicated() && namespace.is_on(self.topology.current()) {
                if self.receiver.resyncs.is_started(namespace.id) || self.failover.is_recovering(namespace.id) {
                    continue;
                }
                let mut peers = namespace.members().filter(|name| *name != self.topology.current());
                if peers.all(|name| self.topology.find_temporal([name]).is_some()) {
                    self.receiver.resyncs.complete_without_sources(namespace.id);
                    self.timers.set(Timer::Record, now);
                }
                for stream in self.resync_sources(namespace) {
                    self.receiver.resyncs.start(stream, namespace.id);
                }
            } else if self.receiver.resyncs.forget(namespace.id) {
                self.timers.set(Timer::Record, now);
            }
        }
        let has_request = |target: &Target| {
            target.is_open && ids.iter().any(|id| self.receiver.resyncs.has_unsent_request(target.key, *id))
        };
        if self.receiver.targets.values().any(has_request) {
            self.timers.set_if_unset(Timer::Ack, now);
        }
    }

    /// Returns the streams that must resync a namespace: those from every other cluster that has it. The active cluster
    /// alone is not enough: it may lack earlier writes of another cluster, which are never sent again. Empty while no
    /// such stream is open. Temporal cannot resync; its runs are copied on request.
    fn resync_sources(&self, namespace: &Namespace) -> BTreeSet<StreamKey> {
        let senders: BTreeSet<_> =
            namespace.peers(&self.topology).filter(|peer| !self.topology.is_temporal(*peer)).collect();
        let open =
            self.receiver.targets.values().filter(|target| target.is_open && senders.contains(&target.key.cluster));
        let mut streams: BTreeSet<StreamKey> = open.map(|target| target.key).collect();
        if streams.is_empty() {
            return streams;
        }
        // Clusters that are not connected yet must send a resync, too.
        for sender in &senders {
            let key = |shard| StreamKey { cluster: *sender, shard, role: StreamRole::Target };
            streams.extend(self.topology.overlapping_shards(self.id, *sender).map(key));
        }
        streams
    }

    /// Handles a gap: the peer has deleted tasks that it had not sent here, so a resync is requested from it. Its
    /// watermark takes effect once that request is persisted.
    pub(super) fn on_gap(&mut self, now: Timestamp, key: StreamKey, high: TaskId) {
        let Some(peer) = self.topology.name_of(key.cluster) else { return };
        let me = self.topology.current();
        let shared = self
            .namespaces
            .values()
            .filter(|namespace| namespace.is_replicated() && namespace.is_on(me) && namespace.is_on(peer));
        let is_new = !self.receiver.acknowledged.contains_stream(key);
        // The peer may have left a namespace since it wrote to it.
        let was_shared = |namespace: &&Namespace| {
            namespace.is_on(me)
                && (namespace.is_on(peer) || self.sender.known_members(namespace.id).any(|of| of == key.cluster))
        };
        if self.namespaces.values().filter(was_shared).any(|namespace| !namespace.failover_history.is_empty()) {
            self.receiver.losses.of_mut(key.cluster).backlog_dropped = Some(now);
        }
        for namespace in shared.map(|namespace| namespace.id).collect::<Vec<_>>() {
            self.receiver.resyncs.start_for_gap(key, namespace);
            // A restored peer announces a gap when it has recovered. More runs may be waiting for it by then.
            if TaskIds::restore_distance() <= high.0 {
                self.schedule_recheck(now, namespace);
            }
        }
        self.receiver.gaps.push((key, high));
        self.timers.set(Timer::Record, now);
        self.report(Report::Gap { from: key.cluster, is_new });
        self.request_resyncs(now);
    }

    /// Notices by its task ids that a peer was restored. Its stream may open before its request for a resync arrives.
    pub(super) fn detect_restore(&mut self, now: Timestamp, peer: ClusterId, high: TaskId) {
        if TaskIds::restore_distance() <= high.0 && self.receiver.losses.restored(peer).is_none() {
            self.on_peer_restored(now, peer);
        }
    }

    /// Records that a peer was restored from a backup, and looks for the children and handlers that it may have lost.
    pub(in crate::shard) fn on_peer_restored(&mut self, now: Timestamp, peer: ClusterId) {
        self.receiver.losses.of_mut(peer).restored = Some(now);
        self.failover.on_peer_restored(peer);
        self.timers.set(Timer::Record, now);
        let shared = self.namespaces.keys().filter(|namespace| self.is_member(peer, **namespace));
        for namespace in shared.copied().collect::<Vec<_>>() {
            self.schedule_recheck(now, namespace);
        }
    }

    /// Handles a peer's reminder that this cluster left a namespace and has rejoined it. Unless this is already known,
    /// requests a resync from the peer, because the writes in between were not sent here.
    pub(in crate::shard) fn on_rejoined(&mut self, now: Timestamp, key: StreamKey, id: NamespaceId) {
        let me = self.topology.current();
        // This cluster knows that it left, and requests the resync when it learns that it has rejoined.
        let knows_it_left = self.namespaces.get(&id).is_some_and(|namespace| !namespace.is_on(me));
        if knows_it_left || self.receiver.resyncs.pending_streams(id).any(|stream| stream == key) {
            return;
        }
        self.receiver.resyncs.start_for_gap(key, id);
        self.timers.set(Timer::Record, now);
        self.timers.set_if_unset(Timer::Ack, now);
    }

    /// Requests a resync from a cluster that has rejoined a namespace. It may have writes that no stream delivers: its own,
    /// or those of a store that was lost meanwhile. That takes a failover or a restore.
    pub(in crate::shard) fn resync_after_rejoin(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        let has_failed_over = self.namespaces.get(&id).is_some_and(|known| !known.failover_history.is_empty());
        if has_failed_over && self.is_member(self.topology.current_id(), id) {
            self.request_resync_from(now, id, cluster);
            self.timers.set(Timer::Record, now);
        }
    }

    /// Requests a resync of a namespace from a cluster.
    pub(in crate::shard) fn request_resync_from(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        for shard in self.topology.overlapping_shards(self.id, cluster).filter(|_| !self.topology.is_temporal(cluster))
        {
            self.receiver.resyncs.start_for_gap(StreamKey { cluster, shard, role: StreamRole::Target }, id);
            self.timers.set_if_unset(Timer::Ack, now);
        }
    }

    /// Requests a resync from the remaining members if a cluster has left a namespace before it had quiesced here. They
    /// may have more of its writes, which no cluster sends again.
    pub(in crate::shard) fn resync_writes_of_departed(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        let Some(namespace) = self.namespaces.get(&id) else { return };
        let (me, name) = (self.topology.current(), self.topology.name_of(cluster));
        let has_left = name.is_none_or(|name| !namespace.is_on(name));
        let may_have_written = !namespace.failover_history.is_empty();
        if !has_left
            || !may_have_written
            || !namespace.is_on(me)
            || namespace.is_removed()
            || self.has_quiesced(cluster, namespace)
        {
            return;
        }
        for peer in Vec::from_iter(namespace.peers(&self.topology)) {
            self.request_resync_from(now, id, peer);
        }
    }

    /// Handles resync pages that are durable here.
    pub(super) fn on_pages_received(&mut self, now: Timestamp, key: StreamKey, pages: Vec<ResyncProgress>) {
        for progress in pages {
            let namespace = progress.namespace;
            let (is_complete, intact_since, vector) =
                (progress.is_complete, progress.intact_since, progress.vector.clone());
            if self.receiver.resyncs.on_progress(key, progress) {
                self.write_record_soon(now);
                if is_complete {
                    self.note_intact_peer(key, namespace, intact_since);
                    self.failover.note_peer_vector(key, namespace, vector);
                    self.on_resync_complete(now, key, namespace);
                    if self.receiver.losses.restored(key.cluster).is_some() {
                        self.schedule_recheck(now, namespace);
                    }
                    // An acknowledgement shows the peer that no request remains. A page without tasks does not trigger
                    // one.
                    self.receiver.targets.entry(key).and_modify(Target::force_ack);
                    self.timers.set_if_unset(Timer::Ack, now);
                }
            }
            if !self.receiver.resyncs.is_resyncing(namespace) && self.failover.on_resync_complete(namespace) {
                self.timers.set(Timer::Reapply, now);
            }
        }
        self.finish_recoveries(now);
    }

    /// Whether this shard has had a complete copy of the namespace.
    #[must_use]
    pub fn is_synced(&self, namespace: NamespaceId) -> bool {
        self.receiver.resyncs.is_complete(namespace) && !self.failover.is_recovering(namespace)
    }

    /// Whether a connected cluster is resyncing the namespace to this shard.
    pub(in crate::shard) fn is_receiving_resync(&self, namespace: NamespaceId) -> bool {
        let is_open = |stream| self.receiver.targets.get(&stream).is_some_and(|target| target.is_open);
        self.receiver.resyncs.pending_streams(namespace).any(is_open)
    }

    /// The resyncs that this shard is waiting for, by namespace and stream.
    pub fn pending_resyncs(&self) -> impl Iterator<Item = (NamespaceId, StreamKey)> + '_ {
        self.receiver.resyncs.pending()
    }

    /// Stops waiting for clusters that have left a namespace, were removed, or have turned out to be Temporal.
    fn cancel_resyncs_from_departed(&mut self, now: Timestamp, id: NamespaceId) {
        let known = self.namespaces.get(&id);
        let is_member =
            |cluster| self.topology.name_of(cluster).is_some_and(|name| known.is_none_or(|known| known.is_on(name)));
        if self.receiver.resyncs.retain_in(id, |cluster| is_member(cluster) && !self.topology.is_temporal(cluster)) {
            self.timers.set(Timer::Record, now);
        }
    }
}
