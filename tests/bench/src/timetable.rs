//! Schedules created by three SDKs act every second while their namespace fails over between two clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, ensure};
use clap::Args;
use prost_types::Timestamp;
use serde::Serialize;
use serde_json::json;
use tests::{
    cli,
    raw::{Client as Raw, Refusal},
    sdk::{Language, Sdk},
    server::Server,
};
use tokio::task::block_in_place;

/// Measures what becomes of the actions of schedules.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of graceful failovers, and number of forced failovers.
    #[arg(long, default_value_t = 100)]
    moves: usize,
    /// Milliseconds between failovers.
    #[arg(long, default_value_t = 1_000)]
    every: u64,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    handed_over: Actions,
    forced: Actions,
}

/// The actions of all schedules during one kind of failover.
#[derive(Debug, Default, Serialize)]
struct Actions {
    moves: usize,
    /// The number of scheduled times.
    times: usize,
    /// Scheduled times without a run.
    lost: usize,
    /// Duplicate runs, and how many of them are missing from the conflict report.
    doubled: usize,
    unreported: usize,
}

impl Figures {
    /// Check that no action was lost, and that only forced failovers duplicated any, each with a report.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.handed_over.lost + self.forced.lost == 0, "actions were lost");
        ensure!(self.handed_over.doubled == 0, "a graceful failover duplicated actions");
        ensure!(self.forced.unreported == 0, "losing runs are missing from the conflict report");
        Ok(())
    }
}

/// Run the benchmark.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let server = block_in_place(|| Server::meridian_on_disk("timetable", 2));
    let addresses = [server.address(0).to_owned(), server.address(1).to_owned()];
    let sdks: Vec<(&str, Sdk)> =
        block_in_place(|| LANGUAGES.map(|(name, language)| (name, Sdk::start(language))).into());
    block_in_place(|| {
        for (name, sdk) in &sdks {
            for (cluster, address) in addresses.iter().enumerate() {
                sdk.work(&format!("worker-{cluster}"), address, name);
            }
        }
    });
    let mut figures = Vec::new();
    for (kind, flags) in [("handed-over", &[][..]), ("forced", &["--force", "--yes"][..])] {
        let schedule = |name: &str| format!("{kind}-{name}");
        block_in_place(|| {
            for (name, sdk) in &sdks {
                let request = json!({
                    "address": addresses[0], "queue": name, "id": schedule(name), "workflow": "Greeting",
                    "args": ["Ada"], "every": 1,
                });
                sdk.ask("schedule", request).map_err(anyhow::Error::msg)?;
            }
            anyhow::Ok(())
        })?;
        for round in 0..options.moves {
            tokio::time::sleep(Duration::from_millis(options.every)).await;
            let to = if round % 2 == 0 { "b" } else { "a" };
            let command = ["failover", "default", "--to", to, "--address", &addresses[1 - round % 2]];
            let outcome = block_in_place(|| cli::meridian(&[&command, flags].concat()));
            ensure!(outcome.success, "failover {round}: {}", outcome.err);
        }
        tokio::time::sleep(SETTLE_TIME).await;
        let mut actions = Actions { moves: options.moves, ..Actions::default() };
        for (name, sdk) in &sdks {
            let id = schedule(name);
            let end = json!({"address": addresses[0], "id": id});
            block_in_place(|| sdk.ask("unschedule", end)).map_err(anyhow::Error::msg)?;
            count(&addresses, &id, &mut actions).await.with_context(|| id.clone())?;
        }
        figures.push(actions);
    }
    let forced = figures.pop().context("two kinds of failovers")?;
    Ok(Figures { handed_over: figures.pop().context("two kinds of failovers")?, forced })
}

/// Check that both clusters have a run for each second from the first to the last action.
async fn count(addresses: &[String; 2], schedule: &str, actions: &mut Actions) -> anyhow::Result<()> {
    for (cluster, address) in addresses.iter().enumerate() {
        let client = Raw::connect(address).await?.without_redirection();
        let runs = closed_runs(&client, schedule).await?;
        let reported = if cluster == 0 { BTreeSet::new() } else { reported(&client).await? };
        let time = |id: &String| id.strip_prefix(schedule)?.strip_prefix('-')?.parse::<Timestamp>().ok();
        let times: BTreeSet<i64> = runs.keys().filter_map(time).map(|time| time.seconds).collect();
        let (first, last) = times.first().zip(times.last()).context("the schedule has not acted")?;
        let expected = usize::try_from(last - first + 1)?;
        actions.lost += expected - times.len();
        // Both clusters have the same runs, so count these only once.
        if cluster == 1 {
            actions.times += expected;
            for (id, count) in runs.iter().filter(|(_, count)| **count > 1) {
                actions.doubled += count - 1;
                actions.unreported += usize::from(!reported.contains(id));
            }
        }
    }
    Ok(())
}

/// The number of runs of each workflow that a schedule started, once all of them have closed.
async fn closed_runs(client: &Raw, schedule: &str) -> anyhow::Result<BTreeMap<String, usize>> {
    let about = |query: String| json!({"namespace": "default", "query": query});
    loop {
        let open = about(format!("TemporalScheduledById = '{schedule}' AND ExecutionStatus = 'Running'"));
        let open = client.call_with_retries("CountWorkflowExecutions", open).await.map_err(to_error)?;
        if open["count"].as_str().is_none_or(|count| count == "0") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (mut runs, mut token) = (BTreeMap::new(), json!(""));
    loop {
        let mut request = about(format!("TemporalScheduledById = '{schedule}'"));
        (request["pageSize"], request["nextPageToken"]) = (1_000.into(), token);
        let page = client.call_with_retries("ListWorkflowExecutions", request).await.map_err(to_error)?;
        for execution in page["executions"].as_array().into_iter().flatten() {
            let id = execution["execution"]["workflowId"].as_str().context("a workflow id")?;
            *runs.entry(id.to_owned()).or_default() += 1;
        }
        token = page["nextPageToken"].clone();
        if token.as_str().is_none_or(str::is_empty) {
            return Ok(runs);
        }
    }
}

/// The workflows in the conflict report.
async fn reported(client: &Raw) -> anyhow::Result<BTreeSet<String>> {
    let (mut reported, mut token) = (BTreeSet::new(), json!(""));
    loop {
        let request = json!({"namespace": "default", "nextPageToken": token});
        let page = client.call_with_retries("ListDivergences", request).await.map_err(to_error)?;
        let runs = page["runs"].as_array().into_iter().flatten();
        reported.extend(runs.filter_map(|run| run["workflowId"].as_str()).map(str::to_owned));
        token = page["nextPageToken"].clone();
        if token.as_str().is_none_or(str::is_empty) {
            return Ok(reported);
        }
    }
}

fn to_error(refusal: Refusal) -> anyhow::Error {
    anyhow::anyhow!("{refusal}")
}

const LANGUAGES: [(&str, Language); 3] =
    [("python", Language::Python), ("typescript", Language::TypeScript), ("go", Language::Go)];

/// Time for replication to catch up.
const SETTLE_TIME: Duration = Duration::from_secs(3);
