//! The cost of schedule actions, and of a batch job over many workflows, compared with Temporal's dev server.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use tests::{
    raw::{Client as Raw, Refusal},
    request,
};
use tokio::task::{JoinSet, block_in_place};

use crate::{
    side::{Side, on_disk},
    usage::Usage,
};

/// Measures schedules and a batch job.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Number of schedules; one percent of them fire each second.
    #[arg(long, default_value_t = 10_000)]
    schedules: usize,
    /// The same on Temporal's dev server, which takes longer to create them.
    #[arg(long, default_value_t = 1_000)]
    theirs: usize,
    /// Seconds to observe the schedules.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Open workflows that a batch job terminates.
    #[arg(long, default_value_t = 100_000)]
    batch: usize,
    /// The same on Temporal's dev server.
    #[arg(long, default_value_t = 1_000)]
    their_batch: usize,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    meridian: Costs,
    temporal: Costs,
    /// CPU time of Temporal's dev server, as a multiple of Meridian's.
    action_ratio: f64,
    batch_ratio: f64,
}

/// The results for one server.
#[derive(Debug, Serialize)]
struct Costs {
    schedules: usize,
    /// Workflows started by schedules, per second.
    actions_per_second: f64,
    cpu_ms_per_action: f64,
    batch: usize,
    batch_seconds: f64,
    cpu_ms_per_workflow_of_batch: f64,
}

impl Figures {
    /// Check that schedules kept up, and that nothing costs more than on Temporal's dev server.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let expected = number(self.meridian.schedules) / 100.0;
        ensure!(self.meridian.actions_per_second > 0.95 * expected, "schedules do not keep up");
        ensure!(
            self.action_ratio > 1.0 && self.batch_ratio > 1.0,
            "Meridian uses more CPU time than Temporal's dev server"
        );
        Ok(())
    }
}

/// Measure both servers.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let temporal = measure_side(Side::Temporal, options.theirs, options.their_batch, options).await?;
    let meridian = measure_side(Side::Meridian, options.schedules, options.batch, options).await?;
    Ok(Figures {
        action_ratio: temporal.cpu_ms_per_action / meridian.cpu_ms_per_action,
        batch_ratio: temporal.cpu_ms_per_workflow_of_batch / meridian.cpu_ms_per_workflow_of_batch,
        meridian,
        temporal,
    })
}

async fn measure_side(side: Side, schedules: usize, batch: usize, options: &Options) -> anyhow::Result<Costs> {
    let server = block_in_place(|| on_disk(side));
    let client = Raw::connect(server.address(0)).await?;
    call_concurrently(schedules, &client, schedule).await?;
    let acted = json!({"namespace": "default", "query": "WorkflowType = 'scheduled'"});
    let (before, used, began) = (count(&client, &acted).await?, Usage::of(server.process().id())?, Instant::now());
    tokio::time::sleep(Duration::from_secs(options.seconds)).await;
    let actions = number(count(&client, &acted).await? - before);
    let used = Usage::of(server.process().id())?.since(used);
    let actions_per_second = actions / began.elapsed().as_secs_f64();
    let cpu_ms_per_action = 1e3 * used.cpu_seconds / actions;
    drop((client, server));

    // Use a new server, because the schedules would keep running.
    let server = block_in_place(|| on_disk(side));
    let client = Raw::connect(server.address(0)).await?;
    call_concurrently(batch, &client, idle).await?;
    let all = json!({"namespace": "default", "query": "TaskQueue = 'nobody'"});
    while count(&client, &all).await? < batch {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (used, began) = (Usage::of(server.process().id())?, Instant::now());
    let job = json!({
        "namespace": "default", "jobId": "all", "reason": "to measure it", "visibilityQuery": all["query"],
        "terminationOperation": {}, "maxOperationsPerSecond": 100_000.0,
    });
    client.call_with_retries("StartBatchOperation", job).await.map_err(to_error)?;
    let described = loop {
        let about = json!({"namespace": "default", "jobId": "all"});
        let described = client.call_with_retries("DescribeBatchOperation", about).await.map_err(to_error)?;
        if described["state"] != "BATCH_OPERATION_STATE_RUNNING" {
            break described;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    let batch_seconds = began.elapsed().as_secs_f64();
    let used = Usage::of(server.process().id())?.since(used);
    let done = described["completeOperationCount"].as_str().and_then(|count| count.parse().ok());
    ensure!(done == Some(batch), "the job is not complete: {described}");
    Ok(Costs {
        schedules,
        actions_per_second,
        cpu_ms_per_action,
        batch,
        batch_seconds,
        cpu_ms_per_workflow_of_batch: 1e3 * used.cpu_seconds / number(batch),
    })
}

/// A schedule that acts every hundred seconds, with its own phase.
fn schedule(number: usize) -> (&'static str, Value) {
    let action = json!({"startWorkflow": {
        "workflowId": format!("by-{number}"), "workflowType": {"name": "scheduled"}, "taskQueue": {"name": "nobody"},
    }});
    let phase = format!("{}s", number % 100);
    let request = json!({
        "namespace": "default", "scheduleId": format!("schedule-{number}"), "requestId": format!("create-{number}"),
        "schedule": {
            "spec": {"interval": [{"interval": "100s", "phase": phase}]}, "action": action,
            "policies": {"overlapPolicy": "SCHEDULE_OVERLAP_POLICY_ALLOW_ALL"},
        },
    });
    ("CreateSchedule", request)
}

fn idle(number: usize) -> (&'static str, Value) {
    ("StartWorkflowExecution", request::start(&format!("idle-{number}"), "nobody"))
}

/// Make `times` calls, several concurrently.
async fn call_concurrently(times: usize, client: &Raw, call: fn(usize) -> (&'static str, Value)) -> anyhow::Result<()> {
    let mut lanes = JoinSet::new();
    for lane in 0..LANES {
        let client = client.clone();
        lanes.spawn(async move {
            for number in (lane..times).step_by(LANES) {
                let (rpc, request) = call(number);
                let response = client.call_with_retries(rpc, request).await;
                response.map_err(|refusal| anyhow::anyhow!("{rpc} {number}: {refusal}"))?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = lanes.join_next().await {
        ended??;
    }
    Ok(())
}

fn to_error(refusal: Refusal) -> anyhow::Error {
    anyhow::anyhow!("{refusal}")
}

async fn count(client: &Raw, about: &Value) -> anyhow::Result<usize> {
    let counted = client.call_with_retries("CountWorkflowExecutions", about.clone()).await;
    let counted = counted.map_err(|refusal| anyhow::anyhow!("count: {refusal}"))?;
    // JSON omits a zero count.
    counted["count"].as_str().unwrap_or("0").parse().context("a count")
}

#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
fn number(count: usize) -> f64 {
    count as f64
}

/// Number of concurrent calls.
const LANES: usize = 50;
