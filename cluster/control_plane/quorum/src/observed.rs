//! When this member saw things happen, on its own monotonic clock. The times in the log come from other machines'
//! wall clocks, so no decision uses them.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, version::ClusterName};

use crate::{decisions::Decisions, timing::MonotonicTime};

/// The times that this process has observed.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// Since when each namespace has been seen in its active cluster.
    active_since: BTreeMap<NamespaceId, (ClusterName, MonotonicTime)>,
    /// Since when each cluster is known to have had no lease.
    leaseless_since: BTreeMap<ClusterName, MonotonicTime>,
}

impl Observed {
    pub(crate) fn update(
        &mut self,
        decisions: &Decisions,
        is_lease_expired: impl Fn(&ClusterName) -> bool,
        now: MonotonicTime,
    ) {
        for (id, governed) in &decisions.namespaces {
            if self.active_since.get(id).is_none_or(|(cluster, _)| *cluster != governed.active_cluster) {
                self.active_since.insert(*id, (governed.active_cluster.clone(), now));
            }
        }
        let leaseless = decisions.members.values().map(|peer| &peer.name).filter(|name| is_lease_expired(name));
        self.leaseless_since = leaseless.map(|name| (name.clone(), self.lease_end(name, now))).collect();
    }

    /// A lower bound on how long a namespace has been active in a cluster.
    pub(crate) fn stay(&self, namespace: NamespaceId, cluster: &ClusterName, now: MonotonicTime) -> Duration {
        let seen = self.active_since.get(&namespace).filter(|(active, _)| active == cluster);
        seen.map_or(Duration::ZERO, |(_, since)| now.since(*since))
    }

    /// An upper bound on when a cluster last had a lease.
    pub(crate) fn lease_end(&self, cluster: &ClusterName, now: MonotonicTime) -> MonotonicTime {
        self.leaseless_since.get(cluster).copied().unwrap_or(now)
    }
}
