//! Archives runs to a disk-backed S3 server under a steady load, then deletes the store and reads runs from the
//! archive.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};
use tests::{
    pages::{self, Metrics},
    stores::{self, Datastore},
    wait,
};
use tokio::task::JoinSet;

use crate::{
    load::{self, connect, input_of, percentile},
    side::milliseconds,
    stores::start,
    worker::{self, Target, result_for},
};

/// Measures archival under a steady load.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Total number of runs.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(10..))]
    runs: u32,
    /// Workflows per second.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
}

pub(crate) async fn measure(options: &Options) -> anyhow::Result<Value> {
    let (s3, store) = (scratch_servers::Server::start("s3-durable", &[]), Datastore::sqlite());
    s3.ask("PUT", "/archive", "");
    let archival = stores::archival(&stores::s3(&s3), "s3://archive");
    let mut server = start(&[&store], &archival).await?;
    let (place, address) = (Target { namespace: "default".into(), queue: "archived".into() }, server.address(0));
    let metrics = || Metrics::read(&pages::metrics(address));
    let workers = worker::start(&connect(address).await?, &connect(address).await?, &place, 20);
    let (client, begun) = (connect(address).await?, Instant::now());
    let (mut pace, mut runs, mut longest_lag) =
        (tokio::time::interval(Duration::from_secs(1) / options.rate), JoinSet::new(), 0.0_f64);
    for number in 0..options.runs {
        let (due, mut client, place) = (pace.tick().await, client.clone(), place.clone());
        runs.spawn(async move {
            let id = format!("archived-{number}");
            let run = Box::pin(load::start(&mut client, &place, &id, input_of(&id))).await?;
            Box::pin(load::result(&mut client, &place, &id, run.clone())).await?;
            anyhow::Ok((due.elapsed(), (id, run)))
        });
        if number % (5 * options.rate) == 0 {
            longest_lag = longest_lag.max(metrics().sum("archival_lag_seconds", &[]));
        }
    }
    let (mut latencies, runs): (Vec<_>, Vec<_>) = runs.join_all().await.into_iter().collect::<Result<_, _>>()?;
    let ended = begun.elapsed();
    let attempts = |outcome| metrics().sum("archival_attempts", &[("outcome", outcome)]);
    wait::until_eq(&f64::from(options.runs), || attempts("written"));
    latencies.sort_unstable();
    let mut figures = json!({
        "archived": attempts("written"),
        "failed_attempts": attempts("failed"),
        "workflows_per_second": f64::from(options.runs) / ended.as_secs_f64(),
        "workflow_p99_ms": milliseconds(percentile(&latencies, 99)),
        "longest_lag_seconds": longest_lag,
    });

    drop(workers);
    server.stop();
    std::fs::remove_file(&store.url)?;
    let server = start(&[&Datastore::sqlite()], &archival).await?;
    let mut client = connect(server.address(0)).await?;
    for ((id, run), read) in runs.iter().step_by(runs.len() / 10).zip(1..=10) {
        let result = load::result(&mut client, &place, id, run.clone()).await?;
        ensure!(result == result_for(input_of(id)), "the archive has a different result for {id}");
        figures["read_back"] = read.into();
    }
    // Deleting this many files takes minutes. The server's keeper script does it after this process exits.
    std::mem::forget(s3);
    Ok(figures)
}
