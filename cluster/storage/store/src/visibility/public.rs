//! Converts visibility records to the public API's messages.

use prost::Message as _;
use proto::temporal::api::{
    common::v1::{Memo, SearchAttributes, WorkflowExecution, WorkflowType},
    workflow::v1::WorkflowExecutionInfo,
};
use replicator_types::{io::VisibilityRecord, time::proto_duration};

/// The list entry of a run.
#[must_use]
pub fn info(record: VisibilityRecord) -> WorkflowExecutionInfo {
    let attributes = SearchAttributes::decode(record.search_attributes).unwrap_or_default();
    let close_time = record.close_time;
    WorkflowExecutionInfo {
        execution: Some(WorkflowExecution {
            workflow_id: record.run.workflow.workflow.to_string(),
            run_id: record.run.run.to_string(),
        }),
        r#type: Some(WorkflowType { name: record.workflow_type }),
        start_time: Some(record.start_time.into()),
        close_time: close_time.map(Into::into),
        status: record.status,
        history_length: record.history_length,
        parent_execution: record.parent,
        execution_time: Some(record.execution_time.into()),
        // This cluster encoded both. If one cannot be read, that is no reason to fail the whole list.
        memo: Some(Memo::decode(record.memo).unwrap_or_default()),
        search_attributes: Some(attributes),
        task_queue: record.task_queue,
        state_transition_count: record.state_transitions,
        history_size_bytes: record.history_size,
        execution_duration: close_time.map(|close| proto_duration(close.since(record.execution_time))),
        root_execution: record.root,
        ..Default::default()
    }
}
