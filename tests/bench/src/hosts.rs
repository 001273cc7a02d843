//! How long each shard stalls when a host of an eight-process cluster is killed or drained.
//!
//! Single-activity workflows run at a steady rate. In addition, each shard has a run that is signalled continuously,
//! with the retries that SDKs make. A shard's stall is the time between two acknowledged signals of its run. It is
//! therefore what clients observe, and never less than the signal interval.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use clap::Args;
use proto::temporal::{
    api::common::v1::WorkflowExecution,
    server::api::adminservice::v1::{DescribeMutableStateRequest, admin_service_client::AdminServiceClient},
};
use serde::Serialize;
use serde_json::json;
use tests::{apart::Apart, load::RetryingClient, proxy::Proxy, raw::Client as Raw, server::Server};
use tonic::transport::Channel;

use crate::{
    load::percentile,
    replication::NAMESPACE,
    side::milliseconds,
    steady::{Outcome, Rate, Steady, latencies, start_idle},
    worker::Target,
};

/// Measures what clients notice of hosts that come and go.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Seconds to observe after each action on a host; longer if a shard is still stalled then.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Single-activity workflows started per second.
    #[arg(long, default_value_t = 20.0)]
    rate: f64,
    /// Milliseconds between two signals of a shard's run.
    #[arg(long, default_value_t = 25)]
    pause: u64,
    /// Number of times each action is applied to each host.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Kill and drain only the hosts of this service. Default: all services.
    #[arg(long)]
    only: Option<String>,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    shards: usize,
    /// The baseline, without faults.
    undisturbed: ClientImpact,
    hosts: Vec<Host>,
    /// The maximum over all hosts.
    worst_killed_ms: f64,
    worst_drained_ms: f64,
    workflows_finished: usize,
    workflow_p99_ms: f64,
    signals_acknowledged: usize,
    signals_lost: usize,
    signals_doubled: usize,
    /// Histories that are incomplete or contain duplicates.
    histories_wrong: usize,
    calls_repeated: usize,
    /// Errors that reached a client or worker and that no SDK retries or treats as a lost task.
    errors_after_retry: Vec<String>,
}

/// The impact on clients of each action on one host.
#[derive(Debug, Serialize)]
struct Host<N = ClientImpact> {
    service: &'static str,
    killed: N,
    started_after_kill: N,
    drained: N,
    started_after_drain: N,
}

/// The impact on clients during one action.
#[derive(Debug, Serialize)]
struct ClientImpact {
    /// Median and maximum, over all shards, of each shard's longest stall.
    median_ms: f64,
    max_ms: f64,
    /// Latency of the workflows that started during the action.
    workflow_median_ms: f64,
    workflow_max_ms: f64,
}

/// The time window of one action, and the signal stalls within it.
struct Window {
    from: Instant,
    to: Instant,
    /// The longest stall of each shard, sorted.
    shards: Vec<Duration>,
}

impl Window {
    /// The impact on clients, given the start time and latency of each workflow.
    fn impact(&self, workflows: &[(Instant, Duration)]) -> ClientImpact {
        let began = workflows.iter().filter(|(began, _)| (self.from..self.to).contains(began));
        let took = latencies(began);
        ClientImpact {
            median_ms: milliseconds(percentile(&self.shards, 50)),
            max_ms: milliseconds(percentile(&self.shards, 100)),
            workflow_median_ms: milliseconds(percentile(&took, 50)),
            workflow_max_ms: milliseconds(percentile(&took, 100)),
        }
    }
}

impl Figures {
    /// Check that nothing was lost and that no error reached a client.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.signals_lost == 0 && self.signals_doubled == 0, "signals were lost or duplicated");
        ensure!(self.histories_wrong == 0, "histories are wrong");
        ensure!(self.errors_after_retry.is_empty(), "errors reached clients");
        Ok(())
    }
}

/// Kill and drain every host in turn.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let services = ["frontend", "frontend", "history", "history", "history", "matching", "matching", "worker"];
    let database = scratch_postgres::Server::start(&[]);
    let mut cluster = Apart::start("bench-hosts", &database, &services);
    let link = Proxy::to_any(&cluster.addresses());
    let request = json!({"namespace": NAMESPACE, "workflowExecutionRetentionPeriod": "86400s"});
    let registered = RetryingClient::new(cluster.addresses()).call("RegisterNamespace", request).await;
    registered.map_err(|refusal| anyhow::anyhow!("register: {refusal}"))?;
    let runs = a_run_in_each_shard(link.address()).await?;
    let place = Target { namespace: NAMESPACE.to_owned(), queue: "steady".to_owned() };
    let rate = Rate { per_second: options.rate, workers: 4, pause: Duration::from_millis(options.pause) };
    let addresses = [link.address().to_owned(), link.address().to_owned()];
    let load = Steady::start(addresses, place, &runs, rate).await?;
    tokio::time::sleep(Duration::from_secs(options.seconds)).await;

    let undisturbed = during(|| {}, &load, options).await;
    let mut hosts = Vec::<Host<Window>>::new();
    for _ in 0..options.rounds {
        let chosen = |service: &str| options.only.as_deref().is_none_or(|only| only == service);
        for (service, server) in cluster.hosts.iter_mut().filter(|(service, _)| chosen(service)) {
            let mut act = async |act: fn(&mut Server)| during(|| act(server), &load, options).await;
            hosts.push(Host {
                service,
                killed: act(Server::kill).await,
                started_after_kill: act(Server::restart).await,
                drained: act(|server| _ = server.stop()).await,
                started_after_drain: act(Server::restart).await,
            });
        }
    }
    let Outcome { workflows, acknowledged, lost, doubled, differing, repeated, fatal, .. } = load.end().await?;
    let undisturbed = undisturbed.impact(&workflows);
    let impact = |host: &Host<Window>| Host {
        service: host.service,
        killed: host.killed.impact(&workflows),
        started_after_kill: host.started_after_kill.impact(&workflows),
        drained: host.drained.impact(&workflows),
        started_after_drain: host.started_after_drain.impact(&workflows),
    };
    let hosts: Vec<_> = hosts.iter().map(impact).collect();
    let worst = |of: fn(&Host) -> &ClientImpact| hosts.iter().map(|host| of(host).max_ms).fold(0.0, f64::max);
    Ok(Figures {
        shards: runs.len(),
        undisturbed,
        worst_killed_ms: worst(|host| &host.killed),
        worst_drained_ms: worst(|host| &host.drained),
        hosts,
        workflows_finished: workflows.len(),
        workflow_p99_ms: milliseconds(percentile(&latencies(&workflows), 99)),
        signals_acknowledged: acknowledged,
        signals_lost: lost,
        signals_doubled: doubled,
        histories_wrong: differing,
        calls_repeated: repeated,
        errors_after_retry: fatal,
    })
}

/// Perform an action that may block, and observe until all shards make progress again.
async fn during(act: impl FnOnce(), load: &Steady, options: &Options) -> Window {
    load.reset_stalls();
    let began = Instant::now();
    tokio::task::block_in_place(act);
    let seconds = Duration::from_secs(options.seconds);
    tokio::time::sleep((began + seconds).saturating_duration_since(Instant::now())).await;
    while load.is_stalled() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let mut shards: Vec<_> = load.longest_stalls().into_values().collect();
    shards.sort_unstable();
    Window { from: began, to: Instant::now(), shards }
}

/// Start runs until every shard has one. Returns one workflow ID per shard.
async fn a_run_in_each_shard(address: &str) -> anyhow::Result<Vec<String>> {
    let client = Raw::connect(address).await?;
    let mut admin = AdminServiceClient::new(Channel::from_shared(format!("http://{address}"))?.connect().await?);
    let mut runs = BTreeMap::new();
    for number in 0.. {
        let id = format!("signalled-{number}");
        start_idle(&client, NAMESPACE, &id).await?;
        let request = DescribeMutableStateRequest {
            namespace: NAMESPACE.to_owned(),
            execution: Some(WorkflowExecution { workflow_id: id.clone(), run_id: String::new() }),
            ..Default::default()
        };
        let shard = admin.describe_mutable_state(request).await?.into_inner().shard_id;
        runs.entry(shard.parse::<u32>().context("a shard has a number")?).or_insert(id);
        let shards = runs.keys().last().copied().unwrap_or_default();
        // Shards are numbered from 1, and this many runs are enough to hit each of a few shards.
        if MIN_RUNS <= number && runs.len() == shards as usize {
            break;
        }
    }
    Ok(runs.into_values().collect())
}

/// Minimum number of runs to start.
const MIN_RUNS: usize = 100;
