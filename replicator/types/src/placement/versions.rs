//! The failover version and the active cluster of every workflow ID.

use alloc::collections::BTreeSet;

use super::{IdMap, IdSet};
use crate::version::{ClusterName, FailoverVersion};

/// Where a workflow is active. The greater of two assignments is the later one.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Assignment {
    /// Identifies the cluster, and rises with each move. Zero in a local namespace.
    pub version: FailoverVersion,
    /// The cluster that may write.
    pub cluster: ClusterName,
}

/// The assignment of every workflow ID.
pub type Placement = IdMap<Assignment>;

/// A failover version for every workflow ID.
pub type VersionMap = IdMap<FailoverVersion>;

/// A cluster for some workflow IDs.
pub type ClusterMap = IdMap<Option<ClusterName>>;

impl<T: Clone + PartialEq> IdMap<T> {
    /// The map in which these IDs have this value.
    #[must_use]
    pub fn with(&self, ids: &IdSet, value: &T) -> Self {
        self.zip(ids, |old, is_included| if *is_included { value } else { old }.clone())
    }
}

impl<T: Clone + Ord> IdMap<T> {
    /// The greater value for each ID. Neither the order of merges nor their repetition matters.
    #[must_use]
    pub fn merge(&self, other: &Self) -> Self {
        self.zip(other, |ours, theirs| ours.max(theirs).clone())
    }

    /// The IDs whose value is greater than in the other map.
    #[must_use]
    pub fn ahead_of(&self, other: &Self) -> IdSet {
        self.zip(other, |ours, theirs| ours > theirs)
    }

    /// Whether no ID has a greater value in the other map.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.ahead_of(self).is_empty()
    }

    /// The greatest value of any ID.
    #[must_use]
    pub fn highest(&self) -> &T {
        self.values().fold(self.home(), Ord::max)
    }

    /// The least value of any ID.
    #[must_use]
    pub fn lowest(&self) -> &T {
        self.values().fold(self.home(), Ord::min)
    }
}

impl VersionMap {
    /// The versions of these IDs, and zero for the others.
    #[must_use]
    pub fn only(&self, ids: &IdSet) -> Self {
        self.zip(ids, |version, is_included| if *is_included { *version } else { FailoverVersion::EMPTY })
    }
}

impl Placement {
    /// The placement of an ordinary namespace.
    #[must_use]
    pub fn whole(cluster: ClusterName, version: FailoverVersion) -> Self {
        Self::uniform(Assignment { version, cluster })
    }

    /// The version of every ID.
    #[must_use]
    pub fn versions(&self) -> VersionMap {
        self.map(|assignment| assignment.version)
    }

    /// The IDs that are assigned to a cluster.
    #[must_use]
    pub fn share_of(&self, cluster: &ClusterName) -> IdSet {
        self.map(|assignment| assignment.cluster == *cluster)
    }

    /// The clusters to which any of these IDs is assigned.
    #[must_use]
    pub fn clusters_of(&self, ids: &IdSet) -> BTreeSet<ClusterName> {
        self.zip(ids, |it, is_included| is_included.then(|| it.cluster.clone())).values().flatten().cloned().collect()
    }

    /// These IDs, by the cluster to which they are assigned.
    pub fn shares_of(&self, ids: &IdSet) -> impl Iterator<Item = (ClusterName, IdSet)> {
        self.clusters_of(ids).into_iter().map(|cluster| {
            let share = self.share_of(&cluster).intersection(ids);
            (cluster, share)
        })
    }

    /// The highest version of these IDs.
    #[must_use]
    pub fn version_of(&self, ids: &IdSet) -> FailoverVersion {
        *self.versions().only(ids).highest()
    }

    /// Whether several clusters have a share.
    #[must_use]
    pub fn is_split(&self) -> bool {
        let home = &self.home().cluster;
        self.values().any(|assignment| assignment.cluster != *home)
    }
}
