//! The speed of comparing two clusters: by shard when they are identical, and run by run when every shard differs.

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    raw::Client as Raw,
    request::{self, merged},
    server::Server,
};
use tokio::task::JoinSet;

use crate::replication::{NAMESPACE, register};

/// Measures verification.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of runs in both clusters.
    #[arg(long, default_value_t = 20_000)]
    runs: usize,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    runs: usize,
    /// The rate when the clusters are identical.
    alike_runs_per_second: f64,
    /// The rate when every shard has a differing run, so that all runs are compared individually.
    one_by_one_runs_per_second: f64,
    /// The number of differences found, and the number introduced.
    found: usize,
    made: usize,
}

/// Measure both cases.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let [a, b] = pair::start("verification", Keep::OnDisk);
    let [to_a, to_b] = pair::join_by_links(&a, &b);
    register(&a, &b).await?;
    let client = Raw::connect(a.address(0)).await?;
    let mut starts = JoinSet::new();
    for lane in 0..LANES {
        let (client, runs) = (client.clone(), options.runs);
        starts.spawn(async move {
            for number in (lane..runs).step_by(LANES) {
                start(&client, number).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = starts.join_next().await {
        ended??;
    }
    let identical = tests::wait::until_async("the clusters to converge", async || {
        let report = verify(&a, 10);
        if report["same"] == true { Ok(report) } else { Err(report.to_string()) }
    })
    .await;
    // With the link cut, `a` keeps writing. `b` does not receive the writes, but still responds.
    to_a.cut();
    let made = 64.min(options.runs);
    for number in 0..made {
        let signal = merged(request::signal(&id(number)), json!({"namespace": NAMESPACE}));
        client.call_with_retries("SignalWorkflowExecution", signal).await.map_err(|why| anyhow::anyhow!("{why}"))?;
    }
    let diverged = verify(&a, 0);
    drop(to_b);
    Ok(Figures {
        runs: options.runs,
        alike_runs_per_second: rate(&identical),
        one_by_one_runs_per_second: rate(&diverged),
        found: diverged["differences"].as_array().map_or(0, Vec::len),
        made,
    })
}

async fn start(client: &Raw, number: usize) -> anyhow::Result<()> {
    let start = merged(request::start(&id(number), "nobody"), json!({"namespace": NAMESPACE}));
    let started = client.call_with_retries("StartWorkflowExecution", start).await;
    started.map(drop).map_err(|refusal| anyhow::anyhow!("start: {refusal}"))
}

fn id(number: usize) -> String {
    format!("run-{number}")
}

/// The output of `meridian replication verify`.
fn verify(server: &Server, patience: u32) -> Value {
    let patience = format!("--patience={patience}");
    let command = ["replication", "verify", NAMESPACE, &patience, "-o", "json", "--address", server.address(0)];
    let outcome = cli::meridian(&command);
    serde_json::from_str(&outcome.out).unwrap_or_else(|_| json!({"failed": outcome.err}))
}

fn rate(report: &Value) -> f64 {
    let runs = report["runs_here"].as_f64().unwrap_or_default();
    runs / report["seconds"].as_f64().unwrap_or(f64::INFINITY)
}

/// Number of concurrent starts.
const LANES: usize = 50;
