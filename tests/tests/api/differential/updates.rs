//! Updates: accepted, completed, rejected, ignored, and all that may go wrong with them.

use serde_json::{Value, json};
use tests::{
    raw::{Refusal, payloads},
    wait,
};
use tokio::task::JoinHandle;

use tests::request::{self, command, merged};

use super::{compare::compare, side::Side};

const ACCEPTED: &str = "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED";
const NOW: &str = "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_UNSPECIFIED";
const COMPLETED: &str = "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_COMPLETED";

pub(crate) fn update(side: &Side, name: &str, id: &str, stage: &str) -> Value {
    json!({
        "namespace": "default",
        "workflowExecution": {"workflowId": side.id(name)},
        "waitPolicy": {"lifecycleStage": stage},
        "request": {
            "meta": {"updateId": id, "identity": "client"},
            "input": {"name": "add", "args": payloads(&[json!("argument")])},
        },
    })
}

pub(crate) type Asked = JoinHandle<Result<Value, Refusal>>;

/// Calls an RPC in the background while the script continues.
pub(crate) fn ask(side: &Side, rpc: &'static str, request: Value) -> Asked {
    let asking = side.clone_for_asking();
    tokio::spawn(async move { asking.ask(rpc, request).await })
}

/// Waits for such a call and records its outcome.
pub(crate) async fn record_outcome(side: &mut Side, name: &str, asked: Asked) {
    side.outcome(name, asked.await.expect("asking does not panic"));
}

fn poll(side: &Side, name: &str, id: &str, stage: &str) -> Value {
    json!({
        "namespace": "default",
        "updateRef": {"workflowExecution": {"workflowId": side.id(name)}, "updateId": id},
        "waitPolicy": {"lifecycleStage": stage},
        "identity": "client",
    })
}

/// Waits until the server knows an update that was sent in the background.
async fn until_admitted(side: &Side, name: &str, id: &str) {
    let request = poll(side, name, id, NOW);
    wait::until_async(id, async || side.quietly_or_not("PollWorkflowExecutionUpdate", request.clone()).await).await;
}

fn message(id: &str, what: &str, body: Value) -> Value {
    let kind = format!("type.googleapis.com/temporal.api.update.v1.{what}");
    json!({"id": format!("{id}/{what}"), "protocolInstanceId": id, "body": merged(json!({"@type": kind}), body)})
}

/// The workflow task's message that requests an update.
fn asked_in(task: &Value, id: &str) -> Value {
    let messages = task["messages"].as_array().cloned().unwrap_or_default();
    messages.into_iter().find(|message| message["protocolInstanceId"] == id).unwrap_or_default()
}

fn request_in(task: &Value, id: &str) -> Value {
    let mut request = asked_in(task, id)["body"].clone();
    if let Some(fields) = request.as_object_mut() {
        fields.remove("@type");
    }
    request
}

pub(crate) fn accept(task: &Value, id: &str) -> Value {
    let asked = asked_in(task, id);
    let body = json!({
        "acceptedRequestMessageId": asked["id"], "acceptedRequestSequencingEventId": asked["eventId"],
        "acceptedRequest": request_in(task, id),
    });
    message(id, "Acceptance", body)
}

fn reject(task: &Value, id: &str) -> Value {
    let asked = asked_in(task, id);
    let failure = json!({"message": "no", "source": "test", "applicationFailureInfo": {"type": "Type"}});
    let body = json!({
        "rejectedRequestMessageId": asked["id"], "rejectedRequestSequencingEventId": asked["eventId"],
        "rejectedRequest": request_in(task, id), "failure": failure,
    });
    message(id, "Rejection", body)
}

pub(crate) fn respond(id: &str) -> Value {
    let meta = json!({"updateId": id, "identity": "client"});
    message(id, "Response", json!({"meta": meta, "outcome": {"success": payloads(&[json!("outcome")])}}))
}

fn place(message: &Value) -> Value {
    json!({
        "commandType": "COMMAND_TYPE_PROTOCOL_MESSAGE", "protocolMessageCommandAttributes": {"messageId": message["id"]},
    })
}

/// Completes a task with messages, each referenced by a protocol message command.
pub(crate) async fn complete_with_messages(side: &mut Side, task: &Value, messages: &[Value]) -> Value {
    let commands: Vec<Value> = messages.iter().map(place).collect();
    side.complete_with(task, json!(commands), json!({"messages": messages})).await
}

#[test]
fn accepted_and_completed() {
    compare("update", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
        side.step("again", "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED)).await;
        side.call("PollWorkflowExecutionUpdate", poll(side, "run", "u", COMPLETED)).await;
        side.describe("run").await;
        side.call("SignalWorkflowExecution", request::signal(&side.id("run"))).await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([command::complete()])).await;
        side.step("of a closed run", "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED)).await;
        side.step("new", "UpdateWorkflowExecution", update(side, "run", "new", COMPLETED)).await;
        side.step("poll of a closed run", "PollWorkflowExecutionUpdate", poll(side, "run", "u", COMPLETED)).await;
    });
}

#[test]
fn accepted_first_and_completed_later() {
    compare("update in two steps", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        let accepted = accept(&task, "u");
        let commands = json!([command::timer("t", "0.2s"), place(&accepted), command::marker("m")]);
        side.complete_with(&task, commands, json!({"messages": [accepted]})).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.step("now", "PollWorkflowExecutionUpdate", poll(side, "run", "u", NOW)).await;
        side.step("accepted", "PollWorkflowExecutionUpdate", poll(side, "run", "u", ACCEPTED)).await;
        let asked = ask(side, "PollWorkflowExecutionUpdate", poll(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        // No command references the message.
        side.complete_with(&task, json!([]), json!({"messages": [respond("u")]})).await;
        record_outcome(side, "PollWorkflowExecutionUpdate", asked).await;
        side.history("run").await;
    });
}

#[test]
fn rejected() {
    compare("rejected update", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        side.complete_with(&task, json!([]), json!({"messages": [reject(&task, "u")]})).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
        side.call("PollWorkflowExecutionUpdate", poll(side, "run", "u", COMPLETED)).await;
        // The completion also has a command, so the task stays in the history.
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        side.complete_with(&task, json!([command::marker("m")]), json!({"messages": [reject(&task, "u")]})).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

/// The task carried the events of the worker's previous commands.
#[test]
fn rejected_after_commands() {
    for (name, fields) in [
        ("cannot forget", json!({})),
        ("can forget", json!({"capabilities": {"discardSpeculativeWorkflowTaskWithEvents": true}})),
    ] {
        compare(&format!("rejected update, worker {name}"), async |side| {
            side.started_with("run", json!([command::timer("t", "3600s")])).await;
            let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
            let task = side.workflow_task().await;
            let fields = merged(json!({"messages": [reject(&task, "u")]}), fields.clone());
            side.complete_with(&task, json!([]), fields).await;
            record_outcome(side, "UpdateWorkflowExecution", asked).await;
            side.history("run").await;
        });
    }
}

#[test]
fn ignored() {
    compare("ignored update", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        side.complete(&task, json!([])).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

#[test]
fn outcome_that_comes_with_the_acceptance() {
    compare("update that is accepted and completed at once", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
    });
}

#[test]
fn with_the_first_task() {
    compare("update of a new run", async |side| {
        side.start("run").await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        until_admitted(side, "run", "u").await;
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

#[test]
fn task_fails() {
    compare("update whose task fails", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        let failed = json!({"namespace": "default", "taskToken": task["taskToken"], "identity": "worker"});
        side.call("RespondWorkflowTaskFailed", failed).await;
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

#[test]
fn signalled_meanwhile() {
    compare("update and signal", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        let task = side.workflow_task().await;
        side.call("SignalWorkflowExecution", request::signal(&side.id("run"))).await;
        side.complete_with(&task, json!([]), json!({"messages": [reject(&task, "u")]})).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

#[test]
fn run_closes() {
    compare("update of a run that closes", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "accepted", ACCEPTED));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "accepted")]).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        let waits = ask(side, "PollWorkflowExecutionUpdate", poll(side, "run", "accepted", COMPLETED));
        let ignored = ask(side, "UpdateWorkflowExecution", update(side, "run", "ignored", ACCEPTED));
        let task = side.workflow_task().await;
        let late = ask(side, "UpdateWorkflowExecution", update(side, "run", "late", ACCEPTED));
        until_admitted(side, "run", "late").await;
        side.complete(&task, json!([command::complete()])).await;
        record_outcome(side, "accepted", waits).await;
        record_outcome(side, "ignored", ignored).await;
        record_outcome(side, "late", late).await;
        side.history("run").await;
        side.step("afterwards", "PollWorkflowExecutionUpdate", poll(side, "run", "accepted", COMPLETED)).await;
    });
}

#[test]
fn run_is_terminated() {
    compare("update of a run that is terminated", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
        side.workflow_task().await;
        let terminate = json!({"namespace": "default", "workflowExecution": {"workflowId": side.id("run")}});
        side.call("TerminateWorkflowExecution", terminate).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.history("run").await;
    });
}

/// The workflow tries to close without having seen a signal, and then tries again.
#[test]
fn close_fails() {
    compare("update of a run that fails to close", async |side| {
        side.started_with("run", json!([])).await;
        let named = merged(update(side, "run", "u", COMPLETED), json!({"request": {"requestId": "request"}}));
        let asked = ask(side, "UpdateWorkflowExecution", named);
        let task = side.workflow_task().await;
        side.call("SignalWorkflowExecution", request::signal(&side.id("run"))).await;
        let messages = [accept(&task, "u"), respond("u")];
        let commands = json!([place(&messages[0]), place(&messages[1]), command::complete()]);
        side.complete_with(&task, commands, json!({"messages": messages})).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        let task = side.workflow_task().await;
        side.call("UpdateWorkflowExecution", update(side, "run", "late", COMPLETED)).await;
        side.complete(&task, json!([command::complete()])).await;
        side.history("run").await;
    });
}

/// A command that is unrelated to the update is rejected.
#[test]
fn other_command_is_refused() {
    compare("update beside a bad command", async |side| {
        side.started_with("run", json!([])).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        side.complete(&task, json!([command::timer("", "1s")])).await;
        record_outcome(side, "UpdateWorkflowExecution", asked).await;
        side.workflow_task().await;
    });
}

#[test]
fn bad_messages() {
    let bad = |name: &str, messages: fn(&Value) -> Value| {
        compare(&format!("bad update message, {name}"), async |side| {
            side.started_with("run", json!([])).await;
            let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", ACCEPTED));
            let task = side.workflow_task().await;
            side.complete_with(&task, json!([]), json!({"messages": messages(&task)})).await;
            record_outcome(side, "UpdateWorkflowExecution", asked).await;
            side.history("run").await;
            side.workflow_task().await;
        });
    };
    bad("response first", |_| json!([respond("u")]));
    bad("accepted twice", |task| json!([accept(task, "u"), accept(task, "u")]));
    bad("unknown update", |_| json!([respond("nobody")]));
    bad("incomplete", |_| json!([message("u", "Acceptance", json!({}))]));
    bad("of another kind", |task| json!([asked_in(task, "u")]));
}

#[test]
fn bad_commands() {
    for (name, id) in [("unknown message", "nobody"), ("no message", "")] {
        compare(&format!("bad protocol command, {name}"), async |side| {
            side.start("run").await;
            let task = side.workflow_task().await;
            side.complete(&task, json!([place(&json!({"id": id}))])).await;
            side.history("run").await;
        });
    }
}

#[test]
fn refused() {
    compare("bad updates", async |side| {
        side.started_with("idle", json!([])).await;
        for (what, fields) in [
            ("no request", json!({"request": null})),
            ("no meta", json!({"request": {"meta": null}})),
            ("no input", json!({"request": {"input": null}})),
            ("no name", json!({"request": {"input": {"name": ""}}})),
            ("long id", json!({"request": {"meta": {"updateId": "x".repeat(1001)}}})),
            (
                "admitted",
                json!({"waitPolicy": {"lifecycleStage": "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ADMITTED"}}),
            ),
            ("no execution", json!({"workflowExecution": null})),
            ("no workflow id", json!({"workflowExecution": {"workflowId": ""}})),
            ("bad run id", json!({"workflowExecution": {"runId": "not a uuid"}})),
            ("unknown run", json!({"workflowExecution": {"runId": "11111111-2222-3333-4444-555555555555"}})),
            ("unknown workflow", json!({"workflowExecution": {"workflowId": "nobody"}})),
            ("another chain", json!({"firstExecutionRunId": "11111111-2222-3333-4444-555555555555"})),
            ("bad chain", json!({"firstExecutionRunId": "not a uuid"})),
            ("unknown namespace", json!({"namespace": "nowhere"})),
        ] {
            let request = merged(update(side, "idle", "u", ACCEPTED), fields);
            side.step(&format!("UpdateWorkflowExecution: {what}"), "UpdateWorkflowExecution", request).await;
        }
        for (what, fields) in [
            ("unknown", json!({})),
            ("no id", json!({"updateRef": {"updateId": ""}})),
            ("no reference", json!({"updateRef": null})),
            ("no execution", json!({"updateRef": {"workflowExecution": null}})),
            ("no workflow id", json!({"updateRef": {"workflowExecution": {"workflowId": ""}}})),
            ("unknown workflow", json!({"updateRef": {"workflowExecution": {"workflowId": "nobody"}}})),
            ("unknown namespace", json!({"namespace": "nowhere"})),
        ] {
            let request = merged(poll(side, "idle", "u", ACCEPTED), fields);
            side.step(&format!("PollWorkflowExecutionUpdate: {what}"), "PollWorkflowExecutionUpdate", request).await;
        }
    });
}

#[test]
fn too_many() {
    compare("too many updates", async |side| {
        side.started_with("run", json!([])).await;
        let mut waiting = Vec::new();
        for number in 0..10 {
            waiting.push(ask(side, "UpdateWorkflowExecution", update(side, "run", &number.to_string(), ACCEPTED)));
            until_admitted(side, "run", &number.to_string()).await;
        }
        side.call("UpdateWorkflowExecution", update(side, "run", "more", ACCEPTED)).await;
        waiting.iter().for_each(JoinHandle::abort);
    });
}

#[test]
fn reset() {
    compare("reset of updates", async |side| {
        side.started_with("run", json!([])).await;
        for id in ["one", "two"] {
            let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", id, COMPLETED));
            let task = side.workflow_task().await;
            complete_with_messages(side, &task, &[accept(&task, id), respond(id)]).await;
            record_outcome(side, "UpdateWorkflowExecution", asked).await;
        }
        let reset = json!({
            "namespace": "default", "workflowExecution": {"workflowId": side.id("run")}, "reason": "reason",
            "requestId": "reset", "workflowTaskFinishEventId": "12",
        });
        side.call("ResetWorkflowExecution", reset).await;
        side.history("run").await;
        side.step("one", "PollWorkflowExecutionUpdate", poll(side, "run", "one", NOW)).await;
        side.step("two", "PollWorkflowExecutionUpdate", poll(side, "run", "two", NOW)).await;
        let task = side.workflow_task().await;
        // The worker takes the update from its admitted event.
        let body = json!({"acceptedRequestMessageId": "two/request", "acceptedRequestSequencingEventId": "13"});
        complete_with_messages(side, &task, &[message("two", "Acceptance", body), respond("two")]).await;
        side.history("run").await;
    });
}

#[test]
fn rejected_by_the_task_that_closes_the_run() {
    compare("update rejected at the close", async |side| {
        for (name, end) in [("completes", command::complete()), ("continues", command::continue_later(json!({})))] {
            side.started_with(name, json!([])).await;
            let asked = ask(side, "UpdateWorkflowExecution", update(side, name, "u", COMPLETED));
            let task = side.workflow_task().await;
            side.complete_with(&task, json!([end]), json!({"messages": [reject(&task, "u")]})).await;
            record_outcome(side, name, asked).await;
        }
    });
}

#[test]
fn only_an_accepted_update_ends_a_start_delay() {
    compare("update during a start delay", async |side| {
        side.start_with("run", json!({"workflowStartDelay": "600s"})).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "refused", COMPLETED));
        let task = side.workflow_task().await;
        side.complete_with(&task, json!([]), json!({"messages": [reject(&task, "refused")]})).await;
        record_outcome(side, "rejected", asked).await;
        side.history("run").await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "accepted", asked).await;
        side.history("run").await;
    });
}

/// The worker asks for its sticky queue and never polls it. So the second update arrives only if its task goes to the normal queue.
#[test]
fn a_discarded_first_task_makes_no_queue_sticky() {
    compare("sticky queue of a discarded first task", async |side| {
        side.start_with("run", json!({"workflowStartDelay": "600s"})).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "refused", COMPLETED));
        let task = side.workflow_task().await;
        let queue = json!({"name": "unpolled", "kind": "TASK_QUEUE_KIND_STICKY", "normalName": side.script});
        let sticky = json!({"workerTaskQueue": queue, "scheduleToStartTimeout": "600s"});
        let fields = json!({"messages": [reject(&task, "refused")], "stickyAttributes": sticky});
        side.complete_with(&task, json!([]), fields).await;
        record_outcome(side, "rejected", asked).await;
        let asked = ask(side, "UpdateWorkflowExecution", update(side, "run", "u", COMPLETED));
        let task = side.workflow_task().await;
        complete_with_messages(side, &task, &[accept(&task, "u"), respond("u")]).await;
        record_outcome(side, "accepted", asked).await;
        side.history("run").await;
    });
}
