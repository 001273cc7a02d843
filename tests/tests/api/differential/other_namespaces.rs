//! Workflows that start, signal and cancel workflows in another namespace, on servers where that is enabled.

use std::sync::LazyLock;

use serde_json::{Value, json};
use tests::{
    raw::Client,
    request::command::{cancel_external, child, complete, signal_external},
    server::Server,
};

use super::{
    compare::{Servers, compare_on},
    side::Side,
};

static SERVERS: LazyLock<Servers> =
    LazyLock::new(|| Servers::start("other-namespaces", &[("system.enableCrossNamespaceCommands", true)], register));

fn register(server: &Server) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let client = Client::connect(server.address(0)).await.expect("connect");
        for name in ["default", "other"] {
            let request = json!({"namespace": name, "workflowExecutionRetentionPeriod": "86400s"});
            // One of the servers already has one of these namespaces.
            let _ = client.call("RegisterNamespace", request).await;
        }
        let count = json!({"namespace": "other"});
        tests::wait::until_async("the namespace", async || {
            client.call("CountWorkflowExecutions", count.clone()).await.map_err(|refusal| refusal.to_string())
        })
        .await;
    });
}

async fn history_there(side: &mut Side, name: &str) {
    let request = json!({"namespace": "other", "execution": {"workflowId": side.id(name)}});
    side.step(&format!("history of {name} there"), "GetWorkflowExecutionHistory", request).await;
}

async fn task_there(side: &mut Side) -> Value {
    let poll = json!({"namespace": "other", "taskQueue": {"name": side.script}, "identity": "worker"});
    side.step("task there", "PollWorkflowTaskQueue", poll).await
}

#[test]
fn a_child_in_another_namespace() {
    compare_on(&SERVERS, "child in another namespace", async |side| {
        let (id, queue) = (side.id("child"), side.script.clone());
        side.started_with("parent", json!([child(&id, &queue, json!({"namespace": "other"}))])).await;
        side.until_last_event("parent", "WORKFLOW_TASK_SCHEDULED").await;
        let task = side.workflow_task().await;
        let task_of_child = task_there(side).await;
        side.complete(&task, json!([])).await;
        let done = json!({
            "namespace": "other", "identity": "worker", "taskToken": task_of_child["taskToken"], "commands": [complete()],
        });
        side.call("RespondWorkflowTaskCompleted", done).await;
        side.until_last_event("parent", "WORKFLOW_TASK_SCHEDULED").await;
        side.history("parent").await;
        history_there(side, "child").await;
        side.describe("parent").await;
    });
}

#[test]
fn signals_and_cancel_requests_into_another_namespace() {
    compare_on(&SERVERS, "calls into another namespace", async |side| {
        let (target, queue) = (side.id("target"), side.script.clone());
        let start = json!({
            "namespace": "other", "workflowId": target, "workflowType": {"name": "type"}, "taskQueue": {"name": queue},
            "requestId": "start",
        });
        side.call("StartWorkflowExecution", start).await;
        let there = json!({"namespace": "other"});
        for (name, command) in [
            ("signal", signal_external(&target, there.clone())),
            ("cancel", cancel_external(&target, there.clone())),
            ("signal to nobody", signal_external(&side.id("nobody"), there)),
        ] {
            side.started_with(name, json!([command])).await;
            side.until_last_event(name, "WORKFLOW_TASK_SCHEDULED").await;
            side.history(name).await;
            let task = side.workflow_task().await;
            side.complete(&task, json!([complete()])).await;
        }
        history_there(side, "target").await;
    });
}

#[test]
fn a_namespace_that_does_not_exist() {
    compare_on(&SERVERS, "calls into no namespace", async |side| {
        let (nobody, queue) = (side.id("nobody"), side.script.clone());
        let there = json!({"namespace": "nowhere"});
        for (name, command) in [
            ("child", child(&nobody, &queue, there.clone())),
            ("signal", signal_external(&nobody, there.clone())),
            ("cancel", cancel_external(&nobody, there)),
        ] {
            side.started_with(name, json!([command])).await;
            side.history(name).await;
        }
    });
}
