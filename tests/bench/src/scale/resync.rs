//! How long a cluster that joins a namespace takes to get its runs, with few shards and with many.

use std::{fs, time::Instant};

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};
use tests::{pair, provision, raw::Client as Raw};

use super::{
    Misses,
    backlog::{self, Kind},
    command, until, until_replicated,
};
use crate::replication::{NAMESPACE, register_as};

pub(super) async fn measure(runs: usize, misses: &mut Misses) -> anyhow::Result<Value> {
    let (few, many) = (seconds(runs, 4).await?, seconds(runs, 512).await?);
    misses.at_most("the ratio of the resyncs", many / few, 2.0);
    Ok(json!({"runs": runs, "seconds_with_4_shards": few, "seconds_with_512_shards": many}))
}

async fn seconds(runs: usize, shards: usize) -> anyhow::Result<f64> {
    // The rate limit would make both take equally long.
    let limits = provision::scratch("bench-scale-limits").join("limits.yaml");
    fs::write(&limits, "history.scanRunsPerSecond: [{value: 1000000000}]\n")?;
    let more = format!("dynamicConfigClient: {{filepath: {}}}", limits.display());
    let [a, b] = pair::start_with_shards("bench-scale-resync", shards, &more);
    pair::join(&a, &b);
    register_as(NAMESPACE, &["a"], &a, &a).await?;
    backlog::fill(a.address(0), Kind::Waiting, runs).await?;
    until_replicated(&a).await?;

    let began = Instant::now();
    let clusters = json!([{"clusterName": "a"}, {"clusterName": "b"}]);
    let update = json!({"namespace": NAMESPACE, "replicationConfig": {"clusters": clusters}});
    Raw::connect(a.address(0)).await?.call("UpdateNamespace", update).await.map_err(|refusal| anyhow!("{refusal}"))?;
    let standby = Raw::connect(b.address(0)).await?.without_redirection();
    until("the standby has all runs", async || {
        let response =
            standby.call("CountWorkflowExecutions", json!({"namespace": NAMESPACE})).await.unwrap_or_default();
        Ok(response["count"].to_string().trim_matches('"').parse() == Ok(runs))
    })
    .await?;
    let seconds = began.elapsed().as_secs_f64();
    let verified = command(&a, &format!("replication verify {NAMESPACE}")).await?;
    ensure!(verified["same"] == true && verified["runs_there"] == runs, "the clusters differ: {verified}");
    Ok(seconds)
}
