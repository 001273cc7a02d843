//! Which peers have announced a namespace as quiesced on all their streams to this shard.

use crate::{
    ids::{ClusterId, ShardId},
    io::{StreamKey, StreamRole},
    namespace::Namespace,
    shard::receiver::Receiver,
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
