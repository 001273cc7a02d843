//! Information about this cluster and its capabilities.

use proto::temporal::api::workflowservice::v1::{
    GetClusterInfoRequest, GetClusterInfoResponse, GetSearchAttributesRequest, GetSearchAttributesResponse,
    GetSystemInfoRequest, GetSystemInfoResponse,
};

use crate::{
    errors::Error,
    frontend::Frontend,
    versions::{SERVER_VERSION, SUPPORTED_CLIENTS},
};

pub(crate) async fn get_system_info(
    frontend: &Frontend,
    _: GetSystemInfoRequest,
) -> Result<GetSystemInfoResponse, Error> {
    Ok(GetSystemInfoResponse { server_version: SERVER_VERSION.into(), capabilities: Some(frontend.capabilities) })
}

pub(crate) async fn get_cluster_info(
    frontend: &Frontend,
    _: GetClusterInfoRequest,
) -> Result<GetClusterInfoResponse, Error> {
    let info = &frontend.cluster_info;
    Ok(GetClusterInfoResponse {
        supported_clients: SUPPORTED_CLIENTS.iter().map(|(name, range)| ((*name).into(), (*range).into())).collect(),
        server_version: SERVER_VERSION.into(),
        cluster_id: info.cluster_id.to_string(),
        // Left empty, or the Web UI would check for newer versions of Temporal's server.
        version_info: None,
        cluster_name: info.cluster.to_string(),
        history_shard_count: i32::try_from(info.shard_count).unwrap_or(i32::MAX),
        persistence_store: info.store.clone(),
        visibility_store: info.visibility_store.clone(),
        initial_failover_version: info.initial_failover_version,
        failover_version_increment: info.failover_version_increment,
    })
}

pub(crate) async fn get_search_attributes(
    _: &Frontend,
    _: GetSearchAttributesRequest,
) -> Result<GetSearchAttributesResponse, Error> {
    Ok(GetSearchAttributesResponse { keys: metadata::service::all_search_attributes() })
}
