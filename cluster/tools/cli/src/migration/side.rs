//! The two clusters of a migration, and the options that name Temporal.

use std::time::Duration;

use channel::with_retries;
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

use crate::{
    Failed,
    connection::{Address, as_operator},
    encryption::SourceEncryption,
    time,
};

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

/// How to reach Temporal, and how much to ask of it.
#[derive(Debug, clap::Args)]
pub(super) struct Source {
    /// The gRPC address of Temporal.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) from: Option<String>,
    /// Copy at most this many runs a second. Each takes about two calls to Temporal.
    #[arg(long, value_name = "RUNS", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rate: u32,
    /// Leave out the runs that closed longer ago. By default, all that Temporal retains are copied.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    pub(super) closed_within: Option<Duration>,
    /// Authentication token for Temporal.
    #[arg(long, env = "MERIDIAN_FROM_API_KEY", hide_env_values = true, value_name = "TOKEN")]
    from_api_key: Option<String>,
    #[command(flatten)]
    encryption: SourceEncryption,
}

/// A connected cluster.
pub(super) struct Side {
    pub(super) address: Address,
    pub(super) client: Client,
    is_source: bool,
}

impl Source {
    /// Temporal Cloud routes by a header with the `namespace`. The calls are not marked as an operator's: those would rank
    /// above the application's, and get only a fifth of each rate limit.
    pub(super) async fn connect(&self, namespace: Option<&str>) -> Result<Side, Failed> {
        let address =
            self.from.clone().ok_or_else(|| Failed("--from is missing: name the address of Temporal".into()))?;
        let address = Address {
            address,
            api_key: self.from_api_key.clone(),
            encryption: self.encryption.clone().into(),
            ..Address::default()
        };
        let header =
            namespace.filter(|name| name.is_ascii()).and_then(|name| Some(("temporal-namespace", name.parse().ok()?)));
        let client = address.migration_client(Vec::from_iter(header)).await.map_err(with_source_options)?;
        Ok(Side { address, client, is_source: true })
    }

    /// The size of a page of runs: at most a second's worth.
    pub(super) fn page_size(&self) -> i32 {
        self.rate.min(MAX_PAGE_SIZE).cast_signed()
    }

    /// The time that this many runs must take.
    pub(super) fn time_for(&self, runs: usize) -> Duration {
        Duration::from_secs(runs as u64) / self.rate
    }
}

/// Makes an error name the options for Temporal.
fn with_source_options(failed: Failed) -> Failed {
    let text = failed.0.replace(", and unset the TEMPORAL_TLS* variables", "").replace("TEMPORAL_ADDRESS", "--address");
    Failed(text.replace("--tls", "--from-tls").replace("--api-key", "--from-api-key").replace("--address", "--from"))
}

impl Side {
    pub(super) async fn meridian(address: &Address) -> Result<Self, Failed> {
        let client = address.migration_client(vec![as_operator()]).await?;
        Ok(Self { address: address.clone(), client, is_source: false })
    }

    pub(super) fn migrations(&self) -> MigrationServiceClient<Connection> {
        MigrationServiceClient::new(self.client.connection())
    }

    /// Converts the error of a call. `doing` completes the phrase "cannot ...".
    pub(super) fn failed<'a>(&'a self, doing: &'a str) -> impl Fn(Status) -> Failed + 'a {
        move |status| match self.is_source {
            true => with_source_options(self.address.failed(&format!("{doing} in Temporal"), &status)),
            false => self.address.failed(doing, &status),
        }
    }

    /// `None` if the cluster has no namespace of this name.
    pub(super) async fn namespace(&self, name: &str) -> Result<Option<Namespace>, Failed> {
        let request = DescribeNamespaceRequest { namespace: name.into(), ..Default::default() };
        match with_retries(|| async { self.client.workflows().describe_namespace(request.clone()).await }).await {
            Ok(described) => Ok(Some(Namespace(described))),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(self.failed(&format!("describe namespace {name}"))(status)),
        }
    }

    pub(super) async fn existing_namespace(&self, name: &str) -> Result<Namespace, Failed> {
        self.namespace(name).await?.ok_or_else(|| Failed(format!("{} has no namespace {name}", self.address.address)))
    }

    /// All namespaces of applications.
    pub(super) async fn namespaces(&self) -> Result<Vec<Namespace>, Failed> {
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

    pub(super) async fn update_namespace(&self, request: UpdateNamespaceRequest) -> Result<(), Failed> {
        let updated = with_retries(|| async { self.client.workflows().update_namespace(request.clone()).await }).await;
        updated.map(drop).map_err(self.failed(&format!("update namespace {}", request.namespace)))
    }

    pub(super) async fn set_clusters(&self, namespace: &str, clusters: Vec<&str>) -> Result<(), Failed> {
        let cluster = |name: &str| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() };
        let config =
            NamespaceReplicationConfig { clusters: clusters.into_iter().map(cluster).collect(), ..Default::default() };
        let request = UpdateNamespaceRequest {
            namespace: namespace.into(),
            replication_config: Some(config),
            ..Default::default()
        };
        self.update_namespace(request).await
    }
}

/// A namespace, as one cluster describes it.
pub(super) struct Namespace(pub(super) DescribeNamespaceResponse);

impl Namespace {
    pub(super) fn name(&self) -> &str {
        self.0.namespace_info.as_ref().map_or("", |info| &info.name)
    }

    pub(super) fn id(&self) -> &str {
        self.0.namespace_info.as_ref().map_or("", |info| &info.id)
    }

    pub(super) fn active(&self) -> &str {
        self.0.replication_config.as_ref().map_or("", |config| &config.active_cluster_name)
    }

    pub(super) fn clusters(&self) -> Vec<&str> {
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
