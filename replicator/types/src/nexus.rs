//! Definitions that Nexus operations need outside of their runs (`workflow/nexus/`).

use alloc::{collections::BTreeMap, format, string::String};

use prost::Message;
use proto::temporal::api::{
    common::v1::Payload,
    enums::v1::{NexusOperationExecutionStatus, WorkflowExecutionStatus},
    history::v1::NexusOperationScheduledEventAttributes,
    workflowservice::v1::SignalWithStartWorkflowExecutionRequest,
};

/// The ids of the endpoints that workflows may call, by name.
pub type Endpoints = BTreeMap<String, String>;

/// The URL of a callback that goes to a run of these clusters.
pub const SYSTEM_URL: &str = "temporal://system";

/// The endpoint that the server itself handles.
pub const SYSTEM_ENDPOINT: &str = "__temporal_system";

/// Parses the request of an operation of [`SYSTEM_ENDPOINT`]. The only operation is signal-with-start, in the caller's
/// namespace.
///
/// # Errors
///
/// A description of why the request is invalid.
pub fn system_request(
    operation: &NexusOperationScheduledEventAttributes,
    namespace: &str,
) -> Result<SignalWithStartWorkflowExecutionRequest, String> {
    if operation.service != "temporal.api.workflowservice.v1.WorkflowService" {
        return Err(format!("service {:?} not found", operation.service));
    }
    if operation.operation != "SignalWithStartWorkflowExecution" {
        return Err(format!("operation {:?} not found", operation.operation));
    }
    let is_binary = |input: &&Payload| input.metadata.get("encoding").is_some_and(|it| it == "binary/protobuf");
    let input = operation.input.as_ref().filter(is_binary).ok_or("input must have the encoding binary/protobuf")?;
    let checked = proto::limits::Limits::PUBLIC.check::<SignalWithStartWorkflowExecutionRequest>(&input.data);
    checked.map_err(|violation| format!("input: {violation}"))?;
    let request = SignalWithStartWorkflowExecutionRequest::decode(input.data.clone())
        .map_err(|error| format!("failed to decode input payload: {error}"))?;
    if !request.namespace.is_empty() && request.namespace != namespace {
        return Err(format!("input.namespace is {:?}, and must be the caller's, {namespace:?}", request.namespace));
    }
    if !request.request_id.is_empty() {
        return Err("input.request_id must not be set".into());
    }
    let required = [("workflow_id", &request.workflow_id), ("signal_name", &request.signal_name)];
    if let Some((field, _)) = required.iter().find(|(_, value)| value.is_empty()) {
        return Err(format!("input.{field} is not set"));
    }
    // The operation's request id deduplicates retries.
    let (namespace, request_id) = (namespace.into(), operation.request_id.clone());
    Ok(SignalWithStartWorkflowExecutionRequest { namespace, request_id, ..request })
}

/// The workflow id prefix of standalone operations (those without a workflow). The operation id follows it.
pub const PREFIX: &str = "temporal-sys-nexus:";

/// Bytes of the token by which a handler names an operation.
pub const MAX_TOKEN_LENGTH: usize = 4096;

/// The workflow id of a standalone operation.
#[must_use]
pub fn workflow_id(operation: &str) -> String {
    format!("{PREFIX}{operation}")
}

/// Maps the status of a standalone operation's run to the status of the operation.
#[must_use]
pub fn status(run_status: WorkflowExecutionStatus) -> NexusOperationExecutionStatus {
    match run_status {
        WorkflowExecutionStatus::Completed => NexusOperationExecutionStatus::Completed,
        WorkflowExecutionStatus::Failed => NexusOperationExecutionStatus::Failed,
        WorkflowExecutionStatus::Canceled => NexusOperationExecutionStatus::Canceled,
        WorkflowExecutionStatus::Terminated => NexusOperationExecutionStatus::Terminated,
        WorkflowExecutionStatus::TimedOut => NexusOperationExecutionStatus::TimedOut,
        _ => NexusOperationExecutionStatus::Running,
    }
}

/// The scheme, host and port of a URL. Limits are tracked per origin.
#[must_use]
pub fn origin(url: &str) -> &str {
    let host = url.find("://").map_or(0, |scheme| scheme + "://".len());
    url[host..].find(['/', '?', '#']).map_or(url, |end| &url[..host + end])
}
