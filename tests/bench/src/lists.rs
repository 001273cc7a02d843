//! The first page of lists, and counts, over many runs in SQLite and PostgreSQL.
//!
//! One run is started through the API. Its visibility rows are then copied in the database, with other times, types,
//! statuses and keywords.

use std::time::Instant;

use anyhow::{Context, ensure};
use clap::Args;
use proto::temporal::api::workflowservice::v1::{CountWorkflowExecutionsRequest, ListWorkflowExecutionsRequest};
use serde_json::{Map, Value, json};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, SqliteConnection, sqlite::SqliteConnectOptions};
use tests::{cli, server::Server, stores::Datastore};

use crate::{load::connect, side::milliseconds, stores};

/// Measures lists and counts.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of runs, which start a second apart.
    #[arg(long, default_value_t = 1_000_000)]
    runs: i64,
    /// Number of runs in a page.
    #[arg(long, default_value_t = 100)]
    page_size: i32,
}

/// Run the benchmark. Returns the median of five calls for each database and query, in milliseconds.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Value> {
    let store = Datastore::sqlite();
    let mut server = with_template(&store).await?;
    server.kill();
    let mut file = SqliteConnection::connect_with(&SqliteConnectOptions::new().filename(&store.url)).await?;
    file.execute(AssertSqlSafe(copies(options.runs, &SQLITE))).await?;
    file.close().await?;
    server.restart();
    let sqlite = time_queries(&server, options).await?;
    drop(server);

    let database = scratch_postgres::Server::start(&[]);
    let store = Datastore::postgres(&database);
    let server = with_template(&store).await?;
    database.query(&store.name, &copies(options.runs, &POSTGRES));
    // As autovacuum would have while the runs accumulated.
    database.query(&store.name, "VACUUM ANALYZE");
    Ok(json!({"sqlite": sqlite, "postgres": time_queries(&server, options).await?}))
}

async fn with_template(store: &Datastore) -> anyhow::Result<Server> {
    let server = stores::start(&[store], "").await?;
    for command in [
        "operator search-attribute create --name Customer --type Keyword",
        "workflow start --type type --task-queue q --workflow-id template --search-attribute Customer=\"c\"",
    ] {
        let outcome = cli::temporal(server.address(0), &Vec::from_iter(command.split(' ')));
        ensure!(outcome.success, "{command}: {outcome:?}");
    }
    Ok(server)
}

/// How a database's SQL differs.
struct Dialect {
    random_id: &'static str,
    /// Appends a number to a text column.
    text: fn(&str, &str) -> String,
    /// Appends it to a column of bytes.
    bytes: fn(&str, &str) -> String,
}

const SQLITE: Dialect = Dialect {
    random_id: "randomblob(16)",
    text: |column, number| format!("{column} || ({number})"),
    bytes: |column, number| format!("CAST({column} || ({number}) AS BLOB)"),
};
const POSTGRES: Dialect = Dialect { random_id: "uuid_send(gen_random_uuid())", text: concatenate, bytes: concatenate };

fn concatenate(column: &str, number: &str) -> String {
    format!("{column} || convert_to(CAST({number} AS TEXT), 'UTF8')")
}

/// The statements that replace the template's rows. Run `i` starts at second `i` and takes five. The last thousand are
/// running. One in ten thousand has failed, and as many have the rare type. The others have one of ten types.
fn copies(runs: i64, Dialect { random_id, text, bytes }: &Dialect) -> String {
    let (first_open, second, open) = (runs - RUNNING, 1_000_000_000_i64, i64::MAX);
    let (id, kind) = (text("workflow", "i"), text("type", "CASE WHEN i % 10000 = 1 THEN 99 ELSE i % 10 END"));
    let customer = bytes("a.value", &format!("v.started / {second} % 1000"));
    format!(
        "CREATE TEMPORARY TABLE template AS SELECT * FROM visibility; \
         CREATE TEMPORARY TABLE keyword AS SELECT * FROM attribute; DELETE FROM visibility; DELETE FROM attribute; \
         WITH RECURSIVE n (i) AS (SELECT CAST(0 AS BIGINT) UNION ALL SELECT i + 1 FROM n WHERE i + 1 < {runs}) \
         INSERT INTO visibility SELECT namespace, CASE WHEN i < {first_open} THEN ({EPOCH} + i + 5) * {second} ELSE {open} END, \
         ({EPOCH} + i) * {second}, {random_id}, {id}, {kind}, queue, \
         CASE WHEN i >= {first_open} THEN 1 WHEN i % 10000 = 0 THEN 3 ELSE 2 END, ({EPOCH} + i) * {second}, 11, 1000, 7, \
         parent_workflow, parent_run, root_workflow, root_run, memo, search FROM n, template; \
         INSERT INTO attribute SELECT v.namespace, v.closed, v.started, v.run, a.name, {customer} \
         FROM visibility AS v, keyword AS a"
    )
}

/// A query's name, its text, and which runs match it.
type Query = (&'static str, String, Box<dyn Fn(i64) -> bool>);

fn queries(runs: i64) -> Vec<Query> {
    let (first_open, middle) = (runs - RUNNING, runs / 2);
    let at = |second| format!("'{}'", prost_types::Timestamp { seconds: EPOCH + second, nanos: 0 });
    let hour = format!("BETWEEN {} AND {}", at(middle), at(middle + 3599));
    let is_failed = move |i| i < first_open && i % 10_000 == 0;
    vec![
        ("running", "ExecutionStatus = 'Running'".into(), Box::new(move |i| first_open <= i)),
        ("failed", "ExecutionStatus = 'Failed'".into(), Box::new(is_failed)),
        ("completed", "ExecutionStatus = 'Completed'".into(), Box::new(move |i| i < first_open && !is_failed(i))),
        ("common_type", "WorkflowType = 'type3'".into(), Box::new(|i| i % 10 == 3)),
        ("rare_type", "WorkflowType = 'type99'".into(), Box::new(|i| i % 10_000 == 1)),
        ("failed_of_type", "WorkflowType = 'type0' AND ExecutionStatus = 'Failed'".into(), Box::new(is_failed)),
        ("started_in_an_hour", format!("StartTime {hour}"), Box::new(move |i| (middle..middle + 3600).contains(&i))),
        ("started_after_middle", format!("StartTime >= {}", at(middle)), Box::new(move |i| middle <= i)),
        ("started_before_middle", format!("StartTime < {}", at(middle)), Box::new(move |i| i < middle)),
        (
            "closed_in_an_hour",
            format!("CloseTime {hour}"),
            Box::new(move |i| (middle..middle + 3600).contains(&(i + 5))),
        ),
        ("closed_before_middle", format!("CloseTime < {}", at(middle)), Box::new(move |i| i + 5 < middle)),
        ("keyword", "Customer = 'c17'".into(), Box::new(|i| (EPOCH + i) % 1000 == 17)),
    ]
}

async fn time_queries(server: &Server, options: &Options) -> anyhow::Result<Value> {
    let (mut client, mut figures) = (connect(server.address(0)).await?, Map::new());
    for (name, query, matches) in queries(options.runs) {
        let expected = (0..options.runs).filter(|run| matches(*run)).count();
        let (namespace, page_size) = ("default".to_owned(), options.page_size);
        let count = CountWorkflowExecutionsRequest { namespace: namespace.clone(), query: query.clone() };
        let list = ListWorkflowExecutionsRequest { namespace, query, page_size, ..Default::default() };
        let list_ms = median(expected.min(page_size.try_into()?), async || {
            Ok(client.list_workflow_executions(list.clone()).await?.into_inner().executions.len())
        });
        let list_ms = list_ms.await.with_context(|| format!("the list {name}"))?;
        let count_ms = median(expected, async || {
            Ok(client.count_workflow_executions(count.clone()).await?.into_inner().count.try_into()?)
        });
        let count_ms = count_ms.await.with_context(|| format!("the count {name}"))?;
        figures.insert(name.into(), json!({"matches": expected, "list_ms": list_ms, "count_ms": count_ms}));
    }
    Ok(figures.into())
}

async fn median(expected: usize, mut call: impl AsyncFnMut() -> anyhow::Result<usize>) -> anyhow::Result<f64> {
    let mut times = Vec::new();
    for _ in 0..5 {
        let started = Instant::now();
        let found = call().await?;
        times.push(started.elapsed());
        ensure!(found == expected, "found {found} runs, expected {expected}");
    }
    times.sort_unstable();
    Ok(milliseconds(times[2]))
}

/// When the first run starts, in seconds since 1970.
const EPOCH: i64 = 1_700_000_000;
const RUNNING: i64 = 1000;
