//! Run options, start requests that attach to an existing run, and eager starts.

use serde_json::{Value, json};
use tests::request::{
    command::{complete, continue_as_new},
    merged,
};

use super::{compare::compare, side::Side};

/// A link to one of the caller's events.
fn link() -> Value {
    let event = json!({"eventId": "1", "eventType": "EVENT_TYPE_WORKFLOW_EXECUTION_STARTED"});
    json!({"workflowEvent": {
        "namespace": "default", "workflowId": "caller", "runId": "5c6ec7c1-0e02-4a0a-9c47-f5e4b2b9d6a1", "eventRef": event,
    }})
}

fn attaching(request: &str, options: Value) -> Value {
    json!({
        "requestId": request,
        "workflowIdConflictPolicy": "WORKFLOW_ID_CONFLICT_POLICY_USE_EXISTING",
        "onConflictOptions": options,
        "links": [link()],
    })
}

#[test]
fn start_requests_attach_to_an_existing_run() {
    compare("attached requests", async |side| {
        side.start_with("one", json!({"requestId": "first"})).await;
        let both = json!({"attachRequestId": true, "attachLinks": true});
        side.start_with("one", attaching("second", json!({"attachRequestId": true}))).await;
        side.start_with("one", attaching("second", both.clone())).await;
        side.start_with("one", json!({"requestId": "second"})).await;
        side.start_with("one", attaching("third", both.clone())).await;
        side.start_with("one", attaching("fourth", json!({"attachLinks": true}))).await;
        side.start_with("one", attaching("fifth", json!({"attachCompletionCallbacks": true}))).await;
        side.start_with("one", json!({"requestId": "sixth", "onConflictOptions": both})).await;
        side.history("one").await;
        side.describe("one").await;
        // While a workflow task is started, the event is buffered.
        let task = side.workflow_task().await;
        side.start_with("one", attaching("seventh", json!({"attachRequestId": true}))).await;
        side.start_with("one", json!({"requestId": "seventh"})).await;
        side.describe("one").await;
        side.complete(&task, json!([])).await;
        side.history("one").await;
        side.call(
            "TerminateWorkflowExecution",
            json!({"namespace": "default", "workflowExecution": {"workflowId": side.id("one")}}),
        )
        .await;
        side.start_with("one", json!({"requestId": "third"})).await;
    });
}

/// Change options of a run, as a step.
async fn change(side: &mut Side, name: &str, fields: Value) {
    let run =
        json!({"namespace": "default", "identity": "operator", "workflowExecution": {"workflowId": side.id("run")}});
    side.step(&format!("options: {name}"), "UpdateWorkflowExecutionOptions", merged(run, fields)).await;
}

#[test]
fn priorities_change() {
    compare("workflow options", async |side| {
        side.start_with("run", json!({"priority": {"priorityKey": 4}})).await;
        let priority =
            |fields: Value, mask: &str| json!({"workflowExecutionOptions": {"priority": fields}, "updateMask": mask});
        change(side, "priority", priority(json!({"priorityKey": 2}), "priority")).await;
        change(side, "the same", priority(json!({"priorityKey": 2}), "priority")).await;
        let fairness = json!({"priorityKey": 5, "fairnessKey": "x"});
        change(side, "part of it", priority(fairness, "priority.fairnessKey")).await;
        change(side, "negative", priority(json!({"priorityKey": -1}), "priority")).await;
        change(side, "nothing", json!({"workflowExecutionOptions": {}, "updateMask": ""})).await;
        change(side, "no options", json!({"updateMask": "priority"})).await;
        change(side, "no mask", json!({"workflowExecutionOptions": {}})).await;
        side.history("run").await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([continue_as_new(json!({"backoffStartInterval": "1s"}))])).await;
        let next = side.workflow_task().await;
        side.complete(&next, json!([complete()])).await;
        side.history("run").await;
        change(side, "closed run", priority(json!({"priorityKey": 1}), "priority")).await;
    });
}

#[test]
fn the_caller_takes_the_first_task() {
    compare("eager starts", async |side| {
        let eager = json!({"requestEagerExecution": true, "requestId": "mine"});
        let started = side.start_with("one", eager.clone()).await;
        side.start_with("one", eager.clone()).await;
        side.describe("one").await;
        side.complete(&started["eagerWorkflowTask"], json!([complete()])).await;
        side.history("one").await;
        side.start_with("one", eager.clone()).await;
        side.start_with("delayed", merged(eager, json!({"workflowStartDelay": "3600s"}))).await;
    });
}
