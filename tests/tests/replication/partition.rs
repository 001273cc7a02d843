//! Two clusters that several cases take through one partition and one forced failover together, without workers.
//!
//! Each case has a thread and workflow ids of its own. A step that concerns both clusters happens when every case that
//! is still running has asked for it.

use std::{
    collections::BTreeSet,
    fs,
    sync::{
        Arc, Mutex,
        mpsc::{self, Receiver, Sender},
    },
    thread,
};

use serde_json::{Value, json};
use tests::{
    apart::Apart,
    cli, hook,
    pair::{self, Keep},
    provision,
    proxy::Proxy,
    raw::{Client, Refusal},
    request::{self, merged},
    server::Server,
    wait,
};
use tokio::runtime::Runtime;

/// A name and the steps of a case.
pub(crate) type Script = (&'static str, fn(&Case<'_>));

/// What a case works with. The namespace `default` is active in `a` at first.
pub(crate) struct Case<'a> {
    pub(crate) a: &'a Side<'a>,
    pub(crate) b: &'a Side<'a>,
    callbacks: &'a Callbacks,
    asks: Sender<usize>,
    done: Receiver<()>,
}

/// One cluster, which serves every call from its own store.
pub(crate) struct Side<'a> {
    pub(crate) address: &'a str,
    client: Client,
    runtime: &'a Runtime,
}

/// A receiver of completion callbacks.
struct Callbacks {
    address: String,
    called: Arc<Mutex<BTreeSet<String>>>,
}

/// Runs the cases on two clusters of one process each, and fails with the names of those that failed.
pub(crate) fn run(name: &str, scripts: &[Script]) {
    let (callbacks, settings) = Callbacks::start(name);
    let [a, b] = pair::start_with(name, Keep::InMemory, &settings);
    run_on(&a, b.address(0), &callbacks, scripts);
}

/// Like [`run`], but the shards of `b` are on two hosts, and its frontend is on a third. It calls no callbacks, and has
/// no console.
pub(crate) fn run_with_hosts(name: &str, scripts: &[Script]) {
    let (callbacks, settings) = Callbacks::start(name);
    let a = pair::alone(&format!("{name}-a"), Keep::InMemory, &settings);
    let b = Apart::start_as(
        "b",
        name,
        scratch_postgres::shared(),
        &["frontend", "history", "history", "matching", "worker"],
        "",
    );
    b.until_shards_acquired();
    run_on(&a, &b.client_address(0), &callbacks, scripts);
}

fn run_on(a: &Server, b: &str, callbacks: &Callbacks, scripts: &[Script]) {
    let addresses = [a.address(0), b];
    let links = addresses.map(Proxy::to);
    pair::introduce(addresses[0], links[1].address());
    pair::introduce(addresses[1], links[0].address());
    pair::register(a, "default");
    let runtime = Runtime::new().expect("a runtime");
    let [a, b] = addresses.map(|address| Side::connect(address, &runtime));
    b.until_active("a");
    // A schedule is refused until the peer has announced what it supports.
    let idle = json!({"scheduleId": "idle", "requestId": "idle", "schedule": {"spec": {}, "action": action("idle")}});
    wait::until("the features of the peer", || a.try_call("CreateSchedule", idle.clone()));

    let steps: [&dyn Fn(); 4] = [
        &|| {
            a.verify();
            links.iter().for_each(Proxy::cut);
        },
        &|| {
            b.call("UpdateNamespace", json!({"replicationConfig": {"activeClusterName": "b"}}));
        },
        &|| {
            links.iter().for_each(Proxy::heal);
            a.until_active("b");
            b.verify();
        },
        &|| {
            b.verify();
            let _ = cli::meridian(&["failover", "default", "--to", "a", "--address", b.address]).ok();
            a.until_active("a");
        },
    ];
    thread::scope(|scope| {
        let (mut threads, mut cases) = (Vec::new(), Vec::new());
        for &(name, script) in scripts {
            let ((asks, asked), (finish, done)) = (mpsc::channel(), mpsc::channel());
            let case = Case { a: &a, b: &b, callbacks, asks, done };
            let thread = thread::Builder::new().name(name.into()).spawn_scoped(scope, move || script(&case));
            threads.push((name, thread.expect("a thread")));
            cases.push((asked, finish));
        }
        for (number, step) in steps.iter().enumerate() {
            cases
                .retain(|(asked, _)| asked.recv().inspect(|asked| assert_eq!(*asked, number, "the next step")).is_ok());
            if !cases.is_empty() {
                step();
            }
            cases.iter().for_each(|(_, finish)| finish.send(()).expect("the case waits"));
        }
        let failed: Vec<_> =
            threads.into_iter().filter_map(|(name, thread)| thread.join().err().map(|_| name)).collect();
        assert!(failed.is_empty(), "these cases failed: {failed:?}");
    });
}

impl Case<'_> {
    /// Everything so far reaches both clusters, and then nothing does.
    pub(crate) fn cut(&self) {
        self.step(0);
    }

    /// `b` becomes active too.
    pub(crate) fn force_failover(&self) {
        self.step(1);
    }

    /// The clusters reconnect, and come to hold the same runs.
    pub(crate) fn heal(&self) {
        self.step(2);
    }

    /// A graceful failover to `a`.
    pub(crate) fn fail_back(&self) {
        self.step(3);
    }

    fn step(&self, number: usize) {
        self.asks.send(number).expect("the clusters are there");
        self.done.recv().expect("the step succeeds");
    }

    /// A completion callback that [`Self::was_called`] knows by this name.
    pub(crate) fn callback(&self, name: &str) -> Value {
        json!({"nexus": {"url": format!("http://{}/{name}", self.callbacks.address), "header": {"case": name}}})
    }

    pub(crate) fn was_called(&self, name: &str) -> bool {
        self.callbacks.called.lock().expect("no panic").contains(name)
    }
}

impl Callbacks {
    /// Returns the receiver, and the line of configuration with which a cluster may call it.
    fn start(name: &str) -> (Self, String) {
        let called = Arc::new(Mutex::new(BTreeSet::new()));
        let address = hook::start({
            let called = called.clone();
            move |posted| {
                called.lock().expect("no panic").extend(posted.headers.get("case").cloned());
                (200, "{}".to_owned())
            }
        });
        let file = provision::scratch(&format!("{name}-settings")).join("settings.yaml");
        let settings = json!({
            "callback.allowedAddresses": [{"value": [{"Pattern": address, "AllowInsecure": true}]}],
            "nexus.allowedPrivateAddresses": [{"value": [address]}],
        });
        fs::write(&file, settings.to_string()).expect("write settings");
        (Self { address, called }, format!("dynamicConfigClient: {{filepath: {}}}", file.display()))
    }
}

impl<'a> Side<'a> {
    fn connect(address: &'a str, runtime: &'a Runtime) -> Self {
        let client = runtime.block_on(Client::connect(address)).expect("connect").without_redirection();
        Self { address, client, runtime }
    }

    pub(crate) fn try_call(&self, rpc: &str, request: Value) -> Result<Value, Refusal> {
        self.runtime.block_on(self.client.call_with_retries(rpc, merged(request, json!({"namespace": "default"}))))
    }

    #[track_caller]
    pub(crate) fn call(&self, rpc: &str, request: Value) -> Value {
        match self.try_call(rpc, request.clone()) {
            Ok(response) => response,
            Err(refusal) => panic!("{rpc} {request}: {refusal}"),
        }
    }

    /// A call that names no namespace.
    #[track_caller]
    pub(crate) fn call_operator(&self, rpc: &str, request: Value) {
        self.runtime.block_on(self.client.call_with_retries(rpc, request)).expect(rpc);
    }

    /// Starts a workflow on a task queue of its name, with a request id that the other cluster does not use.
    #[track_caller]
    pub(crate) fn start(&self, id: &str, fields: Value) -> String {
        let request = merged(request::start(id, id), json!({"requestId": format!("start {id} at {}", self.address)}));
        text(&self.call("StartWorkflowExecution", merged(request, fields))["runId"])
    }

    /// Sends a signal whose request id follows from the workflow and the name.
    #[track_caller]
    pub(crate) fn signal(&self, id: &str, name: &str) {
        let fields = json!({"signalName": name, "requestId": format!("{name} to {id}")});
        self.call("SignalWorkflowExecution", merged(request::signal(id), fields));
    }

    /// The next task of a queue. `kind` is `Workflow`, `Activity` or `Nexus`.
    #[track_caller]
    pub(crate) fn poll(&self, kind: &str, queue: &str) -> Value {
        let poll = json!({"taskQueue": {"name": queue}, "identity": "worker"});
        let task = self.call(&format!("Poll{kind}TaskQueue"), poll);
        assert!(task["taskToken"].is_string(), "no task came on {queue}");
        task
    }

    /// Completes the next workflow task of a queue with these commands. Returns its workflow id and run id.
    #[track_caller]
    pub(crate) fn work(&self, queue: &str, commands: &[Value]) -> (String, String) {
        let task = self.poll("Workflow", queue);
        self.call("RespondWorkflowTaskCompleted", json!({"taskToken": task["taskToken"], "commands": commands}));
        (text(&task["workflowExecution"]["workflowId"]), text(&task["workflowExecution"]["runId"]))
    }

    /// The description of the current run; null if there is none.
    pub(crate) fn info(&self, id: &str) -> Value {
        let described = self.try_call("DescribeWorkflowExecution", json!({"execution": {"workflowId": id}}));
        described.unwrap_or_default()["workflowExecutionInfo"].clone()
    }

    /// The status of the current run, as `RUNNING`; empty if there is none.
    pub(crate) fn status(&self, id: &str) -> String {
        text(&self.info(id)["status"]).replace("WORKFLOW_EXECUTION_STATUS_", "")
    }

    /// The ids of a workflow's runs that match a visibility query.
    pub(crate) fn runs(&self, id: &str, filter: &str) -> Vec<String> {
        let listed = self.call("ListWorkflowExecutions", json!({"query": format!("WorkflowId = '{id}' {filter}")}));
        items(&listed["executions"]).map(|run| text(&run["execution"]["runId"])).collect()
    }

    /// The events of a run, or of the current run.
    pub(crate) fn history(&self, id: &str, run: &str) -> Vec<Value> {
        let page = self.call("GetWorkflowExecutionHistory", json!({"execution": {"workflowId": id, "runId": run}}));
        items(&page["history"]["events"]).cloned().collect()
    }

    /// The types of the current run's events that start with a prefix, without it.
    pub(crate) fn events(&self, id: &str, prefix: &str) -> Vec<String> {
        let (history, prefix) = (self.history(id, ""), format!("EVENT_TYPE_{prefix}"));
        history
            .iter()
            .filter_map(|event| Some(event["eventType"].as_str()?.strip_prefix(&prefix)?.to_owned()))
            .collect()
    }

    /// Waits until the current run has this many events of a type.
    #[track_caller]
    pub(crate) fn until_event(&self, id: &str, kind: &str, count: usize) {
        wait::until(&format!("{count} {kind} in {id}"), || {
            if self.events(id, kind).len() == count { Ok(()) } else { Err(self.events(id, "")) }
        });
    }

    /// The names of the signals of a run, or of the current run, sorted.
    pub(crate) fn signals(&self, id: &str, run: &str) -> Vec<String> {
        let history = self.history(id, run);
        let names = history.iter().map(|event| text(&event["workflowExecutionSignaledEventAttributes"]["signalName"]));
        let mut names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
        names.sort();
        names
    }

    /// The conflicts of a workflow in the report of the namespace, each with the `run_id` of its run.
    pub(crate) fn conflicts(&self, id: &str) -> Vec<Value> {
        self.conflicts_in(&["replication", "report", "default"], id)
    }

    /// The same for one run, or for the current run.
    pub(crate) fn conflicts_of_run(&self, id: &str, run: &str) -> Vec<Value> {
        self.conflicts_in(&["workflow", "divergence", "-w", id, "-r", run], id)
    }

    fn conflicts_in(&self, command: &[&str], id: &str) -> Vec<Value> {
        let report = cli::meridian(&[command, &["-o", "json", "--address", self.address]].concat()).json();
        let runs = items(&report["runs"]).filter(|run| run["workflow_id"] == id);
        let with_run = |run: &Value| {
            let conflicts = items(&run["conflicts"]).cloned();
            conflicts.map(|conflict| merged(conflict, json!({"run_id": run["run_id"]}))).collect::<Vec<_>>()
        };
        runs.flat_map(with_run).collect()
    }

    /// Waits until the report has this many conflicts of a workflow and no pending input. Returns the outcomes of the
    /// inputs, sorted; for a discarded one, the cause.
    #[track_caller]
    pub(crate) fn until_decided(&self, id: &str, count: usize) -> Vec<String> {
        let conflicts = wait::until(&format!("{count} decided conflicts of {id}"), || {
            let conflicts = self.conflicts(id);
            let is_decided = conflicts.len() == count && conflicts.iter().all(|conflict| conflict["pending"] == 0);
            if is_decided { Ok(conflicts) } else { Err(json!(conflicts).to_string()) }
        });
        let inputs = conflicts.iter().flat_map(|it| items(&it["listed"])).filter(|event| event["class"] == "input");
        let outcome = |event: &Value| text(&event[if event["fate"] == "discarded" { "cause" } else { "fate" }]);
        let mut outcomes: Vec<_> = inputs.map(outcome).collect();
        outcomes.sort();
        outcomes
    }

    /// Waits until both clusters hold the same runs.
    fn verify(&self) {
        wait::until("both to hold the same", || {
            let outcome = cli::meridian(&["replication", "verify", "default", "--address", self.address]);
            if outcome.success { Ok(()) } else { Err(outcome) }
        });
    }

    fn until_active(&self, cluster: &str) {
        wait::until_eq(&json!(cluster), || {
            self.try_call("DescribeNamespace", json!({})).unwrap_or_default()["replicationConfig"]["activeClusterName"]
                .clone()
        });
    }
}

/// A schedule's action: start a workflow whose id begins with the name of its task queue.
pub(crate) fn action(queue: &str) -> Value {
    json!({"startWorkflow": {"workflowId": queue, "workflowType": {"name": "type"}, "taskQueue": {"name": queue}}})
}

/// The command to start a child on a task queue of its name, with a parent close policy such as `ABANDON`.
pub(crate) fn child(id: &str, policy: &str) -> Value {
    request::command::child(id, id, json!({"parentClosePolicy": format!("PARENT_CLOSE_POLICY_{policy}")}))
}

pub(crate) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
