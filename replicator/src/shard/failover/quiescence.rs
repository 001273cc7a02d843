//! Which peers have announced a namespace as quiesced on all their streams to this shard.

use crate::{
    ids::{ClusterId, NamespaceId, ShardId, StoreIncarnation},
    io::{StreamKey, StreamRole},
    namespace::Namespace,
    shard::{metadata::Metadata, receiver::Receiver, sender::Sender},
    version::{ClusterName, Topology},
    workflow::{MutableState, transaction::draft::Quiescence},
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

    /// Whether everything that a cluster wrote before the failover has arrived.
    pub(crate) fn has_answered(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        self.is_quiesced(peer, namespace)
            && self.receiver.resyncs().pending_streams(namespace.id).all(|stream| stream.cluster != peer)
    }

    /// The standby clusters for which that does not hold.
    pub(super) fn unanswered_peers(&self, namespace: &Namespace) -> impl Iterator<Item = ClusterId> {
        let peers = namespace.members().filter(|it| **it != namespace.active).filter_map(|it| self.topology.id_of(it));
        peers.filter(|peer| !self.has_answered(*peer, namespace))
    }

    /// A peer's open streams on which its last writes before the failover have not arrived.
    pub(crate) fn unanswered_streams(&self, peer: &ClusterName, namespace: &Namespace) -> BTreeSet<StreamKey> {
        let (peer, id) = (self.topology.id_of(peer), namespace.id);
        let open = self.receiver.targets().filter(|target| target.is_open && Some(target.key.cluster) == peer);
        let awaited =
            open.filter(|it| !it.is_quiesced(id, namespace.failover_version) || self.is_resync_pending(it.key, id));
        awaited.map(|target| target.key).collect()
    }

    /// The namespace's other clusters, except the active one, that have not announced it as quiesced.
    pub(crate) fn unquiesced_peers(&self, namespace: &Namespace) -> BTreeSet<ClusterName> {
        let is_quiesced = |peer| self.topology.id_of(peer).is_some_and(|peer| self.is_quiesced(peer, namespace));
        let others = namespace.members().filter(|name| *name != self.topology.current() && **name != namespace.active);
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
    fn is_quiesced(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        !self.is_quarantined && self.streams.has_answered(peer, namespace)
    }

    fn is_connected(&self, peer: ClusterId) -> bool {
        self.streams.is_any_open(peer)
    }

    fn has_restored_peer(&self) -> bool {
        self.streams.receiver.has_restored_peer()
    }

    fn is_restored(&self) -> bool {
        self.meta.store_incarnation.is_some_and(|incarnation| incarnation != StoreIncarnation::FIRST)
    }

    fn has_caught_up_with(&self, peer: ClusterId, state: &MutableState) -> bool {
        let closed_at = state.execution.close().map(|close| close.time);
        let mut contacts = self.streams.receiver.targets().filter(|it| it.key.cluster == peer).map(|it| it.contact());
        !self.is_quarantined
            && self.is_connected(peer)
            && contacts.all(|it| closed_at <= Some(it.last_contact) && it.behind_since.is_none())
            && self.sender.has_received(peer, &state.run.workflow, state.local.close_replication_task_id, self.meta)
    }

    fn are_former_members_quiesced(&self, namespace: &Namespace) -> bool {
        let is_member = |cluster: &ClusterId| namespace.peers(self.streams.topology).any(|peer| peer == *cluster);
        // Nobody requests a resync from a former member, so what it has dropped stays missing.
        let has_sent_all = |cluster| {
            self.is_quiesced(cluster, namespace) && self.streams.receiver.losses().backlog_dropped(cluster).is_none()
        };
        self.sender.known_members(namespace.id).all(|cluster| is_member(&cluster) || has_sent_all(cluster))
    }
}

impl Quiescence for InboundStreams<'_> {
    fn is_quiesced(&self, cluster: ClusterId, namespace: &Namespace) -> bool {
        let mut shards = self.topology.overlapping_shards(self.shard, cluster).peekable();
        // A peer's shard count is known as soon as it connects.
        shards.peek().is_some()
            && shards.all(|shard| {
                let target = self.receiver.target(StreamKey { cluster, shard, role: StreamRole::Target });
                target.is_some_and(|target| target.is_quiesced(namespace.id, namespace.failover_version))
            })
    }
}
