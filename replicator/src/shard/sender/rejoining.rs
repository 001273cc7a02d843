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
    pub(in crate::shard) fn note_members(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(namespace) = self.namespaces.get(&id).filter(|_| self.is_record_read && self.storage.is_owned())
        else {
            return;
        };
        let (here, is_global) = (self.topology.current_id(), namespace.is_global);
        let members: Vec<ClusterId> = namespace.peers(&self.topology).collect();
        for (cluster, membership) in Vec::from_iter(self.sender.memberships.of_namespace(id)) {
            if !members.contains(&cluster) {
                self.note_left(now, id, cluster);
            } else if membership != Membership::Stays {
                self.sender.memberships.back.insert((id, cluster));
            }
        }
        let stays = |cluster: &ClusterId| self.sender.memberships.all.get(&(id, *cluster)) == Some(&Membership::Stays);
        self.failover.recover_from(id, members.iter().copied().filter(|cluster| !stays(cluster)));
        let known = |cluster: &ClusterId| self.sender.memberships.all.contains_key(&(id, *cluster));
        // A cluster that joins while this one is not a member does not request a resync from it, and must be reminded
        // later.
        let is_out = !self.is_member(here, id) && self.sender.memberships.of_namespace(id).next().is_some();
        let joined = if is_out { Membership::Left(Absence::ALWAYS) } else { Membership::Stays };
        let new = members.iter().filter(|cluster| !known(cluster)).map(|cluster| (*cluster, joined));
        let new: Vec<_> = new.collect();
        let others = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != here);
        let unsure = others.filter(|id| self.sender.memberships.is_unsure && is_global && !members.contains(id));
        let unsure = unsure.filter(|id| !known(id)).map(|id| (id, Membership::Left(self.absence_of(id))));
        let unsure: Vec<_> = unsure.collect();
        for (cluster, membership) in new.into_iter().chain(unsure) {
            self.sender.memberships.all.insert((id, cluster), membership);
            self.sender.memberships.asked.retain(|(namespace, key)| *namespace != id || key.cluster != cluster);
            self.timers.set(Timer::Record, now);
        }
    }

    /// Reminds clusters of the namespaces that they left and have rejoined, unless they have requested a resync since.
    /// A cluster that was disconnected throughout does not know that it had left.
    pub(in crate::shard) fn remind_of_rejoined(&mut self) {
        if planted(Defect::ReturnIsNotTold) {
            return;
        }
        let open: Vec<StreamKey> =
            self.sender.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            let left = self.sender.memberships.unasked(key);
            let is_shared =
                |id: &_| self.is_member(key.cluster, *id) && self.is_member(self.topology.current_id(), *id);
            let rejoined: BTreeSet<NamespaceId> = left.filter(is_shared).collect();
            let Some(source) = self.sender.sources.get_mut(&key) else { continue };
            let news: Vec<_> = rejoined.difference(&source.reminded).map(NamespaceId::to_string).collect();
            source.reminded = rejoined;
            if !news.is_empty() {
                self.send_rejoined(key, news);
            }
        }
    }

    /// Records the clusters that were removed from the topology. They keep their copies of the namespaces.
    pub(in crate::shard) fn note_gone(&mut self, now: Timestamp, topology: &Topology) {
        let gone =
            self.sender.memberships.all.keys().copied().filter(|(_, cluster)| topology.name_of(*cluster).is_none());
        for (id, cluster) in Vec::from_iter(gone) {
            self.note_left(now, id, cluster);
        }
    }

    /// Records that a cluster is not a member of the namespace.
    fn note_left(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        let (key, mut absence) = ((id, cluster), self.absence_of(cluster));
        match (self.sender.memberships.all[&key], self.sender.memberships.back.remove(&key)) {
            (Membership::Stays, _) => {}
            (Membership::Left(_), false) => return,
            // The cluster left again before it had caught up. It still lacks what it lacked, and may have newer runs.
            (Membership::Left(before) | Membership::Asks(before), _) => absence.acked = before.acked,
        }
        self.sender.memberships.all.insert(key, Membership::Left(absence));
        self.sender.memberships.asked.retain(|(namespace, stream)| (*namespace, stream.cluster) != key);
        self.timers.set(Timer::Record, now);
    }

    /// The absence of a cluster that leaves a namespace at this point.
    fn absence_of(&self, cluster: ClusterId) -> Absence {
        let streams = self.sender.sources.values().filter(|source| source.key.cluster == cluster);
        let acked = streams.map(|source| source.acked).min().unwrap_or_default();
        // This holds even if the cluster is disconnected: the queue retains everything written so far for it.
        Absence { acked, left: self.storage.drawn_end().max(TaskId(1)) }
    }

    /// Checks, after an acknowledgement, whether the peer's resync is complete.
    pub(super) fn note_resent(&mut self, now: Timestamp, key: StreamKey) {
        let floor = self.sender.queue.floor();
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        if source.acked < floor || !self.sender.seeders.are_through(key, source.acked) {
            return;
        }
        let mut changed = core::mem::take(&mut source.lacks_some);
        let joined = self.topology.joined(self.id, key.cluster).map(|shard| StreamKey { shard, ..key });
        let streams = self.sender.sources.keys().copied().filter(|stream| stream.cluster == key.cluster);
        let streams: BTreeSet<StreamKey> = joined.chain(streams).collect();
        let is_through = |stream: &StreamKey| {
            let source = self.sender.sources.get(stream).filter(|source| source.is_open);
            source.is_some_and(|source| self.sender.seeders.are_through(*stream, source.acked))
        };
        if streams.iter().all(is_through) {
            changed |= self.sender.memberships.on_resent(key.cluster, &streams);
        }
        if changed {
            self.timers.set(Timer::Record, now);
        }
    }
}
