//! Failover versions: a number that identifies the active cluster and increases with every failover.
//!
//! Every cluster owns one residue modulo the increment, its initial failover version. A failover picks the smallest
//! version of the new cluster that is not below the old one, so of two versions the higher was chosen later.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    sync::Arc,
};
use core::fmt;

use super::temporal::{Feature, TemporalServer};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, FailoverVersion, ShardId, WorkflowKey, shard_of},
};

/// Name of a cluster, as operators write it.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClusterName(pub Arc<str>);

impl From<&str> for ClusterName {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl From<String> for ClusterName {
    fn from(name: String) -> Self {
        Self(name.into())
    }
}

impl ClusterName {
    /// The text of the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The clusters that know each other, and the arithmetic of their versions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Topology {
    /// Distance between two versions of one cluster; positive, equal everywhere, never changed.
    increment: i64,
    /// This cluster. Always a key of `clusters`.
    current: ClusterName,
    /// Initial failover version of each cluster: distinct, positive, below `increment`.
    clusters: BTreeMap<ClusterName, ClusterId>,
    /// The number of shards of each cluster, if it is known. If two clusters have different numbers, streams connect
    /// the shards that have workflows in common.
    shards: BTreeMap<ClusterId, u32>,
    /// Clusters that an operator has disconnected from this one.
    disconnected: BTreeSet<ClusterName>,
    /// Former clusters that will never return.
    retired: BTreeSet<ClusterId>,
    /// The [data format](super::format) that this cluster has finalized.
    finalized_format: u32,
    /// Whether this cluster erases a run only behind a barrier. Every server does.
    has_barriers: bool,
    /// The peers that are Temporal clusters.
    temporal: BTreeMap<ClusterId, TemporalServer>,
}

impl Topology {
    /// A topology of one cluster.
    ///
    /// # Errors
    ///
    /// If the increment or the id is out of range.
    pub fn new(increment: i64, current: ClusterName, id: ClusterId) -> Result<Self, TopologyError> {
        if increment <= 0 || increment > i64::from(i32::MAX) {
            return Err(TopologyError::Increment);
        }
        let mut topology = Self {
            increment,
            current: current.clone(),
            clusters: BTreeMap::new(),
            shards: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            retired: BTreeSet::new(),
            finalized_format: super::format::NEWEST,
            has_barriers: true,
            temporal: BTreeMap::new(),
        };
        topology.add(current, id)?;
        Ok(topology)
    }

    /// Records the data format that this cluster has finalized. Until then, it counts as the newest.
    pub fn set_finalized_format(&mut self, format: u32) {
        self.finalized_format = format;
    }

    /// The data format that this cluster has finalized.
    #[must_use]
    pub fn finalized_format(&self) -> u32 {
        self.finalized_format
    }

    /// Whether this cluster has finalized the upgrade to this release.
    #[must_use]
    pub fn is_finalized(&self) -> bool {
        super::format::NEWEST <= self.finalized_format
    }

    /// Adds a cluster, or confirms a known one.
    ///
    /// # Errors
    ///
    /// If the id is out of range or belongs to another name, or the name belongs to another id. The topology is then
    /// unchanged.
    pub fn add(&mut self, name: ClusterName, id: ClusterId) -> Result<(), TopologyError> {
        if id.0 <= 0 || i64::from(id.0) >= self.increment {
            return Err(TopologyError::InitialVersion);
        }
        if self.clusters.iter().any(|(other, taken)| (*taken == id) != (*other == name)) {
            return Err(TopologyError::Collision);
        }
        self.clusters.insert(name, id);
        self.retired.remove(&id);
        Ok(())
    }

    /// Remove a remote cluster. The current cluster stays.
    pub fn remove(&mut self, name: &ClusterName) {
        if *name != self.current
            && let Some(id) = self.clusters.remove(name)
        {
            self.shards.remove(&id);
            self.temporal.remove(&id);
            self.disconnected.remove(name);
        }
    }

    /// Why a namespace with these members cannot use a feature: one of them is a Temporal cluster that lacks the feature, or is
    /// unknown here and so may be such a cluster.
    #[must_use]
    pub fn cluster_lacking<'a>(
        &self,
        members: impl IntoIterator<Item = &'a ClusterName>,
        feature: Feature,
    ) -> Option<String> {
        members.into_iter().find_map(|name| match self.id_of(name).map(|id| self.temporal(id)) {
            Some(None) => None,
            Some(Some(temporal)) => (!temporal.supports(feature)).then(|| temporal.cannot_take_over(name, &feature)),
            None => Some(format!(
                "cluster {name} of the namespace is not known here, and may not support {feature}: connect it, or remove it \
                 from the namespace"
            )),
        })
    }

    /// Records that a peer is a Temporal cluster.
    pub fn set_temporal(&mut self, cluster: ClusterId, server: TemporalServer) {
        self.temporal.insert(cluster, server);
    }

    /// What is known of a peer, if it is a Temporal cluster.
    #[must_use]
    pub fn temporal(&self, cluster: ClusterId) -> Option<&TemporalServer> {
        self.temporal.get(&cluster)
    }

    /// Whether a peer is a Temporal cluster.
    #[must_use]
    pub fn is_temporal(&self, cluster: ClusterId) -> bool {
        self.temporal.contains_key(&cluster)
    }

    /// Whether any peer is a Temporal cluster.
    #[must_use]
    pub fn has_temporal(&self) -> bool {
        !self.temporal.is_empty()
    }

    /// The first Temporal cluster among some clusters.
    pub fn find_temporal<'a>(
        &self,
        names: impl IntoIterator<Item = &'a ClusterName>,
    ) -> Option<(&'a ClusterName, &TemporalServer)> {
        if self.temporal.is_empty() {
            return None;
        }
        names.into_iter().find_map(|name| Some((name, self.temporal(self.id_of(name)?)?)))
    }

    /// Records that an operator has disconnected a cluster from this one.
    pub fn disconnect(&mut self, name: ClusterName) {
        self.disconnected.insert(name);
    }

    /// Whether a cluster is known, and no operator has disconnected it.
    #[must_use]
    pub fn is_connected(&self, name: &ClusterName) -> bool {
        self.clusters.contains_key(name) && !self.disconnected.contains(name)
    }

    /// Records that a former cluster will never return, unless a known cluster has its id.
    pub fn retire(&mut self, cluster: ClusterId) {
        if self.name_of(cluster).is_none() {
            self.retired.insert(cluster);
        }
    }

    /// The former clusters that will never return.
    #[must_use]
    pub fn retired(&self) -> &BTreeSet<ClusterId> {
        &self.retired
    }

    /// Makes this cluster erase runs as Temporal does, without waiting for any peer. Only simulations and tests call this: for a
    /// cluster that stands for Temporal, and to reach quickly what happens after an eviction.
    pub fn erase_without_barriers(&mut self) {
        self.has_barriers = false;
    }

    /// Whether this cluster erases a run only behind a barrier, and hides the run until then.
    #[must_use]
    pub fn has_barriers(&self) -> bool {
        self.has_barriers
    }

    /// Whether a cluster has another shard count in `other`.
    #[must_use]
    pub fn differs_in_shard_counts(&self, other: &Self) -> bool {
        self.shards.iter().any(|(cluster, count)| other.shards_of(*cluster).is_some_and(|other| other != *count))
    }

    /// Records the shard count of a cluster.
    pub fn set_shards(&mut self, cluster: ClusterId, count: u32) {
        if count > 0 {
            self.shards.insert(cluster, count);
        }
    }

    /// How many shards a cluster has, if that is known.
    #[must_use]
    pub fn shards_of(&self, cluster: ClusterId) -> Option<u32> {
        self.shards.get(&cluster).copied()
    }

    /// The shards of a peer that share workflows with a shard of this cluster; none when a count is not known.
    pub fn overlapping_shards(&self, shard: ShardId, peer: ClusterId) -> impl Iterator<Item = ShardId> + use<> {
        let [ours, theirs] = [self.current_id(), peer].map(|id| self.shards.get(&id).copied().unwrap_or(0));
        let fewer = ours.min(theirs).max(1);
        let first = (shard.0 + fewer - 1) % fewer + 1;
        (first..=if ours == 0 { 0 } else { theirs }).step_by(fewer as usize).map(ShardId)
    }

    /// Whether a stream carries a workflow's tasks. The stream is between this cluster and `peer`, and ends at `shard`
    /// of cluster `end`, which is one of the two. If both have the same shard count, each stream connects equal shards
    /// and always matches. While a shard count is unknown, every stream matches.
    #[must_use]
    pub fn is_stream_for(&self, workflow: &WorkflowKey, peer: ClusterId, end: ClusterId, shard: ShardId) -> bool {
        let [ours, theirs, there] = [self.current_id(), peer, end].map(|id| self.shards.get(&id));
        ours == theirs || there.is_none_or(|count| shard_of(workflow.namespace, &workflow.workflow, *count) == shard)
    }

    /// Distance between two versions of one cluster.
    #[must_use]
    pub fn increment(&self) -> i64 {
        self.increment
    }

    /// This cluster.
    #[must_use]
    pub fn current(&self) -> &ClusterName {
        &self.current
    }

    /// This cluster's id.
    #[must_use]
    pub fn current_id(&self) -> ClusterId {
        self.clusters[&self.current]
    }

    /// Every known cluster with its id, ordered by name.
    pub fn clusters(&self) -> impl Iterator<Item = (&ClusterName, ClusterId)> {
        self.clusters.iter().map(|(name, id)| (name, *id))
    }

    /// The id of a known cluster.
    #[must_use]
    pub fn id_of(&self, name: &ClusterName) -> Option<ClusterId> {
        self.clusters.get(name).copied()
    }

    /// The known cluster with this id.
    #[must_use]
    pub fn name_of(&self, id: ClusterId) -> Option<&ClusterName> {
        self.clusters.iter().find(|(_, known)| **known == id).map(|(name, _)| name)
    }

    /// The smallest version of `cluster` that is not below `version`; `None` for an unknown cluster.
    #[must_use]
    pub fn next_version(&self, cluster: &ClusterName, version: FailoverVersion) -> Option<FailoverVersion> {
        Some(next_version(self.id_of(cluster)?, self.increment, version))
    }

    /// A version of `cluster` so far above `version` that it cannot have been used, even if the store has lost the
    /// latest versions. `None` for an unknown cluster.
    #[must_use]
    pub fn version_after_restore(&self, cluster: &ClusterName, version: FailoverVersion) -> Option<FailoverVersion> {
        Some(version_after_restore(self.id_of(cluster)?, self.increment, version))
    }

    /// The id of the cluster that owns `version`. Version 0 has no owner.
    #[must_use]
    pub fn owner(&self, version: FailoverVersion) -> Option<ClusterId> {
        if version == FailoverVersion::EMPTY {
            return None;
        }
        let residue = version.0 % self.increment;
        // A residue is below the increment, which fits.
        Some(ClusterId(if residue == 0 { self.increment } else { residue } as i32))
    }

    /// Whether `version` was written by this cluster: it owns the version, or the namespace is local.
    #[must_use]
    pub fn is_mine(&self, version: FailoverVersion) -> bool {
        self.owner(version).is_none_or(|owner| owner == self.current_id())
    }

    /// Whether a Temporal cluster writes under a version.
    #[must_use]
    pub fn is_of_temporal(&self, version: FailoverVersion) -> bool {
        self.owner(version).is_some_and(|owner| self.is_temporal(owner))
    }

    /// Whether a run was removed if Temporal lacks it: Temporal is `active`, and has written the run's `last` event, perhaps
    /// before the namespace became global.
    #[must_use]
    pub fn follows_removals_of_temporal(&self, active: FailoverVersion, last: FailoverVersion) -> bool {
        self.is_of_temporal(active) && (last == FailoverVersion::EMPTY || self.is_of_temporal(last))
    }
}

/// The smallest version of the cluster `id` that is not below `version`, where clusters count in steps of `increment`.
#[must_use]
pub fn next_version(id: ClusterId, increment: i64, version: FailoverVersion) -> FailoverVersion {
    let same_round = version.0 / increment * increment + i64::from(id.0);
    let is_behind = same_round < version.0 && !planted(Defect::FailoverVersionDecreases);
    FailoverVersion(if is_behind { same_round + increment } else { same_round })
}

/// See [`Topology::version_after_restore`].
#[must_use]
pub fn version_after_restore(id: ClusterId, increment: i64, version: FailoverVersion) -> FailoverVersion {
    next_version(
        id,
        increment,
        FailoverVersion(version.0.saturating_add(increment.saturating_mul(RESTORE_SKIP_ROUNDS))),
    )
}

/// Failover version settings that would not distinguish clusters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TopologyError {
    /// The increment must be from 1 to 2^31-1.
    Increment,
    /// An initial failover version must be positive and below the increment.
    InitialVersion,
    /// The name or the initial failover version belongs to another cluster.
    Collision,
}

impl fmt::Display for TopologyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Increment => "the failover version increment must be from 1 to 2147483647",
            Self::InitialVersion => "the initial failover version must be positive and below the increment",
            Self::Collision => "another cluster has this name or this initial failover version",
        })
    }
}

/// More failovers than a namespace can have had since the backup.
const RESTORE_SKIP_ROUNDS: i64 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_takes_the_next_version_of_the_new_cluster() {
        check("a", 0, 1);
        check("b", 0, 2);
        check("b", 1, 2);
        check("a", 2, 11);
    }

    #[test]
    fn failover_to_the_same_cluster_keeps_the_version() {
        check("a", 1, 1);
        check("b", 12, 12);
        check("a", 10, 11);
    }

    #[test]
    fn a_version_names_its_cluster() {
        let topology = ab();
        for (version, owner) in [(1, 1), (2, 2), (11, 1), (12, 2), (10, 10), (20, 10)] {
            assert_eq!(topology.owner(FailoverVersion(version)), Some(ClusterId(owner)));
        }
        assert_eq!(topology.owner(FailoverVersion::EMPTY), None);
        assert!(topology.is_mine(FailoverVersion(11)) && topology.is_mine(FailoverVersion::EMPTY));
        assert!(!topology.is_mine(FailoverVersion(2)));
    }

    #[test]
    fn clusters_that_could_be_confused_are_refused() {
        let mut topology = ab();
        assert_eq!(topology.add("c".into(), ClusterId(2)), Err(TopologyError::Collision));
        assert_eq!(topology.add("b".into(), ClusterId(3)), Err(TopologyError::Collision));
        assert_eq!(topology.add("c".into(), ClusterId(10)), Err(TopologyError::InitialVersion));
        assert_eq!(topology.add("c".into(), ClusterId(0)), Err(TopologyError::InitialVersion));
        assert_eq!(topology.add("b".into(), ClusterId(2)), Ok(()));
        assert_eq!(Topology::new(0, "a".into(), ClusterId(1)), Err(TopologyError::Increment));
    }

    #[track_caller]
    fn check(cluster: &str, old: i64, new: i64) {
        assert_eq!(ab().next_version(&cluster.into(), FailoverVersion(old)), Some(FailoverVersion(new)));
    }

    fn ab() -> Topology {
        let mut topology = Topology::new(10, "a".into(), ClusterId(1)).unwrap();
        topology.add("b".into(), ClusterId(2)).unwrap();
        topology
    }
}
