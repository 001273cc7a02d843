//! Graceful failovers between two eight-process clusters on one PostgreSQL server, while a host of one cluster is
//! killed.
//!
//! The load alternates between the two clusters. Afterwards, the histories in the two stores are compared.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::ensure;
use clap::Args;
use serde::Serialize;
use tests::{raw::Client as Raw, regions::Regions};

use crate::{
    handover::Percentiles,
    load::percentile,
    side::milliseconds,
    steady::{Outcome, Rate, Steady, latencies, start_idle},
    worker::Target,
};

/// Measures graceful handovers while hosts are killed.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of times each host is killed during a handover from its cluster, and during one back to it.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Single-activity workflows started per second.
    #[arg(long, default_value_t = 10.0)]
    rate: f64,
    /// Number of runs that are signalled continuously.
    #[arg(long, default_value_t = 8)]
    signalled: usize,
    /// Milliseconds from the start of a handover to the kill; the values are used in turn.
    #[arg(long, value_delimiter = ',', default_values_t = [0, 50, 100])]
    after: Vec<u64>,
    /// Milliseconds between a restart and the next handover.
    #[arg(long, default_value_t = 2_000)]
    every: u64,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    /// The baseline, without killing a host.
    undisturbed: FailoverStats,
    /// Keyed by the service of the killed host.
    killed: BTreeMap<String, FailoverStats>,
    workflows_finished: usize,
    workflow_p99_ms: f64,
    signals_acknowledged: usize,
    signals_lost: usize,
    signals_doubled: usize,
    /// Histories that differ between the two stores, or that contain duplicates.
    histories_differing: usize,
    calls_repeated: usize,
    /// Errors that reached a client or worker and that no SDK retries or treats as a lost task.
    errors_after_retry: Vec<String>,
}

/// Statistics for a set of failovers.
#[derive(Debug, Serialize)]
struct FailoverStats {
    moves: usize,
    /// Commands that were retried because their outcome was unknown or the namespace did not fail over.
    repeated_commands: usize,
    /// The distinct errors of those commands.
    refusals: BTreeSet<String>,
    /// How long writes were paused, for the failovers whose command reported it.
    paused: Percentiles,
    /// For each failover, the longest time that a signalled run went without a signal.
    client_gap: Percentiles,
}

/// Accumulates the measurements of failovers.
#[derive(Default)]
struct Samples {
    moves: usize,
    repeated: usize,
    refusals: BTreeSet<String>,
    paused: Vec<Duration>,
    gaps: Vec<Duration>,
}

impl Samples {
    fn add(&mut self, moved: &tests::regions::CompletedFailover, gap: Duration) {
        self.moves += 1;
        self.repeated += moved.refusals.len();
        self.refusals.extend(moved.refusals.iter().map(|refusal| refusal.trim().to_owned()));
        self.paused.extend(moved.paused.map(Duration::from_secs_f64));
        self.gaps.push(gap);
    }

    fn figures(self) -> FailoverStats {
        let (paused, client_gap) = (Percentiles::of(self.paused), Percentiles::of(self.gaps));
        FailoverStats {
            moves: self.moves,
            repeated_commands: self.repeated,
            refusals: self.refusals,
            paused,
            client_gap,
        }
    }
}

impl Figures {
    /// Check that nothing was lost and that no error reached a client.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.signals_lost == 0 && self.signals_doubled == 0, "signals were lost or duplicated");
        ensure!(self.histories_differing == 0, "histories differ");
        ensure!(self.errors_after_retry.is_empty(), "errors reached clients");
        Ok(())
    }
}

/// Fail the namespace over back and forth, killing a host of one cluster each time.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let services = ["frontend", "frontend", "history", "history", "history", "matching", "matching", "worker"];
    let database = scratch_postgres::Server::start(&[]);
    let mut regions = Regions::start("bench-regions", &database, &services).await;
    let addresses = [regions.links[0].address().to_owned(), regions.links[1].address().to_owned()];
    let signalled: Vec<_> = (0..options.signalled).map(|run| format!("signalled-{run}")).collect();
    let client = Raw::connect(&addresses[0]).await?;
    for id in &signalled {
        start_idle(&client, "default", id).await?;
    }
    let place = Target { namespace: "default".to_owned(), queue: "steady".to_owned() };
    let rate = Rate { per_second: options.rate, workers: 4, pause: Duration::from_millis(20) };
    let load = Steady::start(addresses, place, &signalled, rate).await?;
    let every = Duration::from_millis(options.every);
    let gap = |load: &Steady| load.longest_stalls().into_values().max().unwrap_or_default();
    tokio::time::sleep(every).await;

    let mut undisturbed = Samples::default();
    for to in ["b", "a"].repeat(4) {
        load.reset_stalls();
        let moving = regions.hand_over(to);
        let moved = tokio::task::spawn_blocking(|| moving.join().expect("the failover succeeds")).await?;
        tokio::time::sleep(every).await;
        undisturbed.add(&moved, gap(&load));
    }
    let mut killed = BTreeMap::<String, Samples>::new();
    let mut after = options.after.iter().cycle();
    for round in 0..options.rounds {
        for (host, service) in services.iter().enumerate() {
            for to in ["b", "a"] {
                let cluster = (host + round) % 2;
                load.reset_stalls();
                let moving = regions.hand_over(to);
                tokio::time::sleep(Duration::from_millis(after.next().copied().unwrap_or_default())).await;
                regions.clusters[cluster].hosts[host].1.kill();
                let moved = tokio::task::spawn_blocking(|| moving.join().expect("the failover succeeds")).await?;
                tokio::time::sleep(every).await;
                let side = if (cluster == 0) == (to == "b") { "old" } else { "new" };
                killed.entry(format!("{service} of the {side} side")).or_default().add(&moved, gap(&load));
                tokio::task::block_in_place(|| regions.clusters[cluster].hosts[host].1.restart());
                tokio::time::sleep(every).await;
            }
        }
    }
    let Outcome { workflows, acknowledged, lost, doubled, differing, repeated, fatal, .. } = load.end().await?;
    Ok(Figures {
        undisturbed: undisturbed.figures(),
        killed: killed.into_iter().map(|(name, samples)| (name, samples.figures())).collect(),
        workflows_finished: workflows.len(),
        workflow_p99_ms: milliseconds(percentile(&latencies(&workflows), 99)),
        signals_acknowledged: acknowledged,
        signals_lost: lost,
        signals_doubled: doubled,
        histories_differing: differing,
        calls_repeated: repeated,
        errors_after_retry: fatal,
    })
}
