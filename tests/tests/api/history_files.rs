//! `meridian import --file` with histories that are older than the retention period.

use std::fs;

use serde_json::{Value, json};
use tests::{cli, raw::Client, request, server::Server, wait};

fn history(started: Value) -> String {
    let started =
        request::merged(json!({"workflowType": {"name": "Order"}, "taskQueue": {"name": "q"}, "oldField": 1}), started);
    let time = "2021-03-01T10:00:00Z";
    let events = json!([
        {"eventId": 2, "eventTime": time, "eventType": "WorkflowExecutionTerminated", "workflowExecutionTerminatedEventAttributes": {}},
        {"eventId": 1, "eventTime": time, "eventType": "WorkflowExecutionStarted", "workflowExecutionStartedEventAttributes": started},
    ]);
    json!({"events": events}).to_string()
}

#[tokio::test]
async fn old_runs_and_their_copies_stay_for_a_retention_period_from_the_import() {
    let mut server = Server::meridian_on_disk("history-files", 1);
    let file = server.folder().join("nameless.json");
    let import = |text: String, more: &str| {
        fs::write(&file, text).expect("write");
        cli::meridian_at(server.address(0), &format!("import -o json --file {}{more}", file.display())).json()
    };
    let named = json!({"workflowId": "order", "originalExecutionRunId": "7a1c0e52-3b64-4d19-8f20-5c9e6b1d4a73"});
    let original = import(history(named.clone()), "");
    assert_eq!(original["omitted_fields"], json!(["WorkflowExecutionStartedEventAttributes.oldField"]));
    assert_eq!(original["run_id"], named["originalExecutionRunId"]);
    assert_ne!(import(history(named), " --workflow-id copy")["run_id"], original["run_id"]);
    assert_eq!(import(history(json!({})), "")["workflow_id"], "nameless");
    let count = async |server: &Server| {
        let client = Client::connect(server.address(0)).await.expect("connect");
        client.call_with_retries("CountWorkflowExecutions", json!({"namespace": "default"})).await.expect("a count")["count"].take()
    };
    server.kill();
    server.restart();
    assert_eq!(count(&server).await, "3");
    server.kill();
    server.restart_after(40);
    wait::until_async("the retention", async || count(&server).await.as_null().ok_or("they stay")).await;
}
