//! Resyncs from peers: how this cluster gets the data that the streams no longer carry, when it joins late or was
//! disconnected for too long. `sender/resyncing.rs` is the other side.

use alloc::{collections::BTreeSet, vec::Vec};

use proto::meridian::replication::v1::NamespaceIds;

use super::{Receiver, missed::Missed};
use crate::{
    ids::{ClusterId, NamespaceId, StoreIncarnation, TaskId},
    io::{Report, StreamKey, StreamRole},
    namespace::Namespace,
    shard::{
        metadata::Metadata,
        storage::Storage,
        timers::{Timer, Timers},
    },
    stream::{
        resync::{ResyncProgress, parse_id},
        target::Target,
    },
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

impl Receiver {
    /// Handles a namespace that has become known. If this store `is_initial_member`, it lacks only the tasks that it has missed.
    pub(in crate::shard) fn adopt(&mut self, id: NamespaceId, is_initial_member: bool) {
        let has_missed_tasks = self.missed.take(id);
        if is_initial_member && !has_missed_tasks {
            self.resyncs.complete_without_sources(id);
        }
    }

    /// Remembers which of the namespaces in a gap are not known here. Without a list, any namespace may be in the gap.
    pub(in crate::shard) fn record_unknown_in_gap(&mut self, listed: Option<&NamespaceIds>, meta: &Metadata) {
        let Some(listed) = listed else { return self.missed = Missed::All };
        let unknown = listed.ids.iter().filter_map(parse_id).filter(|id| !meta.namespaces.contains_key(id));
        unknown.for_each(|id| self.missed.insert(id));
    }

    /// Starts the first resync of those of these namespaces that need one, and has unsent requests sent.
    pub(in crate::shard) fn start_resyncs(
        &mut self,
        now: Timestamp,
        ids: &[NamespaceId],
        is_recovering: &dyn Fn(NamespaceId) -> bool,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        for namespace in ids.iter().filter_map(|id| meta.namespaces.get(id)) {
            if namespace.is_replicated() && namespace.is_on(meta.topology.current()) {
                if self.resyncs.is_started(namespace.id) || is_recovering(namespace.id) {
                    continue;
                }
                let mut peers = namespace.members().filter(|name| *name != meta.topology.current());
                if peers.all(|name| meta.topology.find_temporal([name]).is_some()) {
                    self.resyncs.complete_without_sources(namespace.id);
                    timers.set(Timer::Record, now);
                }
                for stream in self.resync_sources(namespace, meta) {
                    self.resyncs.start(stream, namespace.id);
                }
            } else if (!is_recovering(namespace.id) || meta.has_left(namespace.id)) && self.resyncs.forget(namespace.id)
            {
                timers.set(Timer::Record, now);
            }
        }
        let has_request =
            |target: &Target| target.is_open && ids.iter().any(|id| self.resyncs.has_unsent_request(target.key, *id));
        if self.targets.values().any(has_request) {
            timers.set_if_unset(Timer::Ack, now);
        }
    }

    /// Returns the streams that must resync a namespace: those from every other cluster that has it. The active cluster
    /// alone is not enough: it may lack earlier writes of another cluster, which are never sent again. Empty while no
    /// such stream is open. Temporal cannot resync; its runs are copied on request.
    fn resync_sources(&self, namespace: &Namespace, meta: &Metadata) -> BTreeSet<StreamKey> {
        let senders: BTreeSet<_> =
            namespace.peers(&meta.topology).filter(|peer| !meta.topology.is_temporal(*peer)).collect();
        let open = self.targets.values().filter(|target| target.is_open && senders.contains(&target.key.cluster));
        let mut streams: BTreeSet<StreamKey> = open.map(|target| target.key).collect();
        if streams.is_empty() {
            return streams;
        }
        // Clusters that are not connected yet must send a resync, too.
        for sender in &senders {
            let key = |shard| StreamKey { cluster: *sender, shard, role: StreamRole::Target };
            streams.extend(meta.topology.overlapping_shards(meta.shard, *sender).map(key));
        }
        streams
    }

    /// Handles a peer's reminder that this cluster left a namespace and has rejoined it. Unless this is already known,
    /// requests a resync from the peer, because the writes in between were not sent here.
    pub(in crate::shard) fn on_rejoined(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        id: NamespaceId,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let me = meta.topology.current();
        // This shard has noted that the cluster left, and requests the resync when it learns that it has rejoined. While it
        // starts, its record may still say otherwise.
        let knows_it_left = meta.is_record_loaded
            && !self.resyncs.is_started(id)
            && meta.namespaces.get(&id).is_some_and(|namespace| !namespace.is_on(me));
        if knows_it_left || self.resyncs.pending_streams(id).any(|stream| stream == key) {
            return;
        }
        if !meta.namespaces.contains_key(&id) {
            self.missed.insert(id);
        }
        self.resyncs.start_for_gap(key, id);
        timers.set(Timer::Record, now);
        timers.set_if_unset(Timer::Ack, now);
    }

    /// Requests a resync from a cluster that has rejoined a namespace. It may have writes that no stream delivers: its own,
    /// or those of a store that was lost meanwhile. That takes a failover or a restore.
    pub(in crate::shard) fn resync_after_rejoin(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        cluster: ClusterId,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let has_failed_over = meta.namespaces.get(&id).is_some_and(|known| !known.failover_history.is_empty());
        if has_failed_over && meta.is_member(meta.topology.current_id(), id) {
            self.request_resync_from(now, id, cluster, meta, timers);
            timers.set(Timer::Record, now);
        }
    }

    /// Requests a resync of a namespace from a cluster.
    pub(in crate::shard) fn request_resync_from(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        cluster: ClusterId,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        for shard in
            meta.topology.overlapping_shards(meta.shard, cluster).filter(|_| !meta.topology.is_temporal(cluster))
        {
            self.resyncs.start_for_gap(StreamKey { cluster, shard, role: StreamRole::Target }, id);
            timers.set_if_unset(Timer::Ack, now);
        }
    }

    /// Requests a resync from the remaining members if a cluster has left a namespace before it had quiesced here. They
    /// may have more of its writes, which no cluster sends again.
    pub(in crate::shard) fn resync_writes_of_departed(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        cluster: ClusterId,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let Some(namespace) = meta.namespaces.get(&id) else { return };
        let (me, name) = (meta.topology.current(), meta.topology.name_of(cluster));
        let has_left = name.is_none_or(|name| !namespace.is_on(name));
        let may_have_written = !namespace.failover_history.is_empty();
        if !has_left || !may_have_written || !namespace.is_on(me) || namespace.is_removed() {
            return;
        }
        for peer in Vec::from_iter(namespace.peers(&meta.topology)) {
            self.request_resync_from(now, id, peer, meta, timers);
        }
    }

    /// Whether a connected cluster is resyncing the namespace to this shard.
    pub(in crate::shard) fn is_receiving_resync(&self, namespace: NamespaceId) -> bool {
        let is_open = |stream| self.targets.get(&stream).is_some_and(|target| target.is_open);
        self.resyncs.pending_streams(namespace).any(is_open)
    }

    /// Stops waiting for clusters that have left a namespace, were removed, or have turned out to be Temporal.
    pub(in crate::shard) fn cancel_resyncs_from_departed(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let known = meta.namespaces.get(&id);
        let is_member =
            |cluster| meta.topology.name_of(cluster).is_some_and(|name| known.is_none_or(|known| known.is_on(name)));
        if self.resyncs.retain_in(id, |cluster| is_member(cluster) && !meta.topology.is_temporal(cluster)) {
            timers.set(Timer::Record, now);
        }
    }

    /// Whether a peer may have been restored since it wrote a task.
    pub(in crate::shard) fn is_restored_since(&self, from: ClusterId, task: TaskId) -> bool {
        // Only frames with tasks carry the store incarnation. But a restored store's task ids are far above all earlier
        // ones.
        let restore_distance = TaskIds::restore_distance();
        self.targets().filter(|target| target.key.cluster == from).any(|target| {
            target.store_incarnation.is_some_and(StoreIncarnation::is_restored)
                || task.0 < target.low_watermark().0.saturating_sub(restore_distance)
        })
    }

    /// Handles a gap: the peer has deleted tasks that it had not sent here, so a resync is requested from it. Its
    /// watermark takes effect once that request is persisted. Returns the namespaces concerned.
    pub(in crate::shard) fn record_gap(
        &mut self,
        now: Timestamp,
        (key, high): (StreamKey, TaskId),
        was_member: impl Fn(NamespaceId) -> bool,
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) -> Vec<NamespaceId> {
        let Some(peer) = meta.topology.name_of(key.cluster) else { return Vec::new() };
        let me = meta.topology.current();
        let shared = meta
            .namespaces
            .values()
            .filter(|namespace| namespace.is_replicated() && namespace.is_on(me) && namespace.is_on(peer));
        let is_new = !self.acknowledged.contains_stream(key);
        // The peer may have left a namespace since it wrote to it.
        let was_shared =
            |namespace: &&Namespace| namespace.is_on(me) && (namespace.is_on(peer) || was_member(namespace.id));
        if meta.namespaces.values().filter(was_shared).any(|namespace| !namespace.failover_history.is_empty()) {
            self.losses.of_mut(key.cluster).backlog_dropped = Some(now);
        }
        let shared = Vec::from_iter(shared.map(|namespace| namespace.id));
        for &namespace in &shared {
            self.resyncs.start_for_gap(key, namespace);
        }
        self.gaps.push((key, high));
        self.targets.entry(key).and_modify(Target::on_gap);
        timers.set(Timer::Record, now);
        storage.report(Report::Gap { from: key.cluster, is_new });
        shared
    }

    /// Records that a peer was restored from a backup.
    pub(in crate::shard) fn record_restore(&mut self, now: Timestamp, peer: ClusterId) {
        self.losses.of_mut(peer).restored = Some(now);
    }

    /// Records a page that is durable here. Returns whether it completes the resync on its stream.
    pub(in crate::shard) fn on_page(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        page: ResyncProgress,
        meta: &Metadata,
        timers: &mut Timers,
    ) -> bool {
        let is_complete = page.is_complete;
        if !self.resyncs.on_progress(key, page) {
            return false;
        }
        timers.write_record_soon(now, meta);
        if is_complete {
            // An acknowledgement shows the peer that no request remains. A page without tasks does not trigger one.
            self.targets.entry(key).and_modify(Target::force_ack);
            timers.set_if_unset(Timer::Ack, now);
        }
        is_complete
    }
}
