//! Connects the command to the clusters of a drill.

use std::sync::Arc;

use channel::Transport;
use os::Failed;
use procedures::drills::sites::{CLUSTER_TIMEOUT, Sites};
use proto::temporal::api::{
    operatorservice::v1::{ListClustersRequest, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{GetClusterInfoRequest, workflow_service_client::WorkflowServiceClient},
};
use tokio::time::timeout;

use crate::connection::Address;

const PAGE_SIZE: i32 = 100;

/// Connect to a cluster and to its peers. Unreachable peers are skipped.
pub(super) async fn connect(address: &Address) -> Result<Sites, Failed> {
    let channel = address.connect().await?;
    let failed = |status| address.failed("list the clusters", &status);
    let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await;
    let own = info.map_err(failed)?.into_inner().cluster_name;
    let request = ListClustersRequest { page_size: PAGE_SIZE, ..ListClustersRequest::default() };
    let clusters = OperatorServiceClient::new(channel.clone()).list_clusters(request).await.map_err(failed)?;
    let mut peers = Vec::new();
    for cluster in clusters.into_inner().clusters {
        if cluster.cluster_name == own || !cluster.is_connection_enabled {
            continue;
        }
        let there = Address { address: cluster.address, ..address.clone() };
        if let Ok(Ok(channel)) = timeout(CLUSTER_TIMEOUT, there.connect()).await {
            peers.push((cluster.cluster_name, Transport::new(channel)));
        }
    }
    Ok(Sites::new((own, Transport::new(channel)), peers.into_iter(), Arc::new(crate::terminal::wall_clock)))
}
