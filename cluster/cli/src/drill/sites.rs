//! The clusters that a drill reaches. Any of them may be away for a moment, or not answer for a namespace.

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

/// A client of one of them.
pub(super) type Client = WorkflowServiceClient<Connection>;

/// Ways to clusters, by their names. The first is the one that was named on the command line.
pub(super) struct Sites(Vec<(String, Connection)>);

impl Sites {
    /// Connect to a cluster, and to those that it knows. One that is not reached from here is left out.
    pub(super) async fn reach(address: &Address) -> Result<Self, Failed> {
        let channel = address.connect().await?;
        let failed = |status| address.failed("list the clusters", &status);
        let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await;
        let own = info.map_err(failed)?.into_inner().cluster_name;
        let request = ListClustersRequest { page_size: MOST, ..ListClustersRequest::default() };
        let clusters = OperatorServiceClient::new(channel.clone()).list_clusters(request).await.map_err(failed)?;
        let mut sites = vec![(own.clone(), channel)];
        for cluster in clusters.into_inner().clusters {
            if cluster.cluster_name == own || !cluster.is_connection_enabled {
                continue;
            }
            let there = Address { address: cluster.address, ..address.clone() };
            if let Ok(Ok(channel)) = timeout(PATIENCE, there.connect()).await {
                sites.push((cluster.cluster_name, channel));
            }
        }
        Ok(Self(sites))
    }

    /// The cluster that was named.
    pub(super) fn first(&self) -> Connection {
        self.0[0].1.clone()
    }

    /// A cluster, if it is reached from here.
    pub(super) fn at(&self, cluster: &str) -> Option<Connection> {
        self.0.iter().find(|(name, _)| name == cluster).map(|(_, channel)| channel.clone())
    }

    /// Ask one after the other until one answers.
    pub(super) async fn anywhere<T, F>(&self, patience: Duration, ask: impl Fn(Connection) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let until = Instant::now() + patience;
        loop {
            let mut last = Status::unavailable("no cluster answers");
            for (_, channel) in &self.0 {
                match timeout(LONGEST_CALL, ask(channel.clone())).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(status)) if is_final(status.code()) => return Err(status),
                    Ok(Err(status)) => last = status,
                    Err(_) => last = Status::deadline_exceeded("a cluster does not answer"),
                }
            }
            if until <= Instant::now() {
                return Err(last);
            }
            sleep(PAUSE).await;
        }
    }

    /// A namespace as a cluster has it.
    pub(super) async fn describe(&self, namespace: &str) -> Result<DescribeNamespaceResponse, Status> {
        self.anywhere(PATIENCE, async |channel| {
            let request = DescribeNamespaceRequest { namespace: namespace.to_owned(), ..Default::default() };
            Ok(Client::new(channel).describe_namespace(request).await?.into_inner())
        })
        .await
    }

    /// Where a namespace is active.
    pub(super) async fn active(&self, namespace: &str) -> Result<String, Status> {
        Ok(self.describe(namespace).await?.replication_config.unwrap_or_default().active_cluster_name)
    }
}

/// Whether another cluster, or the same a moment later, would answer the same.
fn is_final(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented)
}

const MOST: i32 = 100;

/// How long a cluster may take that has to be there.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long one call may take. During a failover it waits.
const LONGEST_CALL: Duration = Duration::from_secs(5);

/// Between two rounds.
const PAUSE: Duration = Duration::from_millis(50);
