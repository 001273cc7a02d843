//! Application workloads other than activities, on Meridian and on Temporal's dev server: child workflows, updates, and
//! visibility queries by search attributes. Every result is verified.

mod parents;
mod updates;
mod visibility;

use std::time::Instant;

use clap::Args;
use serde::Serialize;

use crate::{
    load::connect,
    side::{self, Side},
    usage::Usage,
    worker::Client,
};

/// What to measure.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Measure one side only, and compare nothing.
    #[arg(long)]
    only: Option<Side>,
    /// Number of parent workflows, each with ten children.
    #[arg(long, default_value_t = 200)]
    parents: usize,
    /// Number of runs that each receive a hundred sequential updates.
    #[arg(long, default_value_t = 10)]
    updated: usize,
    /// Number of runs in the visibility store.
    #[arg(long, default_value_t = 10_000)]
    listed: usize,
    /// Number of visibility queries.
    #[arg(long, default_value_t = 200)]
    lists: usize,
}

/// The results of both servers, and their ratios.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    temporal: Option<ServerResults>,
    meridian: Option<ServerResults>,
    /// Meridian's throughput per CPU second and per second, as multiples of Temporal's.
    times: Option<Ratios>,
}

#[derive(Debug, Serialize)]
struct ServerResults {
    parents: Rate,
    updates: Rate,
    lists: Rate,
}

/// The throughput of one workload.
#[derive(Clone, Copy, Debug, Serialize)]
struct Rate {
    per_second: f64,
    per_cpu_second: f64,
}

#[derive(Debug, Serialize)]
struct Ratios {
    parents_per_cpu_second: f64,
    updates_per_cpu_second: f64,
    lists_per_second: f64,
}

impl Figures {
    /// Check that the goals are met.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let Some(times) = &self.times else { return Ok(()) };
        let Ratios { parents_per_cpu_second, updates_per_cpu_second, lists_per_second } = *times;
        let goals = [(parents_per_cpu_second, 10.0), (updates_per_cpu_second, 10.0), (lists_per_second, 1.0)];
        anyhow::ensure!(goals.iter().all(|(reached, goal)| goal <= reached), "a goal was missed: {times:?}");
        Ok(())
    }
}

pub(crate) fn measure(options: &Options) -> anyhow::Result<Figures> {
    let of = |side| options.only.is_none_or(|only| only == side).then(|| measure_side(side, options)).transpose();
    let (temporal, meridian) = (of(Side::Temporal)?, of(Side::Meridian)?);
    let times = temporal.as_ref().zip(meridian.as_ref()).map(|(temporal, meridian)| Ratios {
        parents_per_cpu_second: meridian.parents.per_cpu_second / temporal.parents.per_cpu_second,
        updates_per_cpu_second: meridian.updates.per_cpu_second / temporal.updates.per_cpu_second,
        lists_per_second: meridian.lists.per_second / temporal.lists.per_second,
    });
    Ok(Figures { temporal, meridian, times })
}

fn measure_side(side: Side, options: &Options) -> anyhow::Result<ServerResults> {
    let server = side::on_disk(side);
    let (address, process) = (server.address(0), server.process().id());
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = connect(address).await?;
        // Warm up names and caches before measuring.
        parents::run(&client, "warm-up", 10).await?;
        let parents = rate(process, options.parents, parents::run(&client, "parents", options.parents)).await?;
        let updates = rate(
            process,
            options.updated * updates::UPDATES_PER_RUN,
            updates::run(&client, "updates", options.updated),
        )
        .await?;
        visibility::fill(&client, address, options.listed).await?;
        let lists = rate(process, options.lists, visibility::run(&client, options.lists, options.listed)).await?;
        Ok(ServerResults { parents, updates, lists })
    })
}

/// Measure the throughput of `count` operations, per second and per CPU second of the server.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
async fn rate(process: u32, count: usize, work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Rate> {
    let (before, started) = (Usage::of(process)?, Instant::now());
    work.await?;
    let (used, elapsed) = (Usage::of(process)?.since(before), started.elapsed());
    Ok(Rate { per_second: count as f64 / elapsed.as_secs_f64(), per_cpu_second: count as f64 / used.cpu_seconds })
}

/// One client per poller. The clones share a connection, but each polls on its own.
fn pollers(client: &Client) -> impl Iterator<Item = Client> {
    std::iter::repeat_n(client.clone(), POLLERS)
}

const POLLERS: usize = 10;
