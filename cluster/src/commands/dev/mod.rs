//! `meridian dev` and `meridian server start-dev`: clusters in one process, for development and for tests of applications.

mod member;
mod with_faults;

use std::{
    collections::BTreeMap,
    fmt, fs,
    fs::OpenOptions,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use cli::{CommandResult, Output, write_note};
use config::{Config, Dynamic, Format, Level, Location};
use local_testbed::dialled;
use network::listen::Listeners;
use observability::logs;
use os::Failed;
use proto::temporal::api::enums::v1::IndexedValueType;
use replicator::command_line::CommandLine;
use reports::{table::Table, text::Text};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;

pub use self::member::Member;
use crate::{
    dev::{Contents, NAMESPACE, Overrides, PORT_STEP, Plan},
    process,
};

/// Run connected development clusters in this process.
#[derive(Debug, clap::Args)]
pub struct Dev {
    /// Number of clusters. They are named a, b, c and so on. Each further cluster adds 100 to the ports.
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    clusters: u8,
    /// Store data in this directory, in one file per cluster. By default, data is kept in memory.
    #[arg(long, value_name = "DIR", conflicts_with = "db_filename")]
    db_dir: Option<PathBuf>,
    /// Run each cluster as a process of its own, and take faults from `meridian fault` and over HTTP, at --port plus 40. The
    /// address at --port plus 30 follows failovers.
    #[arg(long, conflicts_with = "db_filename")]
    faults: bool,
    /// Add a witness. Namespaces then fail over automatically, with a synchronous replica. Implies --faults.
    #[arg(long, conflicts_with = "db_filename")]
    witness: bool,
    #[command(flatten)]
    options: Options,
}

/// The options of `temporal server start-dev`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// gRPC port.
    #[arg(short, long, default_value_t = 7233, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Port of the HTTP API and the console; 0 for any free one. [default: --port plus 10; for start-dev, a free one]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// The same, unless --http-port is given.
    #[arg(long, value_name = "PORT")]
    ui_port: Option<u16>,
    /// Port of the metrics; 0 for any free one. [default: --port plus 20; for start-dev, a free one]
    #[arg(long, value_name = "PORT")]
    metrics_port: Option<u16>,
    /// Address to listen on. Callers need no authorization.
    #[arg(long, default_value = "127.0.0.1", value_parser = ip)]
    ip: IpAddr,
    /// A namespace to create besides `default`. May be repeated.
    #[arg(short, long, value_name = "NAME")]
    namespace: Vec<String>,
    /// Store data in this file. A further cluster appends a dot and its name.
    #[arg(short = 'f', long, value_name = "FILE")]
    db_filename: Option<PathBuf>,
    /// A dynamic setting, with a JSON value. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    dynamic_config_value: Vec<(String, Value)>,
    /// A search attribute of the namespaces: Text, Keyword, Int, Double, Bool, Datetime or KeywordList. May be repeated.
    #[arg(long, value_name = "NAME=TYPE", value_parser = search_attribute)]
    search_attribute: Vec<(String, IndexedValueType)>,
    /// Accepted, but has no effect.
    #[arg(long)]
    headless: bool,
    /// Minimum severity of the log entries written to standard error.
    #[arg(long, value_enum, default_value_t = LogLevel::Warn, value_name = "LEVEL")]
    log_level: LogLevel,
    /// Format of the log entries.
    #[arg(long, default_value = "text", value_name = "FORMAT", value_parser = ["text", "pretty", "json"])]
    log_format: String,
    /// Options of Temporal's Web UI and its database. They have no effect.
    #[arg(long = "sqlite-pragma", hide = true, aliases = ["ui-ip", "ui-asset-path", "ui-codec-endpoint", "ui-public-path"])]
    ignored: Vec<String>,
    /// The same, without a value.
    #[arg(long = "log-config", hide = true, alias = "ui-disable-news-fetch", action = clap::ArgAction::Count)]
    ignored_switches: u8,
}

fn ip(text: &str) -> Result<IpAddr, String> {
    if text == "localhost" {
        Ok(Ipv4Addr::LOCALHOST.into())
    } else {
        text.parse().map_err(|_| "expected an IP address, or localhost".into())
    }
}

fn setting(text: &str) -> Result<(String, Value), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((
        key.into(),
        serde_json::from_str(value)
            .map_err(|error| format!("the value is not JSON ({error}); text needs double quotes"))?,
    ))
}

fn search_attribute(text: &str) -> Result<(String, IndexedValueType), String> {
    let (name, kind) = text.split_once('=').ok_or("expected NAME=TYPE")?;
    let plain = |name: &str| name.trim_start_matches("INDEXED_VALUE_TYPE_").replace('_', "").to_lowercase();
    let mut all = (1..).map_while(|number| IndexedValueType::try_from(number).ok());
    let found = all.find(|known| plain(known.as_str_name()) == plain(kind));
    Ok((name.into(), found.ok_or("the type must be Text, Keyword, Int, Double, Bool, Datetime or KeywordList")?))
}

/// Severity of a log entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum LogLevel {
    /// No entries.
    Never,
    /// Failures.
    #[value(alias = "fatal")]
    Error,
    /// Conditions that may lead to a failure.
    Warn,
    /// State changes.
    Info,
    /// All entries.
    Debug,
}

/// The command's output: the running clusters and their addresses.
#[derive(Debug, Serialize)]
struct Running {
    clusters: Vec<ClusterSummary>,
    namespace: &'static str,
    active: String,
    /// With `--faults`: the address that follows failovers.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    /// With `--faults`: the address of the HTTP endpoint that takes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault_endpoint: Option<String>,
}

#[derive(Debug, Serialize)]
struct ClusterSummary {
    name: String,
    initial_failover_version: i64,
    grpc: String,
    health: String,
    console: String,
    metrics: String,
    /// The database file; `None` for an in-memory store.
    store: Option<Text>,
}

impl Dev {
    /// Runs until the process is asked to stop.
    ///
    /// # Errors
    ///
    /// [`Failed`] if startup fails.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        if self.faults || self.witness {
            return self.run_with_faults(output).await;
        }
        self.options.run(self.clusters, self.db_dir.as_deref(), None, output).await
    }
}

impl Options {
    /// Runs one cluster. Tests start several of them, so it takes no port that was not asked for.
    pub(super) async fn run_one(&self, output: Output) -> Result<(), Failed> {
        self.run(1, None, Some(0), output).await
    }

    async fn run(
        &self,
        clusters: u8,
        folder: Option<&Path>,
        default_port: Option<u16>,
        output: Output,
    ) -> Result<(), Failed> {
        let overrides = Overrides { dynamic: self.dynamic()?, ..Overrides::default() };
        // Only the gRPC port counts if the others are not derived from it.
        let first = if default_port.is_some() { 1 } else { self.port };
        let mut plan = Plan::new(clusters.into(), first, folder, self.log_level.into())
            .map_err(|error| Failed(error.to_string()))?;
        let mut members = Vec::new();
        for (config, index) in plan.clusters.iter_mut().zip(0..) {
            self.apply(config, index, default_port)?;
            let listeners =
                Listeners::bind(config).await.map_err(|error| Failed(format!("{error}; try another --port")))?;
            let bound = |listener: &Option<TcpListener>| listener.as_ref()?.local_addr().ok();
            (config.frontend.http, config.metrics) = (bound(&listeners.http), bound(&listeners.metrics));
            config.cluster.http_address = config.frontend.http.map(dialled);
            members.push(listeners);
        }
        prepare(folder, &plan.clusters)?;
        if self.log_level != LogLevel::Never {
            logs::init(&plan.clusters[0].log);
        }
        let running = Running::new(&plan.clusters);
        let members = plan.clusters.into_iter().zip(members).collect();
        let contents =
            Contents { namespaces: self.namespace.clone(), search_attributes: self.search_attribute.clone() };
        process::run_connected(members, &overrides, &contents, |active| Running { active, ..running }.write(output))
            .await
    }

    fn apply(&self, config: &mut Config, index: u16, default_port: Option<u16>) -> Result<(), Failed> {
        let at = |option: &str, first: u16| {
            let port = if first == 0 { Some(0) } else { first.checked_add(PORT_STEP * index) };
            port.map(|port| SocketAddr::new(self.ip, port))
                .ok_or_else(|| Failed(format!("{option} is too high for this many clusters")))
        };
        let or_planned = |option, given: Option<u16>, planned: Option<SocketAddr>| match given.or(default_port) {
            Some(port) => at(option, port).map(Some),
            None => Ok(planned.map(|planned| SocketAddr::new(self.ip, planned.port()))),
        };
        config.frontend.grpc = at("--port", self.port)?;
        config.frontend.http = or_planned("--http-port", self.http_port.or(self.ui_port), config.frontend.http)?;
        config.metrics = or_planned("--metrics-port", self.metrics_port, config.metrics)?;
        config.cluster.rpc_address = dialled(config.frontend.grpc);
        config.log.format = self.log_format();
        if let Some(file) = &self.db_filename {
            let mut file = file.clone().into_os_string();
            file.push(if index == 0 { String::new() } else { format!(".{}", config.cluster.name) });
            config.persistence.location = Location::File(file.into());
        }
        Ok(())
    }

    fn log_format(&self) -> Format {
        if self.log_format == "json" { Format::Json } else { Format::Text }
    }

    /// The dynamic settings. Of two values for a key, the later one counts.
    fn dynamic(&self) -> Result<Dynamic, Failed> {
        let mut ignored = Vec::from_iter(
            (!self.ignored.is_empty() || 0 < self.ignored_switches)
                .then(|| "options of Temporal's Web UI and database".to_owned()),
        );
        let mut file = BTreeMap::new();
        for (key, value) in &self.dynamic_config_value {
            let entry = json!([{"value": value}]);
            let (_, notices) = Dynamic::parse(&json!({key: entry}).to_string()).map_err(|problems| {
                Failed(format!(
                    "--dynamic-config-value {key}: {}",
                    Vec::from_iter(problems.iter().map(|it| it.text.as_str())).join("; ")
                ))
            })?;
            ignored.extend((!notices.is_empty()).then(|| key.clone()));
            file.insert(key, entry);
        }
        if !ignored.is_empty() && !matches!(self.log_level, LogLevel::Never | LogLevel::Error) {
            write_note(&format!("meridian: without effect here: {}", ignored.join(", ")));
        }
        let parsed = Dynamic::parse(&json!(file).to_string());
        Ok(parsed.map_err(|problems| Failed(format!("--dynamic-config-value: {}", problems[0].text)))?.0)
    }
}

/// Creates the directory if necessary, and checks that the database files can be written.
fn prepare(folder: Option<&Path>, clusters: &[Config]) -> Result<(), Failed> {
    let option = if folder.is_some() { "--db-dir" } else { "--db-filename" };
    let refused =
        |path: &Path, error| Failed(format!("cannot write to {} ({error}); use another {option}", path.display()));
    folder.map_or(Ok(()), |folder| fs::create_dir_all(folder).map_err(|error| refused(folder, error)))?;
    for config in clusters {
        if let Location::File(file) = &config.persistence.location {
            let opened = OpenOptions::new().append(true).create(true).mode(0o600).open(file);
            opened.map_err(|error| refused(file, error))?;
        }
    }
    Ok(())
}

impl From<LogLevel> for Level {
    fn from(level: LogLevel) -> Self {
        match level {
            LogLevel::Never | LogLevel::Error => Self::Error,
            LogLevel::Warn => Self::Warn,
            LogLevel::Info => Self::Info,
            LogLevel::Debug => Self::Debug,
        }
    }
}

impl Running {
    fn new(clusters: &[Config]) -> Self {
        let page = |address: Option<std::net::SocketAddr>, path| {
            address.map_or_else(String::new, |address| format!("http://{address}/{path}"))
        };
        let summaries = clusters.iter().map(|config| ClusterSummary {
            name: config.cluster.name.clone(),
            initial_failover_version: config.cluster.initial_failover_version,
            grpc: config.frontend.grpc.to_string(),
            health: page(config.frontend.http, "healthz"),
            console: page(config.frontend.http, "console"),
            metrics: page(config.metrics, "metrics"),
            store: match &config.persistence.location {
                Location::Memory => None,
                Location::File(file) => Some(file.display().to_string().into()),
                Location::Postgres(database) | Location::Mysql(database) => Some(database.database.as_str().into()),
                Location::Cassandra(keyspace) => Some(keyspace.name.as_str().into()),
            },
        });
        Self {
            clusters: summaries.collect(),
            namespace: NAMESPACE,
            active: clusters[0].cluster.name.clone(),
            address: None,
            fault_endpoint: None,
        }
    }
}

impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clusters, namespace, active, address, fault_endpoint } = self;
        let mut table = Table::new(&["CLUSTER", "VERSION", "GRPC", "HEALTH", "METRICS", "STORE"]);
        for summary in clusters {
            table.row([
                summary.name.clone(),
                summary.initial_failover_version.to_string(),
                summary.grpc.clone(),
                summary.health.clone(),
                summary.metrics.clone(),
                summary.store.as_ref().map_or_else(|| "memory".to_owned(), ToString::to_string),
            ]);
        }
        let first = &clusters[0].grpc;
        writeln!(f, "{table}")?;
        writeln!(f, "Operator console: {}\n", clusters[0].console)?;
        writeln!(
            f,
            "Namespace {namespace} exists in every cluster and is active in {active}. SDKs can connect to any:\n"
        )?;
        writeln!(f, "  temporal workflow list --address {first}")?;
        writeln!(f, "  meridian status --address {first}")?;
        if let Some(other) = clusters.get(1) {
            let failover = CommandLine::new("failover").operand(namespace).option("--to", &other.name);
            writeln!(f, "  {}", failover.option("--address", first))?;
        }
        if let (Some(address), Some(endpoint)) = (address, fault_endpoint) {
            writeln!(f, "\nThe address {address} follows failovers. To inject a fault:\n")?;
            writeln!(f, "  meridian fault kill {active} --for 30s --endpoint {endpoint}")?;
        }
        writeln!(f, "\nPress Ctrl-C to stop.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(clusters: usize, folder: Option<&Path>) -> Running {
        Running::new(&Plan::new(clusters, 7233, folder, Level::Warn).unwrap().clusters)
    }

    #[test]
    fn text() {
        let expected = "\
CLUSTER  VERSION  GRPC            HEALTH                         METRICS                        STORE
a        1        127.0.0.1:7233  http://127.0.0.1:7243/healthz  http://127.0.0.1:7253/metrics  memory
b        2        127.0.0.1:7333  http://127.0.0.1:7343/healthz  http://127.0.0.1:7353/metrics  memory

Operator console: http://127.0.0.1:7243/console

Namespace default exists in every cluster and is active in a. SDKs can connect to any:

  temporal workflow list --address 127.0.0.1:7233
  meridian status --address 127.0.0.1:7233
  meridian failover default --to b --address 127.0.0.1:7233

Press Ctrl-C to stop.
";
        assert_eq!(running(2, None).render(Output::Text), expected);
    }

    #[test]
    fn json() {
        let text = running(1, Some(Path::new("d"))).render(Output::Json);
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["clusters"][0]["store"], "d/a.db");
        assert_eq!(value["active"], "a");
    }

    #[test]
    fn an_unwritable_directory_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();
        let folder = file.join("below");
        let plan = Plan::new(1, 7233, Some(&folder), Level::Warn).unwrap();
        let failed = prepare(Some(&folder), &plan.clusters).unwrap_err().to_string();
        assert!(failed.starts_with(&format!("cannot write to {} (Not a directory", folder.display())), "{failed}");
        let folder = directory.path().join("a/b");
        let plan = Plan::new(2, 7233, Some(&folder), Level::Warn).unwrap();
        prepare(Some(&folder), &plan.clusters).unwrap();
        assert!(folder.join("b.db").exists());
    }
}
