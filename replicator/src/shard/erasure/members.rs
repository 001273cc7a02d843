//! Whom the rounds of [`crate::stability`] wait for, and when they have caught up.

use alloc::{collections::BTreeSet, vec::Vec};

use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    namespace::Namespace,
    shard::{metadata::Metadata, recovery::Recoveries, sender::Sender},
    stability::{PendingBarrier, StabilityTracker, Waiting},
    stream::resync::Resyncs,
    time::Timestamp,
};

/// A shard's view of the other clusters.
pub(crate) struct Members<'a> {
    meta: &'a Metadata,
    sender: &'a Sender,
    resyncs: &'a Resyncs,
    recoveries: &'a Recoveries,
}

impl<'a> Members<'a> {
    pub(crate) fn new(
        meta: &'a Metadata,
        sender: &'a Sender,
        resyncs: &'a Resyncs,
        recoveries: &'a Recoveries,
    ) -> Self {
        Self { meta, sender, resyncs, recoveries }
    }

    /// The other clusters that have runs of a namespace. One that has left may come back with them, so it is
    /// waited for like a member that is down.
    fn replicas(&self, namespace: &Namespace) -> BTreeSet<ClusterId> {
        let is_known =
            |cluster: &ClusterId| self.meta.topology.name_of(*cluster).is_some() && self.knows_barriers(*cluster);
        namespace.peers(&self.meta.topology).chain(self.sender.known_members(namespace.id).filter(is_known)).collect()
    }

    fn knows_barriers(&self, peer: ClusterId) -> bool {
        !self.meta.topology.is_temporal(peer)
    }

    /// Whether all that a barrier waits for have applied this shard's tasks.
    pub(crate) fn have_passed(&self, barrier: &PendingBarrier) -> bool {
        let PendingBarrier { namespace: id, participants, below, .. } = barrier;
        let mut peers = participants.awaited().filter(|member| *member != self.meta.topology.current_id());
        let has_same_members =
            |it: &Namespace| it.peers(&self.meta.topology).all(|peer| participants.members.contains(&peer));
        self.meta.namespaces.get(id).is_some_and(has_same_members)
            && peers.all(|peer| self.is_flushed(peer, *id, *below))
    }

    /// Whether a peer has applied this shard's tasks below an id, and owes it no resync.
    fn is_flushed(&self, peer: ClusterId, id: NamespaceId, below: TaskId) -> bool {
        let resyncs = self.resyncs;
        resyncs.is_started(id)
            && !self.recoveries.may_lack_own_events(id)
            && resyncs.pending_streams(id).all(|stream| stream.cluster != peer)
            && self.meta.topology.name_of(peer).is_some_and(|name| self.sender.has_applied(name, id, below, self.meta))
    }

    /// Whether the erasure of a namespace's runs waits for other clusters.
    pub(crate) fn are_awaited(&self, namespace: &Namespace) -> bool {
        namespace.is_global
            && !namespace.is_removed()
            && self.meta.topology.has_barriers()
            && namespace.peers(&self.meta.topology).all(|peer| self.knows_barriers(peer))
            && !self.replicas(namespace).is_empty()
    }

    /// The clusters that take part in a round.
    pub(crate) fn of(&self, namespace: &Namespace) -> BTreeSet<ClusterId> {
        self.replicas(namespace).into_iter().chain([self.meta.topology.current_id()]).collect()
    }

    /// Readmits the clusters that have caught up. If too much is waiting, evicts and returns the absent ones.
    pub(crate) fn update_evictions(
        &self,
        now: Timestamp,
        namespace: &Namespace,
        waiting: Waiting,
        tracker: &mut StabilityTracker,
    ) -> Vec<ClusterId> {
        let (id, limit) = (namespace.id, self.sender.backlog_limit());
        let is_present = |peer| self.sender.is_connected(peer) && self.is_flushed(peer, id, TaskId(0));
        tracker.readmit(id, is_present);
        let is_over_limit =
            limit.rows < waiting.runs || limit.bytes < waiting.bytes || limit.age < now.since(waiting.since);
        if is_over_limit { tracker.evict(now, id, self.meta.topology.current_id(), is_present) } else { Vec::new() }
    }
}
