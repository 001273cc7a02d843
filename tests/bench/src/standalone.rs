//! The cost of standalone activities and Nexus operations (without a workflow), compared with Temporal's dev server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use clap::Args;
use proto::temporal::api::{
    activity::v1::activity_execution_outcome::Value,
    common::v1::ActivityType,
    workflowservice::v1::{PollActivityExecutionRequest, StartActivityExecutionRequest},
};
use serde::Serialize;
use tokio::task::{JoinSet, block_in_place};

use crate::{
    load::{connect, input_of, percentile},
    operations,
    side::{Side, milliseconds, on_disk},
    usage::Usage,
    worker::{self, Client, Target, queue_named, result_for, with_deadline},
};

/// Measures activities or Nexus operations without a workflow.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Number of activities.
    #[arg(long, default_value_t = 20_000)]
    activities: usize,
    /// The same on Temporal's dev server.
    #[arg(long, default_value_t = 4_000)]
    theirs: usize,
    /// Number of concurrent activities.
    #[arg(long, default_value_t = 50)]
    concurrency: usize,
    /// Measure Nexus operations instead of activities.
    #[arg(long)]
    nexus: bool,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    meridian: Costs,
    temporal: Costs,
    /// CPU time of Temporal's dev server, as a multiple of Meridian's.
    ratio: f64,
}

/// The results for one server.
#[derive(Debug, Serialize)]
struct Costs {
    activities: usize,
    activities_per_second: f64,
    cpu_seconds_per_1000: f64,
    kilobytes_written_per_activity: f64,
    p50_ms: f64,
    p99_ms: f64,
}

impl Figures {
    /// Check that Meridian uses at most a tenth of the CPU time of Temporal's dev server.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.ratio >= 10.0, "Meridian uses more than a tenth of the CPU time of Temporal's dev server");
        Ok(())
    }
}

/// Measure both servers.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let temporal = measure_side(Side::Temporal, options.theirs, options).await?;
    let meridian = measure_side(Side::Meridian, options.activities, options).await?;
    Ok(Figures { ratio: temporal.cpu_seconds_per_1000 / meridian.cpu_seconds_per_1000, meridian, temporal })
}

async fn measure_side(side: Side, activities: usize, options: &Options) -> anyhow::Result<Costs> {
    let server = block_in_place(|| on_disk(side));
    run(server.address(0), "warm-up", activities / 20, options).await?;
    let (used, began) = (Usage::of(server.process().id())?, Instant::now());
    let latencies = run(server.address(0), "alone", activities, options).await?;
    let (elapsed, used) = (began.elapsed(), Usage::of(server.process().id())?.since(used));
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    let count = activities as f64;
    Ok(Costs {
        activities,
        activities_per_second: count / elapsed.as_secs_f64(),
        cpu_seconds_per_1000: 1e3 * used.cpu_seconds / count,
        kilobytes_written_per_activity: used.bytes_written / count / 1e3,
        p50_ms: milliseconds(percentile(&latencies, 50)),
        p99_ms: milliseconds(percentile(&latencies, 99)),
    })
}

/// Run `activities` executions. Returns their latencies, sorted.
async fn run(address: &str, queue: &str, activities: usize, options: &Options) -> anyhow::Result<Vec<Duration>> {
    let place = Target { namespace: "default".to_owned(), queue: queue.to_owned() };
    let [client, workflow, activity] = [connect(address).await?, connect(address).await?, connect(address).await?];
    let Options { concurrency, nexus, .. } = *options;
    let mut workers = match nexus {
        true => operations::start_handlers(address, &activity, &place, concurrency).await?,
        false => worker::start(&workflow, &activity, &place, concurrency),
    };
    let next = Arc::new(AtomicUsize::new(0));
    let mut drivers = JoinSet::new();
    for _ in 0..concurrency {
        drivers.spawn(drive(client.clone(), place.clone(), activities, next.clone(), nexus));
    }
    let mut latencies = Vec::with_capacity(activities);
    loop {
        tokio::select! {
            Some(ended) = workers.join_next() => bail!("a worker failed: {}", ended?),
            driven = drivers.join_next() => match driven {
                Some(driven) => latencies.extend(driven??),
                None => break,
            },
        }
    }
    latencies.sort_unstable();
    Ok(latencies)
}

/// Run executions sequentially until none are left.
async fn drive(
    mut client: Client,
    place: Target,
    activities: usize,
    next: Arc<AtomicUsize>,
    nexus: bool,
) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if activities <= number {
            return Ok(latencies);
        }
        let began = Instant::now();
        let activity_id = format!("{}-{number}", place.queue);
        match nexus {
            true => operations::execute(&mut client, &place, activity_id).await?,
            false => execute(&mut client, &place, activity_id).await?,
        }
        latencies.push(began.elapsed());
    }
}

/// Run one activity, and check its result.
async fn execute(client: &mut Client, place: &Target, activity_id: String) -> anyhow::Result<()> {
    let input = input_of(&activity_id);
    let start = StartActivityExecutionRequest {
        namespace: place.namespace.clone(),
        request_id: activity_id.clone(),
        activity_id: activity_id.clone(),
        activity_type: Some(ActivityType { name: "work".to_owned() }),
        task_queue: Some(queue_named(&place.queue)),
        start_to_close_timeout: Some(prost_types::Duration { seconds: 60, nanos: 0 }),
        input: Some(input.clone()),
        ..Default::default()
    };
    let run_id = client.start_activity_execution(with_deadline(start)).await.context("start")?.into_inner().run_id;
    let value = loop {
        let (namespace, activity_id, run_id) = (place.namespace.clone(), activity_id.clone(), run_id.clone());
        let poll = PollActivityExecutionRequest { namespace, activity_id, run_id };
        let polled = client.poll_activity_execution(with_deadline(poll)).await.context("wait")?.into_inner();
        if let Some(outcome) = polled.outcome {
            break outcome.value;
        }
    };
    ensure!(value == Some(Value::Result(result_for(input))), "wrong result of {activity_id}: {value:?}");
    Ok(())
}
