//! The encoding of a visibility record in a task and in a search engine.

use proto::meridian::visibility::v1::Record;
use replicator::{ids::RunKey, io::VisibilityRecord, time::Timestamp};

pub(crate) fn to_wire(record: VisibilityRecord) -> Record {
    Record {
        start_time: record.start_time.0,
        execution_time: record.execution_time.0,
        close_time: record.close_time.map(|time| time.0),
        workflow_type: record.workflow_type,
        task_queue: record.task_queue,
        status: record.status,
        history_length: record.history_length,
        history_size: record.history_size,
        state_transitions: record.state_transitions,
        memo: record.memo,
        search_attributes: record.search_attributes,
        parent: record.parent,
        root: record.root,
    }
}

pub(crate) fn from_wire(run: RunKey, record: Record) -> VisibilityRecord {
    VisibilityRecord {
        run,
        start_time: Timestamp(record.start_time),
        execution_time: Timestamp(record.execution_time),
        close_time: record.close_time.map(Timestamp),
        workflow_type: record.workflow_type,
        task_queue: record.task_queue,
        status: record.status,
        history_length: record.history_length,
        history_size: record.history_size,
        state_transitions: record.state_transitions,
        memo: record.memo,
        search_attributes: record.search_attributes,
        parent: record.parent,
        root: record.root,
    }
}
