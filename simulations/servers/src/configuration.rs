//! The configuration of a simulated cluster.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use config::{Config, Format, Frontend, Level, Location, Log, Persistence, Redirection, ReplicationBacklog, Services};

/// The address at which callers and peers reach a cluster, whichever of its hosts serves them.
pub(crate) fn address(name: &str) -> String {
    format!("{name}.simulated:7233")
}

/// The configuration of the process `number` of a cluster that has `hosts` of them. `cluster` is its index, from 0.
pub(crate) fn process(name: &str, cluster: usize, (number, hosts): (usize, usize)) -> Config {
    let ip = Ipv4Addr::new(10, 0, cluster as u8, number as u8 + 1);
    let socket = |port| SocketAddr::from((ip, port));
    let host = (hosts > 1).then(|| config::Host {
        allows_open_internode: false,
        services: Services::ALL,
        internal: socket(7234),
        gossip: socket(6933),
        http: None,
        broadcast: ip.into(),
        max_join: None,
        failure_detection: None,
    });
    Config { host, ..single_process(name, cluster, socket(7233)) }
}

/// The configuration of a single-process cluster. `number` is its index, from 0.
fn single_process(name: &str, number: usize, grpc: SocketAddr) -> Config {
    Config {
        log: Log { level: Level::Error, format: Format::Text, stdout: false },
        archival: config::Archival::default(),
        persistence: Persistence {
            visibility_stores: Vec::new(),
            location: Location::Memory,
            num_history_shards: 1,
            backlog: ReplicationBacklog::default(),
        },
        frontend: Frontend { grpc, http: None, http_headers: Vec::new(), http_origins: Vec::new(), web_ui: None },
        host: None,
        metrics: None,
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
        cluster: config::Cluster {
            name: name.into(),
            master: "a".into(),
            failover_version_increment: VERSION_INCREMENT,
            initial_failover_version: number as i64 + 1,
            enable_global_namespace: true,
            rpc_address: address(name),
            http_address: None,
            peers: BTreeMap::new(),
        },
        redirection: Redirection::AllApis,
    }
}

/// Each cluster owns one remainder of the failover versions: its index plus one.
pub(crate) const VERSION_INCREMENT: i64 = 10;
