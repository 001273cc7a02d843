//! The tags of a peer's record that say that it is a Temporal cluster.

use std::collections::BTreeMap;

use proto::temporal::server::api::{adminservice::v1::DescribeClusterResponse, persistence::v1::ClusterMetadata};
use replicator_types::version::TemporalServer;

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

const VERSION: &str = "meridian.temporal-version";
const VISIBILITY_STORE: &str = "meridian.temporal-visibility-store";
