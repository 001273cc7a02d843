//! Connections to the clusters of a drill. Any cluster may be briefly unavailable, or may not serve a namespace.

use std::{sync::Arc, time::Duration};

use replicator_types::time::Timestamp;

use proto::temporal::api::{
    operatorservice::v1::{ListClustersRequest, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, GetClusterInfoRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::{Failed, Transport, connection::Address};

/// A client for one cluster.
pub(super) type Client = WorkflowServiceClient<Transport>;

/// The clusters of a drill, and its clock.
pub struct Sites {
    /// By name. The first is the one that was given on the command line, or that runs the drill.
    clusters: Vec<(String, Transport)>,
    /// The address that applications use, if the drill goes through it.
    pub(super) application: Option<Box<Self>>,
    clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

impl Sites {
    /// The cluster that runs a drill, and its peers.
    pub fn new(
        own: (String, Transport),
        peers: impl Iterator<Item = (String, Transport)>,
        clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    ) -> Self {
        Self { clusters: [own].into_iter().chain(peers).collect(), application: None, clock }
    }

    pub(super) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Connect to a cluster and to its peers. Unreachable peers are skipped.
    pub(super) async fn connect(address: &Address) -> Result<Self, Failed> {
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
        Ok(Self::new((own, Transport::new(channel)), peers.into_iter(), Arc::new(system::wall_clock)))
    }

    /// The cluster that was given on the command line, or that runs the drill.
    pub(super) fn first(&self) -> Transport {
        self.clusters[0].1.clone()
    }

    /// The connection to a cluster, if it is reachable.
    pub(super) fn at(&self, cluster: &str) -> Option<Transport> {
        self.clusters.iter().find(|(name, _)| name == cluster).map(|(_, channel)| channel.clone())
    }

    /// Has the calls that stand for an application's go to its address.
    pub(super) async fn via(self, address: &Address) -> Result<Self, Failed> {
        let only = (address.address.clone(), Transport::new(address.connect().await?));
        Ok(Self { application: Some(Box::new(Self::new(only, std::iter::empty(), self.clock.clone()))), ..self })
    }

    /// The application's address if there is one, and otherwise all clusters.
    pub(super) fn as_application(&self) -> &Self {
        self.application.as_deref().unwrap_or(self)
    }

    /// Try the clusters in turn until one responds.
    pub(super) async fn call_any<T, F>(
        &self,
        retry_timeout: Duration,
        call: impl Fn(Transport) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let until = Instant::now() + retry_timeout;
        loop {
            let mut last = Status::unavailable("no cluster answers");
            for (_, channel) in &self.clusters {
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
