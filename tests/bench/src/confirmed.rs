//! The cost of synchronous replication, by round-trip time to the replica.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use serde::Serialize;
use tests::{quorum::Quorum, wait};
use tokio::task::block_in_place;

use crate::{
    load::{Load, percentile},
    side::milliseconds,
    worker::Target,
};

/// Measures confirmed writes.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of workflows per configuration.
    #[arg(long, default_value_t = 2_000)]
    workflows: usize,
    /// Number of concurrent workflows.
    #[arg(long, default_value_t = 50)]
    concurrency: usize,
    /// Round-trip times to the other cluster, in milliseconds.
    #[arg(long, value_delimiter = ',', default_value = "2,50")]
    round_trips: Vec<u64>,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    ways: Vec<RoundTripResult>,
}

/// The results for one round-trip time.
#[derive(Debug, Serialize)]
struct RoundTripResult {
    round_trip_ms: u64,
    local: Speed,
    remote: Speed,
    /// The throughput of `remote` as a share of that of `local`.
    throughput_share: f64,
    /// By how many round trips `remote` prolongs the median workflow. Shorter ones count as 10 ms.
    round_trips: f64,
}

#[derive(Debug, Serialize)]
struct Speed {
    workflows_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

impl Figures {
    /// Check that synchronous replication adds only a bounded number of round trips to a workflow.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        for result in &self.ways {
            let waits = result.round_trips;
            ensure!(waits < 20.0, "a workflow waits for {waits:.0} round trips of {} ms", result.round_trip_ms);
        }
        Ok(())
    }
}

/// Measure each round-trip time with and without synchronous replication.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let (quorum, links) = block_in_place(|| Quorum::with_links("confirmed"));
    let mut ways = Vec::new();
    for &round_trip_ms in &options.round_trips {
        links.iter().for_each(|link| link.set_latency(Duration::from_millis(round_trip_ms) / 2));
        let mut speeds = Vec::new();
        for durability in ["local", "remote"] {
            let policy = ["policy", "shop", "--mode", "automatic", "--durability", durability];
            let _ = block_in_place(|| quorum.at_a(&policy).ok());
            let is_confirmed =
                || quorum.at_a(&["policy", "shop", "-o", "json"]).json()["policies"][0]["confirmed_by"] == "b";
            block_in_place(|| wait::until_eq(&(durability == "remote"), is_confirmed));
            let queue = format!("{durability}-{round_trip_ms}");
            let place = Target { namespace: "shop".to_owned(), queue };
            let load = Load { place, workflows: options.workflows, concurrency: options.concurrency };
            let outcome = load.run(quorum.a.address(0)).await?;
            ensure!(
                block_in_place(is_confirmed) == (durability == "remote"),
                "the cluster fell back to asynchronous replication"
            );
            #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
            speeds.push(Speed {
                workflows_per_second: options.workflows as f64 / outcome.elapsed.as_secs_f64(),
                p50_ms: milliseconds(percentile(&outcome.latencies, 50)),
                p99_ms: milliseconds(percentile(&outcome.latencies, 99)),
            });
        }
        let [local, remote]: [Speed; 2] = speeds.try_into().expect("two of them");
        let throughput_share = remote.workflows_per_second / local.workflows_per_second;
        let round_trips = (remote.p50_ms - local.p50_ms) / milliseconds(Duration::from_millis(round_trip_ms.max(10)));
        ways.push(RoundTripResult { round_trip_ms, local, remote, throughput_share, round_trips });
    }
    Ok(Figures { ways })
}
