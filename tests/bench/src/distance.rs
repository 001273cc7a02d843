//! The link between two regions: the bytes that payloads cost on it, and the speed of catching up over it.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::json;
use tests::{
    cli::meridian_at,
    pair::{self, Keep},
    proxy::Proxy,
    raw::{Client, payloads},
    request,
};

use crate::{
    catch_up::closed,
    load::Load,
    replication::{NAMESPACE, register},
    worker::Target,
};

/// Measures the link between two clusters on disk.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of workflows that are started one after another, each with a different 20 KB of JSON.
    #[arg(long, default_value_t = 1_000)]
    payloads: u64,
    /// Number of single-activity workflows that the standby has missed.
    #[arg(long, default_value_t = 30_000)]
    workflows: usize,
    /// The round trip between the distant clusters, in milliseconds.
    #[arg(long, default_value_t = 150)]
    round_trip: u64,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    /// All bytes between the clusters, in both directions, as a share of the payloads.
    link_bytes_share: f64,
    /// From the first workflow that the standby has until the last, so without the time to reconnect.
    side_by_side_seconds: f64,
    apart_seconds: f64,
    speed_share: f64,
}

/// Run the benchmark.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let link_bytes_share = bytes_share(options.payloads).await?;
    let side_by_side_seconds = catch_up(options.workflows, Duration::ZERO).await?;
    let apart_seconds = catch_up(options.workflows, Duration::from_millis(options.round_trip)).await?;
    Ok(Figures {
        link_bytes_share,
        side_by_side_seconds,
        apart_seconds,
        speed_share: side_by_side_seconds / apart_seconds,
    })
}

#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
async fn bytes_share(count: u64) -> anyhow::Result<f64> {
    let [a, b] = pair::start("distance-bytes", Keep::OnDisk);
    let links = pair::join_by_links(&a, &b);
    register(&a, &b).await?;
    let (client, before) = (Client::connect(a.address(0)).await?, links.iter().map(Proxy::bytes).sum::<u64>());
    let mut payload = 0;
    for number in 0..count {
        let input = request::document(number);
        payload += input.to_string().len();
        let fields = json!({"namespace": NAMESPACE, "input": payloads(&[input])});
        let start = request::merged(request::start(&format!("w{number}"), "q"), fields);
        client.call_with_retries("StartWorkflowExecution", start).await.map_err(|refusal| anyhow!("{refusal}"))?;
    }
    let verified = meridian_at(a.address(0), &format!("replication verify {NAMESPACE}"));
    ensure!(verified.success, "the standby differs: {verified:?}");
    Ok((links.iter().map(Proxy::bytes).sum::<u64>() - before) as f64 / payload as f64)
}

async fn catch_up(workflows: usize, round_trip: Duration) -> anyhow::Result<f64> {
    let [a, b] = pair::start("distance-catch-up", Keep::OnDisk);
    let links = pair::join_by_links(&a, &b);
    register(&a, &b).await?;
    // A standby that has not finished its first resync would get whole runs instead of the backlog.
    tests::wait::until("the standby to be ready", || {
        Some(meridian_at(a.address(0), &format!("failover {NAMESPACE} --to b --plan")))
            .filter(|it| it.success)
            .ok_or("not yet")
    });
    links.iter().for_each(Proxy::cut);
    let place = Target { namespace: NAMESPACE.to_owned(), queue: "load".to_owned() };
    Load { place, workflows, concurrency: 50 }.run(a.address(0)).await.context("the load of the active side")?;
    for link in &links {
        link.set_latency(round_trip / 2);
        link.heal();
    }
    let (standby, healed, mut first) =
        (Client::connect(b.address(0)).await?.without_redirection(), Instant::now(), None);
    loop {
        let count = closed(&standby).await?;
        first = first.or_else(|| (0 < count).then(Instant::now));
        if let Some(first) = first.filter(|_| workflows <= count) {
            return Ok(first.elapsed().as_secs_f64());
        }
        ensure!(healed.elapsed() < TIMEOUT, "the standby has {count} of {workflows} workflows");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

const TIMEOUT: Duration = Duration::from_secs(3600);
