//! The constraints that a cluster's configuration and its peers put on a namespace.

use alloc::{format, vec::Vec};
use core::time::Duration;

use super::{
    Namespace,
    archival::ArchivalSupport,
    refusal::{Refusal, invalid},
};
use crate::version::{ClusterName, Feature, Topology};

/// One cluster's view of all clusters, against which it validates namespace changes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Federation {
    /// Every known cluster. A namespace cannot be assigned to a disconnected one.
    pub topology: Topology,
    /// Whether global namespaces are enabled in this cluster.
    pub global_namespaces: bool,
    /// Whether global namespaces are registered here.
    pub is_master: bool,
    /// The retention bounds, which must be the same in every cluster.
    pub retention: RetentionBounds,
    /// Where histories may be archived.
    pub history_archival: ArchivalSupport,
    /// Where visibility records may be archived.
    pub visibility_archival: ArchivalSupport,
}

/// The minimum retention.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RetentionBounds {
    /// For a local namespace.
    pub local: Duration,
    /// For a global namespace. Retention must exceed the lag of peers, because a peer may still fetch a run.
    pub global: Duration,
}

impl Default for RetentionBounds {
    fn default() -> Self {
        const HOUR: Duration = Duration::from_secs(3600);
        Self { local: HOUR, global: 24 * HOUR }
    }
}

impl Federation {
    /// A standalone cluster, which is its own master.
    #[must_use]
    pub fn standalone(topology: Topology) -> Self {
        Self {
            topology,
            global_namespaces: true,
            is_master: true,
            retention: RetentionBounds::default(),
            history_archival: ArchivalSupport::default(),
            visibility_archival: ArchivalSupport::default(),
        }
    }

    /// Validates the clusters of `new`. The clusters of `old` are always allowed: a dead cluster that was disconnected
    /// must not block the failover away from it.
    pub(super) fn check_clusters(&self, new: &Namespace, old: Option<&Namespace>) -> Result<(), Refusal> {
        let is_promoted = |cluster: &&ClusterName| {
            old.is_none_or(|old| !new.placement.share_of(cluster).without(&old.placement.share_of(cluster)).is_empty())
        };
        new.active_clusters().filter(is_promoted).try_for_each(|cluster| self.check_cluster(cluster))?;
        for cluster in &new.clusters {
            if old.is_none_or(|old| !old.clusters.contains(cluster)) {
                self.check_cluster(cluster)?;
            }
        }
        match new.is_global {
            true if new.active_clusters().any(|active| !new.clusters.contains(active)) => {
                invalid("Active cluster is not contained in all clusters.")
            }
            false if new.home().cluster != *self.topology.current() => {
                invalid("Invalid local namespace active cluster")
            }
            false if new.clusters != [new.home().cluster.clone()] => invalid("Invalid local namespace clusters"),
            _ => Ok(()),
        }
    }

    /// Refuses a setting that a Temporal cluster among these would ignore.
    pub(super) fn require_feature<'a>(
        &self,
        clusters: impl Iterator<Item = &'a ClusterName>,
        feature: Feature,
    ) -> Result<(), Refusal> {
        let refusal = self.topology.cluster_lacking(clusters, feature);
        refusal.map_or(Ok(()), |text| Err(Refusal::FailedPrecondition(text)))
    }

    fn check_cluster(&self, name: &ClusterName) -> Result<(), Refusal> {
        if !self.topology.is_connected(name) {
            return invalid(format!("Invalid cluster name: {name}"));
        }
        Ok(())
    }

    /// Validates the required retention of a request against the minimum. More than a century is capped to a century.
    pub(super) fn check_retention(
        &self,
        field: Option<&prost_types::Duration>,
        is_global: bool,
    ) -> Result<Duration, Refusal> {
        let bound = if is_global { self.retention.global } else { self.retention.local };
        let retention = crate::time::duration(field);
        if retention < bound {
            return invalid("A valid retention period is not set on request.");
        }
        Ok(retention)
    }
}

/// Deduplicates the names, preserving their order.
pub(super) fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<ClusterName> {
    let mut distinct = Vec::new();
    for name in names.map(ClusterName::from) {
        if !distinct.contains(&name) {
            distinct.push(name);
        }
    }
    distinct
}
