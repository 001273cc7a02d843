//! Standalone activities: their lifecycle, long polls, and rejected requests.

use serde_json::{Value, json};
use tests::{
    raw::payloads,
    request::{self, merged},
};

use super::{compare::compare, side::Side};

fn start(side: &Side, name: &str, fields: Value) -> Value {
    let request = json!({
        "namespace": "default", "identity": "client", "requestId": format!("start {name}"), "activityId": side.id(name),
        "activityType": {"name": "activity"}, "taskQueue": {"name": side.script}, "startToCloseTimeout": "60s",
        "input": payloads(&[json!("input")]),
    });
    merged(request, fields)
}

fn about(side: &Side, name: &str) -> Value {
    json!({"namespace": "default", "activityId": side.id(name)})
}

fn everything(side: &Side, name: &str) -> Value {
    let all = json!({
        "includeInput": true, "includeOutcome": true, "includeHeartbeatDetails": true, "includeLastFailure": true,
    });
    merged(about(side, name), all)
}

/// An operator's request, with an identity and a request id.
fn operator_request(side: &Side, name: &str, request: &str) -> Value {
    merged(about(side, name), json!({"identity": "operator", "requestId": request, "reason": "why"}))
}

fn respond(task: &Value, fields: Value) -> Value {
    merged(json!({"namespace": "default", "identity": "worker", "taskToken": task["taskToken"]}), fields)
}

fn by_id(side: &Side, name: &str, fields: Value) -> Value {
    merged(merged(about(side, name), json!({"identity": "elsewhere"})), fields)
}

fn result() -> Value {
    json!({"result": payloads(&[json!("result")])})
}

fn failure(fields: Value) -> Value {
    let info = merged(json!({"type": "Type"}), fields);
    json!({"failure": {"message": "failed", "source": "test", "applicationFailureInfo": info}})
}

async fn described(side: &mut Side, name: &str) {
    let request = everything(side, name);
    side.step(&format!("describe {name}"), "DescribeActivityExecution", request).await;
}

#[test]
fn one_that_succeeds() {
    compare("standalone activity", async |side| {
        let request = start(
            side,
            "a",
            json!({
                "heartbeatTimeout": "30s", "scheduleToCloseTimeout": "600s", "priority": {"priorityKey": 2},
                "userMetadata": {"summary": payloads(&[json!("summary")])["payloads"][0]},
                "header": {"fields": {"name": payloads(&[json!("value")])["payloads"][0]}},
            }),
        );
        side.call("StartActivityExecution", request.clone()).await;
        side.step("again", "StartActivityExecution", request.clone()).await;
        let other = merged(request.clone(), json!({"requestId": "other"}));
        side.step("another", "StartActivityExecution", other.clone()).await;
        let joined = merged(other, json!({"idConflictPolicy": "ACTIVITY_ID_CONFLICT_POLICY_USE_EXISTING"}));
        side.step("joined", "StartActivityExecution", joined).await;
        described(side, "a").await;
        let task = side.activity_task().await;
        described(side, "a").await;
        let progress = json!({"details": payloads(&[json!("progress")])});
        side.call("RecordActivityTaskHeartbeat", respond(&task, progress)).await;
        described(side, "a").await;
        side.call("RespondActivityTaskCompleted", respond(&task, result())).await;
        side.step("completed again", "RespondActivityTaskCompleted", respond(&task, result())).await;
        described(side, "a").await;
        side.call("PollActivityExecution", about(side, "a")).await;
        let plain = about(side, "a");
        side.step("describe less", "DescribeActivityExecution", plain).await;
        for (name, policy) in [("rejected", "REJECT_DUPLICATE"), ("after a failure", "ALLOW_DUPLICATE_FAILED_ONLY")] {
            let policy = format!("ACTIVITY_ID_REUSE_POLICY_{policy}");
            let again = start(side, "a", json!({"requestId": name, "idReusePolicy": policy}));
            side.step(name, "StartActivityExecution", again).await;
        }
        let again = start(side, "a", json!({"requestId": "new"}));
        side.step("once more", "StartActivityExecution", again).await;
        described(side, "a").await;
    });
}

#[test]
fn ones_that_fail() {
    compare("standalone activities that fail", async |side| {
        let policy =
            json!({"retryPolicy": {"initialInterval": "0.1s", "backoffCoefficient": 1.0, "maximumAttempts": 2}});
        side.call("StartActivityExecution", start(side, "twice", policy)).await;
        for _ in 0..2 {
            let task = side.activity_task().await;
            side.call("RespondActivityTaskFailed", respond(&task, failure(json!({})))).await;
        }
        described(side, "twice").await;
        side.call("PollActivityExecution", about(side, "twice")).await;

        side.call("StartActivityExecution", start(side, "for good", json!({}))).await;
        let task = side.activity_task().await;
        side.call("RespondActivityTaskFailed", respond(&task, failure(json!({"nonRetryable": true})))).await;
        described(side, "for good").await;

        side.call("StartActivityExecution", start(side, "waits", json!({"retryPolicy": {"initialInterval": "3600s"}})))
            .await;
        let task = side.activity_task().await;
        let details = json!({"lastHeartbeatDetails": payloads(&[json!("progress")])});
        side.call("RespondActivityTaskFailed", respond(&task, merged(failure(json!({})), details))).await;
        described(side, "waits").await;
    });
}

#[test]
fn ones_that_take_too_long() {
    compare("standalone activities that take too long", async |side| {
        for (name, fields) in [
            ("never taken", json!({"scheduleToStartTimeout": "1s"})),
            ("never closed", json!({"scheduleToCloseTimeout": "1s"})),
        ] {
            side.call("StartActivityExecution", start(side, name, fields)).await;
            side.call("PollActivityExecution", about(side, name)).await;
            described(side, name).await;
        }
        for (name, fields) in [
            ("not completed", json!({"startToCloseTimeout": "1s", "retryPolicy": {"maximumAttempts": 1}})),
            ("silent", json!({"heartbeatTimeout": "1s", "retryPolicy": {"maximumAttempts": 1}})),
        ] {
            let queue = json!({"taskQueue": {"name": format!("{} {name}", side.script)}});
            side.call("StartActivityExecution", start(side, name, merged(fields, queue.clone()))).await;
            let poll = merged(json!({"namespace": "default", "identity": "worker"}), queue);
            side.call("PollActivityTaskQueue", poll).await;
            side.call("PollActivityExecution", about(side, name)).await;
            described(side, name).await;
        }
    });
}

#[test]
fn ones_that_are_stopped() {
    compare("standalone activities that are stopped", async |side| {
        side.call("StartActivityExecution", start(side, "early", json!({}))).await;
        side.call("RequestCancelActivityExecution", operator_request(side, "early", "1")).await;
        described(side, "early").await;

        side.call("StartActivityExecution", start(side, "asked", json!({}))).await;
        let task = side.activity_task().await;
        side.step("not asked", "RespondActivityTaskCanceled", respond(&task, json!({}))).await;
        side.call("RequestCancelActivityExecution", operator_request(side, "asked", "1")).await;
        side.step("cancel: repeated", "RequestCancelActivityExecution", operator_request(side, "asked", "1")).await;
        side.step("cancel: another", "RequestCancelActivityExecution", operator_request(side, "asked", "2")).await;
        side.call("RecordActivityTaskHeartbeat", respond(&task, json!({}))).await;
        described(side, "asked").await;
        let details = json!({"details": payloads(&[json!("details")])});
        side.call("RespondActivityTaskCanceled", respond(&task, details)).await;
        described(side, "asked").await;
        side.step("cancel: closed", "RequestCancelActivityExecution", operator_request(side, "asked", "3")).await;

        side.call("StartActivityExecution", start(side, "ended", json!({}))).await;
        let task = side.activity_task().await;
        side.call("TerminateActivityExecution", operator_request(side, "ended", "1")).await;
        side.step("terminate: repeated", "TerminateActivityExecution", operator_request(side, "ended", "1")).await;
        side.step("terminate: another", "TerminateActivityExecution", operator_request(side, "ended", "2")).await;
        described(side, "ended").await;
        side.call("RecordActivityTaskHeartbeat", respond(&task, json!({}))).await;
        side.call("RespondActivityTaskCompleted", respond(&task, result())).await;

        side.call("DeleteActivityExecution", about(side, "ended")).await;
    });
}

#[test]
fn by_their_ids() {
    compare("standalone activities by id", async |side| {
        for (name, rpc, fields) in [
            ("done", "RespondActivityTaskCompletedById", result()),
            ("failed", "RespondActivityTaskFailedById", failure(json!({"nonRetryable": true}))),
            ("canceled", "RespondActivityTaskCanceledById", json!({})),
        ] {
            side.call("StartActivityExecution", start(side, name, json!({}))).await;
            let early = by_id(side, name, fields.clone());
            side.step(&format!("{name}: not started"), rpc, early).await;
            if name != "done" {
                side.activity_task().await;
            }
            side.call("RequestCancelActivityExecution", operator_request(side, name, "1")).await;
            side.call("RecordActivityTaskHeartbeatById", by_id(side, name, json!({}))).await;
            let request = by_id(side, name, fields);
            side.call(rpc, request).await;
            described(side, name).await;
        }
    });
}

#[test]
fn in_lists() {
    compare("lists of standalone activities", async |side| {
        // With two tasks in the backlog, the real server may dispatch either.
        side.call("StartActivityExecution", start(side, "one", json!({}))).await;
        let task = side.activity_task().await;
        side.call("StartActivityExecution", start(side, "two", json!({}))).await;
        side.call("RespondActivityTaskCompleted", respond(&task, result())).await;
        let queue = format!("TaskQueue = '{}'", side.script);
        let with = |filter: &str| json!({"namespace": "default", "query": format!("{queue}{filter}")});
        let has = |count: usize| move |page: &Value| page["executions"].as_array().map_or(0, Vec::len) == count;
        for (filter, count) in [
            (" AND ExecutionStatus = 'Completed'", 1),
            ("", 2),
            (" AND ExecutionStatus = 'Running'", 1),
            (" AND ActivityType = 'activity'", 2),
            (" AND ActivityType = 'other'", 0),
            (" AND CloseTime IS NULL", 1),
        ] {
            side.until("ListActivityExecutions", with(filter), has(count)).await;
            side.call("CountActivityExecutions", with(filter)).await;
        }
        let id = format!(" AND ActivityId = '{}'", side.id("two"));
        side.until("ListActivityExecutions", with(&id), has(1)).await;
        side.step("groups", "CountActivityExecutions", with(" GROUP BY ExecutionStatus")).await;
        side.step("workflows", "ListWorkflowExecutions", with("")).await;
        side.step("type of workflows", "ListActivityExecutions", with(" AND WorkflowType = 'x'")).await;
        side.step("no filter", "ListActivityExecutions", with(" AND")).await;
    });
}

#[test]
fn long_polls_for_changes() {
    compare("news of standalone activities", async |side| {
        let run = side.call("StartActivityExecution", start(side, "a", json!({}))).await["runId"].clone();
        let seen = side.call("DescribeActivityExecution", about(side, "a")).await;
        side.activity_task().await;
        let wait = json!({"runId": run, "longPollToken": seen["longPollToken"]});
        side.step("started", "DescribeActivityExecution", merged(about(side, "a"), wait.clone())).await;
        let without = merged(wait, json!({"runId": null}));
        side.step("no run id", "DescribeActivityExecution", merged(about(side, "a"), without)).await;
        let bad = json!({"runId": run, "longPollToken": "AAAA"});
        side.step("bad token", "DescribeActivityExecution", merged(about(side, "a"), bad)).await;
    });
}

#[test]
fn ones_that_are_refused() {
    compare("refused standalone activities", async |side| {
        for (name, fields) in [
            ("no id", json!({"activityId": null})),
            ("long id", json!({"activityId": "x".repeat(1001)})),
            ("no type", json!({"activityType": null})),
            ("no queue", json!({"taskQueue": null})),
            ("no timeout", json!({"startToCloseTimeout": null})),
            ("negative timeout", json!({"startToCloseTimeout": "-1s"})),
            ("only one timeout", json!({"startToCloseTimeout": null, "scheduleToCloseTimeout": "5s"})),
            ("negative heartbeat", json!({"heartbeatTimeout": "-1s"})),
            ("attempts", json!({"retryPolicy": {"maximumAttempts": -1}})),
            ("no request id", json!({"requestId": null, "activityId": side.id("quiet")})),
            ("long request id", json!({"requestId": "x".repeat(1001)})),
            ("search attribute", json!({"searchAttributes": {"indexedFields": {"Nope": {"data": "MQ=="}}}})),
            ("priority", json!({"priority": {"priorityKey": -1}})),
            ("policy", json!({"idReusePolicy": 77})),
            ("system queue", json!({"taskQueue": {"name": "/_sys/x"}})),
            ("namespace", json!({"namespace": "nowhere"})),
            ("start delay", json!({"startDelay": "-1s"})),
            ("callbacks", json!({"completionCallbacks": [{"nexus": {"url": "http://example.org/"}}]})),
        ] {
            let request = start(side, name, fields);
            side.step(name, "StartActivityExecution", request).await;
        }
        for rpc in [
            "DescribeActivityExecution",
            "PollActivityExecution",
            "RequestCancelActivityExecution",
            "TerminateActivityExecution",
            "DeleteActivityExecution",
        ] {
            side.step(&format!("{rpc}: unknown"), rpc, about(side, "unknown")).await;
            side.step(&format!("{rpc}: no id"), rpc, json!({"namespace": "default"})).await;
            let run = merged(about(side, "unknown"), json!({"runId": "no uuid"}));
            side.step(&format!("{rpc}: run"), rpc, run).await;
        }
    });
}

#[test]
fn what_operators_do() {
    compare("standalone activities and operators", async |side| {
        side.call("StartActivityExecution", start(side, "a", json!({}))).await;
        for rpc in ["PauseActivityExecution", "UnpauseActivityExecution", "ResetActivityExecution"] {
            let why = if rpc.starts_with("Reset") { json!({"reason": null}) } else { json!({}) };
            side.call(rpc, merged(operator_request(side, "a", rpc), why)).await;
            described(side, "a").await;
        }
        let options = json!({
            "activityOptions": {"startToCloseTimeout": "77s"}, "updateMask": "startToCloseTimeout",
        });
        side.call(
            "UpdateActivityExecutionOptions",
            merged(merged(operator_request(side, "a", "options"), json!({"reason": null})), options),
        )
        .await;
        described(side, "a").await;
        let delayed = start(side, "later", json!({"startDelay": "1s"}));
        side.call("StartActivityExecution", delayed).await;
        described(side, "later").await;
        side.call("StartWorkflowExecution", request::start(&side.id("a"), &side.script)).await;
    });
}
