//! Whether memory, restarts, failovers and resyncs stay the same as the data and the number of shards grow.

mod backlog;
mod data;
mod resync;
mod takeover;
mod width;

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use serde_json::{Map, Value};
use tests::{cli, server::Server};

use crate::goals::Misses;

/// Measures what must not grow with the data.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The parts to run.
    #[arg(long, value_delimiter = ',', default_value = "sqlite,postgres,resync,width,takeover")]
    parts: Vec<Part>,
    /// Waiting tasks, far timers and closed runs, each: the smaller size.
    #[arg(long, default_value_t = 100_000)]
    small: usize,
    /// The larger size.
    #[arg(long, default_value_t = 1_000_000)]
    large: usize,
    /// Shards of the wide clusters.
    #[arg(long, default_value_t = 4096)]
    shards: usize,
    /// Namespaces of the wide clusters, and of the larger takeover.
    #[arg(long, default_value_t = 500)]
    namespaces: usize,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Waiting tasks, far timers and closed runs in two clusters on SQLite.
    Sqlite,
    /// Waiting tasks in two clusters on PostgreSQL.
    Postgres,
    /// A resync of the smaller size, with 4 shards and with 512.
    Resync,
    /// Two idle clusters with many shards and namespaces.
    Width,
    /// The loss of a region that is active for one namespace, and for many.
    Takeover,
}

/// Returns the figures, and whether they meet the goals.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<(Value, anyhow::Result<()>)> {
    let (mut figures, mut misses) = (Map::new(), Misses::default());
    let sizes = [options.small, options.large];
    for part in &options.parts {
        let measured = match part {
            Part::Sqlite => data::measure(sizes, data::Store::Sqlite, &mut misses).await,
            Part::Postgres => data::measure(sizes, data::Store::Postgres, &mut misses).await,
            Part::Resync => resync::measure(options.small, &mut misses).await,
            Part::Width => width::measure(options.shards, options.namespaces, &mut misses).await,
            Part::Takeover => takeover::measure(options.namespaces, &mut misses).await,
        };
        let name = format!("{part:?}").to_lowercase();
        figures.insert(name.clone(), measured.context(name)?);
    }
    Ok((figures.into(), misses.verdict()))
}

/// Runs a command against a cluster, and returns its JSON output.
async fn command(server: &Server, words: &str) -> anyhow::Result<Value> {
    let line = format!("{words} --address {} --output json", server.address(0));
    let outcome = tokio::task::spawn_blocking(move || cli::meridian(&line.split(' ').collect::<Vec<_>>())).await?;
    ensure!(outcome.success, "meridian {words}: {}", outcome.err);
    Ok(serde_json::from_str(&outcome.out)?)
}

/// Waits until a cluster is connected to its peer, and the peer lacks nothing.
async fn until_replicated(server: &Server) -> anyhow::Result<()> {
    until("the peer has everything", async || {
        let status = command(server, "status").await.unwrap_or_default();
        let is_done = |peer: &Value| {
            peer["link"] == "connected" && peer["lag"]["events"] == 0 && peer["lag"]["at_least"] == false
        };
        Ok(status["clusters"].as_array().is_some_and(|clusters| clusters.iter().any(is_done)))
    })
    .await
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let began = Instant::now();
    while !holds().await? {
        ensure!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

const TIMEOUT: Duration = Duration::from_secs(1800);
