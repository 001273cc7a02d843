//! Tracks the clusters that leave a namespace, and reminds those that rejoin to request a resync.

use alloc::{collections::BTreeSet, string::ToString, vec::Vec};

use super::memberships::{Absence, Membership};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, TaskId},
    io::StreamKey,
    shard::{Shard, timers::Timer},
    time::Timestamp,
    version::Topology,
};

impl Shard {
    /// Records which other clusters are members of the namespace, and which have left it.
    pub(in crate::shard) fn update_memberships(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(namespace) = self.namespaces.get(&id).filter(|_| self.is_record_loaded && self.storage.is_owned())
        else {
            return;
        };
        let (here, is_global) = (self.topology.current_id(), namespace.is_global);
        let has_failed_over = !namespace.failover_history.is_empty();
        let members: Vec<ClusterId> = namespace.peers(&self.topology).collect();
        let is_new = |cluster: &ClusterId| self.sender.memberships.get((id, *cluster)).is_none();
        let mut joined: Vec<ClusterId> = members.iter().copied().filter(is_new).collect();
        // A restored store may have forgotten a former member.
        if self.restore.is_some() {
            joined.iter().for_each(|cluster| self.resync_after_rejoin(now, id, *cluster));
        }
        for (cluster, membership) in Vec::from_iter(self.sender.memberships.of_namespace(id)) {
            if !members.contains(&cluster) {
                self.record_departure(now, id, cluster);
            } else if membership != Membership::Member && self.sender.memberships.rejoined.insert((id, cluster)) {
                if membership.absence() != Some(Absence::ALWAYS) {
                    self.resync_after_rejoin(now, id, cluster);
                }
                joined.push(cluster);
            }
        }
        self.failover.add_recovery_sources(id, joined.into_iter());
        let known = |cluster: &ClusterId| self.sender.memberships.get((id, *cluster)).is_some();
        // A cluster that joins later may not know that this one is a member, so it is reminded until it has asked for a resync.
        let is_later =
            (has_failed_over || !self.is_member(here, id)) && self.sender.memberships.of_namespace(id).next().is_some();
        let initial = |cluster| match is_later && !self.topology.is_temporal(cluster) {
            true => Membership::Left(Absence::ALWAYS),
            false => Membership::Member,
        };
        let new = Vec::from_iter(
            members.iter().filter(|cluster| !known(cluster)).map(|cluster| (*cluster, initial(*cluster))),
        );
        let others = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != here);
        let possibly_left =
            others.filter(|id| self.sender.memberships.has_untracked_departures && is_global && !members.contains(id));
        let possibly_left = possibly_left.filter(|id| !known(id)).map(|id| (id, Membership::Left(self.absence_of(id))));
        let possibly_left: Vec<_> = possibly_left.collect();
        for (cluster, membership) in new.into_iter().chain(possibly_left) {
            self.sender.memberships.set((id, cluster), membership);
            self.sender
                .memberships
                .resync_requested
                .retain(|(namespace, key)| *namespace != id || key.cluster != cluster);
            match membership {
                Membership::Member => self.write_record_soon(now),
                Membership::Left(_) | Membership::Resyncing(_) => self.timers.set(Timer::Record, now),
            }
        }
    }

    /// Reminds clusters of the namespaces that they left and have rejoined, unless they have requested a resync since.
    /// A cluster that was disconnected throughout does not know that it had left.
    pub(in crate::shard) fn remind_rejoined_peers(&mut self) {
        if planted(Defect::ReturnIsNotTold) {
            return;
        }
        let open: Vec<StreamKey> =
            self.sender.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            let left = self.sender.memberships.unrequested_resyncs(key);
            let is_shared =
                |id: &_| self.is_member(key.cluster, *id) && self.is_member(self.topology.current_id(), *id);
            let rejoined: BTreeSet<NamespaceId> = left.filter(is_shared).collect();
            let Some(source) = self.sender.sources.get_mut(&key) else { continue };
            let newly_rejoined: Vec<_> =
                rejoined.difference(&source.announced_rejoins).map(NamespaceId::to_string).collect();
            source.announced_rejoins = rejoined;
            if !newly_rejoined.is_empty() {
                self.send_rejoined(key, newly_rejoined);
            }
        }
    }

    /// Records the clusters that were removed from the topology. They keep their copies of the namespaces.
    pub(in crate::shard) fn record_removed_clusters(&mut self, now: Timestamp, topology: &Topology) {
        let removed = self
            .sender
            .memberships
            .all()
            .map(|(key, _)| key)
            .filter(|(_, cluster)| topology.name_of(*cluster).is_none());
        for (id, cluster) in Vec::from_iter(removed) {
            self.record_departure(now, id, cluster);
        }
    }

    /// Records that a cluster is not a member of the namespace.
    fn record_departure(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        let (key, mut absence) = ((id, cluster), self.absence_of(cluster));
        match (
            self.sender.memberships.get(key).expect("only a member departs"),
            self.sender.memberships.rejoined.remove(&key),
        ) {
            (Membership::Member, _) => self.resync_writes_of_departed(now, id, cluster),
            (Membership::Left(_), false) => return,
            // The cluster left again before it had caught up. It still lacks what it lacked, and may have newer runs.
            (Membership::Left(before) | Membership::Resyncing(before), _) => absence.acked = before.acked,
        }
        self.sender.memberships.set(key, Membership::Left(absence));
        self.sender.memberships.resync_requested.retain(|(namespace, stream)| (*namespace, stream.cluster) != key);
        self.timers.set(Timer::Record, now);
    }

    /// The absence of a cluster that leaves a namespace at this point.
    fn absence_of(&self, cluster: ClusterId) -> Absence {
        let streams = self.sender.sources.values().filter(|source| source.key.cluster == cluster);
        let acked = streams.map(|source| source.acked).min().unwrap_or_default();
        // This holds even if the cluster is disconnected: the queue retains everything written so far for it.
        Absence { acked, left_at: self.storage.next_task_id().max(TaskId(1)) }
    }

    /// The shard record may be older than the last acknowledgement of an open stream, and no other may follow.
    pub(in crate::shard) fn recheck_acked_resyncs(&mut self, now: Timestamp) {
        let acked = self.sender.sources.values().filter(|source| source.is_open && source.accepts_out_of_order());
        for key in Vec::from_iter(acked.map(|source| source.key)) {
            self.check_resync_acked(now, key);
        }
    }

    /// Checks, after an acknowledgement, whether the peer's resync is complete.
    pub(super) fn check_resync_acked(&mut self, now: Timestamp, key: StreamKey) {
        let floor = self.sender.queue.floor();
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        if source.acked < floor || !self.sender.resyncs.is_complete(key, source.acked) {
            return;
        }
        let mut changed = core::mem::take(&mut source.needs_resync);
        let peer_streams =
            self.topology.overlapping_shards(self.id, key.cluster).map(|shard| StreamKey { shard, ..key });
        let streams = self.sender.sources.keys().copied().filter(|stream| stream.cluster == key.cluster);
        let streams: BTreeSet<StreamKey> = peer_streams.chain(streams).collect();
        let is_complete = |stream: &StreamKey| {
            let source = self.sender.sources.get(stream).filter(|source| source.is_open);
            source.is_some_and(|source| self.sender.resyncs.is_complete(*stream, source.acked))
        };
        if streams.iter().all(is_complete) {
            changed |= self.sender.memberships.on_resync_complete(key.cluster, &streams);
        }
        if changed {
            self.timers.set(Timer::Record, now);
        }
    }
}
