//! Meridian and the real dev server as processes on ports of their own.

use std::{
    env, fmt, fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    thread,
    time::{Duration, Instant},
};

use scratch_ports::free_port;
use serde_json::{Value, json};

use crate::{
    pair::{self, Keep},
    process::Process,
    provision,
    raw::Client,
    relay::{Arrangement, Relay},
    wait,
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

/// A server and where it listens.
#[derive(Debug)]
pub struct Server {
    command: Vec<String>,
    binary: PathBuf,
    folder: PathBuf,
    addresses: Vec<String>,
    namespaces: Namespaces,
    process: Process,
    time_to_first_response: Duration,
    relay: Option<Relay>,
}

/// The namespaces that exist at startup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Namespaces {
    /// The namespace `default`.
    Default,
    /// No namespaces.
    None,
}

impl Server {
    /// `meridian dev` with `clusters` connected clusters and extra arguments, its files in a scratch folder called
    /// `name`.
    #[must_use]
    pub fn meridian(name: &str, clusters: u16, arguments: &[&str]) -> Self {
        let port = free_port(clusters);
        let mut command = vec!["dev".to_owned(), format!("--clusters={clusters}"), format!("--port={port}")];
        command.push("--headless".to_owned());
        command.extend(arguments.iter().map(|&argument| argument.to_owned()));
        let ports = (0..clusters).map(|cluster| port + cluster * CLUSTER_STEP).collect();
        Self::start(&provision::meridian(), &provision::scratch(name), command, ports, Namespaces::Default)
    }

    /// `meridian dev` that keeps its data in the scratch folder.
    #[must_use]
    pub fn meridian_on_disk(name: &str, clusters: u16) -> Self {
        Self::meridian(name, clusters, &["--db-dir=data"])
    }

    /// [`Self::meridian_on_disk`] with environment variables, as `NAME=value`.
    #[must_use]
    pub fn meridian_on_disk_with(name: &str, clusters: u16, settings: &[String]) -> Self {
        let port = free_port(clusters);
        let mut command = settings.to_vec();
        command.push(provision::meridian().to_str().expect("a path in UTF-8").to_owned());
        command.extend(["dev", "--headless", "--db-dir=data"].map(str::to_owned));
        command.extend([format!("--clusters={clusters}"), format!("--port={port}")]);
        let ports = (0..clusters).map(|cluster| port + cluster * CLUSTER_STEP).collect();
        Self::start(Path::new("env"), &provision::scratch(name), command, ports, Namespaces::Default)
    }

    /// `meridian server` with a configuration file, its gRPC on `port`.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    #[must_use]
    pub fn meridian_from_file(name: &str, config: &str, port: u16) -> Self {
        let folder = provision::scratch(name);
        fs::write(folder.join("cluster.yaml"), config).expect("write the configuration");
        let command = ["server", "--config", "cluster.yaml"].map(str::to_owned).into();
        Self::start(&provision::meridian(), &folder, command, vec![port], Namespaces::None)
    }

    /// Like [`Self::meridian_from_file`], without the readiness probe, for a server that requires TLS. The caller must
    /// wait for readiness.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    #[must_use]
    pub fn meridian_without_probe(name: &str, config: &str) -> Self {
        let folder = provision::scratch(name);
        fs::write(folder.join("cluster.yaml"), config).expect("write the configuration");
        let command = ["server", "--config", "cluster.yaml"].map(str::to_owned).into();
        Self::start(&provision::meridian(), &folder, command, Vec::new(), Namespaces::None)
    }

    /// `meridian server` as one of several processes, with a configuration file. Its gRPC for clients is on `port`, if it has
    /// any.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    #[must_use]
    pub fn meridian_service(name: &str, config: &str, services: &str, port: Option<u16>) -> Self {
        let folder = provision::scratch(name);
        fs::write(folder.join("cluster.yaml"), config).expect("write the configuration");
        let command = ["server", "--config", "cluster.yaml", "--services", services].map(str::to_owned).into();
        Self::start(&provision::meridian(), &folder, command, Vec::from_iter(port), Namespaces::None)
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
        let mut command: Vec<_> = ["server", "start-dev", "--log-level=error"].map(str::to_owned).into();
        // The same port offset as Meridian's.
        command.extend([format!("--port={port}"), format!("--http-port={}", port + 10)]);
        command.extend(TEMPORAL_SETTINGS.map(|setting| format!("--dynamic-config-value={setting}")));
        command.extend(arguments.iter().map(|&argument| argument.to_owned()));
        Self::start(&provision::temporal(), &provision::scratch(name), command, vec![port], Namespaces::Default)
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
        let mut command = vec!["dev".to_owned(), format!("--port={}", port + 1)];
        command.extend([format!("--http-port={}", port + 10), format!("--metrics-port={}", port + 20)]);
        command.extend(settings.iter().map(|(key, value)| format!("--dynamic-config-value={key}={value}")));
        let (ports, folder) = (vec![port + 1, port + 1 + CLUSTER_STEP], provision::scratch(name));
        let mut server = Self::start(&provision::meridian(), &folder, command, ports, Namespaces::Default);
        let address = format!("127.0.0.1:{port}");
        server.relay = Some(Relay::start(arrangement, &address, server.address(0), &["default"]));
        server.addresses = vec![address];
        server
    }

    /// The real dev server with these dynamic settings.
    #[must_use]
    pub fn temporal_with_settings(name: &str, settings: &[(&str, impl fmt::Display)]) -> Self {
        let arguments: Vec<_> =
            settings.iter().map(|(key, value)| format!("--dynamic-config-value={key}={value}")).collect();
        let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
        Self::temporal(name, &arguments)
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

    fn start(binary: &Path, folder: &Path, command: Vec<String>, ports: Vec<u16>, namespaces: Namespaces) -> Self {
        let mut server = Self {
            binary: binary.to_owned(),
            folder: folder.to_owned(),
            addresses: ports.into_iter().map(|port| format!("127.0.0.1:{port}")).collect(),
            namespaces,
            process: launch(binary, folder, &command),
            time_to_first_response: Duration::ZERO,
            relay: None,
            command,
        };
        server.wait_until_ready();
        server
    }

    /// Restarts the server with the same arguments, ports and data.
    pub fn restart(&mut self) {
        self.process = launch(&self.binary, &self.folder, &self.command);
        self.wait_until_ready();
    }

    /// Restarts the server with its clock shifted forward by `days`.
    pub fn restart_after(&mut self, days: u32) {
        self.restart_with(provision::later(days).map(|(name, value)| format!("{name}={value}")));
    }

    /// Restarts the server with environment variables, as `NAME=value`.
    pub fn restart_with(&mut self, variables: impl IntoIterator<Item = String>) {
        let binary = self.binary.to_str().expect("a path in UTF-8").to_owned();
        let command = variables.into_iter().chain([binary]).chain(self.command.iter().cloned());
        let command: Vec<String> = command.collect();
        self.process = launch(Path::new("env"), &self.folder, &command);
        self.wait_until_ready();
    }

    /// Overwrites the record of a workflow's only run in the SQLite database of a stopped standby, as a bad disk would. Turns the
    /// automatic repair off, so that the run's next replication tasks stay in quarantine. `dynamic` has further dynamic settings.
    ///
    /// # Panics
    ///
    /// When the server has no such run, or no configuration file.
    pub fn damage_for_good(&self, workflow: &str, dynamic: &str) {
        let script = "import glob, sqlite3, sys; [file] = glob.glob('cluster-?.db'); c = sqlite3.connect(file); \
                      c.execute(\"UPDATE run SET state = x'ff' WHERE row IN (SELECT row FROM name WHERE workflow = ? \
                      AND length(run) = 16)\", sys.argv[1:]); assert c.total_changes == 1; c.commit()";
        let damaged = Command::new("python3").args(["-c", script, workflow]).current_dir(&self.folder).status();
        assert!(damaged.expect("run python3").success(), "the row is changed");
        let settings = format!("history.repairDamagedRuns: [{{value: false}}]\n{dynamic}");
        fs::write(self.folder.join("dynamic.yaml"), settings).expect("write the dynamic configuration");
        self.configure(|text| format!("{text}dynamicConfigClient: {{filepath: dynamic.yaml}}\n"));
    }

    /// Changes the configuration file for the next start.
    ///
    /// # Panics
    ///
    /// When the server has none.
    pub fn configure(&self, change: impl FnOnce(&str) -> String) {
        let file = self.folder.join("cluster.yaml");
        fs::write(&file, change(&fs::read_to_string(&file).expect("read the configuration"))).expect("write it");
    }

    /// Waits until the log contains a text.
    pub fn until_logged(&self, text: &str) {
        let log = || std::fs::read_to_string(self.folder().join("log")).unwrap_or_default();
        crate::wait::until(text, || log().contains(text).then_some(()).ok_or_else(|| self.process().log_tail()));
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends SIGTERM and waits for the server to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.process.stop()
    }

    /// Waits until every cluster responds and knows its initial namespaces. Call this right after the launch.
    fn wait_until_ready(&mut self) {
        let launched = Instant::now();
        self.wait_for_responses("GetSystemInfo", &json!({}));
        self.time_to_first_response = launched.elapsed();
        if self.namespaces == Namespaces::Default {
            self.wait_for_responses("CountWorkflowExecutions", &json!({"namespace": "default"}));
        }
    }

    fn wait_for_responses(&mut self, rpc: &'static str, request: &Value) {
        for address in self.addresses.clone() {
            wait::until(&format!("an answer to {rpc} from {address}"), || {
                if let Some(status) = self.process.ended() {
                    panic!("the server ended: {status}\n{}", self.process.log_tail());
                }
                probe(&address, rpc, request)
            });
        }
    }

    /// The time from the launch until every cluster responded to a first call.
    #[must_use]
    pub fn time_to_first_response(&self) -> Duration {
        self.time_to_first_response
    }

    /// The gRPC addresses of the server's clusters.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The gRPC address of cluster `index`, as `host:port`.
    #[must_use]
    pub fn address(&self, index: usize) -> &str {
        &self.addresses[index]
    }

    /// The server's process.
    #[must_use]
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The folder of the server's files.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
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

fn launch(binary: &Path, folder: &Path, arguments: &[String]) -> Process {
    let mut command = Command::new(binary);
    // With these variables, no archive fetches credentials from a cloud provider.
    command.args(arguments).current_dir(folder).envs(scratch_servers::S3_KEYS).env("GOOGLE_SKIP_SIGNATURE", "true");
    Process::start(command, &folder.join("log"), false)
}

/// Probes the server at `address`. Uses its own thread, because the caller may be inside a runtime.
fn probe(address: &str, rpc: &'static str, request: &Value) -> Result<(), String> {
    let (address, request) = (address.to_owned(), request.clone());
    let check = async move {
        let client = Client::connect(&address).await.map_err(|error| error.to_string())?;
        client.call(rpc, request).await.map(drop).map_err(|refusal| refusal.to_string())
    };
    let checker = thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async { tokio::time::timeout(Duration::from_secs(5), check).await })
    });
    checker.join().expect("looking does not panic").map_err(|elapsed| elapsed.to_string())?
}
