//! What two connected clusters with many shards and namespaces cost at rest, and how soon they move a namespace.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use serde_json::{Value, json};
use tests::{pair, raw::Client, server::Server};
use tokio::task::JoinSet;

use super::{Misses, command, until, until_replicated};
use crate::{replication::registration, usage::Usage};

pub(super) async fn measure(shards: usize, namespaces: usize, misses: &mut Misses) -> anyhow::Result<Value> {
    let mut servers = pair::start_with_shards("bench-scale-width", shards, "");
    let [a, b] = &servers;
    pair::join(a, b);
    let (began, mut lanes) = (Instant::now(), JoinSet::new());
    for lane in 0..AT_ONCE {
        let client = Client::connect(a.address(0)).await?;
        lanes.spawn(async move {
            for number in (lane..namespaces).step_by(AT_ONCE) {
                let request = registration(&format!("namespace-{number}"), &["a", "b"]);
                client.call("RegisterNamespace", request).await.map_err(|refusal| anyhow!("{refusal}"))?;
            }
            anyhow::Ok(())
        });
    }
    lanes.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    let acknowledged = began.elapsed().as_secs_f64();
    misses.at_most("the seconds to register the namespaces", acknowledged, 30.0);
    let mut registered = at_rest(&servers, began, "namespace-0", misses).await?;
    misses.at_most(
        "the seconds until they are at rest",
        registered["at_rest_after_seconds"].as_f64().context("no time")?,
        30.0,
    );
    registered["acknowledged_after_seconds"] = json!(acknowledged);
    servers.iter_mut().for_each(Server::kill);
    let began = Instant::now();
    servers.iter_mut().for_each(Server::restart);
    let restarted = at_rest(&servers, began, &format!("namespace-{}", namespaces - 1), misses).await?;
    Ok(json!({"shards": shards, "namespaces": namespaces, "registered": registered, "restarted": restarted}))
}

/// Waits until the clusters are at rest, measures them, and moves a namespace.
async fn at_rest(servers: &[Server; 2], began: Instant, namespace: &str, misses: &mut Misses) -> anyhow::Result<Value> {
    let [a, b] = servers;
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
    let moved = command(a, &format!("failover {namespace} --to b")).await?;
    let failover = began.elapsed().as_secs_f64();
    megabytes.iter().for_each(|megabytes| misses.at_most("the memory of a wide cluster", *megabytes, 400.0));
    rest.iter().for_each(|usage| misses.at_most("its peak memory", usage.peak_bytes / 1e6, 400.0));
    percent.iter().for_each(|percent| misses.at_most("the percentage of a core at rest", *percent, 5.0));
    misses.at_most("the failover of a wide cluster", failover, 1.0);
    Ok(json!({
        "at_rest_after_seconds": at_rest_after,
        "megabytes": megabytes,
        "peak_megabytes": Vec::from_iter(rest.iter().map(|usage| usage.peak_bytes / 1e6)),
        "percent_of_a_core": percent,
        "failover_seconds": failover,
        "pause_seconds": moved["writes_paused_seconds"].as_f64().context("no pause")?,
    }))
}

const REST: Duration = Duration::from_secs(15);
/// Registrations in flight.
const AT_ONCE: usize = 10;
