//! The two clusters of a migration, and the pace at which Temporal is read.

use std::time::Duration;

use channel::with_retries;
use os::Failed;
use proto::{
    meridian::migration::v1::migration_service_client::MigrationServiceClient,
    temporal::api::{
        enums::v1::NamespaceState,
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::{
            DescribeNamespaceRequest, DescribeNamespaceResponse, ListNamespacesRequest, UpdateNamespaceRequest,
        },
    },
};
use temporal_client::{Client, Connection};
use tonic::{Code, Status};

use crate::migration::operator::Operator;

/// Calls a method of one of a side's services, with retries.
macro_rules! call {
    ($side:expr, migrations . $method:ident ($request:expr)) => {
        channel::with_retries(|| async { $side.migrations().$method($request.clone()).await }).await
    };
    ($side:expr, $service:ident . $method:ident ($request:expr)) => {
        channel::with_retries(|| async { $side.client.$service().$method($request.clone()).await }).await
    };
}
pub(super) use call;

/// How much to ask of Temporal.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The maximum number of runs a second. Not zero.
    pub rate: u32,
    /// Runs that closed longer ago are left out.
    pub closed_within: Option<Duration>,
}

/// A connected cluster.
pub struct Side {
    /// Its address, as the operator has given it.
    pub address: String,
    /// Whether the connection uses TLS.
    pub uses_tls: bool,
    /// Whether the calls carry a token.
    pub has_api_key: bool,
    /// The connection.
    pub client: Client,
    /// Whoever has connected.
    pub operator: Box<dyn Operator>,
}

impl Pace {
    /// The size of a page of runs: at most a second's worth.
    pub(crate) fn page_size(&self) -> i32 {
        self.rate.min(MAX_PAGE_SIZE).cast_signed()
    }

    /// The time that this many runs must take.
    pub(crate) fn time_for(&self, runs: usize) -> Duration {
        Duration::from_secs(runs as u64) / self.rate
    }
}

impl Side {
    pub(crate) fn migrations(&self) -> MigrationServiceClient<Connection> {
        MigrationServiceClient::new(self.client.connection())
    }

    /// Converts the error of a call. `doing` completes the phrase "cannot ...".
    pub fn failed<'a>(&'a self, doing: &'a str) -> impl Fn(Status) -> Failed + 'a {
        move |status| self.operator.failed(doing, &status)
    }

    /// Waits until `pending` returns nothing, and tells the operator what it returns meanwhile.
    pub(crate) async fn wait_for(
        &self,
        patience: Duration,
        pending: impl AsyncFnMut() -> Result<Option<String>, Failed>,
    ) -> Result<(), Failed> {
        reports::progress::wait_for(patience, |text| self.operator.note(text), pending).await.map_err(Failed)
    }

    /// `None` if the cluster has no namespace of this name.
    pub async fn namespace(&self, name: &str) -> Result<Option<Namespace>, Failed> {
        let request = DescribeNamespaceRequest { namespace: name.into(), ..Default::default() };
        match with_retries(|| async { self.client.workflows().describe_namespace(request.clone()).await }).await {
            Ok(described) => Ok(Some(Namespace(described))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(self.failed(&format!("describe namespace {name}"))(status)),
        }
    }

    pub(crate) async fn existing_namespace(&self, name: &str) -> Result<Namespace, Failed> {
        self.namespace(name).await?.ok_or_else(|| Failed(format!("{} has no namespace {name}", self.address)))
    }

    /// All namespaces of applications.
    pub async fn namespaces(&self) -> Result<Vec<Namespace>, Failed> {
        let (mut request, mut all) = (ListNamespacesRequest { page_size: 100, ..Default::default() }, Vec::new());
        loop {
            let page = with_retries(|| async { self.client.workflows().list_namespaces(request.clone()).await }).await;
            let page = page.map_err(self.failed("list the namespaces"))?;
            all.extend(page.namespaces.into_iter().map(Namespace).filter(Namespace::is_of_application));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                return Ok(all);
            }
        }
    }

    pub(crate) async fn update_namespace(&self, request: UpdateNamespaceRequest) -> Result<(), Failed> {
        let updated = with_retries(|| async { self.client.workflows().update_namespace(request.clone()).await }).await;
        updated.map(drop).map_err(self.failed(&format!("update namespace {}", request.namespace)))
    }

    pub(crate) async fn set_clusters(&self, namespace: &str, clusters: Vec<&str>) -> Result<(), Failed> {
        let request = UpdateNamespaceRequest {
            namespace: namespace.into(),
            replication_config: Some(replication_config(clusters)),
            ..Default::default()
        };
        self.update_namespace(request).await
    }
}

/// The part of an update that gives a namespace these clusters.
pub(crate) fn replication_config<'a>(clusters: impl IntoIterator<Item = &'a str>) -> NamespaceReplicationConfig {
    let cluster = |name: &str| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() };
    NamespaceReplicationConfig { clusters: clusters.into_iter().map(cluster).collect(), ..Default::default() }
}

/// A namespace, as one cluster describes it.
pub struct Namespace(pub(crate) DescribeNamespaceResponse);

impl Namespace {
    /// Its name.
    pub fn name(&self) -> &str {
        self.0.namespace_info.as_ref().map_or("", |info| &info.name)
    }

    pub(crate) fn id(&self) -> &str {
        self.0.namespace_info.as_ref().map_or("", |info| &info.id)
    }

    /// An entry of its data; empty if it has none.
    pub(crate) fn data(&self, key: &str) -> &str {
        self.0.namespace_info.as_ref().and_then(|info| info.data.get(key)).map_or("", String::as_str)
    }

    pub(crate) fn active(&self) -> &str {
        self.0.replication_config.as_ref().map_or("", |config| &config.active_cluster_name)
    }

    /// The names of its clusters.
    pub fn clusters(&self) -> Vec<&str> {
        self.0
            .replication_config
            .iter()
            .flat_map(|config| &config.clusters)
            .map(|it| it.cluster_name.as_str())
            .collect()
    }

    fn is_of_application(&self) -> bool {
        self.name() != "temporal-system"
            && self.0.namespace_info.as_ref().is_some_and(|it| it.state() != NamespaceState::Deleted)
    }
}

/// A page must be copied within the timeout of a call.
const MAX_PAGE_SIZE: u32 = 200;
