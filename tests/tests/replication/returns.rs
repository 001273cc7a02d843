//! Clusters that were down for longer than the retention period. Workflows that closed or were deleted in the meantime
//! stay so, even if a cluster returns with an old copy of them.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{
    certificates::Environment,
    cli,
    pair::{self, Keep},
    provision,
    raw::Client,
    request::{command, start},
    server::Server,
    wait,
};

/// The number of days to skip. Runs are retained for one day after they close.
const LONG_AFTER: u32 = 3;

/// `a` dies, and `b` takes over by force and finishes an order. By the time `a` is back, that order has expired.
#[tokio::test(flavor = "multi_thread")]
async fn an_order_that_another_cluster_finished_is_not_worked_on_again() {
    let [mut a, mut b] = pair::start("returns-active", Keep::OnDisk);
    pair::join(&a, &b);
    create(&a, &[&a, &b], &["a", "b"]);
    begin(&a, &["order", "other"]).await;
    until_open(&[&b], &["order", "other"]);
    a.kill();
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--force", "--yes", "--address", b.address(0)]).ok();
    work(&b, "order", command::complete()).await;
    restart_later(&mut [&mut b]);
    until_open(&[&b], &["other"]);
    a.restart_after(LONG_AFTER);
    // A worker that has been waiting for `a` polls immediately.
    assert!(!is_given(&a, "order").await);
    until_open(&[&a, &b], &["other"]);
    assert!(!is_given(&b, "order").await && is_given(&b, "other").await);
}

/// The standby `c` is down while one order is finished, another continues as new twice, and a third is deleted. Then
/// `c` returns and takes over.
#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_was_away_takes_over_what_is_open_and_no_more() {
    let [mut a, mut b] = pair::start("returns-standby", Keep::OnDisk);
    let mut c = pair::third("returns-standby", Keep::OnDisk);
    pair::join(&a, &b);
    pair::join(&a, &c);
    pair::join(&b, &c);
    create(&a, &[&a, &b, &c], &["a", "b", "c"]);
    begin(&a, &["chain", "deleted", "order", "other"]).await;
    until_open(&[&b, &c], &["chain", "deleted", "order", "other"]);
    c.kill();
    work(&a, "order", command::complete()).await;
    work(&a, "chain", command::continue_as_new(json!({}))).await;
    work(&a, "chain", command::continue_as_new(json!({}))).await;
    let client = Client::connect(a.address(0)).await.expect("connect");
    let delete = json!({"namespace": "default", "workflowExecution": {"workflowId": "deleted"}});
    let _ = client.call_with_retries("DeleteWorkflowExecution", delete).await.expect("it is deleted");
    until_open(&[&a, &b], &["chain", "other"]);
    restart_later(&mut [&mut a, &mut b]);
    c.restart_after(LONG_AFTER);
    until_open(&[&a, &b, &c], &["chain", "other"]);
    let _ = cli::meridian(&["failover", "default", "--to", "c", "--address", c.address(0)]).ok();
    assert!(!is_given(&c, "order").await && !is_given(&c, "deleted").await);
    assert!(is_given(&c, "chain").await && is_given(&c, "other").await);
    until_open(&[&a, &b, &c], &["chain", "other"]);
}

/// `b` leaves the namespace, and joins again with an old copy of an order that was deleted meanwhile and one that was finished.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_joins_again_brings_nothing_back() {
    let [mut a, mut b] = pair::start("returns-member", Keep::OnDisk);
    pair::join(&a, &b);
    create(&a, &[&a, &b], &["a", "b"]);
    begin(&a, &["deleted", "order", "other"]).await;
    until_open(&[&b], &["deleted", "order", "other"]);
    let update = ["operator", "namespace", "update", "--namespace=default", "--cluster=a"];
    let _ = cli::temporal(a.address(0), &update).ok();
    wait::until_eq(&json!(["a"]), || members(&b));
    work(&a, "order", command::complete()).await;
    let client = Client::connect(a.address(0)).await.expect("connect");
    let delete = json!({"namespace": "default", "workflowExecution": {"workflowId": "deleted"}});
    let _ = client.call_with_retries("DeleteWorkflowExecution", delete).await.expect("it is deleted");
    restart_later(&mut [&mut a, &mut b]);
    until_open(&[&a], &["other"]);
    let _ = cli::temporal(a.address(0), &[update.as_slice(), &["--cluster=b"]].concat()).ok();
    wait::until_eq(&json!(["a", "b"]), || members(&b));
    until_open(&[&a, &b], &["other"]);
    assert!(!is_given(&a, "order").await && !is_given(&a, "deleted").await && is_given(&a, "other").await);
}

/// An order that no worker took for days looks like one that a restore has resurrected. An operator
/// finds it in `b`, and `b` has it closed in the active cluster.
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_finds_and_closes_what_came_back() {
    let [mut a, mut b] = pair::start("returns-found", Keep::OnDisk);
    pair::join(&a, &b);
    create(&a, &[&a, &b], &["a", "b"]);
    begin(&a, &["order", "signal", "timer"]).await;
    work(&a, "signal", command::marker("asked")).await;
    work(&a, "timer", command::timer("reminder", "2592000s")).await;
    restart_later(&mut [&mut a, &mut b]);
    until_open(&[&a, &b], &["order", "signal", "timer"]);
    let returned = |more: &[&str]| {
        let command = ["replication", "returned", "default", "-o", "json", "--address", b.address(0)];
        cli::meridian_with(&Environment(provision::later(LONG_AFTER).into()), &[command.as_slice(), more].concat())
    };
    let found = |more: &[&str]| {
        let runs = returned(more).json()["runs"].clone();
        let runs = runs.as_array().expect("a list").iter();
        runs.map(|run| json!([run["workflow_id"], run["owed"], run["closed"]])).collect::<Value>()
    };
    wait::until_eq(&json!([["order", "workflow task", false]]), || found(&[]));
    assert_eq!(found(&["--workflow-id", "timer"]), json!([]));
    assert_eq!(found(&["--gap", "96h"]), json!([]));
    let unasked = returned(&["--close"]).refused();
    assert!(unasked.contains("use --yes to close runs of default"), "{unasked}");
    assert_eq!(found(&["--close", "--yes"]), json!([["order", "workflow task", true]]));
    until_open(&[&a, &b], &["signal", "timer"]);
    assert_eq!(found(&[]), json!([]));
    let unknown = cli::meridian(&["replication", "returned", "nowhere", "--address", b.address(0)]).refused();
    assert!(unknown.contains("Namespace nowhere is not found"), "{unknown}");
}

/// All servers stop first, because a skew between their clocks would extend the retention.
fn restart_later(servers: &mut [&mut Server]) {
    for server in &mut *servers {
        assert!(server.stop().success(), "{}", server.process().log_tail());
    }
    for server in servers {
        server.restart_after(LONG_AFTER);
    }
}

/// Creates a namespace of these clusters, and waits until all servers know it.
fn create(at: &Server, servers: &[&Server], clusters: &[&str]) {
    let clusters: Vec<String> = clusters.iter().map(|cluster| format!("--cluster={cluster}")).collect();
    let create = ["operator", "namespace", "create", "--namespace=default", "--global", "--active-cluster=a"];
    let retention = ["--retention=1d"];
    let clusters: Vec<&str> = clusters.iter().map(String::as_str).collect();
    let _ = cli::temporal(at.address(0), &[create.as_slice(), &retention, &clusters].concat()).ok();
    for server in servers {
        wait::until("the namespace", || {
            let known = cli::temporal(server.address(0), &["operator", "namespace", "describe", "--namespace=default"]);
            if known.success { Ok(()) } else { Err(known.err) }
        });
    }
}

fn members(server: &Server) -> Value {
    let describe = ["operator", "namespace", "describe", "--namespace=default", "-o", "json"];
    let clusters = cli::temporal(server.address(0), &describe).json()["replicationConfig"]["clusters"].clone();
    clusters.as_array().into_iter().flatten().map(|cluster| cluster["clusterName"].clone()).collect()
}

async fn begin(server: &Server, ids: &[&str]) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    for id in ids {
        let _ = client.call_with_retries("StartWorkflowExecution", start(id, id)).await.expect("it is started");
    }
}

/// Takes the workflow's task and completes it with a command.
async fn work(server: &Server, id: &str, command: Value) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    let task = poll(&client, id).await.expect("a task waits");
    let done = json!({"namespace": "default", "taskToken": task["taskToken"], "commands": [command]});
    let _ = client.call("RespondWorkflowTaskCompleted", done).await.expect("the completion is taken");
}

/// Whether a poll gets a task of the workflow.
async fn is_given(server: &Server, id: &str) -> bool {
    poll(&Client::connect(server.address(0)).await.expect("connect"), id).await.is_some()
}

async fn poll(client: &Client, id: &str) -> Option<Value> {
    let poll = json!({"namespace": "default", "taskQueue": {"name": id}, "identity": "worker"});
    let client = client.with_deadline(Duration::from_secs(5));
    let response = client.call("PollWorkflowTaskQueue", poll).await.ok()?;
    response["taskToken"].is_string().then_some(response)
}

/// Waits until exactly these workflows are open on these servers.
fn until_open(servers: &[&Server], expected: &[&str]) {
    for server in servers {
        let list = ["workflow", "list", "--query", "ExecutionStatus = 'Running'", "-o", "json"];
        wait::until_eq(&expected.iter().map(|id| json!(id)).collect::<Vec<_>>(), || {
            let listed = cli::temporal(server.address(0), &list).json();
            let mut ids: Vec<Value> =
                listed.as_array().into_iter().flatten().map(|run| run["execution"]["workflowId"].clone()).collect();
            ids.sort_by_key(ToString::to_string);
            ids
        });
    }
}
