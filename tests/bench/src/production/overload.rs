//! One namespace is offered several times what the cluster can do, next to a quiet one.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::{task::JoinSet, time::interval};
use tonic::{Code, Request, Response, Status};

use super::{
    cost::{self, Load},
    deployment::{Deployment, NAMESPACE, Replication, Shape},
    workload::{Workers, Workflow, connect_all},
};
use crate::{
    goals::Misses,
    load::{input_of, percentile, start_request},
    side::{Side, milliseconds},
    worker::{self, Client, Target},
};

/// Both namespaces have automatic failover and a synchronous replica.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    shape: Shape,
    /// The offered starts, as a multiple of the peak rate.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    factor: u16,
    /// The length of the overload.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
}

/// The latencies of calls, by their status code.
#[derive(Default)]
struct Calls(BTreeMap<String, Vec<Duration>>);

impl Calls {
    fn add(&mut self, code: Code, took: Duration) {
        self.0.entry(format!("{code:?}")).or_default().push(took);
    }

    async fn record<T>(&mut self, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
        let (began, result) = (Instant::now(), call.await);
        self.add(result.as_ref().err().map_or(Code::Ok, Status::code), began.elapsed());
        result.map(Response::into_inner)
    }

    fn other_than(&self, codes: &[&str]) -> f64 {
        self.0.iter().filter(|(code, _)| !codes.contains(&code.as_str())).map(|(_, calls)| calls.len()).sum::<usize>()
            as f64
    }

    fn figures(self) -> Value {
        Value::from_iter(self.0.into_iter().map(|(code, mut took)| {
            took.sort_unstable();
            let [p50, p99] = [50, 99].map(|percent| milliseconds(percentile(&took, percent)));
            (code, json!({"calls": took.len(), "p50_ms": p50, "p99_ms": p99}))
        }))
    }
}

pub(crate) async fn measure(options: &Options, misses: &mut Misses) -> anyhow::Result<Value> {
    let deployment = Deployment::start(Side::Meridian, options.shape, Replication::Synchronous).await?;
    deployment.register(QUIET).await?;
    deployment.protect(QUIET).await?;
    cost::warm_up(&deployment).await?;
    let load = Load { workflow: Workflow::OneActivity, workflows: 3_000, concurrency: POLLERS };
    let peak = load.median(&deployment, 1).await?.workflows_per_second;

    let (addresses, place) = (deployment.addresses(), Target { namespace: NAMESPACE.into(), queue: "flood".into() });
    let (workers, before) = (Workers::start(addresses, &place, load.workflow, POLLERS).await?, deployment.journal()?);
    let (rate, end) = (peak * f64::from(options.factor), Instant::now() + Duration::from_secs(options.seconds));
    let flood = tokio::spawn(flood(connect_all(addresses).await?, place, rate, end));
    let quiet = tokio::spawn(run_quietly(connect_all(addresses).await?, end));
    tokio::time::sleep_until(end.into()).await;
    let completed = workers.completed() as f64 / options.seconds as f64;
    let (flood, quiet) = (flood.await?, quiet.await?);
    let decisions = Vec::from_iter(deployment.journal()?.into_iter().filter(|entry| !before.contains(entry)));

    misses.at_most("the number of the quorum's decisions", decisions.len() as f64, 0.0);
    misses.at_most("the number of failed calls of the quiet namespace", quiet.other_than(&["Ok"]), 0.0);
    misses.at_most("the number of starts with another error", flood.other_than(&["Ok", "ResourceExhausted"]), 0.0);
    misses.at_most("the lost share of the peak rate", 1.0 - completed / peak, 0.2);
    Ok(json!({
        "peak_per_second": peak,
        "offered_per_second": flood.other_than(&[]) / options.seconds as f64,
        "completed_per_second": completed,
        "share_of_peak": completed / peak,
        "flood": flood.figures(),
        "quiet": quiet.figures(),
        "quorum_decisions": decisions,
    }))
}

/// Starts workflows at a fixed rate, whatever the responses are.
async fn flood(clients: Vec<Client>, place: Target, rate: f64, end: Instant) -> Calls {
    let (mut ticks, mut starts) = (interval(Duration::from_secs_f64(1.0 / rate)), JoinSet::new());
    for (number, mut client) in clients.into_iter().cycle().enumerate().take_while(|_| Instant::now() < end) {
        ticks.tick().await;
        let id = format!("flood-{number}");
        let request = with_timeout(start_request(&place, &id, input_of(&id)));
        starts.spawn(async move {
            let (began, result) = (Instant::now(), client.start_workflow_execution(request).await);
            (result.err().map_or(Code::Ok, |status| status.code()), began.elapsed())
        });
    }
    let mut calls = Calls::default();
    starts.join_all().await.into_iter().for_each(|(code, took)| calls.add(code, took));
    calls
}

/// Runs one workflow after the other, as their client and their worker, and retries no call.
async fn run_quietly(clients: Vec<Client>, end: Instant) -> Calls {
    let mut calls = Calls::default();
    for (number, mut client) in clients.into_iter().cycle().enumerate().take_while(|_| Instant::now() < end) {
        let place = Target { namespace: QUIET.into(), queue: format!("quiet-{number}") };
        // The failure is recorded.
        let _ = run_one(&mut client, &place, &mut calls).await;
    }
    calls
}

async fn run_one(client: &mut Client, place: &Target, calls: &mut Calls) -> Result<(), Status> {
    calls
        .record(client.start_workflow_execution(with_timeout(start_request(place, &place.queue, input_of(QUIET)))))
        .await?;
    for is_last in [false, true] {
        let task = calls.record(client.poll_workflow_task_queue(worker::workflow_poll(place))).await?;
        calls.record(client.respond_workflow_task_completed(with_timeout(worker::decide(task, place)))).await?;
        if !is_last {
            let task = calls.record(client.poll_activity_task_queue(worker::activity_poll(place))).await?;
            calls.record(client.respond_activity_task_completed(with_timeout(worker::work(task, place)))).await?;
        }
    }
    Ok(())
}

/// With the default timeout of SDKs.
fn with_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_secs(10));
    request
}

const QUIET: &str = "quiet";
/// Pollers of each kind, and the workflows at a time with which the peak rate is measured.
const POLLERS: usize = 200;
