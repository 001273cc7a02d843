//! Which peers have announced a namespace as quiesced on all their streams to this shard.

use crate::{
    ids::{ClusterId, NamespaceId, ShardId, StoreIncarnation, WorkflowId},
    io::{StreamKey, StreamRole},
    namespace::Namespace,
    placement::VersionMap,
    shard::{metadata::Metadata, receiver::Receiver, sender::Sender},
    version::{ClusterName, Topology},
    workflow::{MutableState, transaction::surroundings::Quiescence},
};
use alloc::collections::BTreeSet;

/// The inbound streams of one shard.
#[derive(Debug)]
pub(crate) struct InboundStreams<'a> {
    shard: ShardId,
    topology: &'a Topology,
    receiver: &'a Receiver,
}

impl<'a> InboundStreams<'a> {
    pub(crate) fn new(meta: &'a Metadata, receiver: &'a Receiver) -> Self {
        Self { shard: meta.shard, topology: &meta.topology, receiver }
    }

    pub(super) fn is_any_open(&self, peer: ClusterId) -> bool {
        self.receiver.targets().any(|target| target.is_open && target.key.cluster == peer)
    }

    pub(crate) fn is_resync_pending(&self, stream: StreamKey, id: NamespaceId) -> bool {
        self.receiver.resyncs().pending_streams(id).any(|pending| pending == stream)
    }

    fn is_resyncing_from(&self, peer: ClusterId, id: NamespaceId) -> bool {
        self.receiver.resyncs().pending_streams(id).any(|stream| stream.cluster == peer)
    }

    /// Whether a peer has announced versions that suffice, on all its streams.
    fn has_announced(&self, cluster: ClusterId, id: NamespaceId, suffices: impl Fn(&VersionMap) -> bool) -> bool {
        let mut shards = self.topology.overlapping_shards(self.shard, cluster).peekable();
        // A peer's shard count is known as soon as it connects.
        shards.peek().is_some()
            && shards.all(|shard| {
                let target = self.receiver.target(StreamKey { cluster, shard, role: StreamRole::Target });
                target.and_then(|target| target.quiesced(id)).is_some_and(&suffices)
            })
    }

    /// Whether a peer is a standby for some workflows, and has stopped writing for all of those.
    pub(crate) fn is_quiesced(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        let standby = namespace.placement.map(|it| Some(&it.cluster) != self.topology.name_of(peer));
        let versions = namespace.placement.versions().only(&standby);
        !standby.is_empty() && self.has_announced(peer, namespace.id, |announced| announced.covers(&versions))
    }

    /// Whether everything that a cluster wrote before the failover has arrived.
    pub(crate) fn has_answered(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        self.is_quiesced(peer, namespace) && !self.is_resyncing_from(peer, namespace.id)
    }

    /// The peers for which that does not hold.
    pub(super) fn unanswered_peers(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = ClusterId> {
        namespace.peers(self.topology).filter(|peer| !self.has_answered(*peer, namespace))
    }

    /// The open streams of these peers on which their last writes before these versions have not arrived.
    pub(crate) fn unanswered_streams(
        &self,
        peers: &BTreeSet<ClusterName>,
        id: NamespaceId,
        versions: &VersionMap,
    ) -> BTreeSet<StreamKey> {
        let is_peer = |cluster| self.topology.name_of(cluster).is_some_and(|name| peers.contains(name));
        let open = self.receiver.targets().filter(|target| target.is_open && is_peer(target.key.cluster));
        let awaited = open.filter(|it| {
            !it.quiesced(id).is_some_and(|announced| announced.covers(versions)) || self.is_resync_pending(it.key, id)
        });
        awaited.map(|target| target.key).collect()
    }

    /// The namespace's other clusters that have not announced the workflows outside their share as quiesced.
    pub(crate) fn unquiesced_peers(&self, namespace: &Namespace) -> BTreeSet<ClusterName> {
        let is_quiesced = |peer| self.topology.id_of(peer).is_some_and(|peer| self.is_quiesced(peer, namespace));
        let others =
            namespace.members().filter(|name| *name != self.topology.current() && !namespace.is_active_in(name));
        others.filter(|peer| !is_quiesced(peer)).cloned().collect()
    }
}

/// What the inbound streams have delivered of one workflow. A stream's watermark also passes tasks that are quarantined,
/// and tasks that were dropped and must be resynced.
#[derive(Debug)]
pub(crate) struct WorkflowStreams<'a> {
    streams: InboundStreams<'a>,
    sender: &'a Sender,
    meta: &'a Metadata,
    is_quarantined: bool,
}

impl<'a> WorkflowStreams<'a> {
    pub(crate) fn new(meta: &'a Metadata, receiver: &'a Receiver, sender: &'a Sender, is_quarantined: bool) -> Self {
        Self { streams: InboundStreams::new(meta, receiver), sender, meta, is_quarantined }
    }
}

impl Quiescence for WorkflowStreams<'_> {
    fn is_quiesced(&self, peer: ClusterId, namespace: &Namespace, workflow: &WorkflowId) -> bool {
        let version = namespace.assignment(workflow).version;
        !self.is_quarantined
            && self.streams.has_announced(peer, namespace.id, |announced| version <= *announced.get(workflow))
            && !self.streams.is_resyncing_from(peer, namespace.id)
    }

    fn is_connected(&self, peer: ClusterId) -> bool {
        self.streams.is_any_open(peer)
    }

    fn has_restored_peer(&self) -> bool {
        self.streams.receiver.has_restored_peer()
    }

    fn is_restored(&self) -> bool {
        self.meta.store_incarnation.is_some_and(StoreIncarnation::is_restored)
    }

    fn has_caught_up_with(&self, peer: ClusterId, state: &MutableState) -> bool {
        let closed_at = state.execution.close().map(|close| close.time);
        let mut contacts = self.streams.receiver.targets().filter(|it| it.key.cluster == peer).map(|it| it.contact());
        !self.is_quarantined
            && self.is_connected(peer)
            && contacts.all(|it| closed_at <= Some(it.last_contact) && it.behind_since.is_none())
            && self.sender.has_received(peer, &state.run.workflow, state.local.close_replication_task_id, self.meta)
    }

    fn are_former_members_quiesced(&self, namespace: &Namespace, workflow: &WorkflowId) -> bool {
        let is_member = |cluster: &ClusterId| namespace.peers(self.streams.topology).any(|peer| peer == *cluster);
        // Nobody requests a resync from a former member, so what it has dropped stays missing.
        let has_sent_all = |cluster| {
            self.is_quiesced(cluster, namespace, workflow)
                && self.streams.receiver.losses().backlog_dropped(cluster).is_none()
        };
        self.sender.known_members(namespace.id).all(|cluster| is_member(&cluster) || has_sent_all(cluster))
    }
}
