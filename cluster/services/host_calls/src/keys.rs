//! Ownership keys. All hosts of a cluster must compute the same owner regardless of their release, so these must never
//! change.

use replicator_types::ids::{NamespaceId, ShardId};

/// The key of a history shard.
pub(crate) fn shard(shard: ShardId) -> [u8; 4] {
    shard.0.to_be_bytes()
}

/// The key of all task queues with one name. A sticky queue is on the same host as its normal queue.
pub(crate) fn queue(namespace: NamespaceId, normal: &str) -> Vec<u8> {
    [namespace.0.as_bytes(), normal.as_bytes()].concat()
}
