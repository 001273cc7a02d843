//! Gathers what `meridian status` shows.

use std::time::Duration;

use channel::Transport;
use futures_util::future::join3;
use proto::{
    grpc::MAX_MESSAGE_BYTES,
    meridian::{
        doctor::v1::{DiagnoseRequest, doctor_service_client::DoctorServiceClient},
        lifecycle::v1::{GetUpgradeRequest, lifecycle_service_client::LifecycleServiceClient},
        overview::v1::{GetOverviewRequest, Overview, overview_service_client::OverviewServiceClient},
        quorum::v1::{GetQuorumRequest, quorum_service_client::QuorumServiceClient},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
    },
    temporal::api::{
        operatorservice::v1::{ClusterMetadata, ListClustersRequest, operator_service_client::OperatorServiceClient},
        workflowservice::v1::{
            DescribeNamespaceResponse, GetClusterInfoRequest, ListNamespacesRequest,
            workflow_service_client::WorkflowServiceClient,
        },
    },
};
use tokio::time::timeout;
use tonic::{Code, Response, Status};

/// Asks a server for its overview. Temporal does not have that call, so its overview is assembled here.
///
/// # Errors
///
/// As [`assemble`].
pub async fn fetch(channel: Transport) -> Result<Overview, Status> {
    let mut client = OverviewServiceClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    match client.get_overview(GetOverviewRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => assemble(channel).await,
        response => response.map(Response::into_inner),
    }
}

/// Assembles the overview from the answers of a server's services.
///
/// # Errors
///
/// The server does not tell its name, its peers, its namespaces or its diagnosis.
pub async fn assemble(channel: Transport) -> Result<Overview, Status> {
    let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await?;
    let mut overview = Overview { cluster_name: info.into_inner().cluster_name, ..Overview::default() };
    overview.namespaces = namespaces(&channel).await?;
    match StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await {
        Ok(response) => {
            let mut replication = response.into_inner();
            overview.clusters = std::mem::take(&mut replication.clusters);
            overview.replication = Some(replication);
        }
        Err(status) if status.code() == Code::Unimplemented => {
            return Ok(Overview { clusters: clusters(&channel).await?, ..overview });
        }
        Err(status) => return Err(status),
    }
    let (diagnosis, upgrade, quorum) = join3(
        DoctorServiceClient::new(channel.clone()).diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None }),
        optional(LifecycleServiceClient::new(channel.clone()).get_upgrade(GetUpgradeRequest {})),
        optional(QuorumServiceClient::new(channel).get_quorum(GetQuorumRequest {})),
    )
    .await;
    overview.diagnosis = Some(diagnosis?.into_inner());
    match upgrade {
        Ok(upgrade) => overview.upgrade = Some(upgrade),
        Err(why) => overview.why_upgrade_is_unknown = why,
    }
    match quorum {
        Ok(quorum) => overview.quorum = Some(quorum),
        Err(why) => overview.why_quorum_is_unknown = why,
    }
    Ok(overview)
}

/// The response to a call that fails while the database or a process is down, which is when the diagnosis is needed most.
async fn optional<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    match timeout(OPTIONAL_TIMEOUT, call).await {
        Ok(response) => response.map(Response::into_inner).map_err(|status| status.message().to_owned()),
        Err(_) => Err(format!("no answer within {} s", OPTIONAL_TIMEOUT.as_secs())),
    }
}

async fn namespaces(channel: &Transport) -> Result<Vec<DescribeNamespaceResponse>, Status> {
    let mut all = Vec::new();
    let mut request = ListNamespacesRequest { page_size: PAGE, ..Default::default() };
    loop {
        let page = WorkflowServiceClient::new(channel.clone()).list_namespaces(request.clone()).await?.into_inner();
        all.extend(page.namespaces);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.next_page_token = page.next_page_token;
    }
}

async fn clusters(channel: &Transport) -> Result<Vec<ClusterMetadata>, Status> {
    let mut all = Vec::new();
    let mut request = ListClustersRequest { page_size: PAGE, ..Default::default() };
    loop {
        let page = OperatorServiceClient::new(channel.clone()).list_clusters(request.clone()).await?.into_inner();
        all.extend(page.clusters);
        if page.next_page_token.is_empty() {
            return Ok(all);
        }
        request.next_page_token = page.next_page_token;
    }
}

const PAGE: i32 = 100;

/// Longer than a process waits for another process, and well within the time that a command waits for the overview.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);
