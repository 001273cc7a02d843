//! Names that Nexus operations need outside of their runs (`workflow/nexus/`).

use alloc::{collections::BTreeMap, format, string::String};

use proto::temporal::api::enums::v1::{NexusOperationExecutionStatus, WorkflowExecutionStatus};

/// The ids of the endpoints that workflows may call, by name.
pub type Endpoints = BTreeMap<String, String>;

/// The URL of a callback that goes to a run of these clusters.
pub const SYSTEM_URL: &str = "temporal://system";

/// Workflow ids that begin so are those of operations without a workflow. The rest is the operation's id.
pub const PREFIX: &str = "temporal-sys-nexus:";

/// The entry of the memo of such a run with what it remembers ([`proto::meridian::nexus::v1::Standalone`]).
pub const STATE: &str = "meridian-nexus";

/// Bytes of the token by which a handler names an operation.
pub const LONGEST_TOKEN: usize = 4096;

/// The workflow id of an operation without a workflow.
#[must_use]
pub fn workflow_id(operation: &str) -> String {
    format!("{PREFIX}{operation}")
}

/// The status of such an operation whose run has this one.
#[must_use]
pub fn status(of_run: WorkflowExecutionStatus) -> NexusOperationExecutionStatus {
    match of_run {
        WorkflowExecutionStatus::Completed => NexusOperationExecutionStatus::Completed,
        WorkflowExecutionStatus::Failed => NexusOperationExecutionStatus::Failed,
        WorkflowExecutionStatus::Canceled => NexusOperationExecutionStatus::Canceled,
        WorkflowExecutionStatus::Terminated => NexusOperationExecutionStatus::Terminated,
        WorkflowExecutionStatus::TimedOut => NexusOperationExecutionStatus::TimedOut,
        _ => NexusOperationExecutionStatus::Running,
    }
}

/// The scheme, host and port of a URL. Limits are kept for each of these.
#[must_use]
pub fn origin(url: &str) -> &str {
    let host = url.find("://").map_or(0, |scheme| scheme + "://".len());
    url[host..].find(['/', '?', '#']).map_or(url, |end| &url[..host + end])
}
