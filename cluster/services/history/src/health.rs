//! What the quorum's health check asks of a shard, in one message.

use replicator::{
    ids::NamespaceId,
    placement::VersionMap,
    shard::{NamespaceStatus, ReplicaStatus, Shard},
    time::Timestamp,
};

/// A namespace to check, and the failover versions of the workflow IDs of which this cluster is the synchronous replica.
pub type CheckedNamespace = (NamespaceId, Option<VersionMap>);

/// The state of a namespace in one shard.
pub struct ShardHealth {
    /// The quarantined tasks that the shard holds in memory.
    pub quarantined: usize,
    /// What the shard knows of the namespace's clusters.
    pub status: Option<NamespaceStatus>,
    /// Whether the shard has completed a resync.
    pub is_synced: bool,
    /// How writes are confirmed, if that is known yet.
    pub replica: Option<ReplicaStatus>,
}

pub(crate) fn check(shard: &mut Shard, now: Timestamp, (id, in_sync_at): &CheckedNamespace) -> ShardHealth {
    let id = *id;
    ShardHealth {
        quarantined: shard.quarantined().filter(|task| task.run.workflow.namespace == id).count(),
        status: shard.namespace_status(id),
        is_synced: shard.is_synced(id),
        replica: shard.poll_confirmation(now, id).map(|confirmation| ReplicaStatus {
            confirmation,
            lags: shard.poll_lags(now, id),
            complete_versions: shard.poll_earlier_writes(now, id, in_sync_at.as_ref()),
        }),
    }
}
