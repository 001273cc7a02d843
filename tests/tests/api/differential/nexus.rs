//! Nexus operations of workflows and of callers over HTTP, and callbacks.

use serde_json::{Value, json};
use tests::{
    pages,
    raw::{base64, payload},
    request::{
        self,
        command::{cancel, cancel_operation, complete, continue_as_new, fail, operation},
        merged,
    },
    wait,
};

use super::{compare::compare, side::Side};

/// Creates an endpoint, named after the script, that targets the script's queue. Returns its path.
pub(crate) async fn endpoint(side: &Side) -> String {
    let created = create_endpoint(side, &side.script).await;
    until_endpoints_are_known(side).await;
    created["endpoint"]["urlPrefix"].as_str().expect("a path").to_owned()
}

async fn create_endpoint(side: &Side, name: &str) -> Value {
    let target = json!({"worker": {"namespace": "default", "taskQueue": name}});
    side.quietly("CreateNexusEndpoint", json!({"spec": {"name": name, "target": target}})).await
}

/// The real server's services learn of endpoints a moment after their creation, and in the order of their creation.
/// Only a call of an endpoint reveals that it is known, and the script must not see that call. So this creates one
/// more endpoint, and calls it from a workflow and without one.
async fn until_endpoints_are_known(side: &Side) {
    let probe = format!("{}-probe", side.script);
    create_endpoint(side, &probe).await;
    let mut attempts = 0;
    wait::until_async("a workflow to know the endpoint", async || {
        // After a refused command, the next task of the same workflow may take seconds.
        attempts += 1;
        let name = format!("{probe}-{attempts}");
        side.quietly("StartWorkflowExecution", request::start(&name, &name)).await;
        let poll = json!({"namespace": "default", "taskQueue": {"name": name}});
        let task = side.quietly("PollWorkflowTaskQueue", poll).await;
        let commands = [operation(&probe, json!({})), complete()];
        let completion = json!({"namespace": "default", "taskToken": task["taskToken"], "commands": commands});
        side.quietly_or_not("RespondWorkflowTaskCompleted", completion).await
    })
    .await;
    let start = json!({
        "namespace": "default", "operationId": probe, "requestId": probe, "endpoint": probe, "service": "bank",
        "operation": "charge", "scheduleToCloseTimeout": "1s",
    });
    let call = async || side.quietly_or_not("StartNexusOperationExecution", start.clone()).await;
    wait::until_async("the frontend to know the endpoint", call).await;
}

/// Takes the next Nexus task. Only the caller's own header is compared, because the real server adds HTTP headers.
pub(crate) async fn nexus_task(side: &mut Side) -> Value {
    let task =
        side.quietly("PollNexusTaskQueue", json!({"namespace": "default", "taskQueue": {"name": side.script}})).await;
    let request = &task["request"];
    assert!(request["header"]["request-timeout"].is_string(), "{task}");
    let seen =
        [&request["endpoint"], &request["header"]["tenant"], &request["startOperation"], &request["cancelOperation"]];
    side.note("Nexus task", json!(seen));
    task
}

pub(crate) async fn respond(side: &mut Side, task: &Value, response: &Value) {
    let rpc = if response["response"].is_null() { "RespondNexusTaskFailed" } else { "RespondNexusTaskCompleted" };
    side.call(rpc, merged(json!({"namespace": "default", "taskToken": task["taskToken"]}), response.clone())).await;
}

/// Takes the next Nexus task and responds to it.
pub(crate) async fn handle(side: &mut Side, response: &Value) -> Value {
    let task = nexus_task(side).await;
    respond(side, &task, response).await;
    task
}

fn of_start(response: &Value) -> Value {
    json!({"response": {"startOperation": response}})
}

fn links() -> Value {
    let query = "eventID=1&eventType=WorkflowExecutionStarted&referenceType=EventReference";
    let url = format!("temporal:///namespaces/default/workflows/a%2Fb/r/history?{query}");
    json!([{"url": url, "type": "temporal.api.common.v1.Link.WorkflowEvent"}])
}

pub(crate) fn begun() -> Value {
    of_start(&json!({"asyncSuccess": {"operationToken": "token", "links": links()}}))
}

pub(crate) fn stops() -> Value {
    json!({"response": {"cancelOperation": {}}})
}

fn handler_error(kind: &str) -> Value {
    let cause = json!({"message": "cause", "applicationFailureInfo": {"type": "Cause"}});
    json!({"failure": {"message": "refused", "nexusHandlerFailureInfo": {"type": kind}, "cause": cause}})
}

/// Every response that ends an operation immediately.
pub(crate) fn endings() -> [(&'static str, Value); 7] {
    let old = json!({"message": "old", "metadata": {"a": "b"}, "details": base64(b"1")});
    let cause = json!({"message": "cause", "applicationFailureInfo": {}});
    let failure =
        json!({"message": "no", "stackTrace": "here", "applicationFailureInfo": {"type": "T"}, "cause": cause});
    [
        ("completed", of_start(&json!({"syncSuccess": {"payload": payload(&json!(8)), "links": links()}}))),
        ("failed", of_start(&json!({"failure": failure}))),
        ("canceled", of_start(&json!({"failure": {"message": "stopped", "canceledFailureInfo": {}}}))),
        ("refused", handler_error("BAD_REQUEST")),
        ("old failed", of_start(&json!({"operationError": {"operationState": "failed", "failure": old}}))),
        ("old canceled", of_start(&json!({"operationError": {"operationState": "canceled", "failure": old}}))),
        ("old refused", json!({"error": {"errorType": "NOT_FOUND", "failure": old}})),
    ]
}

async fn call(side: &mut Side, name: &str, fields: Value) {
    let command = operation(&side.script, fields);
    side.started_with(name, json!([command])).await;
}

/// Takes the next workflow task, which carries the history, and completes it.
async fn decide(side: &mut Side, commands: Value) {
    let task = side.workflow_task().await;
    side.complete(&task, commands).await;
}

/// Compares one part of a workflow's description, once that part contains `awaited`.
async fn described(side: &mut Side, name: &str, part: &str, awaited: &str) {
    let request = json!({"namespace": "default", "execution": {"workflowId": side.id(name)}});
    let seen = wait::until_async(awaited, async || {
        let seen = side.quietly("DescribeWorkflowExecution", request.clone()).await[part].take();
        if seen.to_string().contains(awaited) { Ok(seen) } else { Err(seen) }
    });
    let seen = seen.await;
    side.note(&format!("{part} of {name}"), seen);
}

#[test]
fn operations_that_end_immediately() {
    compare("nexus-at-once", async |side| {
        endpoint(side).await;
        for (name, response) in endings() {
            call(side, name, json!({"nexusHeader": {"Tenant": "One"}})).await;
            handle(side, &response).await;
            decide(side, json!([complete()])).await;
        }
    });
}

#[test]
fn an_operation_is_repeated_and_asked_to_stop() {
    compare("nexus-stopped", async |side| {
        endpoint(side).await;
        call(side, "caller", json!({"scheduleToCloseTimeout": "100s", "startToCloseTimeout": "200s"})).await;
        described(side, "caller", "pendingNexusOperations", "SCHEDULED").await;
        handle(side, &handler_error("INTERNAL")).await;
        let task = nexus_task(side).await;
        described(side, "caller", "pendingNexusOperations", "INTERNAL").await;
        for token in [String::new(), "t".repeat(4097)] {
            respond(side, &task, &of_start(&json!({"asyncSuccess": {"operationToken": token}}))).await;
        }
        for response in [json!({}), json!({"failure": {"message": "plain"}}), begun(), begun()] {
            respond(side, &task, &response).await;
        }
        decide(side, json!([cancel_operation(5)])).await;
        described(side, "caller", "pendingNexusOperations", "CANCELLATION_STATE_SCHEDULED").await;
        handle(side, &stops()).await;
        described(side, "caller", "pendingNexusOperations", "SUCCEEDED").await;
        decide(side, json!([cancel_operation(5)])).await;
    });
}

#[test]
fn operations_time_out() {
    compare("nexus-late", async |side| {
        endpoint(side).await;
        call(side, "started", json!({"startToCloseTimeout": "0.2s"})).await;
        handle(side, &begun()).await;
        side.until_last_event("started", "NEXUS_OPERATION_TIMED_OUT").await;
        decide(side, json!([complete()])).await;
        for timeout in ["scheduleToStartTimeout", "scheduleToCloseTimeout"] {
            call(side, timeout, json!({timeout: "0.2s"})).await;
            decide(side, json!([complete()])).await;
        }
    });
}

#[test]
fn workflows_call_back_when_their_last_run_ends() {
    compare("nexus-callbacks", async |side| {
        endpoint(side).await;
        for (name, end) in [
            ("completed", Some(complete())),
            ("failed", Some(fail())),
            ("canceled", Some(cancel())),
            ("terminated", None),
        ] {
            call(side, name, json!({})).await;
            let start = handle(side, &begun()).await["request"]["startOperation"].take();
            decide(side, json!([])).await;
            let handler = format!("{name} handler");
            let callbacks = json!([{"nexus": {"url": start["callback"], "header": start["callbackHeader"]}}]);
            let mut fields = json!({"completionCallbacks": callbacks, "requestId": handler});
            if name == "completed" {
                side.start(&handler).await;
                fields["workflowIdConflictPolicy"] = "WORKFLOW_ID_CONFLICT_POLICY_USE_EXISTING".into();
                fields["onConflictOptions"] = json!({"attachRequestId": true, "attachCompletionCallbacks": true});
            }
            side.start_with(&handler, fields).await;
            if name == "completed" {
                decide(side, json!([continue_as_new(json!({"backoffStartInterval": "1s"}))])).await;
            }
            described(side, &handler, "callbacks", "STANDBY").await;
            let task = side.workflow_task().await;
            let named = json!({"namespace": "default", "workflowExecution": {"workflowId": side.id(&handler)}});
            match end {
                Some(end) => side.complete(&task, json!([end])).await,
                None => side.call("TerminateWorkflowExecution", named).await,
            };
            described(side, &handler, "callbacks", "SUCCEEDED").await;
            let poll = json!({"namespace": "default", "taskQueue": {"name": side.script}, "identity": "worker"});
            let mut task = side.quietly("PollWorkflowTaskQueue", poll).await;
            let outcome = task["history"]["events"][9].as_object_mut().expect("the event that ends the operation");
            let links = outcome.remove("links").unwrap_or_default();
            side.note("task with the outcome", task.clone());
            side.note("links of the outcome", links);
            side.complete(&task, json!([complete()])).await;
        }
    });
}

#[test]
fn bad_commands_and_callbacks_are_refused() {
    compare("nexus-refused", async |side| {
        endpoint(side).await;
        let script = side.script.clone();
        let with = |fields| json!([operation(&script, fields)]);
        for (name, commands) in [
            ("endpoint", with(json!({"endpoint": "unknown"}))),
            ("service", with(json!({"service": "s".repeat(1001)}))),
            ("reserved header", with(json!({"nexusHeader": {"Request-Timeout": "1s"}}))),
            ("large header", with(json!({"nexusHeader": {"a": "b".repeat(8192)}}))),
            ("timeout", with(json!({"scheduleToCloseTimeout": "-1s"}))),
            ("too many", json!(vec![operation(&script, json!({})); 31])),
            ("not pending", json!([cancel_operation(3)])),
        ] {
            side.started_with(name, commands).await;
            decide(side, json!([complete()])).await;
        }
        let system = json!({"nexus": {"url": "temporal://system"}});
        for (name, callbacks) in [
            ("scheme", json!([{"nexus": {"url": "ftp://files.test"}}])),
            ("header", json!([{"nexus": {"url": "temporal://system", "header": {"a": "b".repeat(8192)}}}])),
            ("callbacks", json!(vec![system; 2001])),
        ] {
            side.start_with(name, json!({"completionCallbacks": callbacks})).await;
        }
    });
}

/// Sends an HTTP request in the background while the script continues.
fn post(
    side: &Side,
    path: String,
    headers: Vec<(&'static str, String)>,
    body: &'static str,
) -> tokio::task::JoinHandle<Value> {
    let address = side.http.clone();
    tokio::task::spawn_blocking(move || {
        let usual = [("content-type", "application/json"), ("nexus-request-id", "request"), ("tenant", "one")];
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).chain(usual).collect();
        let (status, body) = pages::ask(&address, "POST", &path, &headers, body);
        json!([status, serde_json::from_str::<Value>(&body).unwrap_or_default()])
    })
}

#[test]
fn handlers_are_called_over_http() {
    compare("nexus-http", async |side| {
        let path = endpoint(side).await;
        let all = endings().into_iter().chain([("begun", begun()), ("busy", handler_error("RESOURCE_EXHAUSTED"))]);
        for (name, response) in all {
            for knows_causes in [false, !name.starts_with("old")] {
                let headers = vec![
                    ("temporal-nexus-failure-support", knows_causes.to_string()),
                    ("nexus-callback-a", "b".into()),
                ];
                let asked = post(side, format!("{path}/bank/charge?callback=temporal://system"), headers, "7");
                handle(side, &response).await;
                side.note(name, asked.await.expect("an answer"));
            }
        }
        let path = format!("/namespaces/default/task-queues/{}/nexus-services/bank/charge/cancel", side.script);
        let asked = post(side, path.clone(), vec![("nexus-operation-token", "token".into())], "");
        handle(side, &stops()).await;
        side.note("cancel", asked.await.expect("an answer"));
        for path in [path, "/namespaces/none/task-queues/q/nexus-services/bank/charge".into()] {
            let response = post(side, path.clone(), Vec::new(), "").await.expect("an answer");
            side.note(&path, response[0].clone());
        }
    });
}

#[test]
fn a_handler_calls_back_over_http_before_it_responds() {
    compare("nexus-early", async |side| {
        endpoint(side).await;
        call(side, "caller", json!({})).await;
        let header = nexus_task(side).await["request"]["startOperation"]["callbackHeader"].take();
        let token = header["temporal-callback-token"].as_str().expect("a token");
        for (token, state) in [(token, "running"), ("none", "failed"), (token, "failed"), (token, "succeeded")] {
            let headers = [
                ("temporal-callback-token", token),
                ("nexus-operation-state", state),
                ("nexus-operation-token", "early"),
            ];
            let headers = headers.map(|(name, value)| (name, value.to_owned())).into();
            let response =
                post(side, "/nexus/callback".into(), headers, r#"{"message": "no"}"#).await.expect("an answer");
            side.note(state, response[0].clone());
        }
        side.history("caller").await;
    });
}
