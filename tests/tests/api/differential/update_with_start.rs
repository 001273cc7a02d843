//! A start and an update in one request.

use serde_json::{Value, json};
use tests::request::{self, command, merged};

use super::{
    compare::compare,
    side::Side,
    updates::{accept, ask, complete_with_messages, record_outcome, respond, update},
};

const COMPLETED: &str = "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_COMPLETED";

fn both(side: &Side, name: &str, start: Value, update_part: Value) -> Value {
    let begin = merged(request::start(&side.id(name), &side.script), start);
    let update_part = merged(update(side, name, "u", COMPLETED), update_part);
    json!({"namespace": "default", "operations": [{"startWorkflow": begin}, {"updateWorkflow": update_part}]})
}

#[test]
fn of_a_new_workflow() {
    compare("update with start", async |side| {
        let asked = ask(side, "ExecuteMultiOperation", both(side, "run", json!({}), json!({})));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "ExecuteMultiOperation", asked).await;
        side.history("run").await;
        side.step("again", "ExecuteMultiOperation", both(side, "run", json!({}), json!({}))).await;
        let other = json!({"requestId": "other"});
        side.step("by another request", "ExecuteMultiOperation", both(side, "run", other.clone(), json!({}))).await;
        let new = json!({"request": {"meta": {"updateId": "new"}}});
        side.step("another update", "ExecuteMultiOperation", both(side, "run", other, new)).await;
    });
}

#[test]
fn of_a_workflow_that_runs() {
    compare("update with start of a running one", async |side| {
        side.started_with("run", json!([])).await;
        let other = json!({"requestId": "other"});
        side.step("refused", "ExecuteMultiOperation", both(side, "run", other.clone(), json!({}))).await;
        let used = merged(other, json!({"workflowIdConflictPolicy": "WORKFLOW_ID_CONFLICT_POLICY_USE_EXISTING"}));
        let asked = ask(side, "ExecuteMultiOperation", both(side, "run", used.clone(), json!({})));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "used", asked).await;
        side.call("SignalWorkflowExecution", request::signal(&side.id("run"))).await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([command::complete()])).await;
        side.step("when it is over", "ExecuteMultiOperation", both(side, "run", used, json!({}))).await;
    });
}

#[test]
fn refused() {
    compare("bad updates with start", async |side| {
        for (what, start, update_part) in [
            ("no type", json!({"workflowType": null}), json!({})),
            ("cron", json!({"cronSchedule": "* * * * *"}), json!({})),
            ("eager", json!({"requestEagerExecution": true}), json!({})),
            ("delay", json!({"workflowStartDelay": "1s"}), json!({})),
            ("other namespace", json!({"namespace": "other"}), json!({})),
            ("no input", json!({}), json!({"request": {"input": null}})),
            ("other workflow", json!({}), json!({"workflowExecution": {"workflowId": "other"}})),
            ("run id", json!({}), json!({"workflowExecution": {"runId": "11111111-2222-3333-4444-555555555555"}})),
            ("chain", json!({}), json!({"firstExecutionRunId": "11111111-2222-3333-4444-555555555555"})),
            ("other namespace of the update", json!({}), json!({"namespace": "other"})),
        ] {
            side.step(what, "ExecuteMultiOperation", both(side, "run", start, update_part)).await;
        }
        let good = both(side, "run", json!({}), json!({}));
        let [start, update_part] = [0, 1].map(|index| good["operations"][index].clone());
        for (what, operations) in [
            ("nothing", json!([])),
            ("start alone", json!([start])),
            ("update alone", json!([update_part])),
            ("two starts", json!([start, start])),
            ("update first", json!([update_part, start])),
            ("three", json!([start, update_part, update_part])),
            ("empty", json!([{}, {}])),
        ] {
            let request = json!({"namespace": "default", "operations": operations});
            side.step(what, "ExecuteMultiOperation", request).await;
        }
    });
}

#[test]
fn with_the_id_of_an_update_that_a_closed_run_left() {
    compare("update with start after an unfinished one", async |side| {
        let accepted = json!({"waitPolicy": {"lifecycleStage": "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED"}});
        let asked = ask(side, "ExecuteMultiOperation", both(side, "run", json!({}), accepted));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u")]).await;
        record_outcome(side, "first", asked).await;
        let run = json!({"namespace": "default", "workflowExecution": {"workflowId": side.id("run")}});
        side.call("TerminateWorkflowExecution", run).await;
        let once = json!({"requestId": "second", "workflowIdReusePolicy": "WORKFLOW_ID_REUSE_POLICY_REJECT_DUPLICATE"});
        side.step("refused", "ExecuteMultiOperation", both(side, "run", once, json!({}))).await;
        let asked = ask(side, "ExecuteMultiOperation", both(side, "run", json!({"requestId": "third"}), json!({})));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "in a new run", asked).await;
    });
}
