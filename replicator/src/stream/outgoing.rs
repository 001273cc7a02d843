//! Converts a row of the replication queue into the wire message for a peer.

use alloc::{boxed::Box, string::ToString, vec::Vec};

use prost::Message;
use proto::{
    meridian::replication::v1::{Omitted, Removed, TaskExtension},
    temporal::{
        api::{common::v1::DataBlob, enums::v1::EncodingType},
        server::api::{
            enums::v1::{ReplicationTaskType, TaskType},
            history::v1 as history,
            persistence::v1::ReplicationTaskInfo,
            replication::{v1 as wire, v1::replication_task::Attributes},
            workflow::v1::BaseExecutionInfo,
        },
    },
};

use super::temporal::WORKFLOW_ARCHETYPE_ID;
use crate::{
    ids::RunKey,
    io::BacklogTask,
    task::{HistoryReplicationTask, HistoryTask, Removal, ReplicationTask, TaskKind, WrittenBatch},
    version::VersionHistory,
};

/// The message for a peer, or `None` if there is nothing to send. If the run's events no longer exist, the run was
/// removed, and the peer gets the removal instead, together with the run that followed. `removal`: what this cluster
/// remembers about the removed run. Events of more than `max_inline` bytes are omitted.
#[must_use]
pub fn to_wire(row: &BacklogTask, removal: Option<&Removal>, max_inline: usize) -> Option<wire::ReplicationTask> {
    match &row.task.kind {
        // The peer asks for the events until a repair has restored them. A peer that takes no omitted events finds the gap later.
        _ if row.is_damaged => encode(&row.task, row, max_inline).filter(|_| max_inline < usize::MAX),
        TaskKind::Replication(ReplicationTask::History(history_task)) if row.events.is_empty() => {
            let gone = || Removal::from_versions(history_task.batch.versions.clone());
            let known = Box::new(removal.cloned().unwrap_or_else(gone));
            let removed = Removed { is_gone: removal.is_none(), ..known.to_wire(row.task.run.run) };
            let mut message = match new_run_task(row, history_task) {
                Some(next) => encode(&next.task, &next, max_inline)?,
                None => {
                    let kind = ReplicationTask::Deletion {
                        written: history_task.written,
                        removal: known,
                        to: history_task.to,
                    };
                    encode(&HistoryTask { kind: TaskKind::Replication(kind), ..row.task.clone() }, row, max_inline)?
                }
            };
            message.meridian.get_or_insert_default().removed = Some(removed);
            Some(message)
        }
        _ => encode(&row.task, row, max_inline),
    }
}

/// The message for a task whose run is gone without a tombstone. Either every peer has the run's end, or the store has lost the run. A
/// peer must not remove its copy then, which may be the only one. So at most the run that followed is sent.
#[must_use]
pub fn new_run_alone(row: &BacklogTask, max_inline: usize) -> Option<wire::ReplicationTask> {
    let TaskKind::Replication(ReplicationTask::History(history_task)) = &row.task.kind else { return None };
    let next = new_run_task(row, history_task)?;
    encode(&next.task, &next, max_inline)
}

/// A standalone task for the new run that the row's run started.
fn new_run_task(row: &BacklogTask, history_task: &HistoryReplicationTask) -> Option<BacklogTask> {
    let (run, batch) = history_task.new_run.clone()?;
    let events = [row.new_run_events.clone()?].into();
    let version = batch.versions.last().version;
    let history_task = HistoryReplicationTask {
        written: history_task.written,
        batch,
        new_run: None,
        base: None,
        is_past: false,
        to: history_task.to,
    };
    let kind = TaskKind::Replication(ReplicationTask::History(Box::new(history_task)));
    let run = RunKey { run, ..row.task.run.clone() };
    Some(BacklogTask {
        task: HistoryTask { key: row.task.key, run, version, kind },
        events,
        new_run_events: None,
        is_damaged: false,
    })
}

fn encode(task: &HistoryTask, row: &BacklogTask, max_inline: usize) -> Option<wire::ReplicationTask> {
    let TaskKind::Replication(kind) = &task.kind else { return None };
    let mut extension = TaskExtension::default();
    let (written, task_type, attributes) = match kind {
        ReplicationTask::History(history_task) => {
            let attributes = Attributes::HistoryTaskAttributes(history_attributes(
                task,
                row,
                history_task,
                max_inline,
                &mut extension,
            )?);
            (history_task.written, ReplicationTaskType::HistoryV2Task, Some(attributes))
        }
        ReplicationTask::SyncActivity { written, attributes, .. } => {
            let attributes = Box::new(wire::SyncActivityTaskAttributes::decode(attributes.clone()).ok()?);
            (*written, ReplicationTaskType::SyncActivityTask, Some(Attributes::SyncActivityTaskAttributes(attributes)))
        }
        ReplicationTask::Deletion { written, removal, .. } => {
            extension.removed = Some(removal.to_wire(task.run.run));
            (*written, ReplicationTaskType::DeleteExecutionTask, None)
        }
    };
    extension.written_time = Some(written.into());
    Some(wire::ReplicationTask {
        raw_task_info: raw_task_info(task, kind).map(Box::new),
        task_type: task_type.into(),
        source_task_id: task.key.id.0,
        visibility_time: Some(written.into()),
        meridian: Some(extension),
        attributes,
        ..wire::ReplicationTask::default()
    })
}

/// The attributes of a history task; `None` if it has no events. Adds to `extension` what Temporal has no field for.
fn history_attributes(
    task: &HistoryTask,
    row: &BacklogTask,
    history_task: &HistoryReplicationTask,
    max_inline: usize,
    extension: &mut TaskExtension,
) -> Option<wire::HistoryTaskAttributes> {
    let batch = &history_task.batch;
    extension.start_request_id = batch.start_request_id.clone();
    extension.reset_request_id = batch.reset_request_id.clone();
    extension.chain_record = batch.chain_record.clone();
    extension.state_digest = digest(batch);
    extension.is_past = history_task.is_past;
    let (new_run_id, new_run_events) = match (&history_task.new_run, &row.new_run_events) {
        (Some((run, new)), Some(events)) => {
            extension.new_run_start_request_id = new.start_request_id.clone();
            extension.new_run_chain_record = new.chain_record.clone();
            extension.new_run_state_digest = digest(new);
            (run.to_string(), Some(blob(events.clone())))
        }
        _ => Default::default(),
    };
    let base_execution_info = history_task.base.as_ref().map(|base| {
        extension.reset_request_id = base.request_id.clone();
        BaseExecutionInfo {
            run_id: base.run.to_string(),
            lowest_common_ancestor_event_id: base.last.event_id.0,
            lowest_common_ancestor_event_version: base.last.version.0,
        }
    });
    let bytes: usize = row.events.iter().map(bytes::Bytes::len).sum();
    let is_omitted = bytes > max_inline || row.is_damaged;
    if is_omitted {
        extension.omitted = Some(Omitted {
            first_event_id: batch.first.0,
            next_event_id: batch.next.0,
            bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
        });
    }
    let included = row.events.iter().filter(|_| !is_omitted);
    let mut events: Vec<DataBlob> = included.cloned().map(blob).collect();
    // A single batch goes into the field that every version of Temporal reads.
    let (one, many) = match events.len() {
        0 if !is_omitted => return None,
        0 => (None, Vec::new()),
        1 => (events.pop(), Vec::new()),
        _ => (None, events),
    };
    Some(wire::HistoryTaskAttributes {
        namespace_id: task.run.workflow.namespace.to_string(),
        workflow_id: task.run.workflow.workflow.to_string(),
        run_id: task.run.run.to_string(),
        version_history_items: versions_to_wire(&batch.versions),
        events: one,
        events_batches: many,
        new_run_events,
        new_run_id,
        base_execution_info,
    })
}

/// Maximum size of the events in one task, in bytes. Larger events are omitted, and the receiver fetches them if it
/// needs them. Well below the maximum message size.
pub const MAX_INLINE_EVENT_BYTES: usize = 16 << 20;

/// As in Temporal, a deletion is carried in `raw_task_info`; only the run's progress is added separately.
fn raw_task_info(task: &HistoryTask, kind: &ReplicationTask) -> Option<ReplicationTaskInfo> {
    let ReplicationTask::Deletion { written, removal, .. } = kind else { return None };
    let last = removal.last();
    Some(ReplicationTaskInfo {
        namespace_id: task.run.workflow.namespace.to_string(),
        workflow_id: task.run.workflow.workflow.to_string(),
        run_id: task.run.run.to_string(),
        task_type: TaskType::ReplicationDeleteExecution.into(),
        version: last.version.0,
        task_id: task.key.id.0,
        visibility_time: Some((*written).into()),
        last_version_history_item: Some(history::VersionHistoryItem {
            event_id: last.event_id.0,
            version: last.version.0,
        }),
        archetype_id: WORKFLOW_ARCHETYPE_ID,
        ..ReplicationTaskInfo::default()
    })
}

fn digest(batch: &WrittenBatch) -> bytes::Bytes {
    batch.digest.map_or_else(bytes::Bytes::new, |digest| bytes::Bytes::copy_from_slice(&digest.to_be_bytes()))
}

fn blob(data: bytes::Bytes) -> DataBlob {
    DataBlob { encoding_type: EncodingType::Proto3.into(), data }
}

/// A version history in wire format.
#[must_use]
pub fn versions_to_wire(versions: &VersionHistory) -> Vec<history::VersionHistoryItem> {
    let item = |item: &crate::version::VersionHistoryItem| history::VersionHistoryItem {
        event_id: item.event_id.0,
        version: item.version.0,
    };
    versions.items().iter().map(item).collect()
}
