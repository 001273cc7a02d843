//! Who a shard is, and which clusters and namespaces it knows. Only the shard itself changes this.

use alloc::sync::Arc;

use crate::{
    clock_trust::ClockTrust,
    ids::{ClusterId, NamespaceId, RunKey, ShardId, StoreIncarnation, WorkflowKey},
    io::StreamKey,
    namespace::{Namespace, NamespaceSnapshot},
    placement::{IdSet, VersionMap},
    shard::restore::Restore,
    stability::Gaps,
    time::Timestamp,
    version::{FailoverVersion, Topology},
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
    /// The task ids that the restores of the store have skipped.
    pub(super) gaps: Gaps,
    /// See [`Shard::with_batching_of`](crate::shard::Shard::with_batching_of).
    pub(super) assumed_shard_count: Option<u32>,
    /// How far the clocks are trusted.
    pub(super) clock_trust: Arc<ClockTrust>,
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
            gaps: Gaps::default(),
            assumed_shard_count: None,
            clock_trust: Arc::new(ClockTrust::FULL),
        }
    }

    /// Whether a workflow is active in this cluster.
    pub(super) fn is_active(&self, key: &WorkflowKey) -> bool {
        self.active_version(key).is_some()
    }

    /// A workflow's failover version, if it is active in this cluster.
    pub(super) fn active_version(&self, key: &WorkflowKey) -> Option<FailoverVersion> {
        let namespace = self.namespaces.get(&key.namespace)?;
        let assignment = namespace.assignment(&key.workflow);
        namespace.executes(assignment, self.topology.current()).then_some(assignment.version)
    }

    /// Whether a namespace is soft-deleted.
    pub(super) fn is_soft_deleted(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|namespace| namespace.is_soft_deleted())
    }

    /// A workflow's failover version; zero if its namespace is unknown.
    pub(super) fn version(&self, key: &WorkflowKey) -> FailoverVersion {
        self.namespaces.get(&key.namespace).map(|it| it.assignment(&key.workflow).version).unwrap_or_default()
    }

    /// Whether any workflow of a namespace is active in this cluster.
    pub(super) fn has_share(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|namespace| namespace.has_share_in(self.topology.current()))
    }

    /// The workflows of a namespace for which this cluster is a standby.
    pub(super) fn standby_ids(&self, namespace: &Namespace) -> IdSet {
        namespace.share_of(self.topology.current()).complement()
    }

    /// The versions of those workflows. Once they are quiesced, this cluster writes under no lower ones.
    pub(super) fn standby_versions(&self, namespace: &Namespace) -> VersionMap {
        namespace.placement.versions().only(&self.standby_ids(namespace))
    }

    /// Whether the cluster is currently a member of the namespace.
    pub(super) fn is_member(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        let name = self.topology.name_of(cluster);
        name.zip(self.namespaces.get(&id)).is_some_and(|(name, namespace)| namespace.is_on(name))
    }

    /// Whether the namespace was registered with this cluster, and with its present store.
    pub(super) fn is_initial_member(&self, id: NamespaceId) -> bool {
        let known = self.namespaces.get(&id).zip(self.store_incarnation);
        known.is_some_and(|(namespace, store)| namespace.initial_members.has_store(self.topology.current_id(), store))
    }

    /// Whether the namespace goes on without this cluster.
    pub(super) fn has_left(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|known| !known.is_on(self.topology.current()) && !known.is_removed())
    }

    /// Since when the store has lost no run; `None` if an earlier release restored it.
    pub(super) fn intact_since(&self) -> Option<Timestamp> {
        let is_original = self.store_incarnation.is_some_and(|incarnation| !incarnation.is_restored());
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
