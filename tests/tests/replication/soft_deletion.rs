//! Soft deletions and holds, with real workers, and the loss of a region while they are in force.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    proxy::Proxy,
    quorum::{Quorum, Witness},
    raw::{self, Client, Refusal},
    request::{self, merged},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};
use tokio::task::JoinHandle;
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_in_the_replica_loses_nothing_while_one_region_is_lost_and_one_is_cut_off() {
    let ThreeRegions { mut quorum, c, links_of_c, _second_witness } = ThreeRegions::start().await;
    let sdk = Sdk::start(Language::Python);
    let addresses = [&quorum.a, &quorum.b, &c].map(|server| server.address(0).to_owned());
    addresses.iter().for_each(|address| sdk.work(address, address, QUEUE));
    for counter in 0..COUNTERS {
        sdk.run(&addresses[0], QUEUE, &format!("counter-{counter}"), "Counter", json!([]));
    }
    let load = Load::on(&addresses[..2]);
    load.until_more(20).await;
    links_of_c.iter().for_each(Proxy::cut);
    load.until_more(20).await;

    let _ = quorum.at_a(&["namespace", "soft-delete", NAMESPACE]).ok();
    quorum.a.kill();
    quorum.until_active("b");
    let refused = async || {
        let answer = call(&quorum.b, "SignalWorkflowExecution", request::signal("counter-0")).await;
        let refusal = answer.expect_err("the namespace is soft-deleted");
        if refusal.code == Code::FailedPrecondition { Ok(refusal) } else { Err(refusal) }
    };
    let refusal = wait::until_async("b to answer", refused).await;
    assert_eq!(refusal.details[0]["state"], "NAMESPACE_STATE_SOFT_DELETED", "{refusal}");
    assert_eq!(state(&c).await, "NAMESPACE_STATE_REGISTERED", "c is cut off");

    let restored = quorum.at_b(&["namespace", "restore", NAMESPACE, "-o", "json"]).json();
    assert_eq!(restored["state"], "restored", "{restored}");
    assert_eq!(restored["unreached_clusters"], json!(["a", "c"]), "{restored}");
    load.until_more(20).await;
    links_of_c.iter().for_each(Proxy::heal);
    load.until_more(20).await;

    let rounds = load.end().await;
    let mut results = Vec::from_iter((0..rounds).map(|round| (format!("greeting-{round}"), json!("Hello, Ada!"))));
    for counter in 0..COUNTERS {
        let id = format!("counter-{counter}");
        sdk.known(&addresses[1], &id).signal("finish", json!([]));
        results.push((id, json!((0..rounds).filter(|round| round % COUNTERS == counter).map(amount).sum::<u64>())));
    }
    for (id, expected) in &results {
        assert_eq!(sdk.known(&addresses[1], id).result(), *expected, "{id}");
    }
    for (id, _) in &results {
        let is_completed = async || Some(status(&c, id).await).filter(|it| it == COMPLETED).ok_or(id);
        wait::until_async("c to have every workflow", is_completed).await;
    }
    assert_eq!(state(&c).await, "NAMESPACE_STATE_REGISTERED");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_fires_or_expires_until_the_restore() {
    let [mut a, mut b] = joined("soft-expiry");
    let sdk = Sdk::start(Language::Python);
    sdk.work("main", b.address(0), QUEUE);
    assert_eq!(sdk.run(a.address(0), QUEUE, "closed", "Greeting", json!(["Ada"])).result(), "Hello, Ada!");
    sdk.run(a.address(0), QUEUE, "asleep", "Sleeper", json!([3_600_000]));
    wait::until_async("b to have the timer", async || {
        last_event(&b, "asleep").await.ends_with("TIMER_STARTED").then_some(()).ok_or("no")
    })
    .await;
    let never = call(&a, "DescribeNamespaceRestore", json!({})).await.expect_err("there was no restore");
    assert_eq!(never.code, Code::NotFound, "{never}");
    assert!(cli::meridian_at(a.address(0), "namespace restore default").refused().contains("no soft deletion"));

    // The standby accepts the command too.
    let _ = cli::meridian_at(b.address(0), "namespace soft-delete default").ok();
    wait::until_async("a to stop", async || {
        Some(state(&a).await).filter(|it| it.ends_with("SOFT_DELETED")).ok_or("no")
    })
    .await;
    let taken = json!({"workflowExecutionRetentionPeriod": "86400s"});
    assert_eq!(call(&a, "RegisterNamespace", taken).await.err().map(|it| it.code), Some(Code::AlreadyExists));
    let drill = cli::meridian_at(a.address(0), "drill run default --to b").refused();
    assert!(drill.contains("namespace default is soft-deleted"), "{drill}");
    let headline = cli::meridian_at(a.address(0), "status -o json").json()["headline"].clone();
    assert_eq!(headline, "soft-deleted: default.");
    wait::until("a graceful failover", || {
        Some(cli::meridian_at(a.address(0), "failover default --to b")).filter(|it| it.success).ok_or("refused")
    });

    // The retention is three days. A namespace that is not soft-deleted shows when the timers of the shards have fired.
    let other = json!({"namespace": "other", "workflowExecutionRetentionPeriod": "86400s"});
    call(&b, "RegisterNamespace", other).await.expect("a namespace");
    let times_out =
        merged(request::start("late", QUEUE), json!({"namespace": "other", "workflowRunTimeout": "300000s"}));
    call(&b, "StartWorkflowExecution", times_out).await.expect("a start");
    a.kill();
    b.kill();
    b.restart_after(5);
    wait::until_async("the timers to fire", async || {
        let described =
            call(&b, "DescribeWorkflowExecution", merged(execution("late"), json!({"namespace": "other"}))).await;
        let status = described.map_err(|it| it.to_string())?["workflowExecutionInfo"]["status"].to_string();
        status.contains("TIMED_OUT").then_some(()).ok_or(status)
    })
    .await;
    assert_eq!(status(&b, "closed").await, COMPLETED);
    assert!(last_event(&b, "asleep").await.ends_with("TIMER_STARTED"));

    let _ = cli::meridian_at(b.address(0), "namespace restore default").ok();
    let restore = call(&b, "DescribeNamespaceRestore", json!({})).await.expect("a restore");
    assert_eq!([&restore["state"], &restore["hostCluster"]], ["NAMESPACE_RESTORE_STATE_COMPLETED", "b"]);
    let has_fired =
        async || Some(last_event(&b, "asleep").await).filter(|it| !it.ends_with("TIMER_STARTED")).ok_or("no");
    wait::until_async("the timer", has_fired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_runs_until_the_active_cluster_has_it_and_a_deletion_still_erases() {
    let [mut a, b] = joined("soft-restore");
    let _ = cli::meridian_at(a.address(0), "protect default").ok();
    assert!(
        cli::meridian_at(a.address(0), "namespace soft-delete default").refused().contains("protected from deletion")
    );
    let _ = cli::meridian_at(a.address(0), "unprotect default").ok();
    call(&a, "StartWorkflowExecution", request::start("kept", QUEUE)).await.expect("a start");
    call(&a, "SoftDeleteNamespace", json!({})).await.expect("a soft deletion");
    wait::until_async("b to stop", async || {
        Some(state(&b).await).filter(|it| it.ends_with("SOFT_DELETED")).ok_or("no")
    })
    .await;
    let forged = json!({"updateInfo": {"data": {"meridian.soft-deletion": ""}}});
    assert_eq!(call(&a, "UpdateNamespace", forged).await.err().map(|it| it.code), Some(Code::InvalidArgument));

    a.kill();
    let restored = cli::meridian_at(b.address(0), "namespace restore default -o json").json();
    assert_eq!(restored["state"], "restoring", "{restored}");
    a.restart();
    wait::until_eq(&json!("restored"), || {
        cli::meridian_at(b.address(0), "namespace describe-restore default -o json").json()["state"].clone()
    });
    call(&a, "SignalWorkflowExecution", request::signal("kept")).await.expect("the workflow goes on");

    call(&a, "SoftDeleteNamespace", json!({})).await.expect("a soft deletion");
    call(&a, "DeleteNamespace", json!({})).await.expect("a deletion");
    for server in [&a, &b] {
        let is_gone = async || call(server, "DescribeNamespace", json!({})).await.err().ok_or("it exists");
        assert_eq!(wait::until_async("the name to be free", is_gone).await.code, Code::NotFound);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_job_waits_for_the_restore() {
    const WORKFLOWS: usize = 30;
    let [a, _b] = joined("soft-batch");
    let ids = Vec::from_iter((0..WORKFLOWS).map(|number| format!("order-{number}")));
    for id in &ids {
        call(&a, "StartWorkflowExecution", request::start(id, QUEUE)).await.expect("a start");
    }
    // The job takes ten workflows at a time, and then pauses for a second.
    let executions = Vec::from_iter(ids.iter().map(|id| json!({"workflowId": id})));
    let job = json!({
        "jobId": "job", "reason": "test", "executions": executions, "maxOperationsPerSecond": 10, "terminationOperation": {},
    });
    call(&a, "StartBatchOperation", job).await.expect("a job");
    call(&a, "SoftDeleteNamespace", json!({})).await.expect("a soft deletion");
    // Long enough for the job to reach every workflow.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    call(&a, "RestoreNamespace", json!({})).await.expect("a restore");

    let has_ended = async || {
        let job = call(&a, "DescribeBatchOperation", json!({"jobId": "job"})).await.expect("the job");
        if job["state"] == "BATCH_OPERATION_STATE_COMPLETED" { Ok(job) } else { Err(job) }
    };
    let job = wait::until_async("the job to end", has_ended).await;
    assert_eq!(job["completeOperationCount"], WORKFLOWS.to_string(), "{job}");
    for id in &ids {
        assert_eq!(status(&a, id).await, "WORKFLOW_EXECUTION_STATUS_TERMINATED", "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_keeps_the_tasks_of_its_queue_from_workers_also_after_the_loss_of_a_region() {
    let [mut a, b] = joined("hold");
    let (sdk, at_b) = (Sdk::start(Language::Python), b.address(0));
    [QUEUE, "mail"].into_iter().for_each(|queue| sdk.work(queue, at_b, queue));
    // This run is in the worker's cache, so its next task goes to the sticky queue.
    let counter = sdk.run(at_b, QUEUE, "counter", "Counter", json!([]));
    counter.until("total", &json!(0));
    let hurried = merged(request::start("hurried", "unpolled"), json!({"workflowRunTimeout": "1800s"}));
    call(&a, "StartWorkflowExecution", hurried).await.expect("a start");
    let timeouts = |end: &str| {
        let plan = cli::meridian_at(a.address(0), &format!("hold default --plan -o json{end}")).json();
        Vec::from_iter(
            plan["timeouts"]["workflows"].as_array().into_iter().flatten().map(|it| it["workflow_id"].clone()),
        )
    };
    assert_eq!([timeouts(""), timeouts(" --for 10m")], [vec![json!("hurried")], vec![]]);
    assert_eq!(holds(&a), [""; 0], "a plan changes nothing");

    let _ = cli::meridian_at(a.address(0), "hold default --task-queue orders --reason bad-build").ok();
    counter.signal("add", json!([7]));
    counter.signal("finish", json!([]));
    let held = sdk.run(at_b, QUEUE, "held", "Greeting", json!(["Ada"]));
    let runs_elsewhere = |id: &str| sdk.run(at_b, "mail", id, "Greeting", json!(["Bob"])).result() == "Hello, Bob!";
    assert!(runs_elsewhere("before"));
    wait::until_async("b to have the start", async || {
        Some(status(&b, "before").await).filter(|it| it == COMPLETED).ok_or("no")
    })
    .await;
    wait::until("b to have everything", || {
        Some(cli::meridian_at(at_b, "replication verify default")).filter(|it| it.success).ok_or("not yet")
    });
    a.kill();
    let _ = cli::meridian_at(at_b, "failover default --to b --force --yes").ok();
    assert!(runs_elsewhere("after"));
    assert_eq!(holds(&b), ["The tasks of task queue orders in namespace default are held: bad-build."]);
    assert!(last_event(&b, "held").await.ends_with("WORKFLOW_TASK_SCHEDULED"));
    assert_ne!(status(&b, "counter").await, COMPLETED);

    let _ = cli::meridian_at(at_b, "hold default --release").ok();
    assert_eq!([held.result(), counter.result()], [json!("Hello, Ada!"), json!(7)]);
    let _ = cli::meridian_at(at_b, "hold default --for 2s").ok();
    assert_eq!(sdk.run(at_b, QUEUE, "after the end", "Greeting", json!(["Ada"])).result(), "Hello, Ada!");
    assert_eq!(holds(&b), [""; 0]);
}

/// Clusters `a`, `b` and `c`, and two witnesses. The namespace is active in `a`, and `b` is its synchronous replica.
struct ThreeRegions {
    quorum: Quorum,
    c: Server,
    links_of_c: Vec<Proxy>,
    _second_witness: Witness,
}

impl ThreeRegions {
    async fn start() -> Self {
        let ([a, b], c) = (joined("soft-three"), pair::third("soft-three", Keep::OnDisk));
        let links_of_c = Vec::from_iter([&a, &b].into_iter().flat_map(|other| pair::join_by_links(other, &c)));
        let clusters = ["a", "b", "c"].map(|name| json!({"clusterName": name}));
        call(&a, "UpdateNamespace", json!({"replicationConfig": {"clusters": clusters}})).await.expect("c joins");
        let quorum = Quorum { a, b, witness: Witness::start("soft-three-w") };
        let second = Witness::start_named("soft-three-x", "x");
        let members: [&[&str]; 4] =
            [&["b"], &["--witness", quorum.witness.address()], &["c"], &["--witness", second.address()]];
        for member in members {
            let _ = quorum.at_a(&[&["quorum", "add"], member].concat()).ok();
        }
        let policy = "policy default --mode=automatic --order=a,b,c --durability=remote --retry-activities";
        let _ = cli::meridian_at(quorum.a.address(0), policy).ok();
        wait::until_eq(&json!("b"), || {
            quorum.at_a(&["policy", "-o", "json"]).json()["policies"][0]["confirmed_by"].clone()
        });
        Self { quorum, c, links_of_c, _second_witness: second }
    }
}

/// Round after round, starts a workflow and signals a counter. Each call is repeated, with its request ID, until it is acknowledged.
struct Load {
    rounds: Arc<AtomicU64>,
    is_ending: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Load {
    fn on(addresses: &[String]) -> Self {
        let (rounds, is_ending) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (addresses, done, must_end) = (addresses.to_vec(), rounds.clone(), is_ending.clone());
        let task = tokio::spawn(async move {
            while !must_end.load(Ordering::Relaxed) {
                let round = done.load(Ordering::Relaxed);
                let greeting = json!({"workflowType": {"name": "Greeting"}, "input": raw::payloads(&[json!("Ada")])});
                let start = merged(request::start(&format!("greeting-{round}"), QUEUE), greeting);
                until_acknowledged(&addresses, "StartWorkflowExecution", start).await;
                let add = json!({"signalName": "add", "input": raw::payloads(&[json!(amount(round))]), "requestId": round.to_string()});
                let signal = merged(request::signal(&format!("counter-{}", round % COUNTERS)), add);
                until_acknowledged(&addresses, "SignalWorkflowExecution", signal).await;
                done.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self { rounds, is_ending, task }
    }

    async fn until_more(&self, count: u64) {
        let rounds = || self.rounds.load(Ordering::Relaxed);
        let goal = rounds() + count;
        wait::until_async("more of the load", async || (goal <= rounds()).then_some(()).ok_or(rounds())).await;
    }

    /// Returns the number of rounds.
    async fn end(self) -> u64 {
        self.is_ending.store(true, Ordering::Relaxed);
        self.task.await.expect("the load does not panic");
        self.rounds.load(Ordering::Relaxed)
    }
}

async fn until_acknowledged(addresses: &[String], rpc: &str, request: Value) {
    let began = std::time::Instant::now();
    for address in addresses.iter().cycle() {
        if let Ok(client) = Client::connect(address).await
            && client.call(rpc, request.clone()).await.is_ok()
        {
            return;
        }
        assert!(began.elapsed() < 2 * wait::DEADLINE, "no cluster acknowledges {request}");
        tokio::time::sleep(wait::pause(began)).await;
    }
}

/// What a round adds. A lost signal and a doubled one cannot make up for each other, because the amounts differ.
fn amount(round: u64) -> u64 {
    round + 1
}

fn joined(name: &str) -> [Server; 2] {
    let [a, b] = pair::start_forwarding_all(name, Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, NAMESPACE);
    [a, b]
}

/// Calls the cluster itself, even if it is a standby.
async fn call(server: &Server, rpc: &str, fields: Value) -> Result<Value, Refusal> {
    let client = Client::connect(server.address(0)).await.expect("connect").without_redirection();
    client.call(rpc, merged(json!({"namespace": NAMESPACE}), fields)).await
}

fn execution(id: &str) -> Value {
    json!({"execution": {"workflowId": id}})
}

async fn state(server: &Server) -> String {
    let described = call(server, "DescribeNamespace", json!({})).await.expect("the namespace exists");
    described["namespaceInfo"]["state"].as_str().unwrap_or_default().into()
}

/// Empty if the cluster lacks the workflow.
async fn status(server: &Server, id: &str) -> String {
    let described = call(server, "DescribeWorkflowExecution", execution(id)).await.unwrap_or_default();
    described["workflowExecutionInfo"]["status"].as_str().unwrap_or_default().into()
}

/// The type of the last event; empty if the cluster lacks the workflow.
async fn last_event(server: &Server, id: &str) -> String {
    let history = call(server, "GetWorkflowExecutionHistory", execution(id)).await.unwrap_or_default();
    let last = history["history"]["events"].as_array().and_then(|events| events.last());
    last.and_then(|event| event["eventType"].as_str()).unwrap_or_default().into()
}

/// What `status` says about holds.
fn holds(server: &Server) -> Vec<String> {
    let status = cli::meridian_at(server.address(0), "status -o json").json();
    let findings = status["findings"].as_array().into_iter().flatten().filter(|it| it["check"] == "hold");
    findings.filter_map(|it| it["text"].as_str().map(String::from)).collect()
}

const NAMESPACE: &str = "default";
const QUEUE: &str = "orders";
const COUNTERS: u64 = 4;
const COMPLETED: &str = "WORKFLOW_EXECUTION_STATUS_COMPLETED";
