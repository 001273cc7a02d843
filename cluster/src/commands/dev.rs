//! `meridian dev`: connected clusters in one process, for development.

use std::{
    fmt,
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
};

use cli::{CommandResult, Output, Table, Text};
use config::{Config, Level, Location};
use serde::Serialize;
use system::Failed;

use crate::{
    dev::{NAMESPACE, Plan},
    network::listen::Listeners,
    observability::logs,
    process,
};

/// Run connected development clusters in this process, on 127.0.0.1.
#[derive(Debug, clap::Args)]
pub struct Dev {
    /// Number of clusters. They are named a, b, c and so on.
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    clusters: u8,
    /// gRPC port of the first cluster. Each further cluster adds 100.
    #[arg(long, default_value_t = 7233, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Store data in this directory, in one file per cluster. By default, data is kept in memory.
    #[arg(long, value_name = "DIR")]
    db_dir: Option<PathBuf>,
    /// Accepted, but has no effect.
    #[arg(long)]
    headless: bool,
    /// Minimum severity of the log entries written to standard error.
    #[arg(long, value_enum, default_value_t = LogLevel::Warn, value_name = "LEVEL")]
    log_level: LogLevel,
}

/// Severity of a log entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum LogLevel {
    /// Failures.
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
        let plan = Plan::new(self.clusters.into(), self.port, self.db_dir.as_deref(), self.log_level.into());
        let plan = plan.map_err(|error| Failed(error.to_string()))?;
        let mut members = Vec::new();
        for config in &plan.clusters {
            members
                .push(Listeners::bind(config).await.map_err(|error| Failed(format!("{error}; try another --port")))?);
        }
        if let Some(folder) = &self.db_dir {
            prepare(folder, &plan.clusters)?;
        }
        logs::init(&plan.clusters[0].log);
        let running = Running::new(&plan.clusters);
        let members = plan.clusters.into_iter().zip(members).collect();
        process::run_connected(members, |active| Running { active, ..running }.write(output)).await
    }
}

/// Creates the directory if necessary, and checks that the database files can be written.
fn prepare(folder: &Path, clusters: &[Config]) -> Result<(), Failed> {
    let refused =
        |path: &Path, error| Failed(format!("cannot write to {} ({error}); use another --db-dir", path.display()));
    fs::create_dir_all(folder).map_err(|error| refused(folder, error))?;
    for config in clusters {
        if let Location::File(file) = &config.persistence.location {
            let opened = OpenOptions::new().append(true).create(true).open(file);
            opened.map_err(|error| refused(file, error))?;
        }
    }
    Ok(())
}

impl From<LogLevel> for Level {
    fn from(level: LogLevel) -> Self {
        match level {
            LogLevel::Error => Self::Error,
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
        Self { clusters: summaries.collect(), namespace: NAMESPACE, active: clusters[0].cluster.name.clone() }
    }
}

impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clusters, namespace, active } = self;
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
            writeln!(f, "  meridian failover {namespace} --to {} --address {first}", other.name)?;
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
        let failed = prepare(&folder, &plan.clusters).unwrap_err().to_string();
        assert!(failed.starts_with(&format!("cannot write to {} (Not a directory", folder.display())), "{failed}");
        let folder = directory.path().join("a/b");
        let plan = Plan::new(2, 7233, Some(&folder), Level::Warn).unwrap();
        prepare(&folder, &plan.clusters).unwrap();
        assert!(folder.join("b.db").exists());
    }
}
