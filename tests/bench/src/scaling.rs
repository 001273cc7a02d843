//! How the server's CPU time per workflow or state transition scales with shards, open workflows, history length and
//! pending activities. CPU time must stay flat; throughput is only reported.

use std::time::Instant;

use anyhow::Context;
use clap::{Args, ValueEnum};
use proto::temporal::api::{
    command::v1::{Command, RecordMarkerCommandAttributes, ScheduleActivityTaskCommandAttributes, command::Attributes},
    common::v1::{ActivityType, WorkflowExecution},
    enums::v1::CommandType,
    workflowservice::v1::{
        RecordActivityTaskHeartbeatRequest, RespondWorkflowTaskCompletedRequest, SignalWorkflowExecutionRequest,
    },
};
use serde::Serialize;
use serde_json::json;
use tests::{
    pair::{self, Keep},
    raw::Client as Raw,
    server::Server,
};
use tokio::task::JoinSet;

use crate::{
    load::{Load, connect, input_of, start},
    open_workflows::OpenWorkflows,
    replication::{NAMESPACE, register},
    usage::Usage,
    worker::{Client, Target, activity_poll, back_off_if_retryable, queue_named, work, workflow_poll},
};

/// Measures cost as things grow.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The dimensions to scale. Default: all.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Axis::Shards, Axis::Open, Axis::Events, Axis::Activities, Axis::Standby])]
    axes: Vec<Axis>,
    /// Numbers of shards.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 4, 64, 1_024])]
    shards: Vec<usize>,
    /// Numbers of open workflows.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 50_000, 200_000])]
    open: Vec<usize>,
    /// Numbers of events of one run.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 25_000, 50_000])]
    events: Vec<usize>,
    /// Numbers of pending activities of one run.
    #[arg(long, value_delimiter = ',', default_values_t = [20, 200, 2_000])]
    activities: Vec<usize>,
    /// Number of single-activity workflows used to measure the cost of one: enough for the database to checkpoint its
    /// log meanwhile.
    #[arg(long, default_value_t = 10_000)]
    workflows: usize,
    /// Number of calls of each kind used to measure the cost of one. A run accepts at most ten thousand signals.
    #[arg(long, default_value_t = 2_000)]
    calls: usize,
}

/// What grows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, ValueEnum)]
pub(crate) enum Axis {
    /// Shards of the cluster.
    Shards,
    /// Open, idle workflows.
    Open,
    /// Events of a run that is signalled.
    Events,
    /// Pending activities of a run that is signalled, one of which heartbeats.
    Activities,
    /// The same, on a standby that the run is replicated to.
    Standby,
}

/// Benchmark results.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Figures {
    /// One row per size.
    rows: Vec<Row>,
    /// For each operation measured along an axis, the highest cost divided by the lowest.
    spreads: Vec<(Axis, &'static str, f64)>,
}

/// The cost of one operation at one size.
#[derive(Debug, Serialize)]
struct Row {
    axis: Axis,
    size: usize,
    what: &'static str,
    #[serde(flatten)]
    cost: Cost,
}

/// The average cost of an operation.
#[derive(Clone, Copy, Debug, Serialize)]
struct Cost {
    cpu_ms: f64,
    per_second: f64,
}

/// Measures a server's CPU time and throughput over successive intervals.
struct Meter<'a> {
    server: &'a Server,
    began: Instant,
    used: f64,
}

impl<'a> Meter<'a> {
    fn start(server: &'a Server) -> anyhow::Result<Self> {
        Ok(Self { server, began: Instant::now(), used: used(server)? })
    }

    /// End the current interval, in which `done` operations ran, and start the next.
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    fn lap(&mut self, done: usize) -> anyhow::Result<Cost> {
        let (before, done) = (std::mem::replace(self, Self::start(self.server)?), done as f64);
        let seconds = (self.began - before.began).as_secs_f64();
        Ok(Cost { cpu_ms: (self.used - before.used) / done, per_second: done / seconds })
    }
}

impl Figures {
    fn add(&mut self, axis: Axis, size: usize, what: &'static str, cost: Cost) {
        self.rows.push(Row { axis, size, what, cost });
    }

    fn spread(&mut self) {
        for row in &self.rows {
            if self.spreads.iter().any(|(axis, what, _)| (*axis, *what) == (row.axis, row.what)) {
                continue;
            }
            let alike = self.rows.iter().filter(|other| (other.axis, other.what) == (row.axis, row.what));
            let (lowest, highest) = alike.fold((f64::MAX, 0.0), |(lowest, highest), row| {
                (row.cost.cpu_ms.min(lowest), row.cost.cpu_ms.max(highest))
            });
            self.spreads.push((row.axis, row.what, highest / lowest));
        }
    }

    /// Check that the cost is flat along every axis.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let steep: Vec<_> = self.spreads.iter().filter(|(_, _, spread)| *spread > MAX_COST_RATIO).collect();
        anyhow::ensure!(
            steep.is_empty(),
            "cost varies by more than a factor of {MAX_COST_RATIO} between sizes: {steep:?}"
        );
        Ok(())
    }
}

/// Measure along each axis.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    for axis in &options.axes {
        match axis {
            Axis::Shards => shards(options, &mut figures).await,
            Axis::Open => open(options, &mut figures).await,
            Axis::Events => events(options, &mut figures).await,
            Axis::Activities => activities(options, &mut figures).await,
            Axis::Standby => standby(options, &mut figures).await,
        }
        .with_context(|| format!("{axis:?}"))?;
    }
    figures.spread();
    Ok(figures)
}

async fn shards(options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
    for count in &options.shards {
        let server = single_cluster(*count).await?;
        let cost = workflow_cost(&server, options).await?;
        figures.add(Axis::Shards, *count, "workflow", cost);
    }
    Ok(())
}

async fn open(options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
    let server = single_cluster(SHARDS).await?;
    let mut opened = 0;
    for count in &options.open {
        {
            let mut open_workflows = OpenWorkflows::at(server.address(0), &place("crowd")).await?;
            open_workflows.open(opened, *count).await?;
        }
        opened = *count;
        let cost = workflow_cost(&server, options).await?;
        figures.add(Axis::Open, *count, "workflow", cost);
    }
    Ok(())
}

async fn events(options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
    let server = single_cluster(SHARDS).await?;
    let mut client = connect(server.address(0)).await?;
    let place = place("long");
    start(&mut client, &place, "long", input_of("long")).await?;
    // The number of signals is limited, so the history is grown with markers.
    for (round, size) in options.events.iter().enumerate() {
        while last_event(&server, "long").await? < size.saturating_sub(options.calls) {
            record_markers(&mut client, &place).await?;
        }
        let (first, mut meter) = (round * options.calls, Meter::start(&server)?);
        signal_all(&client, "long", first..first + options.calls).await?;
        figures.add(Axis::Events, *size, "signal", meter.lap(options.calls)?);
    }
    Ok(())
}

/// Complete a workflow task with many markers, and force a new workflow task.
async fn record_markers(client: &mut Client, place: &Target) -> anyhow::Result<()> {
    let task = client.poll_workflow_task_queue(workflow_poll(place)).await?.into_inner();
    let marker = || Command {
        command_type: CommandType::RecordMarker.into(),
        attributes: Some(Attributes::RecordMarkerCommandAttributes(RecordMarkerCommandAttributes {
            marker_name: "mark".to_owned(),
            ..Default::default()
        })),
        ..Default::default()
    };
    let completion = RespondWorkflowTaskCompletedRequest {
        task_token: task.task_token,
        commands: (0..MARKERS).map(|_| marker()).collect(),
        force_create_new_workflow_task: true,
        identity: "bench".to_owned(),
        namespace: place.namespace.clone(),
        ..Default::default()
    };
    client.respond_workflow_task_completed(completion).await?;
    Ok(())
}

async fn activities(options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
    let server = single_cluster(SHARDS).await?;
    let mut client = connect(server.address(0)).await?;
    workflow_cost(&server, options).await?;
    for size in &options.activities {
        let (id, place) = (format!("wide-{size}"), place(&format!("wide-{size}")));
        schedule(&mut client, &place, &id, *size).await?;
        let task = client.poll_activity_task_queue(activity_poll(&place)).await?.into_inner();
        let heartbeat = RecordActivityTaskHeartbeatRequest {
            task_token: task.task_token.clone(),
            namespace: NAMESPACE.to_owned(),
            ..Default::default()
        };
        let mut meter = Meter::start(&server)?;
        for _ in 0..options.calls {
            client.record_activity_task_heartbeat(heartbeat.clone()).await?;
        }
        figures.add(Axis::Activities, *size, "heartbeat", meter.lap(options.calls)?);
        signal_all(&client, &id, 0..options.calls).await?;
        figures.add(Axis::Activities, *size, "signal", meter.lap(options.calls)?);
        client.respond_activity_task_completed(work(task, &place)).await?;
        // Fewer than are pending, and the same number for every size.
        let ended = options.activities.iter().min().map_or(0, |lowest| lowest - 1);
        for _ in 0..ended {
            let task = client.poll_activity_task_queue(activity_poll(&place)).await?.into_inner();
            client.respond_activity_task_completed(work(task, &place)).await?;
        }
    }
    Ok(())
}

async fn standby(options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
    let [a, b] = pair::start("bench-scaling", Keep::OnDisk);
    pair::join(&a, &b);
    register(&a, &b).await?;
    let mut client = connect(a.address(0)).await?;
    for size in &options.activities {
        let (id, place) = (format!("wide-{size}"), place(&format!("wide-{size}")));
        schedule(&mut client, &place, &id, *size).await?;
        signal_all(&client, &id, 0..1).await?;
        until_replicated(&a, &b, &id).await?;
        // Applying a replicated signal is so cheap that the kernel's CPU clock needs more calls to resolve it.
        let calls = 4 * options.calls;
        let mut meter = Meter::start(&b)?;
        signal_all(&client, &id, 1..calls + 1).await?;
        until_replicated(&a, &b, &id).await?;
        figures.add(Axis::Standby, *size, "signal", meter.lap(calls)?);
    }
    Ok(())
}

/// Wait until `to` has received all events that `from` has of a run.
async fn until_replicated(from: &Server, to: &Server, id: &str) -> anyhow::Result<()> {
    let expected = last_event(from, id).await?;
    tests::wait::until_async("the standby to catch up", async || {
        let last = last_event(to, id).await.map_err(|error| error.to_string())?;
        if last == expected { Ok(()) } else { Err(format!("{last} of {expected} events")) }
    })
    .await;
    Ok(())
}

/// The ID of a run's last event in a cluster.
async fn last_event(server: &Server, id: &str) -> anyhow::Result<usize> {
    let client = Raw::connect(server.address(0)).await?.without_redirection();
    let request = json!({"namespace": NAMESPACE, "execution": {"workflowId": id}, "maximumPageSize": 1});
    let response = client.call("GetWorkflowExecutionHistoryReverse", request).await;
    let response = response.map_err(|refusal| anyhow::anyhow!("history of {id}: {refusal}"))?;
    let last = response["history"]["events"][0]["eventId"].as_str().context("an event has an id")?;
    Ok(last.parse()?)
}

/// Start a run and make it schedule `count` activities.
async fn schedule(client: &mut Client, place: &Target, id: &str, count: usize) -> anyhow::Result<()> {
    start(client, place, id, input_of(id)).await?;
    let task = client.poll_workflow_task_queue(workflow_poll(place)).await?.into_inner();
    let command = |number: usize| Command {
        command_type: CommandType::ScheduleActivityTask.into(),
        attributes: Some(Attributes::ScheduleActivityTaskCommandAttributes(ScheduleActivityTaskCommandAttributes {
            activity_id: number.to_string(),
            activity_type: Some(ActivityType { name: "work".to_owned() }),
            task_queue: Some(queue_named(&place.queue)),
            input: Some(input_of(id)),
            start_to_close_timeout: Some(prost_types::Duration { seconds: 86_400, nanos: 0 }),
            ..Default::default()
        })),
        ..Default::default()
    };
    let completion = RespondWorkflowTaskCompletedRequest {
        task_token: task.task_token,
        commands: (0..count).map(command).collect(),
        identity: "bench".to_owned(),
        namespace: place.namespace.clone(),
        ..Default::default()
    };
    client.respond_workflow_task_completed(completion).await?;
    Ok(())
}

/// Send signals to a run, a few at a time.
async fn signal_all(client: &Client, id: &str, numbers: std::ops::Range<usize>) -> anyhow::Result<()> {
    let mut lanes = JoinSet::new();
    for lane in 0..LANES {
        let (mut client, id, numbers) = (client.clone(), id.to_owned(), numbers.clone());
        lanes.spawn(async move {
            for number in numbers.skip(lane).step_by(LANES) {
                let request = SignalWorkflowExecutionRequest {
                    namespace: NAMESPACE.to_owned(),
                    workflow_execution: Some(WorkflowExecution { workflow_id: id.clone(), run_id: String::new() }),
                    signal_name: "signal".to_owned(),
                    request_id: format!("{id} {number}"),
                    ..Default::default()
                };
                while let Err(status) = client.signal_workflow_execution(request.clone()).await {
                    back_off_if_retryable(Err(status)).await?;
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = lanes.join_next().await {
        ended??;
    }
    Ok(())
}

/// The server's cost for a single-activity workflow.
async fn workflow_cost(server: &Server, options: &Options) -> anyhow::Result<Cost> {
    let load = |queue: &str, workflows| Load { place: place(queue), workflows, concurrency: 10 };
    let number = used(server)?;
    load(&format!("warm-up-{number}"), 100).run(server.address(0)).await?;
    let mut meter = Meter::start(server)?;
    load(&format!("load-{}", meter.used), options.workflows).run(server.address(0)).await?;
    meter.lap(options.workflows)
}

/// Start a single-cluster server with `shards` shards.
async fn single_cluster(shards: usize) -> anyhow::Result<Server> {
    let server = pair::alone_with_shards("bench-scaling", Keep::OnDisk, shards);
    let request = json!({"namespace": NAMESPACE, "workflowExecutionRetentionPeriod": "86400s"});
    let registered = Raw::connect(server.address(0)).await?.call("RegisterNamespace", request).await;
    registered.map_err(|refusal| anyhow::anyhow!("register: {refusal}"))?;
    Ok(server)
}

fn place(queue: &str) -> Target {
    Target { namespace: NAMESPACE.to_owned(), queue: queue.to_owned() }
}

/// The server's CPU time so far, in milliseconds.
fn used(server: &Server) -> anyhow::Result<f64> {
    Ok(Usage::of(server.process().id())?.cpu_seconds * 1e3)
}

/// Markers per workflow task.
const MARKERS: usize = 500;
/// Number of concurrent signals.
const LANES: usize = 4;
/// The number of shards on all other axes.
const SHARDS: usize = 4;
/// Maximum ratio between the costs at any two sizes.
const MAX_COST_RATIO: f64 = 1.5;
