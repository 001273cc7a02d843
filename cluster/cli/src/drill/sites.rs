//! Connections to the clusters of a drill. Any cluster may be briefly unavailable, or may not serve a namespace.

use std::time::Duration;

use proto::temporal::api::{
    operatorservice::v1::{ListClustersRequest, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, GetClusterInfoRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{
    Failed,
    connection::{Address, Connection},
};

/// A client for one cluster.
pub(super) type Client = WorkflowServiceClient<Connection>;

/// Connections by cluster name. The first is the cluster given on the command line.
pub(super) struct Sites(Vec<(String, Connection)>);

impl Sites {
    /// Connect to a cluster and to its peers. Unreachable peers are skipped.
    pub(super) async fn connect(address: &Address) -> Result<Self, Failed> {
        let channel = address.connect().await?;
        let failed = |status| address.failed("list the clusters", &status);
        let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await;
        let own = info.map_err(failed)?.into_inner().cluster_name;
        let request = ListClustersRequest { page_size: PAGE_SIZE, ..ListClustersRequest::default() };
        let clusters = OperatorServiceClient::new(channel.clone()).list_clusters(request).await.map_err(failed)?;
        let mut sites = vec![(own.clone(), channel)];
        for cluster in clusters.into_inner().clusters {
            if cluster.cluster_name == own || !cluster.is_connection_enabled {
                continue;
            }
            let there = Address { address: cluster.address, ..address.clone() };
            if let Ok(Ok(channel)) = timeout(CLUSTER_TIMEOUT, there.connect()).await {
                sites.push((cluster.cluster_name, channel));
            }
        }
        Ok(Self(sites))
    }

    /// The cluster given on the command line.
    pub(super) fn first(&self) -> Connection {
        self.0[0].1.clone()
    }

    /// The connection to a cluster, if it is reachable.
    pub(super) fn at(&self, cluster: &str) -> Option<Connection> {
        self.0.iter().find(|(name, _)| name == cluster).map(|(_, channel)| channel.clone())
    }

    /// Try the clusters in turn until one responds.
    pub(super) async fn call_any<T, F>(
        &self,
        retry_timeout: Duration,
        call: impl Fn(Connection) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let until = Instant::now() + retry_timeout;
        loop {
            let mut last = Status::unavailable("no cluster answers");
            for (_, channel) in &self.0 {
                match timeout(CALL_TIMEOUT, call(channel.clone())).await {
                    Ok(Ok(response)) => return Ok(response),
                    Ok(Err(status)) if is_non_retryable(status.code()) => return Err(status),
                    Ok(Err(status)) => last = status,
                    Err(_) => last = Status::deadline_exceeded("a cluster does not answer"),
                }
            }
            if until <= Instant::now() {
                return Err(last);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Describe a namespace, using any cluster.
    pub(super) async fn describe(&self, namespace: &str) -> Result<DescribeNamespaceResponse, Status> {
        self.call_any(CLUSTER_TIMEOUT, async |channel| {
            let request = DescribeNamespaceRequest { namespace: namespace.to_owned(), ..Default::default() };
            Ok(Client::new(channel).describe_namespace(request).await?.into_inner())
        })
        .await
    }

    /// The active cluster of a namespace.
    pub(super) async fn active(&self, namespace: &str) -> Result<String, Status> {
        Ok(self.describe(namespace).await?.replication_config.unwrap_or_default().active_cluster_name)
    }
}

/// Whether an error is non-retryable, on this cluster and on any other.
fn is_non_retryable(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
}

const PAGE_SIZE: i32 = 100;

/// Timeout for connecting to a peer and for describing a namespace.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a single call, which blocks during a failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay between two rounds of attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
