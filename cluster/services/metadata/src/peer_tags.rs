//! The tags of a peer's record that say what the peer is: a Temporal cluster, or a Meridian cluster with a data format.

use std::collections::BTreeMap;

use proto::temporal::server::api::{adminservice::v1::DescribeClusterResponse, persistence::v1::ClusterMetadata};
use replicator_types::{
    ids::StoreIncarnation,
    version::{TemporalServer, format},
};
use tonic::Status;

/// The tags for the record of the cluster that gave this description.
pub(crate) fn of(cluster: &DescribeClusterResponse) -> BTreeMap<String, String> {
    let server = temporal_client::server_of(cluster).into_iter();
    let own = server.flat_map(|it| [(VERSION.into(), it.version), (VISIBILITY_STORE.into(), it.visibility_store)]);
    cluster.tags.clone().into_iter().chain(own).collect()
}

/// The Temporal cluster that a record describes.
#[must_use]
pub fn temporal_server(record: &ClusterMetadata) -> Option<TemporalServer> {
    Some(TemporalServer {
        version: record.tags.get(VERSION)?.clone(),
        visibility_store: record.tags.get(VISIBILITY_STORE)?.clone(),
        http_address: record.http_address.clone(),
    })
}

/// The tags with which this cluster describes its finalized format and its store.
pub(crate) fn own(finalized_format: u32, store: StoreIncarnation) -> [(String, String); 3] {
    [
        (FORMAT.into(), finalized_format.to_string()),
        (FEATURES.into(), features_of_release_0_5()),
        (STORE.into(), store.number().to_string()),
    ]
}

/// The store that a peer had when it last described itself, if it has named one.
pub(crate) fn store(record: &ClusterMetadata) -> Option<StoreIncarnation> {
    record.tags.get(STORE)?.parse().ok().map(StoreIncarnation::from_number)
}

/// Refuses the Meridian cluster with these tags if it has not finalized the format that this release sends. A Temporal
/// cluster has no format.
pub(crate) fn check_format(cluster: &str, tags: &BTreeMap<String, String>) -> Result<(), Status> {
    let is_temporal = tags.contains_key(VERSION);
    if is_temporal || finalized_format(tags).is_some_and(|finalized| format::OLDEST <= finalized) {
        return Ok(());
    }
    let (problem, way_out) = match tags.contains_key(FEATURES) {
        true => ("has not finalized release 0.5", "run `meridian upgrade finalize` there"),
        false => ("runs a release before 0.5", "upgrade it to 0.5 and run `meridian upgrade finalize` there"),
    };
    Err(Status::failed_precondition(format!("cluster {cluster} {problem}: {way_out}, or upgrade it straight to 0.6")))
}

/// The format that a cluster has stated. Release 0.5 states its own format by listing all its features.
pub(crate) fn finalized_format(tags: &BTreeMap<String, String>) -> Option<u32> {
    match tags.get(FORMAT) {
        Some(number) => number.parse().ok(),
        None => (*tags.get(FEATURES)? == features_of_release_0_5()).then_some(format::OLDEST),
    }
}

fn features_of_release_0_5() -> String {
    Vec::from_iter(format::features_of_release_0_5().iter().map(i32::to_string)).join(",")
}

const FORMAT: &str = "meridian.format";
const FEATURES: &str = "meridian.features";
const STORE: &str = "meridian.store-incarnation";
const VERSION: &str = "meridian.temporal-version";
const VISIBILITY_STORE: &str = "meridian.temporal-visibility-store";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporal_and_clusters_that_have_finalized_release_0_5_are_peers() {
        let refusal = |tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
            check_format("b", &tags).err().map(|status| status.message().to_owned()).unwrap_or_default()
        };
        let all_features = "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21";
        for accepted in [(VERSION, "1.32.0"), (FEATURES, all_features), (FORMAT, "3"), (FORMAT, "4")] {
            assert_eq!(refusal(&[accepted]), "", "{accepted:?}");
        }
        let unfinalized = refusal(&[(FEATURES, "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17")]);
        assert!(unfinalized.starts_with("cluster b has not finalized release 0.5: run `meridian upgrade finalize`"));
        assert!(refusal(&[]).starts_with("cluster b runs a release before 0.5: upgrade it"));
    }
}
