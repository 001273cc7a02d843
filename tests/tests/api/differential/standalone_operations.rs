//! Nexus operations without a workflow.

use serde_json::{Value, json};
use tests::{raw::payload, request::merged};

use super::{
    compare::compare,
    nexus::{begun, endings, endpoint, handle, stops},
    side::Side,
};

fn named(side: &Side, name: &str) -> Value {
    json!({"namespace": "default", "operationId": side.id(name)})
}

async fn ask(side: &mut Side, verb: &str, name: &str, fields: Value) -> Value {
    let request = merged(named(side, name), fields);
    side.step(&format!("{verb} {name}"), &format!("{verb}NexusOperationExecution"), request).await
}

async fn start(side: &mut Side, name: &str, fields: Value) {
    let what = json!({"endpoint": side.script, "service": "bank", "operation": "charge", "input": payload(&json!(7))});
    ask(side, "Start", name, merged(merged(what, json!({"requestId": name, "identity": "caller"})), fields)).await;
}

#[test]
fn they_end_in_every_way_and_are_listed() {
    compare("operations-alone", async |side| {
        endpoint(side).await;
        for (name, response) in &endings()[..4] {
            start(side, name, json!({"nexusHeader": {"Tenant": "One"}})).await;
            handle(side, response).await;
            ask(side, "Poll", name, json!({})).await;
            ask(side, "Describe", name, json!({"includeInput": true, "includeOutcome": true})).await;
        }
        start(side, "late", json!({"scheduleToStartTimeout": "0.2s"})).await;
        ask(side, "Poll", "late", json!({})).await;
        let query = format!("Endpoint = '{}' AND Service = 'bank' AND Operation = 'charge'", side.script);
        let list = |more: &str| json!({"namespace": "default", "query": format!("{query} AND {more}")});
        side.until("CountNexusOperationExecutions", list("ExecutionStatus != 'Running'"), |all| all["count"] == "5")
            .await;
        side.call("ListNexusOperationExecutions", list(&format!("OperationId = '{}'", side.id("failed")))).await;
        let policy = "NEXUS_OPERATION_ID_REUSE_POLICY_ALLOW_DUPLICATE_FAILED_ONLY";
        for name in ["completed", "failed"] {
            start(side, name, json!({"requestId": "again", "idReusePolicy": policy})).await;
        }
        for verb in ["RequestCancel", "Terminate", "Delete"] {
            ask(side, verb, "completed", json!({})).await;
        }
        side.until_refused("DescribeNexusOperationExecution", named(side, "completed"), "NotFoundFailure").await;
    });
}

#[test]
fn they_are_joined_asked_to_stop_and_terminated() {
    compare("operations-stopped", async |side| {
        endpoint(side).await;
        let joins =
            json!({"requestId": "third", "idConflictPolicy": "NEXUS_OPERATION_ID_CONFLICT_POLICY_USE_EXISTING"});
        for fields in [json!({"scheduleToCloseTimeout": "100s"}), json!({}), json!({"requestId": "second"}), joins] {
            start(side, "one", fields).await;
        }
        let seen = ask(side, "Describe", "one", json!({})).await;
        handle(side, &begun()).await;
        ask(side, "Describe", "one", json!({"runId": seen["runId"], "longPollToken": seen["longPollToken"]})).await;
        ask(side, "Poll", "one", json!({"waitStage": "NEXUS_OPERATION_WAIT_STAGE_STARTED"})).await;
        for verb in ["RequestCancel", "Terminate"] {
            for request in ["first", "first", "second"] {
                ask(side, verb, "one", json!({"requestId": request, "reason": "why", "identity": "who"})).await;
            }
            if verb == "RequestCancel" {
                handle(side, &stops()).await;
            }
        }
        ask(side, "Poll", "one", json!({})).await;
    });
}

#[test]
fn bad_requests_are_refused() {
    compare("operations-refused", async |side| {
        endpoint(side).await;
        for field in ["operationId", "endpoint", "service", "operation"] {
            start(side, field, json!({field: ""})).await;
            start(side, field, json!({field: "x".repeat(1001)})).await;
        }
        start(side, "timeout", json!({"startToCloseTimeout": "-1s"})).await;
        start(side, "header", json!({"nexusHeader": {"request-timeout": "1s"}})).await;
        start(side, "summary", json!({"userMetadata": {"summary": payload(&json!("s".repeat(400)))}})).await;
        for verb in ["Describe", "Poll", "RequestCancel", "Terminate", "Delete"] {
            ask(side, verb, "none", json!({})).await;
            ask(side, verb, "none", json!({"runId": "none"})).await;
        }
    });
}
