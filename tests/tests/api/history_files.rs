//! `meridian import --file` with histories that are older than the retention period, and with open runs.

use std::fs;

use serde_json::{Value, json};
use tests::{cli, raw::Client, request, server::Server, wait};

fn history(started: Value) -> String {
    let started =
        request::merged(json!({"workflowType": {"name": "Order"}, "taskQueue": {"name": "q"}, "oldField": 1}), started);
    let time = "2021-03-01T10:00:00Z";
    let events = json!([
        {"eventId": 2, "eventTime": time, "eventType": "WorkflowExecutionTerminated", "workflowExecutionTerminatedEventAttributes": {}},
        {"eventId": 1, "eventTime": time, "eventType": "WorkflowExecutionStarted", "workflowExecutionStartedEventAttributes": started},
    ]);
    json!({"events": events}).to_string()
}

#[tokio::test]
async fn old_runs_and_their_copies_stay_for_a_retention_period_from_the_import() {
    let mut server = Server::meridian_on_disk("history-files", 1);
    let file = server.folder().join("nameless.json");
    let import = |text: String, more: &str| {
        fs::write(&file, text).expect("write");
        cli::meridian_at(server.address(0), &format!("import -o json --file {}{more}", file.display())).json()
    };
    let named = json!({"workflowId": "order", "originalExecutionRunId": "7a1c0e52-3b64-4d19-8f20-5c9e6b1d4a73"});
    let original = import(history(named.clone()), "");
    assert_eq!(original["omitted_fields"], json!(["WorkflowExecutionStartedEventAttributes.oldField"]));
    assert_eq!(original["run_id"], named["originalExecutionRunId"]);
    assert_ne!(import(history(named), " --workflow-id copy")["run_id"], original["run_id"]);
    assert_eq!(import(history(json!({})), "")["workflow_id"], "nameless");
    let count = async |server: &Server| {
        let client = Client::connect(server.address(0)).await.expect("connect");
        client.call_with_retries("CountWorkflowExecutions", json!({"namespace": "default"})).await.expect("a count")["count"].take()
    };
    server.kill();
    server.restart();
    assert_eq!(count(&server).await, "3");
    server.kill();
    server.restart_after(40);
    wait::until_async("the retention", async || count(&server).await.as_null().ok_or("they stay")).await;
}

#[tokio::test]
async fn an_open_run_executes_nothing_until_it_is_activated() {
    let server = Server::meridian_on_disk("history-files", 1);
    let (file, queue) = (server.folder().join("order.json"), json!({"name": "q"}));
    let attributes = [
        (
            "WorkflowExecutionStarted",
            json!({"workflowType": {"name": "Order"}, "taskQueue": queue, "workflowTaskTimeout": "10s"}),
        ),
        ("WorkflowTaskScheduled", json!({"taskQueue": queue, "attempt": 1})),
        ("WorkflowTaskStarted", json!({"scheduledEventId": 2})),
        ("WorkflowTaskCompleted", json!({"scheduledEventId": 2, "startedEventId": 3})),
        (
            "ActivityTaskScheduled",
            json!({"activityId": "charge", "activityType": {"name": "Charge"}, "taskQueue": queue, "startToCloseTimeout": "60s"}),
        ),
        (
            "StartChildWorkflowExecutionInitiated",
            json!({"workflowId": "child", "workflowType": {"name": "Ship"}, "taskQueue": {"name": "other"}, "workflowTaskTimeout": "10s"}),
        ),
        ("TimerStarted", json!({"timerId": "1", "startToFireTimeout": "1s"})),
        ("WorkflowExecutionSignaled", json!({"signalName": "note"})),
        ("WorkflowTaskScheduled", json!({"taskQueue": queue, "attempt": 1})),
        ("WorkflowTaskStarted", json!({"scheduledEventId": 9})),
    ];
    let client = Client::connect(server.address(0)).await.expect("connect");
    let call = async |method, request: Value| {
        client.call_with_retries(method, request::merged(json!({"namespace": "default"}), request)).await
    };
    let describe = async |id: &str| call("DescribeWorkflowExecution", json!({"execution": {"workflowId": id}})).await;
    let import = |id: &str, count: usize, more: &str| {
        let events = attributes[..count].iter().zip(1..).map(|((kind, fields), id): (_, i64)| {
            let key = format!("{}{}EventAttributes", kind[..1].to_lowercase(), &kind[1..]);
            json!({"eventId": id, "eventTime": "2021-03-01T10:00:00Z", "eventType": kind, key: fields})
        });
        fs::write(&file, json!({"events": Vec::from_iter(events)}).to_string()).expect("write");
        cli::meridian_at(
            server.address(0),
            &format!("import -o json --file {} --workflow-id {id}{more}", file.display()),
        )
        .json()
    };

    // The history ends with a started task, with a scheduled one, and without one.
    for (id, count, added) in [("started", 10, 2), ("scheduled", 9, 2), ("idle", 7, 1)] {
        let loaded = import(id, count, "");
        assert_eq!((&loaded["awaits_activation"], &loaded["events"]), (&json!(true), &json!(count + added)));
    }
    // This run was stored last, so the others have had their turn once it has a task.
    import("activated", 2, " --activate");
    let poll = async |method| {
        call(method, json!({"taskQueue": queue})).await.expect("a task")["workflowExecution"]["workflowId"].take()
    };
    assert_eq!(poll("PollWorkflowTaskQueue").await, "activated");
    assert!(describe("child").await.is_err(), "the child is started");
    let waiting = describe("started").await.expect("the run")["workflowExecutionInfo"].take();
    assert_eq!(
        (&waiting["status"], &waiting["historyLength"]),
        (&json!("WORKFLOW_EXECUTION_STATUS_PAUSED"), &json!("12"))
    );

    assert_eq!(import("started", 10, " --activate")["awaits_activation"], false);
    assert_eq!(poll("PollActivityTaskQueue").await, "started");
    assert_eq!(poll("PollWorkflowTaskQueue").await, "started");
    wait::until_async("the child", async || describe("child").await.map_err(|refusal| refusal.to_string())).await;
}
