//! Passes a peer's write on to third clusters. The active cluster shows such a write to callers, so its synchronous
//! replica must get it even if the writer cannot reach that replica.

use alloc::vec::Vec;

use super::{Incoming, incoming::IncomingKind, whole_run};
use crate::{
    history::HistoryBatch,
    ids::{ClusterId, EventId, RunId},
    io::BacklogTask,
    version::VersionHistoryItem,
    workflow::transaction::draft::Draft,
};

/// The tasks that send what the draft has just applied to every peer except `from`.
pub fn tasks(draft: &mut Draft<'_>, incoming: &Incoming, from: ClusterId) -> Vec<BacklogTask> {
    let (mut rows, run) = (Vec::new(), incoming.run.run);
    for to in Vec::from_iter(draft.namespace.peers(draft.topology).filter(|peer| *peer != from)) {
        let new_run = match &incoming.kind {
            IncomingKind::History(history) => {
                rows.extend(events(draft, run, &history.batches, to).into_iter().flatten());
                history.new_run.as_ref()
            }
            IncomingKind::Activity { attributes, .. } => {
                rows.extend(attempt(draft, run, EventId(attributes.scheduled_event_id), to).into_iter().flatten());
                None
            }
            // Fetched events are applied as tasks of their own.
            IncomingKind::Reference { new_run, .. } => new_run.as_deref(),
            // The removal writes these tasks.
            IncomingKind::Deletion { .. } => None,
        };
        if incoming.hides_run {
            rows.extend(whole_run::deletion_task(draft, run, Some(to)));
        }
        let started = new_run.and_then(|new| events(draft, new.run, core::slice::from_ref(&new.batch), to));
        rows.extend(started.into_iter().flatten());
    }
    rows
}

/// Callers do not see a losing branch.
fn events(draft: &mut Draft<'_>, run: RunId, batches: &[HistoryBatch], to: ClusterId) -> Option<Vec<BacklogTask>> {
    let (state, last) = (&draft.runs.get(&run)?.state, batches.last()?);
    let last = VersionHistoryItem { event_id: last.last(), version: last.version() };
    let branch = Some(state.histories.current()).filter(|branch| branch.versions.contains(last))?;
    let tasks = whole_run::history_tasks(state, branch, batches, None, draft.now, to);
    Some(whole_run::assign_ids(state, tasks, draft.task_ids))
}

fn attempt(draft: &mut Draft<'_>, run: RunId, scheduled: EventId, to: ClusterId) -> Option<Vec<BacklogTask>> {
    let state = &draft.runs.get(&run)?.state;
    let task = whole_run::attempt_task(state, scheduled, draft.now, to)?;
    Some(whole_run::assign_ids(state, [task].into(), draft.task_ids))
}
