//! A long steady load with a short retention, a backup and repeated failovers: whether anything keeps growing.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::ensure;
use serde_json::{Value, json};
use tests::{cli, provision, raw::Client};
use tokio::time::{Instant, sleep_until};

use super::deployment::{Deployment, NAMESPACE, Replication, Shape, call, retry};
use crate::{
    goals::Misses,
    side::Side,
    steady::{Rate, Steady, start_idle},
    worker::Target,
};

/// The namespace has a synchronous replica. Clients and workers use both clusters.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    shape: Shape,
    /// The number of periods. Each has one graceful failover, and ends with a sample.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(3..))]
    periods: u32,
    /// The length of a period in seconds, which is also the retention.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// Workflows started per second.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    rate: u16,
}

#[allow(clippy::print_stderr, reason = "the progress of a long run")]
pub(crate) async fn measure(options: &Options, misses: &mut Misses) -> anyhow::Result<Value> {
    let deployment = Deployment::start(Side::Meridian, options.shape, Replication::Synchronous).await?;
    let addresses = [0, 1].map(|cluster| deployment.clusters[cluster].addresses[0].clone());
    let config = json!({"workflowExecutionRetentionTtl": format!("{}s", options.seconds)});
    call(&addresses[0], "UpdateNamespace", json!({"namespace": NAMESPACE, "config": config})).await?;
    start_idle(&Client::connect(&addresses[0]).await?, NAMESPACE, "signalled").await?;
    let rate = Rate { per_second: options.rate.into(), workers: 8, pause: Duration::from_secs(1) };
    let place = Target { namespace: NAMESPACE.into(), queue: "soak".into() };
    let load = Steady::start(addresses, place, &["signalled".into()], rate).await?;

    let (began, period) = (Instant::now(), Duration::from_secs(options.seconds));
    let (mut series, mut failover_commands) = (BTreeMap::<_, Vec<f64>>::new(), 0);
    for (number, to) in (0..options.periods).zip(["b", "a"].into_iter().cycle()) {
        let pages = deployment.database.pages_read()?;
        if number == options.periods / 3 {
            back_up(&deployment)?;
        }
        sleep_until(began + period * number + period / 2).await;
        retry(async || {
            failover_commands += 1;
            deployment.command(&format!("failover {NAMESPACE} --to {to}"))
        })
        .await?;
        sleep_until(began + period * (number + 1)).await;
        let pages = (deployment.database.pages_read()? - pages) / (f64::from(options.rate) * period.as_secs_f64());
        for (name, figure) in sample(&deployment)?.into_iter().chain([("pages_per_workflow", pages)]) {
            series.entry(name).or_default().push(figure.round());
        }
        let latest = Value::from_iter(series.iter().map(|(name, samples)| (*name, samples.last().copied())));
        eprintln!("period {} of {}: {latest}", number + 1, options.periods);
    }
    let outcome = load.end_comparing(period / 10).await?;

    for (name, samples) in &series {
        let thirds = Vec::from_iter(samples.rchunks(samples.len() / 3).map(|third| third.iter().sum::<f64>()));
        misses.at_most(&format!("{name} in the last third, relative to the one before,"), thirds[0] / thirds[1], 1.1);
        // A late rise hardly changes the sum of a third.
        let (earlier, last) = samples.split_at(samples.len() - samples.len() / 3);
        let peak = |samples: &[f64]| samples.iter().copied().fold(0.0, f64::max);
        misses.at_most(
            &format!("the peak of {name} in the last third, relative to the earlier peak,"),
            peak(last) / peak(earlier),
            1.1,
        );
    }
    misses.at_most("the number of lost or doubled signals", (outcome.lost + outcome.doubled) as f64, 0.0);
    misses.at_most(
        "the number of errors and differing histories",
        (outcome.fatal.len() + outcome.differing) as f64,
        0.0,
    );
    Ok(json!({
        "samples": series,
        "failovers": options.periods,
        "failover_commands": failover_commands,
        "workflows": outcome.workflows.len(),
        "histories_differing": outcome.differing,
        "signals": {"acknowledged": outcome.acknowledged, "lost": outcome.lost, "doubled": outcome.doubled},
        "errors_after_retry": outcome.fatal,
    }))
}

/// The sums over both clusters.
fn sample(deployment: &Deployment) -> anyhow::Result<[(&'static str, f64); 3]> {
    let (mut bytes, mut files, mut rows) = (0.0, 0, 0.0);
    for cluster in &deployment.clusters {
        bytes += cluster.usage(|usage| usage.resident_bytes)?;
        rows += deployment.database.rows(&cluster.database)?;
        for server in &cluster.processes {
            files += fs::read_dir(format!("/proc/{}/fd", server.process().id()))?.count();
        }
    }
    Ok([("megabytes", bytes / 1e6), ("open_files", files as f64), ("rows", rows)])
}

fn back_up(deployment: &Deployment) -> anyhow::Result<()> {
    let from = deployment.database.0.url(&deployment.clusters[0].database);
    let to = provision::scratch("soak-backup").join("a.db");
    let outcome = cli::meridian(&["store", "backup", "--from", &from, "--to", &to.to_string_lossy()]);
    ensure!(outcome.success, "the backup failed: {}", outcome.err);
    Ok(())
}
