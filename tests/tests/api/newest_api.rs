//! What the API has gained since Temporal 1.32, the release with which the differential tests compare.

use std::sync::LazyLock;

use serde_json::{Value, json};
use tests::{
    raw::{Client, payloads},
    request::{self, command, merged},
    server::Server,
};
use tonic::Code;

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::under_test("newest api"));

const CONTEXT: &str = "propagatedNexusSerializationContext";

/// Calls methods in the default namespace.
struct Caller(Client);

impl Caller {
    async fn connect() -> Self {
        Self(Client::connect(SERVER.address(0)).await.expect("connect"))
    }

    async fn call(&self, rpc: &str, request: Value) -> Value {
        let outcome = self.0.call(rpc, merged(json!({"namespace": "default"}), request)).await;
        outcome.unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
    }

    async fn workflow_task(&self, queue: &str) -> Value {
        self.call("PollWorkflowTaskQueue", json!({"taskQueue": {"name": queue}})).await
    }

    async fn complete(&self, task: &Value, fields: Value) {
        self.call("RespondWorkflowTaskCompleted", merged(json!({"taskToken": task["taskToken"]}), fields)).await;
    }
}

fn context(operation: &str) -> Value {
    json!({"endpoint": "bank", "service": "accounts", "operation": operation})
}

fn activity(id: &str, fields: Value) -> Value {
    let request = json!({
        "activityId": id, "activityType": {"name": "add"}, "taskQueue": {"name": id}, "startToCloseTimeout": "60s", "requestId": id,
    });
    merged(request, fields)
}

#[tokio::test]
async fn a_run_keeps_its_serialization_context_and_passes_it_on() {
    let (caller, id) = (Caller::connect().await, "context of a run");
    caller.call("StartWorkflowExecution", merged(request::start(id, id), json!({CONTEXT: context("open")}))).await;
    for end in [command::continue_as_new(json!({})), command::complete()] {
        let task = caller.workflow_task(id).await;
        assert_eq!(task["history"]["events"][0]["workflowExecutionStartedEventAttributes"][CONTEXT], context("open"));
        caller.complete(&task, json!({"commands": [end]})).await;
    }
    let execution = json!({"execution": {"workflowId": id}});
    let described = caller.call("DescribeWorkflowExecution", execution.clone()).await;
    assert_eq!(described["workflowExtendedInfo"][CONTEXT], context("open"));
    for filter in ["ALL_EVENT", "CLOSE_EVENT"] {
        let request =
            merged(execution.clone(), json!({"historyEventFilterType": format!("HISTORY_EVENT_FILTER_TYPE_{filter}")}));
        assert_eq!(caller.call("GetWorkflowExecutionHistory", request).await[CONTEXT], context("open"), "{filter}");
    }
}

#[tokio::test]
async fn an_update_has_the_serialization_context_of_its_first_request() {
    let (caller, id) = (Caller::connect().await, "context of an update");
    caller.call("StartWorkflowExecution", request::start(id, id)).await;
    caller.complete(&caller.workflow_task(id).await, json!({})).await;
    let update = |operation| {
        let request = json!({"meta": {"updateId": "u"}, "input": {"name": "add"}, CONTEXT: context(operation)});
        json!({"workflowExecution": {"workflowId": id}, "request": request})
    };
    let worker = async {
        let task = caller.workflow_task(id).await;
        let message = |kind: &str, body| {
            let kind_of_body = json!({"@type": format!("type.googleapis.com/temporal.api.update.v1.{kind}")});
            json!({"id": kind, "protocolInstanceId": "u", "body": merged(kind_of_body, body)})
        };
        let asked = &task["messages"][0];
        let accepted =
            json!({"acceptedRequestMessageId": asked["id"], "acceptedRequestSequencingEventId": asked["eventId"]});
        let outcome = json!({"meta": {"updateId": "u"}, "outcome": {"success": payloads(&[json!(1)])}});
        caller
            .complete(&task, json!({"messages": [message("Acceptance", accepted), message("Response", outcome)]}))
            .await;
    };
    let (first, ()) = tokio::join!(caller.call("UpdateWorkflowExecution", update("first")), worker);
    let repeated = caller.call("UpdateWorkflowExecution", update("second")).await;
    let polled = caller.call("PollWorkflowExecutionUpdate", json!({"updateRef": first["updateRef"]})).await;
    assert_eq!([&first[CONTEXT], &repeated[CONTEXT], &polled[CONTEXT]], [&context("first"); 3]);
}

#[tokio::test]
async fn a_standalone_activity_keeps_its_serialization_context() {
    let (caller, id) = (Caller::connect().await, "context of an activity");
    caller.call("StartActivityExecution", activity(id, json!({CONTEXT: context("add")}))).await;
    let task = caller.call("PollActivityTaskQueue", json!({"taskQueue": {"name": id}})).await;
    caller.call("RespondActivityTaskCompleted", json!({"taskToken": task["taskToken"]})).await;
    let described = caller.call("DescribeActivityExecution", json!({"activityId": id})).await;
    let polled = caller.call("PollActivityExecution", json!({"activityId": id})).await;
    assert_eq!([&task[CONTEXT], &described["info"][CONTEXT], &polled[CONTEXT]], [&context("add"); 3]);
}

#[tokio::test]
async fn a_standalone_activity_starts_eagerly_unless_it_is_delayed() {
    let caller = Caller::connect().await;
    let started =
        caller.call("StartActivityExecution", activity("eager", json!({"requestEagerExecution": true}))).await;
    let task = &started["eagerActivityTask"];
    assert_eq!((&task["activityId"], &task["attempt"]), (&json!("eager"), &json!(1)));
    caller.call("RespondActivityTaskCompleted", json!({"taskToken": task["taskToken"]})).await;
    let info = &caller.call("DescribeActivityExecution", json!({"activityId": "eager"})).await["info"];
    assert_eq!(
        (&info["eagerExecutionAccepted"], &info["status"]),
        (&json!(true), &json!("ACTIVITY_EXECUTION_STATUS_COMPLETED"))
    );

    let delayed = activity("delayed", json!({"requestEagerExecution": true, "startDelay": "600s"}));
    assert_eq!(caller.call("StartActivityExecution", delayed).await["eagerActivityTask"], Value::Null);
}

#[tokio::test]
async fn a_query_may_name_a_time_relative_to_now() {
    let (caller, id) = (Caller::connect().await, "relative times");
    caller.call("StartWorkflowExecution", request::start(id, id)).await;
    let request =
        |condition: &str| json!({"namespace": "default", "query": format!("WorkflowId = '{id}' AND {condition}")});
    let count =
        async |condition: &str| caller.call("CountWorkflowExecutions", request(condition)).await["count"].clone();
    tests::wait::until_async("the run", async || {
        Some(count("StartTime > NOW() - '1h'").await).filter(|it| it != "1").map_or(Ok(()), Err)
    })
    .await;
    for condition in ["StartTime <= now()", "StartTime BETWEEN NOW()-3600000000000 AND NOW() + '1d'"] {
        assert_eq!(count(condition).await, "1", "{condition}");
    }
    assert_eq!(count("StartTime < NOW() - '1h'").await, Value::Null);
    for (condition, named) in
        [("TaskQueue = NOW()", "TaskQueue"), ("StartTime > NOW() - 'soon'", "soon"), ("StartTime > NOW(1)", "'1'")]
    {
        let refusal = caller.0.call("CountWorkflowExecutions", request(condition)).await.expect_err(condition);
        assert!(refusal.code == Code::InvalidArgument && refusal.message.contains(named), "{condition}: {refusal}");
    }
}

#[tokio::test]
async fn what_the_server_lacks_is_refused_by_name() {
    let (caller, id) = (Caller::connect().await, "refused fields");
    caller.call("StartWorkflowExecution", request::start(id, id)).await;
    let scheduled = command::activity("1", id, json!({"sessionOptions": {"workflowSession": {}}}));
    let completion = json!({"taskToken": caller.workflow_task(id).await["taskToken"], "commands": [scheduled]});
    let poll = json!({"taskQueue": {"name": id}, "sessionOptions": {"multiSession": {}}});
    let job =
        |operation: &str| json!({"jobId": id, "reason": "why", "visibilityQuery": "TaskQueue = 'q'", operation: {}});
    let skipping = json!({"timeSkippingConfig": {"enabled": true}});
    let long_context = json!({CONTEXT: context(&"x".repeat(2_000))});
    for (rpc, request, field) in [
        ("RespondWorkflowTaskCompleted", completion, "session_options"),
        ("PollWorkflowTaskQueue", poll.clone(), "session_options"),
        ("PollActivityTaskQueue", poll, "session_options"),
        (
            "UpdateTaskQueueConfig",
            json!({"taskQueue": id, "updateQueueConcurrencyLimit": {}}),
            "update_queue_concurrency_limit",
        ),
        ("PatchSchedule", json!({"scheduleId": id, "patch": skipping}), "time_skipping_config"),
        ("StartBatchOperation", job("cancelNexusOperationsOperation"), "cancel_nexus_operations_operation"),
        ("StartBatchOperation", job("terminateNexusOperationsOperation"), "terminate_nexus_operations_operation"),
        ("StartBatchOperation", job("deleteNexusOperationsOperation"), "delete_nexus_operations_operation"),
        (
            "StartWorkflowExecution",
            merged(request::start(id, id), long_context),
            "propagated_nexus_serialization_context.operation",
        ),
    ] {
        let refusal = caller.0.call(rpc, merged(json!({"namespace": "default"}), request)).await.expect_err(field);
        assert!([Code::Unimplemented, Code::InvalidArgument].contains(&refusal.code), "{field}: {refusal}");
        assert!(refusal.message.contains(field), "{field}: {refusal}");
    }
}

/// Temporal 1.32 pauses the run again, and refuses the second unpause.
#[tokio::test]
async fn a_late_retry_of_a_pause_or_an_unpause_changes_nothing() {
    let (caller, id) = (Caller::connect().await, "late pause");
    caller.call("StartWorkflowExecution", request::start(id, id)).await;
    for next_run in [false, false, true] {
        if next_run {
            caller
                .complete(&caller.workflow_task(id).await, json!({"commands": [command::continue_as_new(json!({}))]}))
                .await;
        }
        for rpc in ["PauseWorkflowExecution", "UnpauseWorkflowExecution", "PauseWorkflowExecution"] {
            caller.call(rpc, json!({"workflowId": id, "identity": "me", "reason": "why", "requestId": rpc})).await;
        }
        let described = caller.call("DescribeWorkflowExecution", json!({"execution": {"workflowId": id}})).await;
        assert_eq!(described["workflowExecutionInfo"]["status"], "WORKFLOW_EXECUTION_STATUS_RUNNING");
    }
}

#[tokio::test]
async fn a_failed_query_keeps_its_detail_with_a_long_stack_trace() {
    let (caller, id) = (Caller::connect().await, "long stack trace");
    caller.call("StartWorkflowExecution", request::start(id, id)).await;
    caller.complete(&caller.workflow_task(id).await, json!({})).await;
    let worker = async {
        let failure = json!({"message": "boom", "stackTrace": "at Order.state\n".repeat(500), "applicationFailureInfo": {"type": "E"}});
        let result = json!({"completedType": "QUERY_RESULT_TYPE_FAILED", "errorMessage": "boom", "failure": failure});
        let token = json!({"taskToken": caller.workflow_task(id).await["taskToken"]});
        caller.call("RespondQueryTaskCompleted", merged(token, result)).await;
    };
    let query = json!({"namespace": "default", "execution": {"workflowId": id}, "query": {"queryType": "state"}});
    let (answer, ()) = tokio::join!(caller.0.call("QueryWorkflow", query), worker);
    let failure = &answer.expect_err("the query has failed").details[0]["failure"];
    assert_eq!((&failure["message"], &failure["applicationFailureInfo"]["type"]), (&json!("boom"), &json!("E")));
    assert!(failure["stackTrace"].as_str().is_some_and(|trace| trace.starts_with("at Order.state")), "{failure}");
}
