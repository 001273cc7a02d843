//! The development servers, `meridian dev` and Temporal's own, and which of them a test of one cluster runs against.

use std::{env, fmt, fs};

use scratch_ports::free_port;

use crate::{
    config::address,
    launch::{Launch, Readiness},
    pair::{self, Keep},
    provision,
    relay::{Arrangement, Relay},
    server::Server,
};

/// How far apart the ports of two clusters of `meridian dev` are.
const CLUSTER_STEP: u16 = 100;

/// Settings of the real dev server: production rate limits are raised, and caches refresh quickly.
const TEMPORAL_SETTINGS: [&str; 15] = [
    "frontend.enableBatchOperationsForStandaloneActivities=true",
    "history.enableCHASMSignalBacklinks=true",
    "nexusoperation.enableStandalone=true",
    "frontend.WorkflowPauseEnabled=true",
    "frontend.rps=100000",
    "frontend.namespaceRPS=100000",
    "frontend.namespaceCount=100000",
    "frontend.namespaceRPS.visibility=100000",
    "frontend.namespaceRPS.namespaceReplicationInducingAPIs=100000",
    "history.rps=100000",
    "matching.rps=100000",
    "frontend.persistenceMaxQPS=100000",
    "history.persistenceMaxQPS=100000",
    "matching.persistenceMaxQPS=100000",
    r#"system.namespaceCacheRefreshInterval="200ms""#,
];

/// Arguments that put the real dev server on disk, with the same full durability as Meridian.
pub const ON_DISK: [&str; 3] =
    ["--db-filename=temporal.db", "--sqlite-pragma=journal_mode=WAL", "--sqlite-pragma=synchronous=FULL"];

impl Server {
    /// `meridian dev` with `clusters` connected clusters and extra arguments, its files in a scratch folder called
    /// `name`.
    #[must_use]
    pub fn meridian(name: &str, clusters: u16, arguments: &[&str]) -> Self {
        Self::start(name, meridian_dev(clusters).arguments(arguments))
    }

    /// `meridian dev` that keeps its data in the scratch folder.
    #[must_use]
    pub fn meridian_on_disk(name: &str, clusters: u16) -> Self {
        Self::meridian(name, clusters, &["--db-dir=data"])
    }

    /// [`Self::meridian_on_disk`] with environment variables, as `NAME=value`.
    #[must_use]
    pub fn meridian_on_disk_with(name: &str, clusters: u16, settings: &[String]) -> Self {
        Self::start(name, meridian_dev(clusters).arguments(["--db-dir=data"]).variables(settings))
    }

    /// The real dev server, in memory unless the arguments say otherwise.
    #[must_use]
    pub fn temporal(name: &str, arguments: &[&str]) -> Self {
        Self::temporal_at(free_port(1), name, &[&["--headless"], arguments].concat())
    }

    /// The real dev server with its Web UI, and the UI's address.
    #[must_use]
    pub fn temporal_with_ui(name: &str) -> (Self, String) {
        let port = free_port(1);
        let ui = port + 20;
        (Self::temporal_at(port, name, &[&format!("--ui-port={ui}")]), format!("127.0.0.1:{ui}"))
    }

    fn temporal_at(port: u16, name: &str, arguments: &[&str]) -> Self {
        let launch = Launch::program(provision::temporal(), vec![port])
            .arguments(["server", "start-dev", "--log-level=error"])
            // The same port offset as Meridian's.
            .arguments([format!("--port={port}"), format!("--http-port={}", port + 10)])
            .arguments(TEMPORAL_SETTINGS.map(|setting| format!("--dynamic-config-value={setting}")))
            .arguments(arguments);
        Self::start(name, launch.ready_when(Readiness::HasDefaultNamespace))
    }

    /// The server that tests of one cluster run against: Meridian with one cluster, or the real dev server if
    /// `TESTS_SERVER=temporal`, which is how the tests themselves are tested. With `failovers` or `split`, it is
    /// [two clusters](crate::relay).
    #[must_use]
    pub fn under_test(name: &str) -> Self {
        match arrangement() {
            Some(arrangement) => Self::relayed(name, arrangement, &[("", ""); 0]),
            None if temporal_is_under_test() => Self::temporal(name, &[]),
            None => Self::meridian(name, 1, &[]),
        }
    }

    /// Two clusters with these dynamic settings, behind the one address of a relay. HTTP goes to the first cluster directly.
    #[must_use]
    pub fn relayed(name: &str, arrangement: Arrangement, settings: &[(&str, impl fmt::Display)]) -> Self {
        let port = free_port(2);
        let launch = Launch::program(provision::meridian(), vec![port + 1, port + 1 + CLUSTER_STEP])
            .arguments(["dev", &format!("--port={}", port + 1)])
            .arguments([format!("--http-port={}", port + 10), format!("--metrics-port={}", port + 20)])
            .arguments(setting_arguments(settings));
        let server = Self::start(name, launch.ready_when(Readiness::HasDefaultNamespace));
        let relay = Relay::start(arrangement, &address(port), server.address(0), &["default"]);
        server.behind(relay, address(port))
    }

    /// The real dev server with these dynamic settings.
    #[must_use]
    pub fn temporal_with_settings(name: &str, settings: &[(&str, impl fmt::Display)]) -> Self {
        let arguments = setting_arguments(settings);
        Self::temporal(name, &Vec::from_iter(arguments.iter().map(String::as_str)))
    }

    /// The server under test and the real dev server, each with these dynamic settings.
    ///
    /// # Panics
    ///
    /// When the settings cannot be written.
    #[must_use]
    pub fn both_with_settings(name: &str, settings: &[(&str, impl fmt::Display)]) -> [Self; 2] {
        let theirs = Self::temporal_with_settings(&format!("{name}-temporal"), settings);
        if temporal_is_under_test() {
            return [Self::temporal_with_settings(&format!("{name}-under-test"), settings), theirs];
        }
        let text: String = settings.iter().map(|(key, value)| format!("{key}: [{{value: {value}}}]\n")).collect();
        let file = provision::scratch(&format!("{name}-settings")).join("settings.yaml");
        fs::write(&file, text).expect("write settings");
        let file = format!("dynamicConfigClient: {{filepath: {}, pollInterval: 10s}}", file.display());
        [pair::alone(&format!("{name}-under-test"), Keep::InMemory, &file), theirs]
    }

    /// The server under test for durability tests: two Meridian clusters on disk, or the real dev server on disk.
    #[must_use]
    pub fn under_test_on_disk(name: &str) -> Self {
        if temporal_is_under_test() { Self::temporal(name, &ON_DISK) } else { Self::meridian_on_disk(name, 2) }
    }
}

/// How two clusters stand in for one, if `TESTS_SERVER` asks for that.
#[must_use]
pub fn arrangement() -> Option<Arrangement> {
    match env::var("TESTS_SERVER").as_deref() {
        Ok("failovers") => Some(Arrangement::Failovers),
        Ok("split") => Some(Arrangement::Split),
        _ => None,
    }
}

fn temporal_is_under_test() -> bool {
    env::var("TESTS_SERVER").is_ok_and(|server| server == "temporal")
}

fn meridian_dev(clusters: u16) -> Launch {
    let port = free_port(clusters);
    let ports = (0..clusters).map(|cluster| port + cluster * CLUSTER_STEP).collect();
    Launch::program(provision::meridian(), ports)
        .arguments(["dev", &format!("--clusters={clusters}"), &format!("--port={port}"), "--headless"])
        .ready_when(Readiness::HasDefaultNamespace)
}

fn setting_arguments(settings: &[(&str, impl fmt::Display)]) -> Vec<String> {
    settings.iter().map(|(key, value)| format!("--dynamic-config-value={key}={value}")).collect()
}
