//! How much longer the takeover of many namespaces takes than that of one.

use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tests::{quorum::Quorum, raw::Client, request};
use tokio::{task::block_in_place, time::sleep};

use super::{Misses, command, until};
use crate::replication::registration;

pub(super) async fn measure(namespaces: usize, misses: &mut Misses) -> anyhow::Result<Value> {
    let mut medians = Vec::new();
    for count in [1, namespaces] {
        let mut seconds = Vec::new();
        for _ in 0..RUNS {
            seconds.push(take_over(count).await?.as_secs_f64());
        }
        seconds.sort_by(f64::total_cmp);
        medians.push(seconds[RUNS / 2]);
    }
    misses.at_most("the seconds that many namespaces add to a takeover", medians[1] - medians[0], 2.0);
    Ok(json!({"namespaces": namespaces, "seconds_with_one": medians[0], "seconds_with_all": medians[1]}))
}

/// The time from the kill of `a` until `b` has accepted a start in each of so many namespaces with a synchronous replica.
async fn take_over(count: usize) -> anyhow::Result<Duration> {
    let mut quorum = block_in_place(|| Quorum::start("bench-scale-takeover"));
    let names = Vec::from_iter((0..count).map(|number| format!("namespace-{number}")));
    let at_a = Client::connect(quorum.a.address(0)).await?;
    for name in &names {
        at_a.call("RegisterNamespace", registration(name, &["a", "b"]))
            .await
            .map_err(|refusal| anyhow!("{refusal}"))?;
    }
    for some in names.chunks(POLICIES_AT_ONCE) {
        let lines =
            Vec::from_iter(some.iter().map(|name| format!("policy {name} --mode automatic --durability remote")));
        try_join_all(lines.iter().map(|line| command(&quorum.a, line))).await?;
    }
    until("every namespace has its synchronous replica", async || {
        let all = command(&quorum.a, "policy").await?;
        let policies = all["policies"].as_array().into_iter().flatten();
        Ok(policies.filter(|policy| policy["confirmed_by"] == "b").count() == count)
    })
    .await?;
    sleep(SETTLE_TIME).await;

    let at_b = Client::connect(quorum.b.address(0)).await?.without_redirection();
    let killed = Instant::now();
    quorum.a.kill();
    let serve = async |names: &[String]| {
        for name in names {
            let mut start = request::start("after", "nobody");
            start["namespace"] = json!(name);
            while let Err(refusal) = at_b.call("StartWorkflowExecution", start.clone()).await {
                ensure!(killed.elapsed() < TIMEOUT, "{name} is not served: {refusal}");
                sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(())
    };
    try_join_all(names.chunks(count.div_ceil(CALLERS)).map(serve)).await?;
    Ok(killed.elapsed())
}

const RUNS: usize = 3;
const POLICIES_AT_ONCE: usize = 25;
const CALLERS: usize = 25;
const SETTLE_TIME: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(120);
