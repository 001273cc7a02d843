//! Keys by which hosts own things. All hosts of a cluster must find the same owner, whatever their release. So these
//! may never change.

use replicator_types::ids::{NamespaceId, ShardId};

/// Of a history shard.
pub(crate) fn shard(shard: ShardId) -> [u8; 4] {
    shard.0.to_be_bytes()
}

/// Of all task queues of one name. A sticky queue is on the same host as its normal queue.
pub(crate) fn queue(namespace: NamespaceId, normal: &str) -> Vec<u8> {
    [namespace.0.as_bytes(), normal.as_bytes()].concat()
}
