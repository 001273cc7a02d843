//! When this member saw things happen, on its own monotonic clock. The times in the log come from other machines'
//! wall clocks, so no decision uses them.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, placement::IdSet, version::ClusterName};

use crate::{decisions::Decisions, timing::MonotonicTime};

/// The times that this process has observed.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// The IDs of each share, and since when they have all been seen in its cluster.
    active_since: BTreeMap<(NamespaceId, ClusterName), (IdSet, MonotonicTime)>,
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
        self.active_since
            .retain(|(id, cluster), _| decisions.namespaces.get(id).is_some_and(|it| it.shares.contains_key(cluster)));
        for (id, governed) in &decisions.namespaces {
            for share in governed.shares.values() {
                let (ids, since) = self.active_since.entry((*id, share.cluster.clone())).or_insert((IdSet::NONE, now));
                if *ids != share.ids {
                    *since = if ids.includes(&share.ids) { *since } else { now };
                    *ids = share.ids.clone();
                }
            }
        }
        let leaseless = decisions.members.values().map(|peer| &peer.name).filter(|name| is_lease_expired(name));
        self.leaseless_since = leaseless.map(|name| (name.clone(), self.lease_end(name, now))).collect();
    }

    /// A lower bound on how long a cluster has had all of its share.
    pub(crate) fn stay(&self, namespace: NamespaceId, cluster: &ClusterName, now: MonotonicTime) -> Duration {
        let seen = self.active_since.get(&(namespace, cluster.clone()));
        seen.map_or(Duration::ZERO, |(_, since)| now.since(*since))
    }

    /// An upper bound on when a cluster last had a lease.
    pub(crate) fn lease_end(&self, cluster: &ClusterName, now: MonotonicTime) -> MonotonicTime {
        self.leaseless_since.get(cluster).copied().unwrap_or(now)
    }
}
