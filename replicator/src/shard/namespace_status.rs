//! What a shard knows of a namespace's other clusters, and what its conflict report therefore cannot list.

use alloc::{string::ToString, vec::Vec};

use proto::meridian::divergence::v1::{Caveat, CaveatKind};

use super::{Shard, status::NamespaceStatus};
use crate::{
    ids::{ClusterId, NamespaceId},
    io::{StreamKey, StreamRole},
    namespace::Namespace,
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// What this shard knows of a namespace and its clusters; `None` until it is ready and has the namespace.
    #[must_use]
    pub fn namespace_status(&self, id: NamespaceId) -> Option<NamespaceStatus> {
        let namespace = self.meta.namespaces.get(&id).filter(|_| self.is_ready())?;
        Some(NamespaceStatus { versions: namespace.placement.versions(), caveats: self.caveats(namespace) })
    }

    fn caveats(&self, namespace: &Namespace) -> Vec<Caveat> {
        let caveat = |cluster: &ClusterName, kind: CaveatKind, time: Option<Timestamp>| Caveat {
            kind: kind.into(),
            cluster: cluster.to_string(),
            time: time.map(Into::into),
        };
        let restored =
            self.meta.restore.map(|it| caveat(self.meta.topology.current(), CaveatKind::Restored, Some(it.time)));
        let mut caveats = Vec::from_iter(restored);
        let first_failover = namespace.failover_history.first().map(|(time, _)| *time);
        for peer in self.sender.known_members(namespace.id) {
            let Some(name) = self.meta.topology.name_of(peer) else { continue };
            let (losses, is_temporal) = (self.receiver.losses(), self.meta.topology.is_temporal(peer));
            let conditions = [
                (CaveatKind::NotCaughtUp, first_failover.is_some() && !self.has_all_writes(peer, namespace)),
                (CaveatKind::Quarantined, self.may_have_quarantined_from(peer, namespace.id)),
                (CaveatKind::OlderPeer, first_failover.is_some() && is_temporal && namespace.is_on(name)),
            ];
            caveats
                .extend(conditions.into_iter().filter(|(_, holds)| *holds).map(|(kind, _)| caveat(name, kind, None)));
            let dropped =
                losses.backlog_dropped(peer).filter(|time| first_failover.is_some_and(|first| first <= *time));
            let events = [(CaveatKind::BacklogDropped, dropped), (CaveatKind::Restored, losses.restored(peer))];
            caveats.extend(
                events.into_iter().filter(|(_, time)| time.is_some()).map(|(kind, time)| caveat(name, kind, time)),
            );
        }
        caveats
    }

    /// Whether any task of a namespace may be quarantined. [`Self::quarantined`] lists only those in memory.
    #[must_use]
    pub fn may_have_quarantined(&self, id: NamespaceId) -> bool {
        self.sender.known_members(id).any(|peer| self.may_have_quarantined_from(peer, id))
    }

    fn may_have_quarantined_from(&self, peer: ClusterId, id: NamespaceId) -> bool {
        let is_quarantined =
            |stream| !self.quarantine.is_counted() || self.quarantine.namespaces_of(stream).contains(&id);
        self.meta.topology.name_of(peer).is_some() && self.inbound_streams(peer).any(is_quarantined)
    }

    /// Whether this shard has everything that a peer wrote before the last failover, as far as it can tell.
    fn has_all_writes(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        if self.receiver.resyncs().pending_streams(namespace.id).any(|stream| stream.cluster == peer) {
            return false;
        }
        if self.meta.topology.name_of(peer).is_some_and(|name| namespace.is_active_in(name)) {
            return self.inbound_streams(peer).all(|key| self.receiver.target(key).is_some_and(|it| it.is_open));
        }
        self.inbound().is_quiesced(peer, namespace)
    }

    fn inbound_streams(&self, cluster: ClusterId) -> impl Iterator<Item = StreamKey> + '_ {
        let shards = self.meta.topology.overlapping_shards(self.meta.shard, cluster);
        shards.map(move |shard| StreamKey { cluster, shard, role: StreamRole::Target })
    }
}
