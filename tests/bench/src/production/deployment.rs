//! One or two clusters of Meridian or of Temporal, from the same configuration, on one PostgreSQL server.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use clap::ValueEnum;
use scratch_ports::free_port;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tests::{
    cli,
    config::Config,
    launch::{Launch, Readiness},
    pair,
    quorum::Witness,
    raw::Client,
    server::Server,
};
use tokio::task::block_in_place;

use super::{database::Database, temporal};
use crate::{replication::registration, side::Side, usage::Usage};

/// The size of each cluster.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, clap::Args)]
pub(super) struct Shape {
    /// Processes of each cluster. Each runs all services.
    #[arg(long, default_value_t = 3)]
    pub(super) processes: u16,
    /// Shards of each cluster.
    #[arg(long, default_value_t = 512)]
    pub(super) shards: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Replication {
    None,
    Asynchronous,
    Synchronous,
}

/// The cluster `a`, and with replication the cluster `b`.
pub(super) struct Deployment {
    pub(super) clusters: Vec<Cluster>,
    pub(super) witness: Option<Witness>,
    pub(super) database: Database,
}

pub(super) struct Cluster {
    pub(super) processes: Vec<Server>,
    /// The frontend of each process.
    pub(super) addresses: Vec<String>,
    pub(super) database: String,
}

impl Deployment {
    /// Starts the clusters, with the namespace [`NAMESPACE`] active in `a`.
    pub(super) async fn start(side: Side, shape: Shape, replication: Replication) -> anyhow::Result<Self> {
        let mut deployment = Self { clusters: Vec::new(), witness: None, database: Database::start() };
        for name in &NAMES[..if replication == Replication::None { 1 } else { 2 }] {
            deployment.clusters.push(block_in_place(|| Cluster::start(name, side, shape, &deployment.database))?);
        }
        if let [a, b] = &deployment.clusters[..] {
            pair::introduce(&a.addresses[0], &b.addresses[0]);
            pair::introduce(&b.addresses[0], &a.addresses[0]);
        }
        deployment.register(NAMESPACE).await?;
        if replication == Replication::Synchronous {
            let witness = Witness::start("production-witness");
            retry(async || deployment.command("quorum add b")).await?;
            retry(async || deployment.command(&format!("quorum add --witness {}", witness.address()))).await?;
            deployment.witness = Some(witness);
            deployment.protect(NAMESPACE).await?;
        }
        Ok(deployment)
    }

    /// Registers a namespace in all clusters.
    pub(super) async fn register(&self, namespace: &str) -> anyhow::Result<()> {
        let request = registration(namespace, &NAMES[..self.clusters.len()]);
        retry(async || call(&self.addresses()[0], "RegisterNamespace", request.clone()).await).await?;
        for address in self.clusters.iter().flat_map(|cluster| &cluster.addresses) {
            retry(async || call(address, "CountWorkflowExecutions", json!({"namespace": namespace})).await).await?;
        }
        Ok(())
    }

    /// Gives a namespace automatic failover and a synchronous replica. The default minimum stay would hide a move.
    pub(super) async fn protect(&self, namespace: &str) -> anyhow::Result<()> {
        let policy = format!("policy {namespace} --mode automatic --durability remote --minimum-stay 10s");
        retry(async || self.command(&policy)).await?;
        retry(async || {
            let policy = self.command(&format!("policy {namespace}"))?;
            ensure!(policy["policies"][0]["confirmed_by"] == "b", "no synchronous replica: {policy}");
            Ok(())
        })
        .await
    }

    /// The frontends of cluster `a`.
    pub(super) fn addresses(&self) -> &[String] {
        &self.clusters[0].addresses
    }

    /// Runs a command against cluster `a`, and returns its JSON output.
    pub(super) fn command(&self, line: &str) -> anyhow::Result<Value> {
        let outcome = block_in_place(|| cli::meridian_at(&self.addresses()[0], &format!("{line} --output json")));
        ensure!(outcome.success, "meridian {line}: {}", outcome.err);
        Ok(serde_json::from_str(&outcome.out)?)
    }

    /// What the quorum has decided, if there is one: failovers and changes of synchronous replicas among it.
    pub(super) fn journal(&self) -> anyhow::Result<Vec<Value>> {
        if self.witness.is_none() {
            return Ok(Vec::new());
        }
        self.command("quorum journal")?["deeds"].as_array().cloned().context("the journal has no entries")
    }

    /// Waits until every cluster lists so many completed workflows of a task queue.
    pub(super) async fn until_replicated(&self, queue: &str, workflows: usize) -> anyhow::Result<()> {
        let query = format!("TaskQueue = '{queue}' AND ExecutionStatus = 'Completed'");
        for cluster in &self.clusters {
            retry(async || {
                let request = json!({"namespace": NAMESPACE, "query": query});
                let counted = call(&cluster.addresses[0], "CountWorkflowExecutions", request).await?;
                ensure!(counted["count"] == *workflows.to_string(), "{counted} of {workflows} workflows");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

impl Cluster {
    fn start(name: &str, side: Side, shape: Shape, database: &Database) -> anyhow::Result<Self> {
        let (databases, settings) = match side {
            Side::Temporal => (temporal::create_databases(database)?.to_vec(), temporal::settings()),
            Side::Meridian => {
                let name = database.0.create();
                let _ = cli::meridian(&["schema", "setup", "--store", &database.0.url(&name)]).ok();
                (vec![name], json!({"system.namespaceMinRetentionGlobal": "1s"}))
            }
        };
        let settings = settings.as_object().into_iter().flatten();
        let settings = Map::from_iter(settings.map(|(key, value)| (key.clone(), json!([{"value": value}]))));
        let first = free_port(shape.processes);
        let mut cluster = Self { processes: Vec::new(), addresses: Vec::new(), database: databases[0].clone() };
        for number in 0..shape.processes {
            let config = configuration(name, first, first + 100 * number)
                .set("persistence", persistence(side, shape, database, &databases));
            let launch = match side {
                Side::Temporal => Launch::configured(temporal::binary()?, &config)
                    .arguments(["--config-file=cluster.yaml", "--allow-no-auth", "start"])
                    .variables(temporal::VARIABLES),
                Side::Meridian if shape.processes == 1 => Launch::server(&config),
                Side::Meridian => Launch::server(&config).arguments(["--services", &SERVICES.join(",")]),
            };
            let launch = launch
                .file("dynamic.yaml", &serde_json::to_string(&settings)?)
                .ready_when(Readiness::Answers("GetClusterInfo"));
            let server = Server::start(&format!("production-{name}-{number}"), launch);
            cluster.addresses.push(server.address(0).to_owned());
            cluster.processes.push(server);
        }
        Ok(cluster)
    }

    /// The sum of a figure over the processes.
    pub(super) fn usage(&self, figure: fn(Usage) -> f64) -> anyhow::Result<f64> {
        self.processes.iter().map(|server| Usage::of(server.process().id()).map(figure)).sum()
    }
}

/// The configuration of the process at `port`, in a cluster whose first process is at `first`.
fn configuration(cluster: &str, first: u16, port: u16) -> Config {
    let rpc = |port: u16| json!({"rpc": {"grpcPort": port, "membershipPort": port + 10, "bindOnLocalHost": true}});
    let services = Map::from_iter(SERVICES.into_iter().zip(0..).map(|(name, at)| (name.into(), rpc(port + 20 * at))));
    Config::host(cluster, first, &services.into(), port + 80)
        .set("log", "{stdout: true, level: warn}")
        .global("membership: {broadcastAddress: 127.0.0.1}")
        .append("dynamicConfigClient: {filepath: dynamic.yaml, pollInterval: 60s}")
}

/// The last of the databases has the visibility records.
fn persistence(side: Side, shape: Shape, server: &Database, databases: &[String]) -> Value {
    let store = |name: &String| {
        let mut sql = json!({
            "pluginName": "postgres12_pgx", "databaseName": name, "user": "meridian", "maxConns": 20, "maxIdleConns": 20,
            "connectProtocol": "unix", "connectAddr": server.0.folder(),
        });
        // Temporal puts the address into a URL.
        if side == Side::Temporal {
            sql["connectAttributes"] =
                json!({"host": std::mem::replace(&mut sql["connectAddr"], json!("socket.invalid"))});
        }
        (name.clone(), json!({"sql": sql}))
    };
    json!({
        "defaultStore": databases.first(),
        "visibilityStore": databases.last(),
        "numHistoryShards": shape.shards,
        "datastores": Map::from_iter(databases.iter().map(store)),
    })
}

/// Makes a call that the cluster at this address answers itself.
pub(super) async fn call(address: &str, method: &str, request: Value) -> anyhow::Result<Value> {
    let client = Client::connect(address).await?.without_redirection();
    client.call(method, request).await.map_err(|refusal| anyhow!("{method}: {refusal}"))
}

/// Retries for up to three minutes.
pub(super) async fn retry<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < Duration::from_secs(180) => {
                tokio::time::sleep(Duration::from_millis(250)).await
            }
            result => return result,
        }
    }
}

pub(super) const NAMESPACE: &str = "shop";
const NAMES: [&str; 2] = ["a", "b"];
const SERVICES: [&str; 4] = ["frontend", "history", "matching", "worker"];
