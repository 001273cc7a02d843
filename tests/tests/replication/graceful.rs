//! What a client has begun in one cluster goes on in the other after a graceful failover.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tests::{
    cli,
    raw::Client,
    request::{self, merged},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_page_token_is_valid_in_every_cluster() {
    let (server, [a, b]) = start("tokens").await;
    call(&a, "StartWorkflowExecution", request::start("long", "nobody")).await;
    for number in 0..6 {
        call(&a, "SignalWorkflowExecution", signal("long", number)).await;
    }
    let mut turns = [(&a, "b"), (&b, "a")].into_iter().cycle();
    for rpc in ["GetWorkflowExecutionHistory", "GetWorkflowExecutionHistoryReverse"] {
        let (mut ids, mut token) = (Vec::new(), Value::Null);
        for (client, to) in &mut turns {
            let request = json!({"execution": {"workflowId": "long"}, "maximumPageSize": 2, "nextPageToken": token});
            let page = call(client, rpc, request).await;
            let events = page["history"]["events"].as_array().into_iter().flatten();
            ids.extend(events.map(|event| event["eventId"].as_str().expect("an ID").parse::<u32>().expect("a number")));
            token = page["nextPageToken"].clone();
            fail_over(&server, to);
            if token.is_null() {
                break;
            }
        }
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(1..=8), "{rpc}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_job_skips_no_workflow_while_its_namespace_moves() {
    const WORKFLOWS: usize = 60;
    let (server, [a, _]) = start("batch").await;
    for number in 0..WORKFLOWS {
        call(&a, "StartWorkflowExecution", request::start(&number.to_string(), "nobody")).await;
    }
    let job = json!({
        "jobId": "job", "reason": "why", "visibilityQuery": "TaskQueue = 'nobody'", "maxOperationsPerSecond": 20,
        "signalOperation": {"signal": "go"},
    });
    call(&a, "StartBatchOperation", job).await;
    let mut targets = ["b", "a"].into_iter().cycle().take(6);
    let ended = wait::until_async("the end of the job", async || {
        targets.next().inspect(|to| fail_over(&server, to));
        let job = call(&a, "DescribeBatchOperation", json!({"jobId": "job"})).await;
        if job["state"] == "BATCH_OPERATION_STATE_COMPLETED" { Ok(job) } else { Err(job) }
    });
    assert_eq!(ended.await["failureOperationCount"], Value::Null);
    for number in 0..WORKFLOWS {
        let history = call(&a, "GetWorkflowExecutionHistory", json!({"execution": {"workflowId": number.to_string()}}));
        let history = history.await.to_string();
        assert_eq!(history.matches("EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED").count(), 1, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connected_peer_has_a_change_of_a_namespace_once_it_is_acknowledged() {
    let (_server, [a, b]) = start("changes").await;
    for number in 0..5 {
        let (namespace, b) = (json!({"namespace": format!("shop-{number}")}), b.without_redirection());
        let replicated = json!({
            "isGlobalNamespace": true, "clusters": [{"clusterName": "a"}, {"clusterName": "b"}],
            "workflowExecutionRetentionPeriod": "86400s",
        });
        call(&a, "RegisterNamespace", merged(namespace.clone(), replicated)).await;
        call(&b, "DescribeNamespace", namespace.clone()).await;
        let attribute = json!({"searchAttributes": {"Colour": "INDEXED_VALUE_TYPE_KEYWORD"}});
        call(&a, "AddSearchAttributes", merged(namespace.clone(), attribute)).await;
        call(&b, "CountWorkflowExecutions", merged(namespace, json!({"query": "Colour = 'red'"}))).await;
    }
}

/// Here the failovers also meet workflow tasks that a worker has.
#[test]
fn a_query_reflects_each_acknowledged_signal() {
    let (server, sdk) = (Server::meridian("queries", 2, &[]), Sdk::start(Language::Python));
    sdk.work("main", server.address(0), "orders");
    let (run, has_ended) = (sdk.run(server.address(1), "orders", "sum", "Counter", json!([])), AtomicBool::new(false));
    std::thread::scope(|threads| {
        threads.spawn(|| {
            ["b", "a"].into_iter().cycle().take(20).for_each(|to| fail_over(&server, to));
            has_ended.store(true, Ordering::Relaxed);
        });
        for sum in (1..1000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
            run.signal("add", json!([1]));
            assert_eq!(run.query("total"), sum);
        }
    });
}

async fn start(name: &str) -> (Server, [Client; 2]) {
    let server = Server::meridian(name, 2, &[]);
    let connect = async |cluster| Client::connect(server.address(cluster)).await.expect("connect");
    let clients = [connect(0).await, connect(1).await];
    (server, clients)
}

fn fail_over(server: &Server, to: &str) {
    _ = cli::meridian_at(server.address(0), &format!("failover default --to {to}")).ok();
}

fn signal(workflow: &str, number: u32) -> Value {
    merged(request::signal(workflow), json!({"requestId": number.to_string()}))
}

async fn call(client: &Client, rpc: &str, fields: Value) -> Value {
    let response = client.call(rpc, merged(json!({"namespace": "default"}), fields)).await;
    response.unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
}
