//! Single-activity workflows on each kind of database: throughput, and database cost per workflow.

use std::{
    collections::BTreeMap,
    sync::mpsc,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use scratch_servers::cql::Link;
use serde_json::{Map, Value, json};
use tests::{
    pages::{self, Metrics},
    pair,
    raw::Client,
    request,
    server::Server,
    stores::Datastore,
};
use tokio::time::sleep;

use crate::{
    load::{Load, percentile},
    side::milliseconds,
    usage::Usage,
    worker::Target,
};

/// Measures one cluster on each kind of database.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of workflows at each concurrency.
    #[arg(long, default_value_t = 2_000)]
    workflows: usize,
    /// Measure one kind only.
    #[arg(long)]
    only: Option<Kind>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Kind {
    Sqlite,
    Postgres,
    Mariadb,
    /// With visibility in OpenSearch.
    Cassandra,
}

/// The current values of a database's counters.
type Counters = anyhow::Result<Vec<(&'static str, f64)>>;

pub(crate) async fn measure(options: &Options) -> anyhow::Result<Value> {
    let mut figures = Map::new();
    for kind in Kind::value_variants().iter().filter(|kind| options.only.is_none_or(|only| only == **kind)) {
        figures.insert(format!("{kind:?}").to_lowercase(), of_kind(*kind, options).await?);
    }
    Ok(figures.into())
}

async fn of_kind(kind: Kind, options: &Options) -> anyhow::Result<Value> {
    match kind {
        Kind::Sqlite => {
            let server = start(&[&Datastore::sqlite()], "").await?;
            levels(&server, options, || Ok(vec![("disk_bytes", Usage::of(server.process().id())?.bytes_written)])).await
        }
        Kind::Postgres => {
            let database = scratch_postgres::Server::start(&[]);
            let number = |query| database.ask("postgres", query).parse();
            levels(&start(&[&Datastore::postgres(&database)], "").await?, options, || {
                // A connection flushes its statistics within ten seconds. Each statement is a transaction.
                std::thread::sleep(Duration::from_secs(11));
                let statements = number("SELECT sum(xact_commit) FROM pg_stat_database")?;
                Ok(vec![("statements", statements), ("log_bytes", number("SELECT wal_bytes FROM pg_stat_wal")?)])
            })
            .await
        }
        Kind::Mariadb => {
            let database = scratch_mariadb::Server::start(&[]);
            let status = "SELECT variable_value FROM information_schema.global_status WHERE variable_name";
            let number = |name| database.ask("mysql", &format!("{status} = '{name}'")).parse();
            let counters =
                || Ok(vec![("statements", number("QUESTIONS")?), ("log_bytes", number("INNODB_OS_LOG_WRITTEN")?)]);
            levels(&start(&[&Datastore::mariadb(&database)], "").await?, options, counters).await
        }
        Kind::Cassandra => {
            let [cassandra, search] = ["cassandra", "opensearch"].map(|name| scratch_servers::Server::start(name, &[]));
            let link = Link::to(cassandra.address());
            let server = start(&[&Datastore::cassandra(&link.address, ""), &Datastore::search(&search)], "").await?;
            let counters = || {
                let (counts, bytes) = (link.counts(), Usage::of(cassandra.process())?.bytes_written);
                Ok(vec![
                    ("requests", counts.requests.into()),
                    ("conditional_batches", counts.batches.into()),
                    ("disk_bytes", bytes),
                ])
            };
            let mut figures = levels(&server, options, counters).await?;
            for concurrency in [10, 1] {
                figures["listed_after"][format!("at_{concurrency}")] = listed_after(&server, concurrency).await?;
            }
            Ok(figures)
        }
    }
}

/// Start a cluster with the namespace `default`.
pub(crate) async fn start(stores: &[&Datastore], more: &str) -> anyhow::Result<Server> {
    let server = pair::on_stores("stores", "a", stores, more);
    let request = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
    Client::connect(server.address(0)).await?.call("RegisterNamespace", request).await.map_err(anyhow::Error::msg)?;
    Ok(server)
}

fn load(queue: &str, workflows: usize, concurrency: usize) -> Load {
    Load { place: Target { namespace: "default".into(), queue: queue.into() }, workflows, concurrency }
}

async fn levels(server: &Server, options: &Options, counters: impl Fn() -> Counters) -> anyhow::Result<Value> {
    let (address, workflows) = (server.address(0), options.workflows as f64);
    let calls = || ("calls_of_the_store", Metrics::read(&pages::metrics(address)).sum("persistence_requests", &[]));
    let counted = || counters().map(|counters| [counters, vec![calls()]].concat());
    load("warm-up", options.workflows / 2, 50).run(address).await?;
    let (mut levels, mut before) = (json!({}), counted()?);
    for concurrency in [10, 50] {
        let name = format!("at_{concurrency}");
        let outcome = load(&name, options.workflows, concurrency).run(address).await?;
        let after = counted()?;
        let each: Value = after
            .iter()
            .zip(&before)
            .map(|((name, after), (_, before))| (*name, (after - before) / workflows))
            .collect();
        levels[name] = json!({"workflows_per_second": workflows / outcome.elapsed.as_secs_f64(), "per_workflow": each});
        before = after;
    }
    Ok(levels)
}

/// Time from a start's response until visibility lists the run, under a background load of `concurrency` workflows.
async fn listed_after(server: &Server, concurrency: usize) -> anyhow::Result<Value> {
    let client = Client::connect(server.address(0)).await?;
    let probing = probe(&client, format!("probe-{concurrency}"), 200);
    // Warm up: the first search loads much of the search engine.
    probe(&client, format!("first-{concurrency}"), 1).await?;
    let background = load(&format!("beside-{concurrency}"), 1_000_000, concurrency);
    let mut times = tokio::select! {
        times = probing => times?,
        ended = background.run(server.address(0)) => anyhow::bail!("the load ended: {ended:?}"),
    };
    times.sort_unstable();
    Ok(json!({"p50_ms": milliseconds(percentile(&times, 50)), "p99_ms": milliseconds(percentile(&times, 99))}))
}

/// A single query checks all runs that are still missing, so that polling is not the search engine's main load.
async fn probe(client: &Client, name: String, runs: usize) -> anyhow::Result<Vec<Duration>> {
    let (sender, started) = mpsc::channel();
    let starting = async {
        for id in (0..runs).map(|number| format!("{name}-{number}")) {
            client.call("StartWorkflowExecution", request::start(&id, &name)).await.map_err(anyhow::Error::msg)?;
            sender.send((id, Instant::now()))?;
            sleep(Duration::from_millis(170)).await;
        }
        anyhow::Ok(())
    };
    let polling = async {
        let (mut missing, mut times) = (BTreeMap::new(), Vec::new());
        while times.len() < runs {
            sleep(Duration::from_millis(50)).await;
            missing.extend(started.try_iter());
            let ids: Vec<String> = missing.keys().cloned().collect();
            let list = json!({"namespace": "default", "query": format!("WorkflowId IN ('{}')", ids.join("', '"))});
            let page = client.call("ListWorkflowExecutions", list).await.map_err(anyhow::Error::msg)?;
            let found = page["executions"].as_array().into_iter().flatten();
            times.extend(
                found.filter_map(|run| Some(missing.remove(run["execution"]["workflowId"].as_str()?)?.elapsed())),
            );
        }
        Ok(times)
    };
    Ok(tokio::try_join!(starting, polling)?.1)
}
