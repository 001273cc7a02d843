//! Replicates a whole run, for a resync or after the run survived a deletion: every branch of its history, and its
//! activity attempts, which have no events.

use alloc::{boxed::Box, vec::Vec};

use prost::Message;

use crate::{
    history::{HistoryBatch, Stretch},
    ids::{ClusterId, EventId, RunId},
    io::BacklogTask,
    task::{HistoryStretch, HistoryTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
    time::Timestamp,
    version::{VersionHistoryItem, histories::BranchHistory},
    workflow::{
        MutableState,
        activities::sync_activity,
        transaction::draft::{Draft, TaskIds},
    },
};

/// The result of building the tasks for a whole run.
pub enum Seed {
    /// The tasks, with their events.
    Tasks(Vec<BacklogTask>),
    /// The draft has changed the run and must be written first.
    Later,
    /// Events must be read first.
    Needs(Stretch),
}

/// Build the tasks that replicate a whole run: every branch, and the activity attempts, which have no events.
#[must_use]
pub fn seed(draft: &mut Draft<'_>, id: RunId, to: ClusterId) -> Seed {
    let Some(run) = draft.runs.get(&id) else { return Seed::Tasks(Vec::new()) };
    if run.changes.is_touched() {
        return Seed::Later;
    }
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
        let stretch = Stretch { branch: history.branch.clone(), first, end: history.versions.last().event_id.next() };
        if stretch.first >= stretch.end {
            continue;
        }
        let Some(batches) = draft.read.get(&stretch) else { return Seed::Needs(stretch) };
        let is_told = history.branch == current.branch && attempted.is_empty() && state.is_comparable();
        let digest = is_told.then(|| state.digest());
        tasks.extend(history_tasks(state, history, batches, digest, draft.now, to));
        if let Some((ReplicationTask::History(last), _)) = tasks.last_mut() {
            last.is_past =
                history.branch == current.branch && state.execution.close().is_some() && draft.current.is_none();
        }
    }
    for scheduled in attempted {
        let Some(attempt) = sync_activity::message(state, scheduled) else { continue };
        let attributes = attempt.encode_to_vec().into();
        let task = ReplicationTask::SyncActivity { written: draft.now, scheduled, attributes, to: Some(to) };
        tasks.push((task, Vec::new()));
    }
    tasks.extend(state.news_of_callbacks(draft.now, Some(to)).map(|task| (task, Vec::new())));
    Seed::Tasks(rows(state, tasks, draft.task_ids))
}

/// A replication task that has no id yet, and its events.
type Unnumbered = (ReplicationTask, Vec<bytes::Bytes>);

/// Assign task ids, turning the tasks into rows of the replication queue.
pub(super) fn rows(state: &MutableState, tasks: Vec<Unnumbered>, ids: &mut TaskIds) -> Vec<BacklogTask> {
    let (run, version) = (&state.run, state.last_write_version());
    let tasks = tasks.into_iter().map(|(task, events)| {
        let place = TaskKey { fire_time: Timestamp::ZERO, id: ids.next() };
        let task = HistoryTask { key: place, run: run.clone(), version, kind: TaskKind::Replication(task) };
        BacklogTask { task, events, new_run_events: None }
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
) -> Vec<Unnumbered> {
    let mut tasks = Vec::new();
    let mut rest = batches;
    while let Some(first) = rest.first() {
        let mut bytes = 0;
        let fits = rest.iter().take_while(|batch| {
            let before = bytes;
            bytes += batch.bytes().len();
            before == 0 || bytes <= TASK_BYTES
        });
        let (these, later) = rest.split_at(fits.count());
        rest = later;
        let last = these.last().unwrap_or(first);
        let end = VersionHistoryItem { event_id: last.last(), version: last.version() };
        let begins = first.first() == EventId::FIRST;
        let batch = WrittenBatch {
            branch: history.branch.clone(),
            versions: history.versions.truncated(end),
            first: first.first(),
            next: last.last().next(),
            start_request_id: if begins { state.execution.start.request_id.clone() } else { Default::default() },
            reset_request_id: if begins { state.reset_request_id.clone() } else { Default::default() },
            digest: digest.filter(|_| rest.is_empty()),
        };
        let stretch = HistoryStretch { written: now, batch, new_run: None, base: None, is_past: false, to: Some(to) };
        let events = these.iter().map(|batch| batch.bytes().clone()).collect();
        tasks.push((ReplicationTask::History(Box::new(stretch)), events));
    }
    tasks
}

/// Target size of the events in one task, in bytes.
const TASK_BYTES: usize = 512 << 10;
