//! Tracks the clusters that leave a namespace, and reminds those that rejoin to request a resync.

use alloc::{collections::BTreeSet, string::ToString, vec::Vec};

use super::{
    Sender,
    memberships::{Absence, Membership},
};
use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    io::StreamKey,
    namespace::Namespace,
    shard::{
        metadata::Metadata,
        storage::Storage,
        timers::{Timer, Timers},
    },
    stream::Source,
    time::Timestamp,
    version::Topology,
};

/// What has become of another cluster in a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum MembershipChange {
    Joined,
    /// It has joined, and may have runs from an earlier membership.
    Rejoined,
    Left,
}

impl Sender {
    /// Takes the other initial members of a namespace for members, unless the shard record says that they have left.
    pub(in crate::shard) fn adopt(&mut self, namespace: &Namespace, topology: &Topology) {
        for cluster in namespace.initial_members.clusters() {
            let is_peer = cluster != topology.current_id() && !topology.retired().contains(&cluster);
            if is_peer && self.memberships.get((namespace.id, cluster)).is_none() {
                self.memberships.set((namespace.id, cluster), Membership::Member);
            }
        }
    }

    /// Records which other clusters are members of the namespace, and which have left it. Returns the changes.
    pub(in crate::shard) fn record_members(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        meta: &Metadata,
        storage: &Storage,
        timers: &mut Timers,
    ) -> Vec<(ClusterId, MembershipChange)> {
        let Some(namespace) = meta.namespaces.get(&id).filter(|_| meta.is_record_loaded && storage.is_owned()) else {
            return Vec::new();
        };
        let (here, is_global) = (meta.topology.current_id(), namespace.is_global);
        let has_failed_over = !namespace.failover_history.is_empty();
        let members: Vec<ClusterId> = namespace.peers(&meta.topology).collect();
        let is_new = |cluster: &ClusterId| self.memberships.get((id, *cluster)).is_none();
        // A restored store may have forgotten a former member.
        let first_join = if meta.restore.is_some() { MembershipChange::Rejoined } else { MembershipChange::Joined };
        let mut changes = Vec::from_iter(members.iter().copied().filter(is_new).map(|cluster| (cluster, first_join)));
        for (cluster, membership) in Vec::from_iter(self.memberships.of_namespace(id)) {
            if !members.contains(&cluster) {
                changes.extend(
                    self.record_departure(now, id, cluster, storage, timers)
                        .then_some((cluster, MembershipChange::Left)),
                );
            } else if membership != Membership::Member && self.memberships.rejoined.insert((id, cluster)) {
                let is_first = membership.absence() == Some(Absence::ALWAYS);
                changes.push((cluster, if is_first { MembershipChange::Joined } else { MembershipChange::Rejoined }));
            }
        }
        let known = |cluster: &ClusterId| self.memberships.get((id, *cluster)).is_some();
        // A cluster that joins later may not know that this one is a member, so it is reminded until it has asked for a resync.
        let is_later =
            (has_failed_over || !meta.is_member(here, id)) && self.memberships.of_namespace(id).next().is_some();
        let initial = |cluster| match is_later && !meta.topology.is_temporal(cluster) {
            true => Membership::Left(Absence::ALWAYS),
            false => Membership::Member,
        };
        let new = Vec::from_iter(
            members.iter().filter(|cluster| !known(cluster)).map(|cluster| (*cluster, initial(*cluster))),
        );
        let others = meta.topology.clusters().map(|(_, id)| id).filter(|id| *id != here);
        let possibly_left =
            others.filter(|id| self.memberships.has_untracked_departures && is_global && !members.contains(id));
        let possibly_left =
            possibly_left.filter(|id| !known(id)).map(|id| (id, Membership::Left(self.absence_of(id, storage))));
        let possibly_left: Vec<_> = possibly_left.collect();
        for (cluster, membership) in new.into_iter().chain(possibly_left) {
            self.memberships.set((id, cluster), membership);
            self.memberships.resync_requested.retain(|(namespace, key)| *namespace != id || key.cluster != cluster);
            match membership {
                Membership::Member => timers.write_record_soon(now, meta),
                Membership::Left(_) | Membership::Resyncing(_) => timers.set(Timer::Record, now),
            }
        }
        changes
    }

    /// Reminds clusters of the namespaces that they left and have rejoined, unless they have requested a resync since.
    /// A cluster that was disconnected throughout does not know that it had left.
    pub(in crate::shard) fn remind_rejoined_peers(&mut self, meta: &Metadata, storage: &mut Storage) {
        let open: Vec<StreamKey> = self.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            let left = self.memberships.unrequested_resyncs(key);
            let is_shared =
                |id: &_| meta.is_member(key.cluster, *id) && meta.is_member(meta.topology.current_id(), *id);
            let rejoined: BTreeSet<NamespaceId> = left.filter(is_shared).collect();
            let Some(source) = self.sources.get_mut(&key) else { continue };
            let newly_rejoined: Vec<_> =
                rejoined.difference(&source.announced_rejoins).map(NamespaceId::to_string).collect();
            source.announced_rejoins = rejoined;
            if !newly_rejoined.is_empty() {
                self.send_rejoined(key, newly_rejoined, storage);
            }
        }
    }

    /// Records the clusters that were removed from the topology. They keep their copies of the namespaces.
    /// Returns the memberships that have ended.
    pub(in crate::shard) fn record_removed_clusters(
        &mut self,
        now: Timestamp,
        topology: &Topology,
        storage: &Storage,
        timers: &mut Timers,
    ) -> Vec<(NamespaceId, ClusterId)> {
        let removed =
            self.memberships.all().map(|(key, _)| key).filter(|(_, cluster)| topology.name_of(*cluster).is_none());
        Vec::from_iter(removed)
            .into_iter()
            .filter(|(id, cluster)| self.record_departure(now, *id, *cluster, storage, timers))
            .collect()
    }

    /// The absence of a cluster that leaves a namespace at this point.
    fn absence_of(&self, cluster: ClusterId, storage: &Storage) -> Absence {
        let streams = self.sources.values().filter(|source| source.key.cluster == cluster);
        let acked = streams.map(Source::confirmed).min().unwrap_or_default();
        // This holds even if the cluster is disconnected: the queue retains everything written so far for it.
        Absence { acked, left_at: storage.next_task_id().max(TaskId(1)) }
    }

    /// The shard record may be older than the last acknowledgement of an open stream, and no other may follow.
    pub(in crate::shard) fn recheck_acked_resyncs(&mut self, now: Timestamp, meta: &Metadata, timers: &mut Timers) {
        let acked = self.sources.values().filter(|source| source.is_open && source.accepts_out_of_order());
        for key in Vec::from_iter(acked.map(|source| source.key)) {
            self.check_resync_acked(now, key, meta, timers);
        }
    }

    /// Checks, after an acknowledgement, whether the peer's resync is complete.
    pub(in crate::shard) fn check_resync_acked(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let floor = self.queue.floor();
        let Some(source) = self.sources.get_mut(&key) else { return };
        if source.has_unacknowledged_gap(floor) || !self.resyncs.is_complete(key, source.acked) {
            return;
        }
        let mut changed = core::mem::take(&mut source.needs_resync);
        let peer_streams =
            meta.topology.overlapping_shards(meta.shard, key.cluster).map(|shard| StreamKey { shard, ..key });
        let streams = self.sources.keys().copied().filter(|stream| stream.cluster == key.cluster);
        let streams: BTreeSet<StreamKey> = peer_streams.chain(streams).collect();
        let is_complete = |stream: &StreamKey| {
            let source = self.sources.get(stream).filter(|source| source.is_open);
            source.is_some_and(|source| self.resyncs.is_complete(*stream, source.acked))
        };
        if streams.iter().all(is_complete) {
            changed |= self.memberships.on_resync_complete(key.cluster, &streams);
        }
        if changed {
            timers.set(Timer::Record, now);
        }
    }

    /// Records that a cluster is not a member of the namespace. Returns whether it was one until now.
    fn record_departure(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        cluster: ClusterId,
        storage: &Storage,
        timers: &mut Timers,
    ) -> bool {
        let (key, mut absence) = ((id, cluster), self.absence_of(cluster, storage));
        let was_member = !self.memberships.needs_resync(cluster, id);
        match (self.memberships.get(key).expect("only a member departs"), self.memberships.rejoined.remove(&key)) {
            (Membership::Member, _) => {}
            (Membership::Left(_), false) => return false,
            // The cluster left again before it had caught up. It still lacks what it lacked, and may have newer runs.
            (Membership::Left(before) | Membership::Resyncing(before), _) => absence.acked = before.acked,
        }
        self.memberships.set(key, Membership::Left(absence));
        self.memberships.resync_requested.retain(|(namespace, stream)| (*namespace, stream.cluster) != key);
        timers.set(Timer::Record, now);
        was_member
    }
}
