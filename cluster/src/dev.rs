//! Which clusters `meridian dev` runs, at which addresses and with what contents. Creating a plan starts nothing.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use adapters::Ports;
use config::{
    Cluster, Config, Durability, Dynamic, Format, Frontend, Level, Location, Log, Mode, Persistence, Policy,
    Redirection, ReplicationBacklog,
};
use local_testbed::{FaultyStore, Sockets, member::Injected};
use proto::temporal::api::enums::v1::IndexedValueType;
use replicator::time::Timestamp;
use store::Store;

/// What development clusters have from the start, besides [`NAMESPACE`].
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Further namespaces.
    pub namespaces: Vec<String>,
    /// The search attributes of all namespaces.
    pub search_attributes: Vec<(String, IndexedValueType)>,
}

/// What a development process is given that no configuration can say.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// The dynamic settings, if there is no file with them.
    pub dynamic: Dynamic,
    /// For the address of a peer or a witness: the proxy that is dialled in its place.
    pub proxies: BTreeMap<String, String>,
    /// The faults of its database and its clock.
    pub injected: Option<Injected>,
}

impl Overrides {
    pub(crate) fn apply_to(&self, ports: &mut Ports) {
        let (proxies, direct) = (self.proxies.clone(), ports.connect.clone());
        ports.connect = Arc::new(move |address| direct(proxies.get(address).map_or(address, String::as_str)));
        if let Some(injected) = self.injected.clone() {
            let now = ports.now.clone();
            ports.now = Arc::new(move || Timestamp(now().0 + injected.get().skew));
        }
    }

    pub(crate) fn store(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        match self.injected.clone() {
            Some(injected) => Arc::new(FaultyStore { store, injected }),
            None => store,
        }
    }
}

/// The clusters of a development process, in the order of their names.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Plan {
    /// Never empty; the namespace `default` is active in the first.
    pub clusters: Vec<Config>,
}

/// Why a plan cannot be created.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PlanError {
    /// The number of clusters is out of range.
    #[error("expected 1 to {MAX_CLUSTERS} clusters, got {0}")]
    Clusters(usize),
    /// The first port is too high.
    #[error("{clusters} clusters starting at port {port} need ports up to {last}, but the maximum is 65535")]
    Ports {
        /// The first port.
        port: u16,
        /// The requested number of clusters.
        clusters: usize,
        /// The highest port that would be needed.
        last: usize,
    },
}

impl Plan {
    /// Plans `clusters` clusters named `a`, `b`, ..., with ports starting at `port`. Each is in memory, or in its own
    /// file.
    ///
    /// # Errors
    ///
    /// [`PlanError`].
    pub fn new(clusters: usize, port: u16, folder: Option<&Path>, level: Level) -> Result<Self, PlanError> {
        if !(1..=MAX_CLUSTERS).contains(&clusters) {
            return Err(PlanError::Clusters(clusters));
        }
        let last = usize::from(port) + (clusters - 1) * usize::from(PORT_STEP) + usize::from(METRICS_PORT_OFFSET);
        if usize::from(u16::MAX) < last {
            return Err(PlanError::Ports { port, clusters, last });
        }
        let clusters = (0..).take(clusters).zip('a'..).map(|(index, letter)| {
            let at = |offset| SocketAddr::from((Ipv4Addr::LOCALHOST, port + PORT_STEP * index + offset));
            let name = letter.to_string();
            Config {
                log: Log { level, format: Format::Text, stdout: false },
                archival: config::Archival::default(),
                persistence: Persistence {
                    visibility_stores: Vec::new(),
                    location: folder.map_or(Location::Memory, |folder| Location::File(file(folder, &name))),
                    num_history_shards: SHARDS,
                    backlog: ReplicationBacklog::default(),
                },
                frontend: Frontend {
                    grpc: at(0),
                    http: Some(at(HTTP_PORT_OFFSET)),
                    http_headers: Vec::new(),
                    http_origins: Vec::new(),
                    web_ui: None,
                },
                host: None,
                metrics: Some(at(METRICS_PORT_OFFSET)),
                gossip_keys: None,
                memory_limit: None,
                dynamic: None,
                tls: config::Tls::default(),
                authorization: None,
                audit: None,
                cluster_tokens: BTreeMap::new(),
                temporal_api_keys: BTreeMap::new(),
                deployment: None,
                notifications: Vec::new(),
                cluster: Cluster {
                    name,
                    // A global namespace can be registered in the first cluster and failed over from any.
                    master: "a".to_owned(),
                    failover_version_increment: INCREMENT,
                    initial_failover_version: i64::from(index) + 1,
                    enable_global_namespace: true,
                    rpc_address: at(0).to_string(),
                    http_address: Some(at(HTTP_PORT_OFFSET).to_string()),
                    peers: Default::default(),
                },
                redirection: Redirection::AllApis,
            }
        });
        Ok(Self { clusters: clusters.collect() })
    }

    /// Where each cluster listens.
    pub(crate) fn sockets(&self) -> BTreeMap<String, Sockets> {
        let sockets =
            |it: &Config| Some(Sockets { grpc: it.frontend.grpc, http: it.frontend.http?, metrics: it.metrics? });
        self.clusters.iter().filter_map(|it| Some((it.cluster.name.clone(), sockets(it)?))).collect()
    }
}

/// Makes a cluster listen there.
pub(crate) fn set_sockets(config: &mut Config, Sockets { grpc, http, metrics }: Sockets) {
    (config.frontend.grpc, config.frontend.http, config.metrics) = (grpc, Some(http), Some(metrics));
    (config.cluster.rpc_address, config.cluster.http_address) =
        (local_testbed::dialled(grpc), Some(local_testbed::dialled(http)));
}

/// The policy of a development namespace that has a quorum: automatic failover, with a synchronous replica.
pub(crate) fn automatic_policy(namespace: &str) -> Policy {
    Policy {
        mode: Mode::Automatic,
        is_fast: true,
        minimum_stay: Duration::from_secs(15),
        durability: Durability::Remote,
        ..scenario::manual_policy(namespace)
    }
}

fn file(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.db"))
}

/// Limited by one-letter names, and by initial failover versions below the increment.
pub const MAX_CLUSTERS: usize = 9;

/// The namespace that exists from the start.
pub const NAMESPACE: &str = "default";

/// The name of the witness, if there is one.
pub const WITNESS: &str = "witness";

/// The distance between the ports of consecutive clusters.
pub const PORT_STEP: u16 = 100;

/// The offset of the HTTP port from the gRPC port.
const HTTP_PORT_OFFSET: u16 = 10;

/// The offset of the metrics port from the gRPC port.
const METRICS_PORT_OFFSET: u16 = 20;

/// The failover version increment.
const INCREMENT: i64 = 10;

/// Enough shards to use two cores in parallel. Each shard costs memory and a stream to every peer.
const SHARDS: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_are_named_numbered_and_placed_one_after_the_other() {
        let plan = Plan::new(3, 7233, Some(Path::new("data")), Level::Info).unwrap();
        let seen: Vec<_> = plan
            .clusters
            .iter()
            .map(|config| {
                let Config { cluster, frontend, metrics, persistence, .. } = config;
                let ports = [frontend.grpc, frontend.http.unwrap(), metrics.unwrap()].map(|address| address.port());
                assert_eq!((cluster.rpc_address.as_str(), cluster.master.as_str()), (&*frontend.grpc.to_string(), "a"));
                (cluster.name.as_str(), cluster.initial_failover_version, ports, persistence.location.clone())
            })
            .collect();
        let file = |name: &str| Location::File(format!("data/{name}").into());
        let expected = [
            ("a", 1, [7233, 7243, 7253], file("a.db")),
            ("b", 2, [7333, 7343, 7353], file("b.db")),
            ("c", 3, [7433, 7443, 7453], file("c.db")),
        ];
        assert_eq!(seen, expected);
    }

    #[test]
    fn without_a_folder_everything_is_in_memory() {
        let plan = Plan::new(1, 1, None, Level::Warn).unwrap();
        assert_eq!(plan.clusters[0].persistence.location, Location::Memory);
    }

    #[test]
    fn invalid_plans_are_rejected() {
        let refusal = |clusters, port| Plan::new(clusters, port, None, Level::Info).unwrap_err().to_string();
        assert_eq!(refusal(0, 7233), "expected 1 to 9 clusters, got 0");
        assert_eq!(refusal(10, 7233), "expected 1 to 9 clusters, got 10");
        let expected = "9 clusters starting at port 65000 need ports up to 65820, but the maximum is 65535";
        assert_eq!(refusal(9, 65000), expected);
        assert!(Plan::new(9, 65535 - 820, None, Level::Info).is_ok());
    }
}
