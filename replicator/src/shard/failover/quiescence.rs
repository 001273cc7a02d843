//! Which peers have announced a namespace as quiesced on all their streams to this shard.

use crate::{
    ids::{ClusterId, ShardId},
    io::{StreamKey, StreamRole},
    namespace::Namespace,
    shard::{receiver::Receiver, sender::Sender},
    version::Topology,
    workflow::transaction::draft::Quiescence,
};

/// The inbound streams of one shard.
#[derive(Debug)]
pub(crate) struct InboundStreams<'a> {
    shard: ShardId,
    topology: &'a Topology,
    receiver: &'a Receiver,
}

impl<'a> InboundStreams<'a> {
    pub(crate) fn new(shard: ShardId, topology: &'a Topology, receiver: &'a Receiver) -> Self {
        Self { shard, topology, receiver }
    }
}

/// What the inbound streams have delivered of one workflow. A stream's watermark also passes tasks that are quarantined,
/// and tasks that were dropped and must be resynced.
#[derive(Debug)]
pub(crate) struct WorkflowStreams<'a> {
    streams: InboundStreams<'a>,
    sender: &'a Sender,
    is_quarantined: bool,
    is_restored: bool,
}

impl<'a> WorkflowStreams<'a> {
    pub(crate) fn new(
        streams: InboundStreams<'a>,
        sender: &'a Sender,
        is_quarantined: bool,
        is_restored: bool,
    ) -> Self {
        Self { streams, sender, is_quarantined, is_restored }
    }
}

impl Quiescence for WorkflowStreams<'_> {
    fn is_quiesced(&self, peer: ClusterId, namespace: &Namespace) -> bool {
        let mut resyncing = self.streams.receiver.resyncs().pending_streams(namespace.id);
        !self.is_quarantined
            && self.streams.is_quiesced(peer, namespace)
            && resyncing.all(|stream| stream.cluster != peer)
    }

    fn is_connected(&self, peer: ClusterId) -> bool {
        self.streams.receiver.targets().any(|target| target.is_open && target.key.cluster == peer)
    }

    fn has_restored_peer(&self) -> bool {
        self.streams.receiver.has_restored_peer()
    }

    fn is_restored(&self) -> bool {
        self.is_restored
    }

    fn are_former_members_quiesced(&self, namespace: &Namespace) -> bool {
        let is_member = |cluster: &ClusterId| namespace.peers(self.streams.topology).any(|peer| peer == *cluster);
        self.sender
            .known_members(namespace.id)
            .all(|cluster| is_member(&cluster) || self.is_quiesced(cluster, namespace))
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
