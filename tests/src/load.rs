//! A workflow load that survives server failures. Clients retry a request with the same request id until it is
//! acknowledged, as SDKs do, and afterwards the acknowledged requests are compared with the stored state.
//!
//! The load runs at full speed while a test waits for acknowledgements, and for a few more: that is when the test
//! injects its fault. Otherwise it is throttled, to leave the CPU to other tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::Code;

use crate::{
    raw::{Client, Refusal, payloads},
    request::{self, command, merged},
    wait,
};

/// The number of workflows driven concurrently, and of workers of each kind.
const CONCURRENCY: usize = 4;

/// How long a driver pauses between two workflows while the load is throttled.
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);

/// How many acknowledgements the load stays at full speed for, beyond those that a test has waited for.
const AFTERWARDS: usize = 8;

/// The number of signals that every workflow gets.
const SIGNALS: usize = 2;

/// What the server acknowledged.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Run ids by workflow id.
    started: BTreeMap<String, Value>,
    /// Signals as `workflow id/number`.
    signalled: BTreeSet<String>,
    /// Ids of workflows whose completion was acknowledged.
    completed: BTreeSet<String>,
}

/// A load that runs until it is stopped, and records what was acknowledged.
#[derive(Debug, Default)]
pub struct Load {
    ledger: Mutex<Ledger>,
    /// Acknowledgements so far; kills are spread over them.
    acknowledged: AtomicUsize,
    /// The load runs at full speed up to this number of acknowledgements.
    full_speed_until: AtomicUsize,
    /// Set to stop starting workflows.
    over: AtomicBool,
}

impl Load {
    /// Put servers at these addresses under load.
    #[must_use]
    pub fn on(addresses: &[String]) -> Running {
        let load = Arc::new(Self::default());
        let (mut drivers, mut workers) = (JoinSet::new(), JoinSet::new());
        let client = RetryingClient::new(addresses.to_vec());
        for number in 0..CONCURRENCY {
            drivers.spawn(drive(number, client.starting_at(number), Arc::clone(&load)));
            workers.spawn(work(client.starting_at(number + 1), Arc::clone(&load)));
        }
        Running { load, drivers, workers }
    }

    fn acknowledge<T>(&self, note: impl FnOnce(&mut Ledger) -> T) {
        note(&mut self.ledger.lock().expect("no panic here"));
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Pauses, unless a test is waiting for more acknowledgements or the load has been stopped.
    async fn throttle(&self) {
        let began = Instant::now();
        let has_enough = || self.full_speed_until.load(Ordering::Relaxed) <= self.acknowledged.load(Ordering::Relaxed);
        while has_enough() && !self.is_over() && began.elapsed() < THROTTLE_PAUSE {
            tokio::time::sleep(THROTTLE_PAUSE / 20).await;
        }
    }
}

/// A client that survives server failures by switching to another server when the current one is unavailable.
#[derive(Clone, Debug)]
pub struct RetryingClient {
    addresses: Vec<String>,
    /// The index of the current server.
    at: usize,
    client: Option<Client>,
}

impl RetryingClient {
    /// A client of servers at these addresses.
    #[must_use]
    pub fn new(addresses: Vec<String>) -> Self {
        Self { addresses, at: 0, client: None }
    }

    /// A copy of this client that starts at another server.
    fn starting_at(&self, at: usize) -> Self {
        Self { at: at % self.addresses.len(), ..self.clone() }
    }

    /// Retries a call until it succeeds or fails with a non-transient error.
    ///
    /// # Errors
    ///
    /// The non-transient error that the server returned.
    pub async fn call(&mut self, rpc: &str, request: Value) -> Result<Value, Refusal> {
        let began = Instant::now();
        loop {
            match self.attempt(rpc, request.clone()).await {
                Some(outcome) => return outcome,
                None => tokio::time::sleep(wait::pause(began)).await,
            }
        }
    }

    /// Makes one attempt. Returns `None` on a transient error.
    async fn attempt(&mut self, rpc: &str, request: Value) -> Option<Result<Value, Refusal>> {
        if self.client.is_none() {
            self.at = (self.at + 1) % self.addresses.len();
            let client = Client::connect(&self.addresses[self.at]).await.ok()?;
            self.client = Some(client.with_deadline(Duration::from_secs(10)));
        }
        let outcome = self.client.as_ref()?.call(rpc, request).await;
        if let Err(refusal) = &outcome
            && ([Code::Unavailable, Code::Cancelled, Code::DeadlineExceeded, Code::Unknown, Code::ResourceExhausted]
                .contains(&refusal.code)
                || is_broken_off(refusal))
        {
            self.client = None;
            return None;
        }
        Some(outcome)
    }
}

/// Whether the connection broke in the middle of a call, without a server response. Every SDK retries in that case.
fn is_broken_off(refusal: &Refusal) -> bool {
    refusal.code == Code::Internal && refusal.message.starts_with("h2 protocol error")
}

/// A running load.
#[derive(Debug)]
pub struct Running {
    load: Arc<Load>,
    drivers: JoinSet<()>,
    workers: JoinSet<()>,
}

impl Running {
    /// Acknowledgements so far.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.load.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for `count` more acknowledgements.
    ///
    /// # Panics
    ///
    /// When they do not arrive by the deadline.
    pub async fn more(&self, count: usize) {
        let enough = self.acknowledged() + count;
        self.load.full_speed_until.store(enough + AFTERWARDS, Ordering::Relaxed);
        // No backoff: the load must be at full speed when this returns.
        let began = Instant::now();
        while self.acknowledged() < enough {
            assert!(began.elapsed() < wait::DEADLINE, "waited in vain for {count} acknowledgements");
            tokio::time::sleep(wait::PAUSE).await;
        }
    }

    /// Stops the load and waits for all started workflows to complete. Returns what was acknowledged.
    ///
    /// # Panics
    ///
    /// When they do not complete, or the load got an unexpected error.
    pub async fn end(mut self) -> Ledger {
        self.load.over.store(true, Ordering::Relaxed);
        self.drivers.join_all().await;
        wait::until_async("all workflows to complete", async || {
            self.workers.try_join_next().transpose().expect("no worker panics");
            let mut ledger = self.load.ledger.lock().expect("no panic here");
            let open = Vec::from_iter(ledger.started.keys().filter(|id| !ledger.completed.contains(*id)).cloned());
            if open.is_empty() { Ok(mem::take(&mut *ledger)) } else { Err(open) }
        })
        .await
    }
}

/// Starts and signals workflows until the load is stopped.
async fn drive(driver: usize, mut client: RetryingClient, load: Arc<Load>) {
    for number in 0.. {
        if load.is_over() {
            return;
        }
        let id = format!("{driver}-{number}");
        let started = client.call("StartWorkflowExecution", request::start(&id, "queue")).await;
        let started = started.unwrap_or_else(|refusal| panic!("start {id}: {refusal}"));
        load.acknowledge(|ledger| ledger.started.insert(id.clone(), started["runId"].clone()));
        for number in 0..SIGNALS {
            let name = format!("{id}/{number}");
            let fields = json!({"requestId": name, "input": payloads(&[json!(name)])});
            let signalled = client.call("SignalWorkflowExecution", merged(request::signal(&id), fields)).await;
            match signalled {
                Ok(_) => {}
                // An attempt whose response was lost may have delivered the last signal, so the workflow has already
                // closed. The final check shows whether it was applied.
                Err(refusal) if refusal.code == Code::NotFound => {}
                Err(refusal) => panic!("signal {name}: {refusal}"),
            }
            load.acknowledge(|ledger| ledger.signalled.insert(name));
        }
        load.throttle().await;
    }
}

/// Complete workflows that have all their signals.
async fn work(mut client: RetryingClient, load: Arc<Load>) {
    loop {
        let poll = json!({"namespace": "default", "taskQueue": {"name": "queue"}, "identity": "worker"});
        let Ok(task) = client.call("PollWorkflowTaskQueue", poll).await else { continue };
        let Some(id) = task["workflowExecution"]["workflowId"].as_str() else { continue };
        let last = SIGNALS <= count(&task["history"]["events"], "WORKFLOW_EXECUTION_SIGNALED");
        let commands = if last { json!([command::complete()]) } else { json!([]) };
        let request = json!({"namespace": "default", "taskToken": task["taskToken"], "commands": commands});
        match client.call("RespondWorkflowTaskCompleted", request).await {
            Ok(_) if last => load.acknowledge(|ledger| ledger.completed.insert(id.to_owned())),
            Ok(_) => {}
            // The task timed out, or an earlier attempt succeeded and its response was lost.
            Err(refusal) if refusal.code == Code::NotFound => {
                let describe = json!({"namespace": "default", "execution": {"workflowId": id}});
                let description = client.call("DescribeWorkflowExecution", describe).await.expect("it was started");
                if description["workflowExecutionInfo"]["status"] == "WORKFLOW_EXECUTION_STATUS_COMPLETED" {
                    load.acknowledge(|ledger| ledger.completed.insert(id.to_owned()));
                }
            }
            // A signal arrived in the meantime; there will be another task.
            Err(refusal) if refusal.code == Code::InvalidArgument => {}
            Err(refusal) => panic!("complete {id}: {refusal}"),
        }
    }
}

fn count(events: &Value, kind: &str) -> usize {
    let events = events.as_array().map(Vec::as_slice).unwrap_or_default();
    events.iter().filter(|event| event["eventType"] == format!("EVENT_TYPE_{kind}")).count()
}

impl Ledger {
    /// How many workflows were started.
    #[must_use]
    pub fn workflows(&self) -> usize {
        self.started.len()
    }

    /// Checks that the store holds everything that was acknowledged exactly once.
    ///
    /// # Panics
    ///
    /// When it does not.
    pub async fn check(&self, client: &Client) {
        check(client, self).await;
    }

    /// Checks that listing all runs returns each one once, as completed.
    pub async fn check_list(&self, client: &Client, rpc: &str) {
        let expected: Vec<_> = self.started.iter().map(|(id, run)| json!({"workflowId": id, "runId": run})).collect();
        wait::until_async("the list to be right", async || {
            let (mut listed, mut request) =
                (Vec::new(), json!({"namespace": "default", "pageSize": 50, "nextPageToken": ""}));
            while !request["nextPageToken"].is_null() {
                let page = client.call(rpc, request.clone()).await.map_err(|refusal| refusal.to_string())?;
                listed.extend(page["executions"].as_array().cloned().unwrap_or_default());
                request["nextPageToken"] = page["nextPageToken"].clone();
            }
            listed.sort_by_key(|run| run["execution"]["workflowId"].as_str().map(str::to_owned));
            let open = listed.iter().filter(|run| run["status"] != "WORKFLOW_EXECUTION_STATUS_COMPLETED").count();
            let is_right = open == 0 && listed.iter().map(|run| &run["execution"]).eq(&expected);
            if is_right { Ok(()) } else { Err(format!("{} of {}, {open} open", listed.len(), expected.len())) }
        })
        .await;
    }

    /// Checks that two stores hold byte-identical histories of the started workflows.
    ///
    /// # Panics
    ///
    /// When they do not.
    pub async fn check_alike(&self, clients: [&Client; 2]) {
        for id in self.started.keys() {
            let request = json!({"namespace": "default", "execution": {"workflowId": id}});
            let bytes = async |client: &Client| {
                let history = client.call_for_bytes("GetWorkflowExecutionHistory", request.clone()).await;
                history.unwrap_or_else(|refusal| panic!("history of {id}: {refusal}"))
            };
            assert_eq!(bytes(clients[0]).await, bytes(clients[1]).await, "histories of {id}");
        }
    }
}

async fn check(client: &Client, ledger: &Ledger) {
    for (id, run_id) in &ledger.started {
        let request = json!({"namespace": "default", "execution": {"workflowId": id}});
        // The other cluster may still be catching up.
        let history = wait::until_async(&format!("the end of {id}"), async || {
            let page = client.call("GetWorkflowExecutionHistory", request.clone()).await;
            let history = page.map_err(|refusal| refusal.to_string())?["history"]["events"].clone();
            let ended = count(&history, "WORKFLOW_EXECUTION_COMPLETED") == 1;
            if ended { Ok(history) } else { Err(history.to_string()) }
        })
        .await;
        let described = client.call("DescribeWorkflowExecution", request.clone()).await.expect("it is there");
        assert_eq!(&described["workflowExecutionInfo"]["execution"]["runId"], run_id, "the run of {id}");
        assert_eq!(count(&history, "WORKFLOW_EXECUTION_STARTED"), 1, "starts of {id}");
        let signals = history.as_array().into_iter().flatten().filter_map(|event| {
            let input = event["workflowExecutionSignaledEventAttributes"]["input"]["payloads"][0]["data"].as_str()?;
            serde_json::from_str::<String>(&crate::raw::text(input)?).ok()
        });
        let expected: Vec<_> = ledger.signalled.range(format!("{id}/")..format!("{id}0")).cloned().collect();
        assert_eq!(signals.collect::<Vec<_>>(), expected, "signals of {id}, in order, each once");
    }
    let query = "WorkflowType = 'type'";
    let started = ledger.started.len().to_string();
    wait::until_async("every run to be listed once", async || {
        let counted = client.call("CountWorkflowExecutions", json!({"namespace": "default", "query": query})).await;
        let counted = counted.map_err(|refusal| refusal.to_string())?["count"].clone();
        if counted == started { Ok(()) } else { Err(format!("{counted} of {started}")) }
    })
    .await;
}
