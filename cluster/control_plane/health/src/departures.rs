//! Which namespaces have left a cluster, and belong back there.

use std::collections::{BTreeMap, BTreeSet};

use proto::meridian::{
    evacuation::v1::{Evacuation, Evacuations, MoveState},
    timeline::v1::{FailoverEntry, FailoverLog},
};
use replicator_types::placement::IdSet;

/// The namespaces that a failback returns to a cluster: those that were evacuated from it, and those that an unplanned
/// failover has taken from it, even if they have moved on since.
#[must_use]
pub fn departed<'a>(cluster: &str, evacuations: &'a Evacuations, log: &'a FailoverLog) -> BTreeSet<&'a String> {
    departed_ids(cluster, evacuations, log).into_keys().collect()
}

/// The same, each with the workflow IDs that have left.
#[must_use]
pub fn departed_ids<'a>(
    cluster: &str,
    evacuations: &'a Evacuations,
    log: &'a FailoverLog,
) -> BTreeMap<&'a String, IdSet> {
    let mut entries =
        Vec::from_iter(log.entries.iter().filter(|it| it.from_cluster == cluster || it.to_cluster == cluster));
    entries.sort_by_key(|it| it.failover_version);
    let mut lent = BTreeMap::<_, IdSet>::new();
    for it in &entries {
        let (known, ids) = (lent.entry(&it.namespace).or_default(), IdSet::from_wire(&it.ids).unwrap_or_default());
        *known = if it.from_cluster == cluster && it.is_temporary { known.union(&ids) } else { known.without(&ids) };
    }
    let borrowed = borrowed_ids(cluster, &entries);
    let moves = entries.into_iter().map(|it| {
        (&it.namespace, IdSet::from_wire(&it.ids).unwrap_or_default(), it.from_cluster == cluster && is_unplanned(it))
    });
    let evacuated =
        evacuations.by_cluster.get(cluster).into_iter().flat_map(evacuated_ids).map(|(name, ids)| (name, ids, true));
    let mut departed = BTreeMap::<_, IdSet>::new();
    for (name, ids, belongs_back) in moves.chain(evacuated) {
        let known = departed.entry(name).or_default();
        *known = if belongs_back { known.union(&ids) } else { known.without(&ids) };
    }
    for ((name, _), borrowed) in borrowed {
        departed.entry(name).and_modify(|ids| *ids = ids.without(&borrowed));
    }
    departed.retain(|_, ids| !ids.is_empty());
    // What a canary or a drill had taken away belongs wherever the rest does.
    for (name, ids) in &mut departed {
        *ids = lent.get(name).map_or_else(|| ids.clone(), |lent| ids.union(lent));
    }
    departed
}

/// The IDs that last came to a cluster with a canary or a drill, by namespace and by the cluster that they belong to. A failback
/// does not send them to the target again. If the rest of their cluster's IDs has followed them, they belong with the rest.
fn borrowed_ids<'a>(cluster: &str, by_version: &[&'a FailoverEntry]) -> BTreeMap<(&'a String, &'a String), IdSet> {
    let mut borrowed = BTreeMap::<(&String, &String), IdSet>::new();
    for arrival in by_version.iter().filter(|it| it.to_cluster == cluster) {
        let (origin, ids) =
            ((&arrival.namespace, &arrival.from_cluster), IdSet::from_wire(&arrival.ids).unwrap_or_default());
        for (_, earlier) in borrowed.iter_mut().filter(|((name, _), _)| **name == arrival.namespace) {
            *earlier = earlier.without(&ids);
        }
        if arrival.is_temporary {
            let known = borrowed.entry(origin).or_default();
            *known = known.union(&ids);
        } else {
            borrowed.remove(&origin);
        }
    }
    borrowed
}

/// The [`evacuated_namespaces`], each with the share that the cluster had.
pub fn evacuated_ids(last: &Evacuation) -> impl Iterator<Item = (&String, IdSet)> {
    evacuated_namespaces(last).map(|name| {
        (name, last.shares.get(name).map_or(IdSet::ALL, |it| IdSet::from_wire(&it.ids).unwrap_or_default()))
    })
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
