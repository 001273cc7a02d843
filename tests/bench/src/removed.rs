//! The tombstones that a cluster keeps for runs removed by retention, while a peer that may have stale copies is down.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use proto::temporal::api::{common::v1::WorkflowExecution, workflowservice::v1::TerminateWorkflowExecutionRequest};
use serde::Serialize;
use sqlx::{Connection as _, Row as _, SqliteConnection, sqlite::SqliteConnectOptions};
use tests::{
    pair::{self, Keep},
    server::Server,
};
use tokio::task::JoinSet;

use crate::{
    load::{connect, input_of, start},
    replication::{NAMESPACE, register},
    worker::{Client, Target, back_off_if_retryable},
};

/// Measures what removed runs leave behind.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of days. Retention is one day.
    #[arg(long, default_value_t = 10)]
    days: u32,
    /// Number of runs that start and close each day.
    #[arg(long, default_value_t = 100_000)]
    runs: usize,
    /// Number of runs that are open when the other cluster goes down, and close on the first day.
    #[arg(long, default_value_t = 1_000)]
    open: usize,
}

/// Benchmark results, per day.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    open_when_the_peer_left: usize,
    days: Vec<Day>,
}

/// The state after all runs that closed on a day have been removed.
#[derive(Debug, Serialize)]
struct Day {
    day: u32,
    /// Total number of runs removed so far.
    removed: usize,
    /// The number of tombstone rows, and their size in bytes.
    rows: i64,
    bytes: i64,
    /// Replication tasks retained for the peer, in case it returns soon.
    told_rows: i64,
    /// Size of the database file, excluding free pages.
    used_bytes: i64,
}

impl Figures {
    /// Check that the tombstones do not grow from the first day to the last, and that there is at most one per run that
    /// was open.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let (Some(first), Some(last)) = (self.days.first(), self.days.last()) else { return Ok(()) };
        let max_rows = i64::try_from(self.open_when_the_peer_left)?;
        ensure!(first.rows <= max_rows, "{} rows are kept for {max_rows} runs that the peer may have", first.rows);
        ensure!(
            last.rows <= first.rows,
            "{} rows are kept after the last day, {} after the first",
            last.rows,
            first.rows
        );
        Ok(())
    }
}

/// Stop the peer. Then, each day, close new runs and let retention remove those of the previous day.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let [mut a, mut b] = pair::start("bench-removed", Keep::OnDisk);
    pair::join(&a, &b);
    register(&a, &b).await?;
    let place = Target { namespace: NAMESPACE.to_owned(), queue: "nobody".to_owned() };
    begin_all(&a, &place, "open", options.open).await?;
    let copies = database(&b, "cluster-b.db");
    while count(&copies, "SELECT count(*) FROM run").await?[0] < i64::try_from(options.open)? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    b.kill();
    end_all(&a, &place, "open", options.open).await?;

    let kept = database(&a, "cluster-a.db");
    let mut days = Vec::new();
    for day in 1..=options.days {
        let name = format!("day-{day}");
        begin_all(&a, &place, &name, options.runs).await?;
        end_all(&a, &place, &name, options.runs).await?;
        ensure!(a.stop().success(), "the server did not shut down cleanly");
        a.restart_after(day);
        while count(&kept, "SELECT count(*) FROM run").await?[0] > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let rows = |category: u8| {
            format!("SELECT count(*), coalesce(sum(length(body)), 0) FROM task WHERE category = {category}")
        };
        let tombstones = count(&kept, &rows(TOMBSTONES)).await?;
        let replication_tasks = count(&kept, &rows(REPLICATION)).await?;
        let pages = "SELECT (page_count - freelist_count) * page_size, 0 \
                     FROM pragma_page_count(), pragma_freelist_count(), pragma_page_size()";
        days.push(Day {
            day,
            removed: options.open + options.runs * usize::try_from(day)?,
            rows: tombstones[0],
            bytes: tombstones[1],
            told_rows: replication_tasks[0],
            used_bytes: count(&kept, pages).await?[0],
        });
    }
    Ok(Figures { open_when_the_peer_left: options.open, days })
}

async fn begin_all(server: &Server, place: &Target, name: &str, runs: usize) -> anyhow::Result<()> {
    let (client, place) = (connect(server.address(0)).await?, place.clone());
    in_lanes(name, runs, move |id| {
        let (mut client, place) = (client.clone(), place.clone());
        async move { start(&mut client, &place, &id, input_of(&id)).await.map(drop) }
    })
    .await
}

async fn end_all(server: &Server, place: &Target, name: &str, runs: usize) -> anyhow::Result<()> {
    let (client, namespace) = (connect(server.address(0)).await?, place.namespace.clone());
    in_lanes(name, runs, move |id| end(client.clone(), namespace.clone(), id)).await
}

async fn end(mut client: Client, namespace: String, id: String) -> anyhow::Result<()> {
    let request = TerminateWorkflowExecutionRequest {
        namespace,
        workflow_execution: Some(WorkflowExecution { workflow_id: id, run_id: String::new() }),
        identity: "bench".to_owned(),
        ..Default::default()
    };
    while let Err(status) = client.terminate_workflow_execution(request.clone()).await {
        back_off_if_retryable(Err(status)).await?;
    }
    Ok(())
}

/// Run `act` concurrently for each of `runs` IDs.
async fn in_lanes<F>(name: &str, runs: usize, act: impl Fn(String) -> F + Clone + Send + 'static) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>> + Send,
{
    let mut lanes = JoinSet::new();
    for lane in 0..LANES {
        let (name, act) = (name.to_owned(), act.clone());
        lanes.spawn(async move {
            for number in (lane..runs).step_by(LANES) {
                let id = format!("{name}-{number}");
                act(id.clone()).await.context(id)?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = lanes.join_next().await {
        ended??;
    }
    Ok(())
}

fn database(server: &Server, name: &str) -> PathBuf {
    server.folder().join(name)
}

/// The one or two numbers in the first row of a query result.
async fn count(database: &PathBuf, sql: &str) -> anyhow::Result<[i64; 2]> {
    let options = SqliteConnectOptions::new().filename(database).read_only(true);
    let mut connection = SqliteConnection::connect_with(&options).await?;
    let row = sqlx::query(sqlx::AssertSqlSafe(sql)).fetch_one(&mut connection).await?;
    let second = if row.len() > 1 { row.try_get(1)? } else { 0 };
    connection.close().await?;
    Ok([row.try_get(0)?, second])
}

/// Task categories, as stored in the rows.
const REPLICATION: u8 = 3;
const TOMBSTONES: u8 = 18;

/// Number of concurrent calls.
const LANES: usize = 50;
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);
