//! Replicates a whole run, for a resync or after the run survived a deletion: every branch of its history, and its
//! activity attempts, which have no events.

use alloc::{boxed::Box, vec::Vec};

use prost::Message;
use proto::temporal::api::history::v1::HistoryEvent;

use crate::{
    history::{EventRange, HistoryBatch},
    ids::{ClusterId, EventId, RunId},
    io::BacklogTask,
    task::{HistoryReplicationTask, HistoryTask, Removal, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem, histories::BranchHistory},
    workflow::{
        MutableState,
        activities::sync_activity,
        state::mutable_state::Hidden,
        transaction::{draft::Draft, postponed::Postponed, task_ids::TaskIds},
    },
};

/// Build the tasks that replicate a whole run: every branch, and the activity attempts, which have no events.
///
/// # Errors
///
/// The run's changes must be written first, or its events must be read.
pub fn build_tasks(draft: &mut Draft<'_>, id: RunId, to: ClusterId) -> Result<Vec<BacklogTask>, Postponed> {
    let Some(run) = draft.runs.get(&id) else { return Ok(Vec::new()) };
    run.changes.require_untouched()?;
    let state = &run.state;
    let mut tasks = Vec::new();
    let mut earlier: Vec<&BranchHistory> = Vec::new();
    let current = state.histories.current();
    let others = state.histories.all().iter().filter(|history| history.branch != current.branch);
    let attempted = state.activities.table.iter().filter(|(_, activity)| activity.changed_at.is_some());
    let attempted: Vec<EventId> = attempted.map(|(scheduled, _)| *scheduled).collect();
    for history in [current].into_iter().chain(others) {
        // Events shared with an earlier branch were already sent with that branch.
        let shared = earlier.iter().filter_map(|other| other.versions.lowest_common_ancestor(&history.versions));
        let first = shared.map(|item| item.event_id.next()).max().unwrap_or(EventId::FIRST);
        earlier.push(history);
        let range = EventRange { branch: history.branch.clone(), first, end: history.versions.last().event_id.next() };
        if range.first >= range.end {
            continue;
        }
        let batches = draft.events(&range)?;
        let sends_digest = history.branch == current.branch && attempted.is_empty() && state.is_comparable();
        let digest = sends_digest.then(|| state.digest());
        tasks.extend(history_tasks(state, history, batches, digest, draft.now, to));
        if let Some((ReplicationTask::History(last), _)) = tasks.last_mut() {
            last.is_past =
                history.branch == current.branch && state.execution.close().is_some() && draft.current.is_none();
        }
    }
    tasks.extend(attempted.into_iter().filter_map(|scheduled| attempt_task(state, scheduled, draft.now, to)));
    tasks.extend(state.callback_sync_task(draft.now, Some(to)).map(|task| (task, Vec::new())));
    let signals = state.buffer_resync_task(draft.now, to);
    let signals = signals.filter(|_| !draft.topology.is_temporal(to));
    tasks.extend(signals.map(|task| (task, Vec::new())));
    let mut rows = assign_ids(state, tasks, draft.task_ids);
    rows.extend(deletion_task(draft, id, Some(to)));
    Ok(rows)
}

/// The task that hides a run at one peer or at all, if it is hidden here because a caller has deleted it.
pub fn deletion_task(draft: &mut Draft<'_>, id: RunId, to: Option<ClusterId>) -> Option<BacklogTask> {
    let state = Some(&draft.runs.get(&id)?.state).filter(|state| state.local.hidden == Some(Hidden::Deleted))?;
    let removal =
        Box::new(Removal { is_hidden: true, ..Removal::from_versions(state.histories.current().versions.clone()) });
    let task = ReplicationTask::Deletion { written: draft.now, removal, to };
    assign_ids(state, [(task, Vec::new())].into(), draft.task_ids).pop()
}

/// The tasks that give the peers the events that a lost store had buffered. This one may not flush them under their
/// version, so the active cluster delivers them.
pub fn buffer_tasks(draft: &mut Draft<'_>, id: RunId, events: &[HistoryEvent]) -> Vec<BacklogTask> {
    let state = &draft.runs[&id].state;
    let peers = draft.namespace.peers(draft.topology).filter(|peer| !draft.topology.is_temporal(*peer));
    let tasks = peers.filter_map(|peer| state.buffer_task(events.into(), draft.now, Some(peer)));
    assign_ids(state, tasks.map(|task| (task, Vec::new())).collect(), draft.task_ids)
}

/// The buffer of a run, if a lost store has filled it. Replicated events displace such a buffer.
#[must_use]
pub fn lost_buffer(draft: &Draft<'_>, id: RunId) -> Vec<HistoryEvent> {
    let buffered = draft.runs.get(&id).into_iter().flat_map(|run| &run.state.local.buffered);
    buffered.filter(|event| !draft.may_write_under(FailoverVersion(event.version))).cloned().collect()
}

/// Leaves the signals of a displaced buffer that the run now lacks to the active cluster, whether that is this one or a peer.
pub fn rescue_signals(draft: &mut Draft<'_>, id: RunId, mut buffer: Vec<HistoryEvent>) -> Vec<BacklogTask> {
    let Some(state) = draft.runs.get(&id).map(|run| &run.state) else { return Vec::new() };
    buffer.retain(|event| state.lacks(event));
    if buffer.is_empty() {
        return Vec::new();
    }
    let versions = state.histories.current().versions.clone();
    draft.keep_peer_events(id, &versions, &buffer);
    buffer_tasks(draft, id, &buffer)
}

/// A replication task that has no id yet, and its events.
type UnnumberedTask = (ReplicationTask, Vec<bytes::Bytes>);

/// The task that sends the present attempt of an activity, unless it has closed.
pub(super) fn attempt_task(
    state: &MutableState,
    scheduled: EventId,
    now: Timestamp,
    to: ClusterId,
) -> Option<UnnumberedTask> {
    let attributes = sync_activity::message(state, scheduled)?.encode_to_vec().into();
    Some((ReplicationTask::SyncActivity { written: now, scheduled, attributes, to: Some(to) }, Vec::new()))
}

/// Assign task ids, turning the tasks into rows of the replication queue.
pub(super) fn assign_ids(state: &MutableState, tasks: Vec<UnnumberedTask>, ids: &mut TaskIds) -> Vec<BacklogTask> {
    let (run, version) = (&state.run, state.last_write_version());
    let tasks = tasks.into_iter().map(|(task, events)| {
        let task_key = TaskKey { fire_time: Timestamp::ZERO, id: ids.next() };
        let task = HistoryTask { key: task_key, run: run.clone(), version, kind: TaskKind::Replication(task) };
        BacklogTask { task, events, new_run_events: None, is_damaged: false }
    });
    tasks.collect()
}

/// Split a branch, or a suffix of one, into tasks of moderate size.
pub(super) fn history_tasks(
    state: &MutableState,
    history: &BranchHistory,
    batches: &[HistoryBatch],
    digest: Option<u64>,
    now: Timestamp,
    to: ClusterId,
) -> Vec<UnnumberedTask> {
    let mut tasks = Vec::new();
    let mut rest = batches;
    while let Some(first) = rest.first() {
        let mut bytes = 0;
        let fits = rest.iter().take_while(|batch| {
            let before = bytes;
            bytes += batch.bytes().len();
            before == 0 || bytes <= TARGET_TASK_BYTES
        });
        let (these, later) = rest.split_at(fits.count());
        rest = later;
        let last = these.last().unwrap_or(first);
        let end = VersionHistoryItem { event_id: last.last(), version: last.version() };
        let is_first_batch = first.first() == EventId::FIRST;
        let batch = WrittenBatch {
            branch: history.branch.clone(),
            versions: history.versions.truncated(end),
            first: first.first(),
            next: last.last().next(),
            start_request_id: if is_first_batch {
                state.execution.start.request_id.clone()
            } else {
                Default::default()
            },
            reset_request_id: if is_first_batch { state.reset_request_id.clone() } else { Default::default() },
            chain_record: if is_first_batch { state.chain.encode() } else { Default::default() },
            digest: digest.filter(|_| rest.is_empty()),
        };
        let history_task =
            HistoryReplicationTask { written: now, batch, new_run: None, base: None, is_past: false, to: Some(to) };
        let events = these.iter().map(|batch| batch.bytes().clone()).collect();
        tasks.push((ReplicationTask::History(Box::new(history_task)), events));
    }
    tasks
}

/// Target size of the events in one task, in bytes.
const TARGET_TASK_BYTES: usize = 512 << 10;
