//! Batch jobs, which apply one operation to many workflows.

use serde_json::{Value, json};
use tests::{request::merged, wait};
use tonic::Code;

use super::{compare::compare, side::Side};

/// A job of this script.
fn job(side: &Side, name: &str, fields: Value) -> Value {
    merged(json!({"namespace": "default", "jobId": side.id(name), "reason": "why"}), fields)
}

/// Starts a job as soon as no other script has one: a namespace runs one job at a time.
async fn begin(side: &mut Side, name: &str, fields: Value) {
    let request = job(side, name, fields);
    let outcome = wait::until_async("the end of other jobs", async || {
        let outcome = side.quietly_or_not("StartBatchOperation", request.clone()).await;
        if matches!(&outcome, Err(refusal) if refusal.code == Code::ResourceExhausted) {
            Err(outcome)
        } else {
            Ok(outcome)
        }
    });
    let outcome = outcome.await;
    side.outcome(&format!("start {name}"), outcome);
}

/// Starts a job and waits for it to finish.
async fn done(side: &mut Side, name: &str, fields: Value) {
    begin(side, name, fields).await;
    let about = json!({"namespace": "default", "jobId": side.id(name)});
    let is_over = |it: &Value| it["state"] != "BATCH_OPERATION_STATE_RUNNING";
    side.until("DescribeBatchOperation", about, is_over).await;
}

#[test]
fn what_jobs_do() {
    compare("batch jobs", async |side| {
        for name in ["a", "b", "c"] {
            side.start(name).await;
        }
        let all = json!({"namespace": "default", "query": format!("TaskQueue = '{}'", side.script)});
        side.until("CountWorkflowExecutions", all, |it| it["count"] == "3").await;
        let named = json!([{"workflowId": side.id("a")}, {"workflowId": side.id("nobody")}]);
        let signal = json!({"signal": "go", "identity": "me"});
        done(side, "signal", json!({"executions": named, "signalOperation": signal})).await;
        let query = format!("TaskQueue = '{}'", side.script);
        done(side, "cancel", json!({"visibilityQuery": query, "cancellationOperation": {"identity": "me"}})).await;
        done(side, "end", json!({"visibilityQuery": query, "terminationOperation": {"identity": "me"}})).await;
        for name in ["a", "b"] {
            side.history(name).await;
        }
        let ended = json!({"namespace": "default", "jobId": side.id("end"), "reason": "why"});
        side.call("StopBatchOperation", ended).await;
    });
}

#[test]
fn jobs_that_are_refused() {
    compare("refused batch jobs", async |side| {
        let query = json!({"visibilityQuery": "WorkflowId = 'nobody'"});
        for (name, fields) in [
            ("id", json!({"jobId": "", "terminationOperation": {}})),
            ("reason", json!({"reason": "", "terminationOperation": {}})),
            ("operation", json!({})),
            ("both", json!({"executions": [{"workflowId": "a"}], "terminationOperation": {}})),
            ("signal", json!({"signalOperation": {}})),
            ("reset", json!({"resetOperation": {}})),
            ("options", json!({"updateWorkflowOptionsOperation": {}})),
        ] {
            let request = job(side, name, merged(query.clone(), fields));
            side.step(name, "StartBatchOperation", request).await;
        }
        begin(side, "nothing", json!({"terminationOperation": {}})).await;
        for rpc in ["DescribeBatchOperation", "StopBatchOperation"] {
            let reason = if rpc == "StopBatchOperation" { json!({"reason": "why"}) } else { json!({}) };
            let about = |id: String| merged(json!({"namespace": "default", "jobId": id}), reason.clone());
            side.call(rpc, about(side.id("nobody"))).await;
            side.step(&format!("{rpc}: no id"), rpc, about(String::new())).await;
        }
    });
}

#[test]
fn jobs_about_standalone_activities() {
    compare("batch jobs of activities", async |side| {
        let order = json!({"identity": "me", "reason": "enough"});
        for (what, fields) in [("cancel", order.clone()), ("terminate", order), ("delete", json!({}))] {
            let activity = json!({"namespace": "default", "activityId": side.id(what)});
            let start = json!({
                "activityType": {"name": "add"}, "taskQueue": {"name": side.script}, "startToCloseTimeout": "60s",
                "requestId": what,
            });
            side.quietly("StartActivityExecution", merged(activity.clone(), start)).await;
            let query = format!("ActivityId = '{}'", side.id(what));
            let count = json!({"namespace": "default", "query": query});
            side.until("CountActivityExecutions", count, |it| it["count"] == "1").await;
            let targets = match what {
                "terminate" => {
                    json!({"targetExecutions": [{"type": "EXECUTION_TYPE_ACTIVITY", "businessId": side.id(what)}]})
                }
                _ => json!({"visibilityQuery": query}),
            };
            done(side, what, merged(targets, json!({format!("{what}ActivitiesOperation"): fields}))).await;
            if what == "delete" {
                let describe = async || side.quietly_or_not("DescribeActivityExecution", activity.clone()).await;
                wait::until_async("its removal", async || describe().await.map_or(Ok(()), Err)).await;
            } else {
                side.call("PollActivityExecution", activity).await;
            }
        }
        let workflow = json!([{"type": "EXECUTION_TYPE_WORKFLOW", "businessId": "a"}]);
        begin(side, "mixed", json!({"targetExecutions": workflow, "cancelActivitiesOperation": {}})).await;
    });
}

#[test]
fn a_job_visits_closed_runs_only_if_it_can_change_them() {
    compare("batch jobs and closed runs", async |side| {
        side.start("open").await;
        side.start_with("timed out", json!({"workflowRunTimeout": "1s"})).await;
        let query = format!("TaskQueue = '{}'", side.script);
        let closed = format!("{query} AND ExecutionStatus = 'TimedOut'");
        for (query, count) in [(&closed, "1"), (&query, "2")] {
            side.until("CountWorkflowExecutions", json!({"namespace": "default", "query": query}), |it| {
                it["count"] == count
            })
            .await;
        }
        done(side, "end", json!({"visibilityQuery": query, "terminationOperation": {}})).await;
        // No workflow task of the run has completed.
        let reset = json!({"options": {"firstWorkflowTask": {}}});
        done(side, "reset", json!({"visibilityQuery": closed, "resetOperation": reset})).await;
    });
}
