//! Connections to the clusters of a drill. Any cluster may be briefly unavailable, or may not serve a namespace.

use std::{sync::Arc, time::Duration};

use channel::Transport;
use failover_client::parse_placement;
use proto::{
    meridian::shares::v1::{GetPlacementRequest, share_service_client::ShareServiceClient},
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::{placement::Placement, time::Timestamp};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

/// A client for one cluster.
pub(crate) type Client = WorkflowServiceClient<Transport>;

/// The clusters of a drill, and its clock.
pub struct Sites {
    /// By name. The first is the one that was given on the command line, or that runs the drill.
    pub clusters: Vec<(String, Transport)>,
    /// The address that applications use, if the drill goes through it.
    pub(crate) application: Option<Box<Self>>,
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

    pub(crate) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// The cluster that was given on the command line, or that runs the drill.
    pub fn first(&self) -> Transport {
        self.clusters[0].1.clone()
    }

    /// The connection to a cluster, if it is reachable.
    pub(crate) fn at(&self, cluster: &str) -> Option<Transport> {
        self.clusters.iter().find(|(name, _)| name == cluster).map(|(_, channel)| channel.clone())
    }

    /// Has the calls that stand for an application's go to its address.
    #[must_use]
    pub fn via(self, address: String, channel: Transport) -> Self {
        Self {
            application: Some(Box::new(Self::new((address, channel), std::iter::empty(), self.clock.clone()))),
            ..self
        }
    }

    /// The application's address if there is one, and otherwise all clusters.
    pub(crate) fn as_application(&self) -> &Self {
        self.application.as_deref().unwrap_or(self)
    }

    /// Try the clusters in turn until one responds.
    pub(crate) async fn call_any<T, F>(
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
    pub async fn describe(&self, namespace: &str) -> Result<DescribeNamespaceResponse, Status> {
        self.call_any(CLUSTER_TIMEOUT, async |channel| {
            let request = DescribeNamespaceRequest { namespace: namespace.to_owned(), ..Default::default() };
            Ok(Client::new(channel).describe_namespace(request).await?.into_inner())
        })
        .await
    }

    /// The placement of a namespace, as the first cluster that responds knows it.
    pub(crate) async fn placement(&self, namespace: &str) -> Result<Placement, Status> {
        let response = self.call_any(CLUSTER_TIMEOUT, async |channel| {
            ShareServiceClient::new(channel).get_placement(GetPlacementRequest { namespace: namespace.into() }).await
        });
        parse_placement(response.await?.get_ref())
    }

    /// The active cluster of a namespace.
    pub async fn active(&self, namespace: &str) -> Result<String, Status> {
        Ok(self.describe(namespace).await?.replication_config.unwrap_or_default().active_cluster_name)
    }
}

/// Whether an error is non-retryable, on this cluster and on any other.
fn is_non_retryable(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
}

/// Timeout for connecting to a peer and for describing a namespace.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a single call, which blocks during a failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay between two rounds of attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
