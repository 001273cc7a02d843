//! What two connected clusters with many shards and namespaces cost at rest, and how soon they move a namespace.

use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use tests::pair;

use super::{Misses, command, until, until_replicated};
use crate::{replication::register_as, usage::Usage};

pub(super) async fn measure(shards: usize, namespaces: usize, misses: &mut Misses) -> anyhow::Result<Value> {
    let began = Instant::now();
    let servers = pair::start_with_shards("bench-scale-width", shards, "");
    let [a, b] = &servers;
    pair::join(a, b);
    for number in 0..namespaces {
        register_as(&format!("namespace-{number}"), &["a", "b"], a, if number + 1 == namespaces { b } else { a })
            .await?;
    }
    let usage = || servers.iter().map(|server| Usage::of(server.process().id())).collect::<anyhow::Result<Vec<_>>>();
    let over = async |time: Duration| {
        let before = usage()?;
        tokio::time::sleep(time).await;
        anyhow::Ok(Vec::from_iter(usage()?.into_iter().zip(before).map(|(after, before)| after.since(before))))
    };
    // Shards that still work or write are not at rest.
    until("the clusters are at rest", async || {
        let used = over(Duration::from_secs(3)).await?;
        Ok(used.iter().all(|usage| usage.cpu_seconds < 0.6 && usage.bytes_written < 1e6))
    })
    .await?;
    until_replicated(a).await?;
    until_replicated(b).await?;
    let at_rest_after = began.elapsed().as_secs_f64();
    let rest = over(REST).await?;
    let megabytes = Vec::from_iter(rest.iter().map(|usage| usage.resident_bytes / 1e6));
    let percent = Vec::from_iter(rest.iter().map(|usage| 100.0 * usage.cpu_seconds / REST.as_secs_f64()));

    let began = Instant::now();
    let moved = command(a, "failover namespace-0 --to b").await?;
    let failover = began.elapsed().as_secs_f64();
    megabytes.iter().for_each(|megabytes| misses.at_most("the memory of a wide cluster", *megabytes, 400.0));
    percent.iter().for_each(|percent| misses.at_most("the percentage of a core at rest", *percent, 5.0));
    misses.at_most("the failover of a wide cluster", failover, 1.0);
    Ok(json!({
        "shards": shards,
        "namespaces": namespaces,
        "at_rest_after_seconds": at_rest_after,
        "megabytes": megabytes,
        "peak_megabytes": Vec::from_iter(rest.iter().map(|usage| usage.peak_bytes / 1e6)),
        "percent_of_a_core": percent,
        "failover_seconds": failover,
        "pause_seconds": moved["writes_paused_seconds"].as_f64().context("no pause")?,
    }))
}

const REST: Duration = Duration::from_secs(30);
