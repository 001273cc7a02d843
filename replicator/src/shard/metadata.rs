//! Who a shard is, and which clusters and namespaces it knows. Only the shard itself changes this.

use crate::{
    ids::{ClusterId, NamespaceId, RunKey, ShardId, StoreIncarnation},
    io::StreamKey,
    namespace::NamespaceSnapshot,
    shard::restore::Restore,
    time::Timestamp,
    version::Topology,
};

#[derive(Debug)]
pub(super) struct Metadata {
    /// The shard's id.
    pub(super) shard: ShardId,
    /// The known clusters.
    pub(super) topology: Topology,
    /// The namespaces that this shard knows.
    pub(super) namespaces: NamespaceSnapshot,
    /// Whether the shard record has been loaded at least once.
    pub(super) is_record_loaded: bool,
    /// The store incarnation, once it has been loaded.
    pub(super) store_incarnation: Option<StoreIncarnation>,
    /// The last restore of the store, if this release has seen one.
    pub(super) restore: Option<Restore>,
    /// See [`Shard::with_batching_of`](crate::shard::Shard::with_batching_of).
    pub(super) assumed_shard_count: Option<u32>,
}

impl Metadata {
    pub(super) fn new(shard: ShardId, topology: Topology) -> Self {
        Self {
            shard,
            topology,
            namespaces: NamespaceSnapshot::default(),
            is_record_loaded: false,
            store_incarnation: None,
            restore: None,
            assumed_shard_count: None,
        }
    }

    /// Whether this cluster is the namespace's active cluster.
    pub(super) fn is_active(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|namespace| namespace.is_active_in(self.topology.current()))
    }

    /// Whether the cluster is currently a member of the namespace.
    pub(super) fn is_member(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        let name = self.topology.name_of(cluster);
        name.zip(self.namespaces.get(&id)).is_some_and(|(name, namespace)| namespace.is_on(name))
    }

    /// Whether the namespace goes on without this cluster.
    pub(super) fn has_left(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|known| !known.is_on(self.topology.current()) && !known.is_removed())
    }

    /// Since when the store has lost no run; `None` if an earlier release restored it.
    pub(super) fn intact_since(&self) -> Option<Timestamp> {
        let is_original = self.store_incarnation == Some(StoreIncarnation::FIRST);
        self.restore.map(|restore| restore.time).or(is_original.then_some(Timestamp::ZERO))
    }

    /// The number of shards across which work is batched.
    pub(super) fn shard_count(&self) -> u32 {
        self.assumed_shard_count.or_else(|| self.topology.shards_of(self.topology.current_id())).unwrap_or(1)
    }

    pub(super) fn has_several_peers(&self) -> bool {
        self.topology.clusters().nth(2).is_some()
    }

    /// Whether the peer shard of a stream has a run's workflow.
    pub(super) fn is_on_stream(&self, key: StreamKey, run: &RunKey) -> bool {
        self.topology.is_stream_for(&run.workflow, key.cluster, key.cluster, key.shard)
    }
}
