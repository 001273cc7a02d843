//! Unimplemented features are rejected by name, never ignored: every RPC, every start field, every command.

use std::sync::LazyLock;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};
use tests::{
    raw::{self, Client},
    request::{self, merged},
    server::Server,
};
use tonic::Code;

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::meridian("server", 1, &[]));

/// Unimplemented RPCs.
pub(crate) const UNBUILT: &[&str] = &[
    "DescribeDeployment",
    "FetchWorkerConfig",
    "GetCurrentDeployment",
    "GetDeploymentReachability",
    "ListDeployments",
    "PollWorkflowExecutionTimeSkipping",
    "SetCurrentDeployment",
    "TriggerWorkflowRule",
    "UpdateWorkerConfig",
];

/// The fields of a start request that are not refused.
const FIELDS: &[&str] = &[
    "completion_callbacks",
    "continued_failure",
    "cron_schedule",
    "eager_worker_capabilities",
    "eager_worker_control_task_queue",
    "eager_worker_deployment_options",
    "header",
    "identity",
    "input",
    "last_completion_result",
    "links",
    "memo",
    "namespace",
    "on_conflict_options",
    "priority",
    "propagated_nexus_serialization_context",
    "request_eager_execution",
    "request_id",
    "retry_policy",
    "search_attributes",
    "task_queue",
    "user_metadata",
    "versioning_override",
    "workflow_execution_timeout",
    "workflow_id",
    "workflow_id_conflict_policy",
    "workflow_id_reuse_policy",
    "workflow_run_timeout",
    "workflow_start_delay",
    "workflow_task_timeout",
    "workflow_type",
];

/// Implemented commands.
const COMMANDS: &[&str] = &[
    "CANCEL_TIMER",
    "CANCEL_WORKFLOW_EXECUTION",
    "COMPLETE_WORKFLOW_EXECUTION",
    "CONTINUE_AS_NEW_WORKFLOW_EXECUTION",
    "FAIL_WORKFLOW_EXECUTION",
    "MODIFY_WORKFLOW_PROPERTIES",
    "PROTOCOL_MESSAGE",
    "RECORD_MARKER",
    "REQUEST_CANCEL_ACTIVITY_TASK",
    "SCHEDULE_ACTIVITY_TASK",
    "START_TIMER",
    "UPSERT_WORKFLOW_SEARCH_ATTRIBUTES",
];

async fn client() -> Client {
    Client::connect(SERVER.address(0)).await.expect("connect")
}

#[tokio::test]
async fn rpcs() {
    let client = client().await;
    let mut unbuilt = Vec::new();
    for method in raw::every_rpc().filter(|it| it.parent_service().full_name().starts_with("temporal.api.")) {
        if let Some(refusal) =
            client.call(method.name(), json!({})).await.err().filter(|refusal| refusal.code == Code::Unimplemented)
        {
            assert!(refusal.message.contains(method.name()), "{}: {refusal}", method.name());
            if !refusal.message.contains("is disabled") {
                unbuilt.push(method.name().to_owned());
            }
        }
    }
    unbuilt.sort();
    assert_eq!(unbuilt, UNBUILT);
}

#[tokio::test]
async fn fields_of_a_start() {
    let client = client().await;
    let start = raw::rpcs().find(|method| method.name() == "StartWorkflowExecution").expect("an RPC");
    for field in start.input().fields().filter(|field| !FIELDS.contains(&field.name())) {
        let good = request::start(&format!("with {}", field.name()), "queue");
        let request = merged(good, json!({field.json_name(): non_default_value(&field)}));
        let refusal = client.call("StartWorkflowExecution", request).await.expect_err(field.name());
        assert!([Code::Unimplemented, Code::InvalidArgument].contains(&refusal.code), "{}: {refusal}", field.name());
        assert!(refusal.message.contains(field.name()), "{}: {refusal}", field.name());
    }
}

/// A non-default value of the field's type.
fn non_default_value(field: &FieldDescriptor) -> Value {
    let one = match field.kind() {
        Kind::Bool => json!(true),
        Kind::String => json!("* * * * *"),
        Kind::Bytes => json!("eA=="),
        Kind::Enum(kind) => {
            kind.values().find(|value| value.number() != 0).map(|value| value.name().into()).expect("a value")
        }
        Kind::Message(message) if message.full_name() == "google.protobuf.Duration" => json!("1s"),
        Kind::Message(message) => filled(&message),
        _ => json!(1),
    };
    if field.is_list() { json!([one]) } else { one }
}

/// A message with its first field set.
fn filled(message: &MessageDescriptor) -> Value {
    let first = message.fields().next();
    match first {
        Some(field) if field.is_map() => {
            let Kind::Message(entry) = field.kind() else { unreachable!("a map has entries") };
            json!({field.json_name(): {"key": non_default_value(&entry.map_entry_value_field())}})
        }
        Some(field) => json!({field.json_name(): non_default_value(&field)}),
        None => json!({}),
    }
}

#[tokio::test]
async fn commands() {
    let client = client().await;
    let command = raw::rpcs().find(|method| method.name() == "RespondWorkflowTaskCompleted").expect("an RPC");
    let commands = command.input().get_field_by_name("commands").expect("a field");
    let Kind::Message(command) = commands.kind() else { unreachable!("a message") };
    let Kind::Enum(kind) = command.get_field_by_name("command_type").expect("a field").kind() else {
        unreachable!("an enum")
    };
    for value in kind.values().filter(|value| value.number() != 0) {
        let name = value.name().trim_start_matches("COMMAND_TYPE_");
        if COMMANDS.contains(&name) {
            continue;
        }
        let start = request::start(name, name);
        client.call("StartWorkflowExecution", start).await.unwrap_or_else(|refusal| panic!("start: {refusal}"));
        let poll = json!({"namespace": "default", "taskQueue": {"name": name}});
        let task = client.call("PollWorkflowTaskQueue", poll).await.unwrap_or_else(|refusal| panic!("poll: {refusal}"));
        let completion = json!({
            "namespace": "default", "taskToken": task["taskToken"], "commands": [{"commandType": value.name()}],
        });
        let refusal = client.call("RespondWorkflowTaskCompleted", completion).await.expect_err(name);
        assert!([Code::Unimplemented, Code::InvalidArgument].contains(&refusal.code), "{name}: {refusal}");
        assert!(refusal.message.contains(&camel_case(name)), "{name}: {refusal}");
    }
}

/// `START_TIMER` as `StartTimer`.
fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_owned() + &word[1..].to_lowercase()).collect()
}
