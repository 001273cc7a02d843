//! Operator actions on pending activities: pause, unpause, reset, update options.

use serde_json::{Value, json};
use tests::{
    raw::payloads,
    request::{
        command::{activity, complete},
        merged,
    },
};

use super::{compare::compare, side::Side};

/// Calls an RPC on pending activities, as a step.
async fn operate(side: &mut Side, name: &str, rpc: &str, of: &str, fields: Value) {
    let request = json!({"namespace": "default", "execution": {"workflowId": side.id(of)}, "identity": "operator"});
    side.step(&format!("{rpc}: {name}"), rpc, merged(request, fields)).await;
}

fn of_token(task: &Value, fields: Value) -> Value {
    merged(json!({"namespace": "default", "identity": "worker", "taskToken": task["taskToken"]}), fields)
}

fn progress() -> Value {
    json!({"details": payloads(&[json!("half")])})
}

fn failure() -> Value {
    json!({"failure": {"message": "failed", "source": "test", "applicationFailureInfo": {"type": "Type"}}})
}

/// Schedules the activities `a` and `b` of one type, with the given retry interval.
async fn scheduled(side: &mut Side, name: &str, interval: &str) {
    let fields = json!({"retryPolicy": {"initialInterval": interval, "maximumAttempts": 5}, "heartbeatTimeout": "60s"});
    let commands = ["a", "b"].map(|id| activity(id, &side.script, fields.clone()));
    side.started_with(name, json!(commands)).await;
}

#[test]
fn paused_before_they_start() {
    compare("activities paused", async |side| {
        scheduled(side, "held", "1s").await;
        let pause = json!({"id": "a", "reason": "a look", "requestId": "first"});
        operate(side, "one", "PauseActivity", "held", pause.clone()).await;
        side.describe("held").await;
        operate(side, "again", "PauseActivity", "held", json!({"id": "a", "requestId": "second"})).await;
        operate(side, "of a type, one of them paused", "PauseActivity", "held", json!({"type": "activity"})).await;
        operate(side, "one", "UnpauseActivity", "held", json!({"id": "a"})).await;
        side.describe("held").await;
        // The real server counts a state transition for these, though nothing changes.
        operate(side, "that is not paused", "UnpauseActivity", "held", json!({"id": "b"})).await;
        operate(side, "all", "UnpauseActivity", "held", json!({"unpauseAll": true})).await;
        operate(side, "one", "PauseActivity", "held", pause.clone()).await;
        operate(side, "repeated", "PauseActivity", "held", pause).await;
    });
}

#[test]
fn paused_while_a_worker_has_it() {
    compare("running activity paused", async |side| {
        let fields = json!({"retryPolicy": {"initialInterval": "3600s"}, "heartbeatTimeout": "60s"});
        side.started_with("held", json!([activity("a", &side.script, fields)])).await;
        let task = side.activity_task().await;
        // For a later attempt, the real server forgets which worker has it.
        operate(side, "first attempt", "ResetActivity", "held", json!({"id": "a"})).await;
        side.call("RecordActivityTaskHeartbeat", of_token(&task, progress())).await;
        operate(side, "running", "PauseActivity", "held", json!({"id": "a", "reason": "stop"})).await;
        side.describe("held").await;
        side.call("RecordActivityTaskHeartbeat", of_token(&task, progress())).await;
        side.call("RespondActivityTaskFailed", of_token(&task, failure())).await;
        side.describe("held").await;
        operate(side, "after a failure", "UnpauseActivity", "held", json!({"id": "a"})).await;
        let task = side.activity_task().await;
        side.call("RespondActivityTaskCompleted", of_token(&task, json!({}))).await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([complete()])).await;
        side.history("held").await;
        operate(side, "of a closed run", "PauseActivity", "held", json!({"id": "a"})).await;
    });
}

#[test]
fn reset_while_it_waits_for_its_next_attempt() {
    compare("activity reset", async |side| {
        let fields = json!({"retryPolicy": {"initialInterval": "3600s"}, "heartbeatTimeout": "60s"});
        side.started_with("again", json!([activity("a", &side.script, fields)])).await;
        let task = side.activity_task().await;
        side.call("RecordActivityTaskHeartbeat", of_token(&task, progress())).await;
        side.call("RespondActivityTaskFailed", of_token(&task, failure())).await;
        operate(side, "waiting", "ResetActivity", "again", json!({"id": "a", "resetHeartbeat": true})).await;
        side.describe("again").await;
        let task = side.activity_task().await;
        side.call("RespondActivityTaskFailed", of_token(&task, failure())).await;
        operate(side, "waiting", "PauseActivity", "again", json!({"type": "activity"})).await;
        operate(side, "paused", "ResetActivity", "again", json!({"matchAll": true, "keepPaused": true})).await;
        side.describe("again").await;
        let unpause = json!({"type": "activity", "resetAttempts": true, "resetHeartbeat": true});
        operate(side, "from the first attempt", "UnpauseActivity", "again", unpause).await;
        side.describe("again").await;
    });
}

#[test]
fn options() {
    compare("activity options", async |side| {
        scheduled(side, "changed", "1s").await;
        let change = |fields: Value, mask: &str| json!({"id": "a", "activityOptions": fields, "updateMask": mask});
        for (name, fields) in [
            ("timeout", change(json!({"startToCloseTimeout": "10s"}), "startToCloseTimeout")),
            (
                "queue and attempts",
                change(
                    json!({"taskQueue": {"name": "elsewhere"}, "retryPolicy": {"maximumAttempts": 9}}),
                    "taskQueue.name,retryPolicy.maximumAttempts",
                ),
            ),
            ("no queue", change(json!({"taskQueue": {"name": ""}}), "taskQueue.name")),
            ("no timeout", change(json!({}), "startToCloseTimeout")),
            ("negative timeout", change(json!({"heartbeatTimeout": "-1s"}), "heartbeatTimeout")),
            (
                "negative interval",
                change(json!({"retryPolicy": {"initialInterval": "-5s"}}), "retryPolicy.initialInterval"),
            ),
            ("no options", json!({"id": "a"})),
            ("no mask", json!({"id": "a", "activityOptions": {}})),
            ("both", merged(change(json!({}), "startToCloseTimeout"), json!({"restoreOriginal": true}))),
            ("nothing", json!({})),
            ("unknown activity", merged(change(json!({}), "startToCloseTimeout"), json!({"id": "z"}))),
        ] {
            operate(side, name, "UpdateActivityOptions", "changed", fields).await;
        }
        side.describe("changed").await;
        let restore = json!({"id": "a", "restoreOriginal": true});
        operate(side, "restored", "UpdateActivityOptions", "changed", restore).await;
        let all = json!({"matchAll": true, "activityOptions": {"priority": {"priorityKey": 2}}});
        let all = merged(all, json!({"updateMask": "priority.priorityKey"}));
        operate(side, "all", "UpdateActivityOptions", "changed", all).await;
        side.describe("changed").await;
    });
}

#[test]
fn bad_requests() {
    compare("bad control of activities", async |side| {
        scheduled(side, "there", "1s").await;
        for rpc in ["PauseActivity", "UnpauseActivity", "ResetActivity"] {
            operate(side, "nothing", rpc, "there", json!({})).await;
            operate(side, "unknown id", rpc, "there", json!({"id": "z"})).await;
            operate(side, "unknown type", rpc, "there", json!({"type": "Other"})).await;
            operate(side, "no workflow id", rpc, "there", json!({"id": "a", "execution": {"workflowId": ""}})).await;
            operate(side, "unknown workflow", rpc, "missing", json!({"id": "a"})).await;
        }
    });
}

/// The same operations, through the methods that the CLI calls.
#[test]
fn one_activity() {
    compare("control of one activity", async |side| {
        scheduled(side, "held", "1s").await;
        let one = json!({
            "namespace": "default", "identity": "operator", "workflowId": side.id("held"), "activityId": "a",
        });
        let options = json!({"activityOptions": {"startToCloseTimeout": "10s"}, "updateMask": "startToCloseTimeout"});
        for (rpc, fields) in [
            ("PauseActivityExecution", json!({"reason": "a look", "requestId": "first"})),
            ("UnpauseActivityExecution", json!({})),
            ("UpdateActivityExecutionOptions", options),
            ("ResetActivityExecution", json!({"resetHeartbeat": true})),
        ] {
            side.call(rpc, merged(one.clone(), fields.clone())).await;
            side.describe("held").await;
            let unknown = merged(json!({"activityId": "z"}), fields.clone());
            side.step(&format!("{rpc}: unknown"), rpc, merged(one.clone(), unknown)).await;
            let nothing = merged(json!({"activityId": ""}), fields);
            side.step(&format!("{rpc}: nothing"), rpc, merged(one.clone(), nothing)).await;
        }
    });
}
