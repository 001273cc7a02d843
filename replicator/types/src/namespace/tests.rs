//! Helpers of this module's tests: three clusters, and a line that describes a namespace.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proptest::prelude::*;
use proto::temporal::api::{
    enums::v1::ArchivalState, namespace::v1::BadBinaryInfo, replication::v1::ClusterReplicationConfig,
};
use uuid::Uuid;

use super::{
    Archival, Change, ExtraConfig, Federation, Namespace, NamespaceState, Pause, ReplicationState, Stamps,
    stamps::{Field, Stamp},
};
use crate::{
    ids::{ClusterId, NamespaceId},
    placement::{IdSet, Placement},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};

/// Clusters `a`, `b`, `c` with ids 1, 2, 3 and increment 10, as `a` sees them; `c` is not connected.
pub(super) fn abc() -> Federation {
    let mut topology = Topology::new(10, "a".into(), ClusterId(1)).unwrap();
    topology.add("b".into(), ClusterId(2)).unwrap();
    topology.add("c".into(), ClusterId(3)).unwrap();
    topology.disconnect("c".into());
    Federation::standalone(topology)
}

/// Clusters `a` and `b`, as one of them sees them.
pub(super) fn two_clusters(here: &str) -> Federation {
    let clusters = [("a", ClusterId(1)), ("b", ClusterId(2))];
    let [own, other] = if here == "a" { clusters } else { [clusters[1], clusters[0]] };
    let mut topology = Topology::new(10, own.0.into(), own.1).unwrap();
    topology.add(other.0.into(), other.1).unwrap();
    Federation::standalone(topology)
}

/// A global namespace `n`, active in the first cluster.
pub(super) fn global(clusters: &[&str], version: i64) -> Namespace {
    let clusters = clusters.iter().map(|name| ClusterName::from(*name)).collect();
    Namespace::global(id(1), "n", clusters, FailoverVersion(version), days(1))
}

pub(super) fn id(number: u128) -> NamespaceId {
    NamespaceId(Uuid::from_u128(number))
}

pub(super) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_millis(seconds * 1000)
}

pub(super) fn days(days: u64) -> Duration {
    Duration::from_secs(days * 24 * 3600)
}

pub(super) fn cluster_list(names: &[&str]) -> Vec<ClusterReplicationConfig> {
    names.iter().map(|name| ClusterReplicationConfig { cluster_name: (*name).into(), ..Default::default() }).collect()
}

/// An arbitrary namespace, valid or not, that is local if and only if its failover version is 0.
pub(super) fn any_namespace() -> impl Strategy<Value = Namespace> {
    let texts = ("[a-z]{1,3}", "[a-z]{0,3}", "[a-z]{0,3}", proptest::collection::btree_map("[a-z]", "[a-z]", 0..3));
    let states = (1..=3, 1..=2);
    let clusters = proptest::collection::vec("[abc]", 1..4);
    let failovers = proptest::collection::vec((any::<i64>(), 1..100i64), 0..4);
    let counters = (0..5i64, 0..50i64, 1..1_000_000u64);
    (any::<u128>(), texts, states, clusters, failovers, counters).prop_map(
        |(number, (name, description, owner_email, data), states, clusters, failovers, counters)| Namespace {
            id: id(number),
            name,
            state: NamespaceState::from_wire(states.0).unwrap(),
            description,
            owner_email,
            retention: Duration::from_millis(counters.2),
            extra_config: ExtraConfig {
                history_archival: Archival { state: ArchivalState::Enabled, uri: "file:///x".into() },
                visibility_archival: Archival::default(),
                bad_binaries: data.keys().map(|key| (key.clone(), BadBinaryInfo::default())).collect(),
                search_attribute_aliases: data.clone(),
            },
            stamps: stamps(counters.0, data.keys(), Timestamp(counters.1)),
            data,
            is_global: counters.1 > 0,
            placement: Placement::whole(clusters[0].as_str().into(), FailoverVersion(counters.1)),
            clusters: clusters.iter().map(|name| name.as_str().into()).collect(),
            replication_state: match states.1 {
                1 => ReplicationState::Normal,
                _ => ReplicationState::Handover(Pause {
                    to: Some("b".into()),
                    until: Timestamp(counters.1),
                    ids: IdSet::ALL,
                }),
            },
            config_version: counters.0,
            split_version: FailoverVersion(counters.1 / 2),
            largest_version_step: None,
            failover_history: failovers.into_iter().map(|(time, v)| (Timestamp(time), FailoverVersion(v))).collect(),
            version_floor: crate::ids::FailoverVersion(i64::from(states.1 == 1)),
            min_next_version: Default::default(),
            resumed_at: None,
            initial_members: (states.1 == 0)
                .then(|| (ClusterId(2), crate::ids::StoreIncarnation::of_new_store(7)))
                .into_iter()
                .collect(),
            resumed_in: (states.1 == 1).then(|| crate::ids::StoreIncarnation::from_number(2)),
            next_sync_replica: (states.1 == 1).then(|| "c".into()),
            sync_replica: (states.1 == 1).then(|| "b".into()),
            deletion: (states.1 == 2).then(|| super::Deletion {
                sequence: 1,
                fate: super::Fate::Restored,
                time: Timestamp(counters.1),
                name: "former".into(),
            }),
        },
    )
}

/// Stamps for every kind of field.
fn stamps<'a>(base: i64, keys: impl Iterator<Item = &'a String>, time: Timestamp) -> Stamps {
    let whole = [
        Field::Description,
        Field::OwnerEmail,
        Field::Retention,
        Field::Clusters,
        Field::HistoryArchivalState,
        Field::HistoryArchivalUri,
        Field::VisibilityArchivalState,
        Field::VisibilityArchivalUri,
    ];
    let elements =
        keys.flat_map(|key| [Field::Data, Field::BadBinary, Field::SearchAttribute].map(|of| of(key.clone())));
    let stamp = |(field, reassignments)| (field, Stamp { time, cluster: "b".into(), reassignments });
    let fields = whole.into_iter().chain(elements).zip(0..).map(stamp).collect();
    Stamps { base, fields, seen: [("b".into(), time)].into() }
}

/// Summarizes a change as `global, active a of a b, config 1, version 2 (9s: 2), told`, omitting default values. `told`
/// means that the change is replicated.
pub(super) fn summary(change: &Change) -> String {
    let namespace = &change.namespace;
    let mut parts = Vec::new();
    if namespace.state != NamespaceState::Registered {
        parts.push(format!("{:?}", namespace.state));
    }
    if let Some(pause) = namespace.replication_state.pause() {
        let to = pause.to.as_ref().map_or_else(String::new, |to| format!(" for {to}"));
        parts.push(format!("paused{to} until {}s", pause.until.0 / 1_000_000_000));
    }
    parts.push(if namespace.is_global { "global" } else { "local" }.to_string());
    let clusters: Vec<_> = namespace.clusters.iter().map(ClusterName::as_str).collect();
    parts.push(format!("active {} of {}", namespace.home().cluster, clusters.join(" ")));
    if namespace.config_version > 0 {
        parts.push(format!("config {}", namespace.config_version));
    }
    let failovers: Vec<_> = namespace
        .failover_history
        .iter()
        .map(|(time, version)| format!("{}s: {version}", time.0 / 1_000_000_000))
        .collect();
    let failovers = if failovers.is_empty() { String::new() } else { format!(" ({})", failovers.join(", ")) };
    parts.push(format!("version {}{failovers}", namespace.home().version));
    if change.publish.is_some() {
        parts.push("told".to_string());
    }
    parts.join(", ")
}
