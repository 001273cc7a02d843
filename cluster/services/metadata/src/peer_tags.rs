//! The tags of a peer's record that say what the peer is: a Temporal cluster, or a Meridian cluster with certain features.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::server::api::{adminservice::v1::DescribeClusterResponse, persistence::v1::ClusterMetadata};
use replicator_types::{
    ids::StoreIncarnation,
    version::{Feature, TemporalServer, Topology},
};

/// The tags for the record of the cluster that gave this description.
pub(crate) fn of(cluster: &DescribeClusterResponse) -> BTreeMap<String, String> {
    let server = temporal_client::server_of(cluster).into_iter();
    let own = server.flat_map(|it| [(VERSION.into(), it.version), (VISIBILITY_STORE.into(), it.visibility_store)]);
    cluster.tags.clone().into_iter().chain(own).collect()
}

/// The Temporal cluster that a record describes.
pub(crate) fn server(record: &ClusterMetadata) -> Option<TemporalServer> {
    Some(TemporalServer {
        version: record.tags.get(VERSION)?.clone(),
        visibility_store: record.tags.get(VISIBILITY_STORE)?.clone(),
        http_address: record.http_address.clone(),
    })
}

/// The tag with which this cluster describes its features.
pub(crate) fn own_features(topology: &Topology) -> (String, String) {
    (FEATURES.into(), Vec::from_iter(topology.announced_features().iter().map(i32::to_string)).join(","))
}

/// The tag with which this cluster names its store, once all its processes understand initial members.
pub(crate) fn own_store(topology: &Topology, store: StoreIncarnation) -> Option<(String, String)> {
    (!topology.withheld().contains(&Feature::InitialMembers)).then(|| (STORE.into(), store.number().to_string()))
}

/// The store that a peer had when it last described itself, if it has named one.
pub(crate) fn store(record: &ClusterMetadata) -> Option<StoreIncarnation> {
    record.tags.get(STORE)?.parse().ok().map(StoreIncarnation::from_number)
}

/// The features that a peer had when it last described itself. Releases before 0.5 do not say.
pub(crate) fn features(record: &ClusterMetadata) -> Option<BTreeSet<Feature>> {
    let numbers = record.tags.get(FEATURES)?.split(',').filter_map(|number| number.parse().ok());
    Some(Feature::from_numbers(&Vec::from_iter(numbers)))
}

/// Whether a peer has described every feature of this release.
pub(crate) fn has_all_features(record: &ClusterMetadata) -> bool {
    features(record).is_some_and(|features| features.len() == Feature::ALL.len())
}

const FEATURES: &str = "meridian.features";
const STORE: &str = "meridian.store-incarnation";
const VERSION: &str = "meridian.temporal-version";
const VISIBILITY_STORE: &str = "meridian.temporal-visibility-store";
