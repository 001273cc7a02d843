//! The configurations shipped with the server are accepted, with the expected notices.

use std::collections::BTreeMap;

use config::{
    Cluster, Config, Format, Frontend, Level, Location, Log, Persistence, Redirection, ReplicationBacklog, Tls, parse,
};

const A: &str = include_str!("../../../../deploy/cluster-a.yaml");
const B: &str = include_str!("../../../../deploy/cluster-b.yaml");

#[test]
fn tls() {
    for text in
        [include_str!("../../../../deploy/tls/cluster-a.yaml"), include_str!("../../../../deploy/tls/cluster-b.yaml")]
    {
        let (config, _) = parse(text, None).expect("accepted");
        assert!(config.tls.frontend.is_some_and(|server| server.require_client));
        assert_eq!(config.tls.remote_clusters.len(), 1);
    }
}

#[test]
fn cluster_a() {
    check(
        A,
        Config {
            log: Log { level: Level::Info, format: Format::Json, stdout: true },
            archival: config::Archival::default(),
            persistence: Persistence {
                visibility_stores: Vec::new(),
                location: Location::File("cluster-a.db".into()),
                num_history_shards: 4,
                backlog: ReplicationBacklog::default(),
            },
            frontend: Frontend {
                grpc: "127.0.0.1:7233".parse().unwrap(),
                http: Some("127.0.0.1:7243".parse().unwrap()),
                http_headers: vec![],
                http_origins: vec![],
                web_ui: None,
            },
            host: None,
            metrics: Some("127.0.0.1:7253".parse().unwrap()),
            gossip_keys: None,
            memory_limit: None,
            dynamic: None,
            tls: Tls::default(),
            authorization: None,
            audit: None,
            cluster_tokens: BTreeMap::new(),
            temporal_api_keys: BTreeMap::new(),
            deployment: None,
            notifications: vec![],
            cluster: Cluster {
                name: "a".into(),
                master: "a".into(),
                failover_version_increment: 10,
                initial_failover_version: 1,
                enable_global_namespace: true,
                rpc_address: "127.0.0.1:7233".into(),
                http_address: Some("127.0.0.1:7243".into()),
                peers: Default::default(),
            },
            redirection: Redirection::AllApis,
        },
    );
}

#[test]
fn cluster_b() {
    check(
        B,
        Config {
            log: Log { level: Level::Info, format: Format::Json, stdout: true },
            archival: config::Archival::default(),
            persistence: Persistence {
                visibility_stores: Vec::new(),
                location: Location::File("cluster-b.db".into()),
                num_history_shards: 4,
                backlog: ReplicationBacklog::default(),
            },
            frontend: Frontend {
                grpc: "127.0.0.1:8233".parse().unwrap(),
                http: Some("127.0.0.1:8243".parse().unwrap()),
                http_headers: vec![],
                http_origins: vec![],
                web_ui: None,
            },
            host: None,
            metrics: Some("127.0.0.1:8253".parse().unwrap()),
            gossip_keys: None,
            memory_limit: None,
            dynamic: None,
            tls: Tls::default(),
            authorization: None,
            audit: None,
            cluster_tokens: BTreeMap::new(),
            temporal_api_keys: BTreeMap::new(),
            deployment: None,
            notifications: vec![],
            cluster: Cluster {
                name: "b".into(),
                master: "b".into(),
                failover_version_increment: 10,
                initial_failover_version: 2,
                enable_global_namespace: true,
                rpc_address: "127.0.0.1:8233".into(),
                http_address: Some("127.0.0.1:8243".into()),
                peers: Default::default(),
            },
            redirection: Redirection::AllApis,
        },
    );
}

#[track_caller]
fn check(text: &str, expected: Config) {
    let (config, notices) = parse(text, None).unwrap();
    assert_eq!(config, expected);
    assert!(notices.is_empty(), "{notices:?}");
}
