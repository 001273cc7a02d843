//! What the metrics say about workflows and failovers.

use serde_json::{Value, json};
use tests::{
    cli,
    pages::{self, Metrics},
    pair::{self, Keep},
    quorum::Quorum,
    raw::{Client, Refusal},
    request::{self, command},
    server::Server,
    wait,
};

async fn call(server: &Server, rpc: &str, fields: Value) -> Result<Value, Refusal> {
    let client = Client::connect(server.address(0)).await.expect("connect");
    client.call(rpc, request::merged(fields, json!({"namespace": "shop"}))).await
}

/// Calls until the call succeeds, as an SDK does.
async fn retried(server: &Server, rpc: &str, fields: Value) -> Value {
    wait::until_async(rpc, async || call(server, rpc, fields.clone()).await).await
}

/// The sum of a metric's series of the namespace `shop` that have these labels.
fn sum(server: &Server, name: &str, labels: &[(&str, &str)]) -> f64 {
    Metrics::read(&pages::metrics(server.address(0))).sum(name, &[labels, &[("namespace", "shop")]].concat())
}

/// Starts a workflow on a task queue of the same name.
async fn start(server: &Server, id: &str, fields: Value) {
    retried(server, "StartWorkflowExecution", request::merged(request::start(id, id), fields)).await;
}

async fn poll(server: &Server, rpc: &str, queue: &str) -> Value {
    retried(server, rpc, json!({"taskQueue": {"name": queue}, "identity": "worker"})).await
}

async fn decide(server: &Server, id: &str, commands: &[Value]) -> Result<Value, Refusal> {
    let task = poll(server, "PollWorkflowTaskQueue", id).await;
    call(server, "RespondWorkflowTaskCompleted", json!({"taskToken": task["taskToken"], "commands": commands})).await
}

const OUTCOMES: [(&str, &str); 6] = [
    ("workflow_success", "completes"),
    ("workflow_failed", "fails"),
    ("workflow_cancel", "cancels"),
    ("workflow_continued_as_new", "continues"),
    ("workflow_timeout", "expires"),
    ("workflow_terminate", "terminated"),
];

#[tokio::test]
async fn workflows_are_counted_once_in_the_cluster_that_decides() {
    let [mut a, b] = pair::start_forwarding_all("metrics-workflows", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let execution = |id: &str| json!({"workflowExecution": {"workflowId": id}});
    for id in ["completes", "fails", "cancels", "continues", "terminated", "activities", "rejected", "waits"] {
        start(&a, id, json!({"workflowTaskTimeout": "120s"})).await;
    }
    start(&a, "expires", json!({"workflowRunTimeout": "1s"})).await;
    start(&a, "slow", json!({"workflowTaskTimeout": "1s"})).await;
    retried(&a, "RequestCancelWorkflowExecution", execution("cancels")).await;
    retried(&a, "TerminateWorkflowExecution", execution("terminated")).await;
    let activity = |queue: &str, timeout: &str| {
        command::activity(queue, queue, json!({timeout: "1s", "retryPolicy": {"maximumAttempts": 1}}))
    };
    let activities = [activity("unpolled", "scheduleToStartTimeout"), activity("silent", "heartbeatTimeout")];
    for (id, commands) in [
        ("completes", &[command::complete()][..]),
        ("fails", &[command::fail()]),
        ("cancels", &[command::cancel()]),
        ("continues", &[command::continue_as_new(json!({}))]),
        ("activities", &activities),
    ] {
        decide(&a, id, commands).await.expect(id);
    }
    let rejected = decide(&a, "rejected", &[command::complete(), command::timer("late", "1s")]).await;
    assert!(rejected.is_err(), "no command may follow the close: {rejected:?}");
    poll(&a, "PollActivityTaskQueue", "silent").await;
    poll(&a, "PollWorkflowTaskQueue", "slow").await;

    let timeouts = [
        ("schedule_to_start_timeout", "unpolled"),
        ("heartbeat_timeout", "silent"),
        ("start_to_close_timeout", "slow"),
    ];
    for (name, queue) in OUTCOMES.into_iter().chain(timeouts) {
        wait::until_eq(&(name, 1.0), || (name, sum(&a, name, &[("taskqueue", queue)])));
        assert_eq!(sum(&a, name, &[]), 1.0, "{name}");
    }
    let starts = |server: &Server, kind| sum(server, "task_schedule_to_start_latency_count", &[("task_type", kind)]);
    assert_eq!([starts(&a, "Workflow"), starts(&a, "Activity")], [7.0, 1.0]);
    let backlog = |server: &Server| sum(server, "approximate_backlog_count", &[("taskqueue", "waits")]);
    assert_eq!([backlog(&a), backlog(&b)], [1.0, 0.0]);
    assert!(0.0 < sum(&a, "approximate_backlog_age_seconds", &[("taskqueue", "waits")]));

    // After a graceful failover, b has applied every event of a.
    let _ = cli::meridian_at(a.address(0), "failover shop --to b").ok();
    a.kill();
    wait::until_eq(&1.0, || backlog(&b));
    for (name, _) in OUTCOMES.into_iter().chain(timeouts) {
        assert_eq!(sum(&b, name, &[]), 0.0, "{name} in the former standby");
    }
    decide(&b, "waits", &[command::complete()]).await.expect("b is active");
    wait::until_eq(&1.0, || sum(&b, "workflow_success", &[("workflowType", "type")]));
    assert_eq!(starts(&b, "Workflow"), 1.0);
    assert_eq!(["a", "b"].map(|it| sum(&b, "namespace_active", &[("active_cluster", it)])), [0.0, 1.0]);
    assert_eq!(b.count_logged("namespace is active here"), 1, "{}", b.log());
}

/// Cluster `a` records a signal while its replica `b` is down, and dies. `is_acknowledged`: `a` first gives up on `b`.
async fn lose_a_after_a_signal(name: &str, is_acknowledged: bool) -> Quorum {
    let replica_timeout = if is_acknowledged { "1s" } else { "60s" };
    let mut quorum = Quorum::start(name);
    let policy = ["policy", "shop", "--mode=automatic", "--durability=remote", "--replica-timeout", replica_timeout];
    let _ = quorum.at_a(&policy).ok();
    wait::until_eq(&json!([]), || quorum.at_a(&["quorum", "status", "-o", "json"]).json()["findings"].clone());
    start(&quorum.a, "one", json!({})).await;
    quorum.b.kill();
    if is_acknowledged {
        retried(&quorum.a, "SignalWorkflowExecution", request::signal("one")).await;
    } else {
        call(&quorum.a, "SignalWorkflowExecution", request::signal("one")).await.expect_err("nobody confirms it");
    }
    quorum.a.kill();
    quorum.b.restart();
    quorum
}

/// Lets `b` write another branch, and brings `a` back. Both clusters must then count one event in only one of two metrics.
async fn expect_losing_event(quorum: &mut Quorum, counted: &str, not_counted: &str) {
    let signal = request::merged(request::signal("one"), json!({"requestId": "in b"}));
    retried(&quorum.b, "SignalWorkflowExecution", signal).await;
    quorum.a.restart();
    for server in [&quorum.a, &quorum.b] {
        wait::until_eq(&[1.0, 0.0], || [counted, not_counted].map(|name| sum(server, name, &[])));
    }
}

#[tokio::test]
async fn a_failover_with_zero_rpo_loses_only_unacknowledged_events() {
    let mut quorum = lose_a_after_a_signal("metrics-zero-rpo", false).await;
    quorum.until_active("b");
    expect_losing_event(&mut quorum, "replication_unacknowledged_events", "replication_lost_events").await;
    let moved = [("from_cluster", "a"), ("to_cluster", "b")];
    assert!(0.0 < sum(&quorum.b, "automatic_failover_timestamp_seconds", &moved));
}

#[tokio::test]
async fn a_forced_failover_of_a_synchronous_namespace_counts_its_loss() {
    let mut quorum = lose_a_after_a_signal("metrics-loss", true).await;
    wait::until("the forced failover", || {
        let forced = quorum.at_b(&["failover", "shop", "--to", "b", "--force", "--yes"]);
        if forced.success { Ok(()) } else { Err(forced) }
    });
    expect_losing_event(&mut quorum, "replication_lost_events", "replication_unacknowledged_events").await;
    assert_eq!(sum(&quorum.b, "automatic_failover_timestamp_seconds", &[]), 0.0);
}
