//! A running server or witness: its start, its restarts, its end and its files.

use std::{
    fmt::Debug,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    config::{Config, address},
    launch::{CLUSTER_FILE, LOG_FILE, Launch, Readiness},
    process::Process,
};
use crate::{provision, raw::Client, wait};

/// What a server logs once it serves.
const STARTED: &str = r#""message":"started""#;

/// A server and where it listens.
#[derive(Debug)]
pub struct Server {
    launch: Launch,
    folder: PathBuf,
    addresses: Vec<String>,
    process: Process,
    time_to_first_response: Duration,
    /// What clients call instead of the server. It lives as long as the server.
    front: Option<Box<dyn Debug + Send + Sync>>,
}

impl Server {
    /// Starts a server with its files in a scratch folder called `name`, and waits until the server is ready.
    ///
    /// # Panics
    ///
    /// When a file cannot be written, or the server ends or does not become ready.
    #[must_use]
    pub fn start(name: &str, launch: Launch) -> Self {
        let folder = provision::scratch(name);
        launch.write_files(&folder);
        let addresses = launch.ports.iter().copied().map(address).collect();
        let process = launch.spawn(&folder, &[]);
        let mut server =
            Self { launch, folder, addresses, process, time_to_first_response: Duration::ZERO, front: None };
        server.wait_until_ready(0);
        server
    }

    /// [`Self::start`] for a plain `meridian server`.
    #[must_use]
    pub fn with_config(name: &str, config: &Config) -> Self {
        Self::start(name, Launch::server(config))
    }

    /// Makes `front`, which listens at `address`, the only address of the server.
    pub(crate) fn behind(mut self, front: impl Debug + Send + Sync + 'static, address: String) -> Self {
        self.front = Some(Box::new(front));
        self.addresses = vec![address];
        self
    }

    /// Restarts the server with the same arguments, ports and data.
    pub fn restart(&mut self) {
        self.restart_with([]);
    }

    /// Restarts the server with its clock shifted forward by `days`.
    pub fn restart_after(&mut self, days: u32) {
        self.restart_with(provision::later(days).map(|(name, value)| format!("{name}={value}")));
    }

    /// Restarts the server with environment variables, as `NAME=value`.
    pub fn restart_with(&mut self, variables: impl IntoIterator<Item = String>) {
        // Only this readiness reads the log, which may be large.
        let starts = if self.launch.readiness == Readiness::LogsStart { self.count_logged(STARTED) } else { 0 };
        self.process = self.launch.spawn(&self.folder, &Vec::from_iter(variables));
        self.wait_until_ready(starts);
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
        let file = self.folder.join(CLUSTER_FILE);
        fs::write(&file, change(&fs::read_to_string(&file).expect("read the configuration"))).expect("write it");
    }

    /// The output of all starts of the server.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.folder.join(LOG_FILE)).expect("read the log")).into_owned()
    }

    /// The number of log lines that contain a text.
    #[must_use]
    pub fn count_logged(&self, text: &str) -> usize {
        self.log().lines().filter(|line| line.contains(text)).count()
    }

    /// Waits until the log contains a text.
    pub fn until_logged(&self, text: &str) {
        wait::until(text, || self.log().contains(text).then_some(()).ok_or_else(|| self.process.log_tail()));
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Kills the server, and removes the SQLite database `file` from its folder.
    ///
    /// # Panics
    ///
    /// When there is no such database.
    pub fn lose_database(&mut self, file: &str) {
        self.kill();
        fs::remove_file(self.folder.join(file)).expect("the database exists");
        for suffix in ["-wal", "-shm"] {
            // They exist only after a crash.
            let _ = fs::remove_file(self.folder.join(format!("{file}{suffix}")));
        }
    }

    /// Sends SIGTERM and waits for the server to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.process.stop()
    }

    /// Call this right after the launch. `earlier_starts` is the number of starts that the log had before the launch.
    fn wait_until_ready(&mut self, earlier_starts: usize) {
        match self.launch.readiness {
            Readiness::Unchecked => {}
            Readiness::LogsStart => self.wait_while_running("the start in the log", |server| {
                let is_logged = server.count_logged(STARTED) == earlier_starts + 1;
                is_logged.then_some(()).ok_or_else(|| server.process.log_tail())
            }),
            Readiness::Answers(rpc) => self.wait_for_first_responses(rpc),
            Readiness::HasDefaultNamespace => {
                self.wait_for_first_responses("GetSystemInfo");
                self.wait_for_responses("CountWorkflowExecutions", &json!({"namespace": "default"}));
            }
        }
    }

    fn wait_for_first_responses(&mut self, rpc: &'static str) {
        let launched = Instant::now();
        self.wait_for_responses(rpc, &json!({}));
        self.time_to_first_response = launched.elapsed();
    }

    fn wait_for_responses(&mut self, rpc: &'static str, request: &Value) {
        for address in self.addresses.clone() {
            self.wait_while_running(&format!("an answer to {rpc} from {address}"), |_| probe(&address, rpc, request));
        }
    }

    fn wait_while_running(&mut self, what: &str, check: impl Fn(&Self) -> Result<(), String>) {
        wait::until(what, || {
            if let Some(status) = self.process.ended() {
                panic!("the server ended: {status}\n{}", self.process.log_tail());
            }
            check(self)
        });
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
