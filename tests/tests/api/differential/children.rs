//! Workflows that start, signal and request cancellation of other workflows.

use serde_json::{Value, json};

use tests::request::command::{cancel, cancel_external, child, complete, continue_as_new, fail, signal_external};

use super::{compare::compare, side::Side};

/// The queue of a script's children, which keeps their tasks apart from those of their parents.
fn kids(side: &Side) -> String {
    format!("{} kids", side.script)
}

/// Takes a child's workflow task and completes it.
async fn complete_child(side: &mut Side, commands: Value) {
    let poll = json!({"namespace": "default", "taskQueue": {"name": kids(side)}, "identity": "worker"});
    let task = side.step("task of a child", "PollWorkflowTaskQueue", poll).await;
    side.complete(&task, commands).await;
}

/// Each way in which a child can close, and the event that its parent gets.
#[test]
fn how_children_end() {
    compare("ends of children", async |side| {
        let ends = [
            ("completed", complete(), "CHILD_WORKFLOW_EXECUTION_COMPLETED"),
            ("failed", fail(), "CHILD_WORKFLOW_EXECUTION_FAILED"),
            ("canceled", cancel(), "CHILD_WORKFLOW_EXECUTION_CANCELED"),
        ];
        for (name, end, event_type) in ends {
            let (id, queue) = (side.id(&format!("{name} child")), kids(side));
            side.started_with(name, json!([child(&id, &queue, json!({"workflowTaskTimeout": "5s"}))])).await;
            side.until_last_event(name, "WORKFLOW_TASK_SCHEDULED").await;
            side.describe(name).await;
            // The parent has a started task, and sees afterwards what happened in the meantime.
            let task = side.workflow_task().await;
            complete_child(side, json!([end])).await;
            side.history(&format!("{name} child")).await;
            side.complete(&task, json!([])).await;
            side.until_last_event(name, "WORKFLOW_TASK_SCHEDULED").await;
            let history = side.history(name).await;
            assert!(history.to_string().contains(event_type), "{history}");
            let task = side.workflow_task().await;
            side.complete(&task, json!([complete()])).await;
        }
    });
}

#[test]
fn a_child_that_continues_as_new_is_one_child() {
    compare("continued child", async |side| {
        let (id, queue) = (side.id("child"), kids(side));
        side.started_with("parent", json!([child(&id, &queue, json!({}))])).await;
        side.until_last_event("parent", "WORKFLOW_TASK_SCHEDULED").await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([])).await;
        complete_child(side, json!([continue_as_new(json!({}))])).await;
        // The next run's backoff depends on how long this run took.
        let poll = json!({"namespace": "default", "taskQueue": {"name": queue}, "identity": "worker"});
        let last = side.quietly("PollWorkflowTaskQueue", poll).await;
        side.complete(&last, json!([complete()])).await;
        side.until_last_event("parent", "WORKFLOW_TASK_SCHEDULED").await;
        side.history("parent").await;
        side.describe("parent").await;
    });
}

/// Signals and cancellation requests are delivered, or the sender's history records why they were not.
#[test]
fn calls_on_other_workflows() {
    compare("calls on other workflows", async |side| {
        let queue = kids(side);
        let target = side.id("target");
        side.start_with("target", json!({"taskQueue": {"name": queue}})).await;
        let nobody = side.id("nobody");
        for (name, command) in [
            ("signal", signal_external(&target, json!({"input": {}, "header": {}}))),
            ("cancel", cancel_external(&target, json!({"reason": "enough"}))),
            ("signal of a child", signal_external(&target, json!({"childWorkflowOnly": true}))),
            ("signal to nobody", signal_external(&nobody, json!({}))),
            ("cancel of nobody", cancel_external(&nobody, json!({}))),
            ("signal to itself", signal_external(&side.id("signal to itself"), json!({}))),
            ("cancel of itself", cancel_external(&side.id("cancel of itself"), json!({}))),
        ] {
            side.started_with(name, json!([command])).await;
            side.until_last_event(name, "WORKFLOW_TASK_SCHEDULED").await;
            side.history(name).await;
            let task = side.workflow_task().await;
            side.complete(&task, json!([complete()])).await;
        }
        side.history("target").await;
    });
}

#[test]
fn commands_that_make_no_sense() {
    compare("bad calls on other workflows", async |side| {
        let (queue, long) = (kids(side), "x".repeat(1001));
        let id = side.id("child");
        let kid = |fields| child(&id, &queue, fields);
        let cases = [
            ("child without id", json!([kid(json!({"workflowId": null}))])),
            ("child without type", json!([kid(json!({"workflowType": null}))])),
            ("child with a long id", json!([kid(json!({"workflowId": long}))])),
            ("child with a long type", json!([kid(json!({"workflowType": {"name": long}}))])),
            ("child with a negative run timeout", json!([kid(json!({"workflowRunTimeout": "-1s"}))])),
            ("child with a bad schedule", json!([kid(json!({"cronSchedule": "nonsense"}))])),
            ("child with a bad policy", json!([kid(json!({"retryPolicy": {"maximumAttempts": -1}}))])),
            ("signal without a workflow", json!([signal_external("", json!({}))])),
            ("signal without execution", json!([signal_external("", json!({"execution": null}))])),
            ("signal without name", json!([signal_external("other", json!({"signalName": null}))])),
            (
                "signal to a bad run",
                json!([signal_external("", json!({"execution": {"workflowId": "x", "runId": "y"}}))]),
            ),
            ("cancel without a workflow", json!([cancel_external("", json!({}))])),
            ("cancel of a bad run", json!([cancel_external("x", json!({"runId": "y"}))])),
            ("cancel of a new child", json!([kid(json!({})), cancel_external(&id, json!({}))])),
        ];
        for (name, commands) in cases {
            side.started_with(name, commands).await;
            side.history(name).await;
            let execution = json!({"workflowId": side.id(name)});
            let end = json!({"namespace": "default", "workflowExecution": execution, "identity": "client"});
            side.quietly("TerminateWorkflowExecution", end).await;
        }
    });
}
