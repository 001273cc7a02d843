//! Workflows that an operator pauses.

use serde_json::{Value, json};
use tests::request::{
    self,
    command::{activity, complete, timer},
    merged,
};

use super::{compare::compare, side::Side};

/// Pauses or unpauses a workflow.
async fn operate(side: &mut Side, rpc: &str, name: &str, request_id: &str) {
    let request = json!({
        "namespace": "default", "workflowId": side.id(name), "identity": "operator", "reason": "a bad deploy",
        "requestId": request_id,
    });
    side.call(rpc, request).await;
}

async fn pause(side: &mut Side, name: &str, request_id: &str) {
    operate(side, "PauseWorkflowExecution", name, request_id).await;
}

async fn unpause(side: &mut Side, name: &str, request_id: &str) {
    operate(side, "UnpauseWorkflowExecution", name, request_id).await;
}

async fn signal(side: &mut Side, name: &str) {
    side.call("SignalWorkflowExecution", request::signal(&side.id(name))).await;
}

#[test]
fn a_workflow_is_paused_before_its_first_task() {
    compare("paused before its first task", async |side| {
        side.start("run").await;
        pause(side, "run", "first").await;
        pause(side, "run", "first").await;
        side.history("run").await;
        side.describe("run").await;
        signal(side, "run").await;
        let query = json!({"queryType": "state"});
        let execution = json!({"workflowId": side.id("run")});
        side.call("QueryWorkflow", json!({"namespace": "default", "execution": execution, "query": query})).await;
        let update = json!({"meta": {"updateId": "update"}, "input": {"name": "change"}});
        let update = json!({"namespace": "default", "workflowExecution": execution, "request": update});
        side.call("UpdateWorkflowExecution", update).await;
        unpause(side, "run", "second").await;
        unpause(side, "run", "another").await;
        side.history("run").await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([complete()])).await;
        pause(side, "run", "third").await;
        unpause(side, "run", "third").await;
        side.describe("run").await;
    });
}

#[test]
fn a_paused_workflow_takes_what_comes() {
    compare("paused at work", async |side| {
        let commands = json!([activity("a", &side.script, json!({})), timer("t", "1s")]);
        side.started_with("run", commands).await;
        let task = side.activity_task().await;
        pause(side, "run", "first").await;
        side.call("RespondActivityTaskCompleted", json!({"taskToken": task["taskToken"]})).await;
        side.until_last_event("run", "TIMER_FIRED").await;
        side.history("run").await;
        side.describe("run").await;
        unpause(side, "run", "second").await;
        let task = side.workflow_task().await;
        // A worker has the task, so the run pauses when the task completes.
        pause(side, "run", "third").await;
        unpause(side, "run", "fourth").await;
        pause(side, "run", "fifth").await;
        side.describe("run").await;
        signal(side, "run").await;
        side.complete(&task, json!([])).await;
        side.history("run").await;
        let terminate = json!({"namespace": "default", "workflowExecution": {"workflowId": side.id("run")}});
        side.call("TerminateWorkflowExecution", terminate).await;
        side.describe("run").await;
    });
}

#[test]
fn bad_pauses() {
    compare("bad pauses", async |side| {
        side.start("run").await;
        let good = json!({"namespace": "default", "workflowId": side.id("run")});
        let long = "x".repeat(1001);
        let bad: [(&str, Value); 6] = [
            ("no workflow", json!({"workflowId": ""})),
            ("unknown workflow", json!({"workflowId": "nobody"})),
            ("bad run", json!({"runId": "one"})),
            ("long reason", json!({"reason": long})),
            ("long identity", json!({"identity": long})),
            ("long request", json!({"requestId": long})),
        ];
        for rpc in ["PauseWorkflowExecution", "UnpauseWorkflowExecution"] {
            for (name, fields) in &bad {
                side.step(&format!("{rpc}: {name}"), rpc, merged(good.clone(), fields.clone())).await;
            }
        }
    });
}
