//! Builds and reads small messages of Temporal's API that many events contain.

use alloc::string::{String, ToString};

use proto::temporal::api::{
    common::v1::{Payload, Payloads, WorkflowExecution, WorkflowType},
    enums::v1::TaskQueueKind,
    taskqueue::v1::TaskQueue,
};

/// A task queue that any worker may poll.
pub(in crate::workflow) fn normal_queue(name: &str) -> TaskQueue {
    TaskQueue { name: name.into(), kind: TaskQueueKind::Normal.into(), normal_name: String::new() }
}

/// A payload with a JSON string. `text` must need no escapes.
pub(in crate::workflow) fn json_string(text: &str) -> Payloads {
    let metadata = [("encoding".into(), "json/plain".into())].into();
    let data = crate::search::quoted(text).into();
    Payloads { payloads: [Payload { metadata, data, ..Payload::default() }].into() }
}

/// A `WorkflowExecution` from its ids. An empty run id means the current run.
pub(in crate::workflow) fn execution(workflow: &str, run: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: workflow.to_string(), run_id: run.to_string() }
}

/// The name of a workflow type; empty if it is not set.
pub(in crate::workflow) fn type_name(workflow_type: Option<&WorkflowType>) -> &str {
    workflow_type.map_or("", |workflow_type| &workflow_type.name)
}
