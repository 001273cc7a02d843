//! Which namespaces have left a cluster, and belong back there.

use std::collections::{BTreeMap, BTreeSet};

use proto::meridian::{
    evacuation::v1::{Evacuation, Evacuations, MoveState},
    timeline::v1::{FailoverEntry, FailoverLog},
};

/// The namespaces that a failback returns to a cluster: those that were evacuated from it, and those that an unplanned
/// failover has taken from it, even if they have moved on since.
#[must_use]
pub fn departed<'a>(cluster: &str, evacuations: &'a Evacuations, log: &'a FailoverLog) -> BTreeSet<&'a String> {
    let last = latest(log.entries.iter().filter(|it| it.from_cluster == cluster || it.to_cluster == cluster));
    let taken = last.filter(|it| it.from_cluster == cluster && is_unplanned(it)).map(|it| &it.namespace);
    taken.chain(evacuations.by_cluster.get(cluster).into_iter().flat_map(evacuated_namespaces)).collect()
}

/// The namespaces that an evacuation has moved or was to move, and that no failback has brought back.
pub fn evacuated_namespaces(last: &Evacuation) -> impl Iterator<Item = &String> {
    let is_failback = last.request.as_ref().is_some_and(|request| request.is_failback);
    let unreturned = last.moves.iter().filter(move |it| is_failback && it.state() != MoveState::Moved);
    last.evacuated_namespaces.iter().chain(unreturned.map(|it| &it.namespace))
}

/// Whether a cluster's latest evacuation keeps a namespace from it.
#[must_use]
pub fn is_evacuated(last: &Evacuation, namespace: &str) -> bool {
    last.is_cluster_evacuated || last.evacuated_namespaces.binary_search_by(|name| name.as_str().cmp(namespace)).is_ok()
}

/// The last failover of each namespace. Versions order them, because the clusters' clocks may differ.
pub(crate) fn latest<'a>(entries: impl Iterator<Item = &'a FailoverEntry>) -> impl Iterator<Item = &'a FailoverEntry> {
    let mut last = BTreeMap::<&String, &FailoverEntry>::new();
    for entry in entries {
        let known = last.entry(&entry.namespace).or_insert(entry);
        if known.failover_version < entry.failover_version {
            *known = entry;
        }
    }
    last.into_values()
}

/// Whether a failover was forced, or was the quorum's reaction to a fault.
pub(crate) fn is_unplanned(entry: &FailoverEntry) -> bool {
    entry.is_automatic || entry.writes_paused.is_none()
}
