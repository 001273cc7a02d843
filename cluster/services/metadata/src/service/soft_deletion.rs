//! The progress of the restore of a soft-deleted namespace.
//!
//! A soft deletion leaves every task in its queue, so a restore needs no job that visits the runs. It is complete when the clusters in
//! which the namespace is active have the restored record.

use std::time::Duration;

use futures_util::future::join_all;
use proto::temporal::{
    api::{enums::v1::NamespaceRestoreState, operatorservice::v1::DescribeNamespaceRestoreResponse},
    server::api::adminservice::v1::{GetNamespaceRequest, get_namespace_request::Attributes},
};
use replicator_types::{
    namespace::{Namespace, SoftDeletion, soft_deletion::Action},
    version::ClusterName,
};
use tokio::time::timeout;
use tonic::Status;

use crate::Metadata;

/// DescribeNamespaceRestore. An active cluster that does not answer leaves the restore running.
pub(super) async fn describe_restore(
    metadata: &Metadata,
    namespace: &Namespace,
) -> Result<DescribeNamespaceRestoreResponse, Status> {
    let Some(restore) = last_restore(SoftDeletion::from_data(&namespace.data)) else {
        let since = if namespace.is_soft_deleted() { " since its soft deletion" } else { "" };
        return Err(Status::not_found(format!("namespace {} has had no restore{since}", namespace.name)));
    };
    let answers = join_all(namespace.active_clusters().map(|cluster| is_restored_in(metadata, namespace, cluster)));
    let is_complete = answers.await.into_iter().all(|is_restored| is_restored);
    let state = if is_complete { NamespaceRestoreState::Completed } else { NamespaceRestoreState::Running };
    Ok(DescribeNamespaceRestoreResponse {
        state: state.into(),
        host_cluster: restore.cluster.to_string(),
        start_time: Some(restore.time.into()),
        close_time: is_complete.then(|| restore.time.into()),
        ..Default::default()
    })
}

async fn is_restored_in(metadata: &Metadata, namespace: &Namespace, cluster: &ClusterName) -> bool {
    let view = metadata.clusters().view();
    let Some(peer) = view.peers.get(cluster) else { return cluster == view.current() };
    let request = GetNamespaceRequest { attributes: Some(Attributes::Id(namespace.id.to_string())) };
    let Ok(Ok(response)) = timeout(PEER_TIMEOUT, peer.admin().get_namespace(request)).await else { return false };
    response.get_ref().info.as_ref().is_some_and(|info| last_restore(SoftDeletion::from_data(&info.data)).is_some())
}

fn last_restore(last: Option<SoftDeletion>) -> Option<SoftDeletion> {
    last.filter(|last| last.action == Action::Restore)
}

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
