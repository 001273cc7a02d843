//! A steady load that continues through host failures and failovers, and its outcome.
//!
//! Single-activity workflows start at a steady rate, alternating between two addresses, with workers at both. In
//! addition, some runs are signalled continuously, so that a stall shows immediately. Every result is verified, every
//! history is compared between the two addresses, and every acknowledged signal must appear in a history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tests::{
    raw::{Client as Raw, Refusal},
    request::{self, merged},
};
use tokio::task::{JoinHandle, JoinSet};
use tonic::{Code, Status};

use crate::{
    load::{connect, input_of, result, start},
    replication::RETRIED,
    worker::{self, Client, Target, result_for},
};

/// A running load.
pub(crate) struct Steady {
    addresses: [String; 2],
    place: Target,
    shared: Arc<Shared>,
    workers: JoinSet<()>,
    signalling: JoinSet<()>,
    starting: JoinHandle<anyhow::Result<Vec<(Instant, Duration)>>>,
}

/// The outcome of the load.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The start time and latency of each workflow.
    pub(crate) workflows: Vec<(Instant, Duration)>,
    /// Acknowledged signals, and how many of them are missing from the histories or duplicated.
    pub(crate) acknowledged: usize,
    pub(crate) lost: usize,
    pub(crate) doubled: usize,
    /// Histories that differ between the two addresses, or that contain duplicates.
    pub(crate) differing: usize,
    /// Client and worker calls that were retried, as SDKs do automatically.
    pub(crate) repeated: usize,
    /// Workflows that were not found for a while after their start ([`Steady::wait_for_stranded`]).
    pub(crate) stranded: usize,
    /// Errors that reached a client or worker and that no SDK retries or treats as a lost task.
    pub(crate) fatal: Vec<String>,
}

/// State shared by the running clients and workers.
struct Shared {
    over: AtomicBool,
    repeated: AtomicUsize,
    /// `None` if a workflow that is not found is an error.
    stranded: Mutex<Option<BTreeSet<usize>>>,
    fatal: Mutex<Vec<String>>,
    /// When the first workflow task was received under each failover version.
    first_tasks: Mutex<BTreeMap<i64, SystemTime>>,
    /// The signalled runs, by workflow ID.
    runs: Mutex<BTreeMap<String, Run>>,
    /// Delay between two signals of a run.
    pause: Duration,
}

/// A run that is signalled.
struct Run {
    /// Names of the signals that were acknowledged.
    signals: Vec<String>,
    /// When the last signal was acknowledged.
    last: Instant,
    /// The longest time between two acknowledgements since the last reset.
    longest: Duration,
}

/// The intensity of the load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    /// Workflows started per second.
    pub(crate) per_second: f64,
    /// Workers of each kind at each address.
    pub(crate) workers: usize,
    /// Delay between two signals of a run.
    pub(crate) pause: Duration,
}

impl Shared {
    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    fn acknowledged(&self, id: &str, name: String) {
        if let Some(run) = lock(&self.runs).get_mut(id) {
            run.signals.push(name);
            run.longest = run.longest.max(run.last.elapsed());
            run.last = Instant::now();
        }
    }

    fn fatal(&self, error: impl std::fmt::Display) {
        lock(&self.fatal).push(error.to_string());
    }

    fn repeated(&self) {
        self.repeated.fetch_add(1, Ordering::Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Steady {
    /// Start the load. `runs` must already exist; they receive the signals.
    pub(crate) async fn start(
        addresses: [String; 2],
        place: Target,
        runs: &[String],
        rate: Rate,
    ) -> anyhow::Result<Self> {
        let run =
            |id: &String| (id.clone(), Run { signals: Vec::new(), last: Instant::now(), longest: Duration::ZERO });
        let shared = Arc::new(Shared {
            over: AtomicBool::default(),
            repeated: AtomicUsize::default(),
            stranded: Mutex::default(),
            fatal: Mutex::default(),
            first_tasks: Mutex::default(),
            runs: Mutex::new(runs.iter().map(run).collect()),
            pause: rate.pause,
        });
        let mut workers = JoinSet::new();
        for address in &addresses {
            let client = connect(address).await?;
            for _ in 0..rate.workers {
                workers.spawn(workflow_worker(client.clone(), place.clone(), shared.clone()));
                workers.spawn(activity_worker(client.clone(), place.clone(), shared.clone()));
            }
        }
        let clients = [Raw::connect(&addresses[0]).await?, Raw::connect(&addresses[1]).await?];
        let clients = clients.map(|client| client.with_deadline(CALL_TIMEOUT));
        let mut signalling = JoinSet::new();
        for id in runs {
            signalling.spawn(signal(clients.clone(), place.namespace.clone(), id.clone(), shared.clone()));
        }
        let starting = tokio::spawn(start_at(rate.per_second, addresses.clone(), place.clone(), shared.clone()));
        Ok(Self { addresses, place, shared, workers, signalling, starting })
    }

    /// Expect clusters to be lost with unreplicated workflows: count those workflows, and wait until they reappear.
    pub(crate) fn wait_for_stranded(&self) {
        lock(&self.shared.stranded).get_or_insert_default();
    }

    /// Reset the longest time between two signals of each run.
    pub(crate) fn reset_stalls(&self) {
        lock(&self.shared.runs).values_mut().for_each(|run| run.longest = Duration::ZERO);
    }

    /// For each signalled run, the longest time without a signal since the last reset.
    pub(crate) fn longest_stalls(&self) -> BTreeMap<String, Duration> {
        let runs = lock(&self.shared.runs);
        runs.iter().map(|(id, run)| (id.clone(), run.longest.max(run.last.elapsed()))).collect()
    }

    /// Whether any run has gone without a signal for longer than a busy machine would explain.
    pub(crate) fn is_stalled(&self) -> bool {
        lock(&self.shared.runs).values().any(|run| run.last.elapsed() > self.shared.pause + Duration::from_millis(500))
    }

    /// Wait for the first workflow task under a failover version. Returns when it was received.
    pub(crate) async fn first_task(&self, version: i64) -> SystemTime {
        loop {
            if let Some(first) = lock(&self.shared.first_tasks).get(&version).copied() {
                return first;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Stop the load, wait for all workflows to complete, and verify the histories.
    pub(crate) async fn end(self) -> anyhow::Result<Outcome> {
        self.end_comparing(Duration::MAX).await
    }

    /// Like [`Self::end`], but compares only the workflows of this last period, because retention removes older ones.
    pub(crate) async fn end_comparing(mut self, period: Duration) -> anyhow::Result<Outcome> {
        self.shared.over.store(true, Ordering::Relaxed);
        while self.signalling.join_next().await.is_some() {}
        let workflows = self.starting.await??;
        self.workers.shutdown().await;
        let clients = [Raw::connect(&self.addresses[0]).await?, Raw::connect(&self.addresses[1]).await?];
        let older = workflows.iter().filter(|(began, _)| period < began.elapsed()).count();
        let ids = (older..workflows.len()).map(|number| format!("{}-{number}", self.place.queue));
        let differing = differing(&clients, &self.place.namespace, ids).await?;
        let (acknowledged, lost, doubled) = check_signals(&clients, &self.place.namespace, &self.shared).await?;
        let fatal = lock(&self.shared.fatal).clone();
        let repeated = self.shared.repeated.load(Ordering::Relaxed);
        let stranded = lock(&self.shared.stranded).as_ref().map_or(0, BTreeSet::len);
        Ok(Outcome { workflows, acknowledged, lost, doubled, differing, repeated, stranded, fatal })
    }
}

/// The latencies of these workflows, sorted.
pub(crate) fn latencies<'a>(workflows: impl IntoIterator<Item = &'a (Instant, Duration)>) -> Vec<Duration> {
    let mut latencies: Vec<_> = workflows.into_iter().map(|(_, took)| *took).collect();
    latencies.sort_unstable();
    latencies
}

/// Start a run that has no worker, so that it only receives signals.
pub(crate) async fn start_idle(client: &Raw, namespace: &str, id: &str) -> anyhow::Result<()> {
    let start = merged(request::start(id, "nobody"), json!({"namespace": namespace}));
    let started = client.call_with_retries("StartWorkflowExecution", start).await;
    started.map(drop).map_err(|refusal| anyhow::anyhow!("start {id}: {refusal}"))
}

/// Start workflows at a steady rate, alternating between the clusters, until the load stops, and wait for all of them.
/// Returns the start time and latency of each.
async fn start_at(
    rate: f64,
    addresses: [String; 2],
    place: Target,
    shared: Arc<Shared>,
) -> anyhow::Result<Vec<(Instant, Duration)>> {
    let mut clients = Vec::new();
    for address in &addresses {
        clients.push(connect(address).await?);
    }
    let mut next = tokio::time::interval(Duration::from_secs_f64(1.0 / rate));
    let mut driven = JoinSet::new();
    for number in 0.. {
        next.tick().await;
        if shared.is_over() {
            break;
        }
        let (client, place, shared) = (clients[number % 2].clone(), place.clone(), shared.clone());
        driven.spawn(async move {
            let began = Instant::now();
            match drive(client, &place, number, &shared).await {
                Ok(()) => {}
                Err(error) => shared.fatal(format!("{error:#}")),
            }
            (began, began.elapsed())
        });
    }
    Ok(driven.join_all().await)
}

async fn drive(mut client: Client, place: &Target, number: usize, shared: &Shared) -> anyhow::Result<()> {
    let id = format!("{}-{number}", place.queue);
    let run = start(&mut client, place, &id, input_of(&id)).await.with_context(|| format!("start {id}"))?;
    let mut found = result(&mut client, place, &id, run.clone()).await;
    let is_missing = |error: &anyhow::Error| error.downcast_ref().map(Status::code) == Some(Code::NotFound);
    let until = Instant::now() + 6 * CALL_TIMEOUT;
    while found.as_ref().is_err_and(is_missing) && Instant::now() < until {
        let Some(_) = lock(&shared.stranded).as_mut().map(|stranded| stranded.insert(number)) else { break };
        tokio::time::sleep(Duration::from_millis(500)).await;
        found = result(&mut client, place, &id, run.clone()).await;
    }
    let found = found.with_context(|| format!("result of {id}"))?;
    ensure!(found == result_for(input_of(&id)), "wrong result of {id}");
    Ok(())
}

/// Process workflow tasks until aborted, because workflows in progress need a worker until the end.
async fn workflow_worker(mut client: Client, place: Target, shared: Arc<Shared>) {
    loop {
        let outcome =
            match client.poll_workflow_task_queue(worker::workflow_poll(&place)).await.map(tonic::Response::into_inner)
            {
                Ok(task) if task.task_token.is_empty() => continue,
                Ok(task) => {
                    // The `WorkflowTaskStarted` event carries the failover version under which the task started.
                    let started = task.history.as_ref().and_then(|history| history.events.last());
                    if let Some(version) = started.map(|event| event.version) {
                        lock(&shared.first_tasks).entry(version).or_insert_with(SystemTime::now);
                    }
                    let completion = worker::decide(task, &place);
                    respond_with_retries(&shared, || {
                        let (mut client, completion) = (client.clone(), completion.clone());
                        async move { client.respond_workflow_task_completed(completion).await.map(drop) }
                    })
                    .await
                }
                Err(status) => Err(status),
            };
        handle_error(outcome, &shared).await;
    }
}

async fn activity_worker(mut client: Client, place: Target, shared: Arc<Shared>) {
    loop {
        let outcome =
            match client.poll_activity_task_queue(worker::activity_poll(&place)).await.map(tonic::Response::into_inner)
            {
                Ok(task) if task.task_token.is_empty() => continue,
                Ok(task) => {
                    let completion = worker::work(task, &place);
                    respond_with_retries(&shared, || {
                        let (mut client, completion) = (client.clone(), completion.clone());
                        async move { client.respond_activity_task_completed(completion).await.map(drop) }
                    })
                    .await
                }
                Err(status) => Err(status),
            };
        handle_error(outcome, &shared).await;
    }
}

/// Report the result of a task, retrying as SDKs do.
async fn respond_with_retries<F>(shared: &Shared, respond: impl Fn() -> F) -> Result<(), Status>
where
    F: Future<Output = Result<(), Status>>,
{
    loop {
        match respond().await {
            Err(status) if RETRIED.contains(&status.code()) => {
                shared.repeated();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            otherwise => return otherwise,
        }
    }
}

/// Back off after an error. Errors that SDKs retry, and tasks lost while a worker had them, are tolerated; others are
/// recorded as fatal.
async fn handle_error(outcome: Result<(), Status>, shared: &Shared) {
    let Err(status) = outcome else { return };
    let is_lost_task = status.code() == Code::NotFound;
    let is_late = matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded);
    if !is_lost_task && !is_late && !RETRIED.contains(&status.code()) {
        shared.fatal(format!("worker: {status}"));
    }
    shared.repeated();
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Signal a run continuously, alternating between the two addresses.
async fn signal(clients: [Raw; 2], namespace: String, id: String, shared: Arc<Shared>) {
    for number in 0.. {
        if shared.is_over() {
            return;
        }
        let name = format!("{id}-{number}");
        let fields = json!({"namespace": namespace, "signalName": name, "requestId": name});
        let run = part(&id, number / SIGNALS_PER_RUN);
        if 0 < number
            && number % SIGNALS_PER_RUN == 0
            && let Err(error) = start_idle(&clients[1], &namespace, &run).await
        {
            return shared.fatal(error);
        }
        let request = merged(request::signal(&run), fields);
        let mut at = number;
        while let Err(refusal) = clients[at % 2].call("SignalWorkflowExecution", request.clone()).await {
            let is_late = matches!(refusal.code, Code::Cancelled | Code::DeadlineExceeded);
            if !is_late && !RETRIED.contains(&refusal.code) {
                shared.fatal(format!("signal: {refusal}"));
                if shared.is_over() {
                    return;
                }
            }
            shared.repeated();
            at += 1;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        shared.acknowledged(&id, name);
        tokio::time::sleep(shared.pause).await;
    }
}

/// The ID of the workflow that receives part `number` of the signals for `id`.
fn part(id: &str, number: usize) -> String {
    if number == 0 { id.to_owned() } else { format!("{id}, part {number}") }
}

/// A run's history at one address, as bytes and as events.
async fn stored(client: &Raw, namespace: &str, id: &str) -> anyhow::Result<(Vec<u8>, Vec<Value>)> {
    let client = client.without_redirection();
    let (mut bytes, mut events) = (Vec::new(), Vec::new());
    let mut token = Value::Null;
    loop {
        let mut request = json!({"namespace": namespace, "execution": {"workflowId": id}});
        if !token.is_null() {
            request["nextPageToken"] = token;
        }
        let refused = |refusal: Refusal| anyhow::anyhow!("{refusal}");
        let page = client.call("GetWorkflowExecutionHistory", request).await.map_err(refused)?;
        bytes.extend(page["history"].to_string().into_bytes());
        events.extend(page["history"]["events"].as_array().cloned().unwrap_or_default());
        token = page["nextPageToken"].clone();
        if token.as_str().is_none_or(str::is_empty) {
            return Ok((bytes, events));
        }
    }
}

/// The history of a run once it is identical at both addresses; `None` if it does not converge.
async fn converged_history(clients: &[Raw; 2], namespace: &str, id: &str) -> anyhow::Result<Option<Vec<Value>>> {
    for _ in 0..100 {
        if let (Ok(a), Ok(b)) = (stored(&clients[0], namespace, id).await, stored(&clients[1], namespace, id).await)
            && a.0 == b.0
        {
            return Ok(Some(a.1));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(None)
}

/// The number of these runs that differ between the addresses, or that did something twice.
async fn differing(clients: &[Raw; 2], namespace: &str, ids: impl Iterator<Item = String>) -> anyhow::Result<usize> {
    let mut differing = 0;
    for id in ids {
        let events = converged_history(clients, namespace, &id).await?.unwrap_or_default();
        let count =
            |kind: &str| events.iter().filter(|event| event["eventType"] == format!("EVENT_TYPE_{kind}")).count();
        let once = ["WORKFLOW_EXECUTION_STARTED", "ACTIVITY_TASK_COMPLETED", "WORKFLOW_EXECUTION_COMPLETED"];
        differing += usize::from(once.iter().any(|kind| count(kind) != 1));
    }
    Ok(differing)
}

/// Count the acknowledged signals, those missing from the histories, and the duplicates.
async fn check_signals(clients: &[Raw; 2], namespace: &str, shared: &Shared) -> anyhow::Result<(usize, usize, usize)> {
    let (mut acknowledged, mut lost, mut doubled) = (0, 0, 0);
    let runs = std::mem::take(&mut *lock(&shared.runs));
    for (id, run) in runs {
        let mut events = Vec::new();
        for number in 0..run.signals.len().div_ceil(SIGNALS_PER_RUN) {
            events.extend(converged_history(clients, namespace, &part(&id, number)).await?.unwrap_or_default());
        }
        let name =
            |event: &Value| event["workflowExecutionSignaledEventAttributes"]["signalName"].as_str().map(str::to_owned);
        let found: Vec<String> = events.iter().filter_map(name).collect();
        let distinct: BTreeSet<&String> = found.iter().collect();
        acknowledged += run.signals.len();
        lost += run.signals.iter().filter(|name| !distinct.contains(name)).count();
        doubled += found.len() - distinct.len();
    }
    Ok((acknowledged, lost, doubled))
}

/// A run rejects more than 10,000 signals, so another run takes over before that limit.
const SIGNALS_PER_RUN: usize = 9_000;

/// How long SDKs wait for a response before they retry.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
