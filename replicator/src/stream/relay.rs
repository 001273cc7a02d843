//! Passes a peer's write on to third clusters, which its writer may not reach.

use alloc::vec::Vec;

use super::{Incoming, incoming::IncomingKind, whole_run};
use crate::{
    history::HistoryBatch,
    ids::{ClusterId, EventId, RunId},
    io::BacklogTask,
    version::{Topology, VersionHistoryItem},
    workflow::transaction::draft::Draft,
};

/// Which writes a shard relays. It relays only what is new to it, so no write travels in a circle.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Relay {
    /// None: the shard is joining, and everything is new to it.
    #[default]
    None,
    /// Those that did not come from their writer. What it has failed to deliver here, others may lack too.
    Indirect,
    /// All. The active cluster shows them to callers, so its synchronous replica must get them.
    All,
}

impl Relay {
    /// Whether a task that came from a peer is relayed.
    #[must_use]
    pub fn includes(self, topology: &Topology, incoming: &Incoming, from: ClusterId) -> bool {
        let is_foreign = |version| topology.owner(version) != Some(from);
        // A resync or a fetch puts the events of several writers into one task.
        let is_indirect = match &incoming.kind {
            IncomingKind::History(history) => history.batches.iter().map(HistoryBatch::version).any(is_foreign),
            _ => is_foreign(incoming.version()),
        };
        self == Self::All || self == Self::Indirect && is_indirect && !topology.is_temporal(from)
    }
}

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

fn events(draft: &mut Draft<'_>, run: RunId, batches: &[HistoryBatch], to: ClusterId) -> Option<Vec<BacklogTask>> {
    let (state, last) = (&draft.runs.get(&run)?.state, batches.last()?);
    let last = VersionHistoryItem { event_id: last.last(), version: last.version() };
    let branch = [state.histories.current()]
        .into_iter()
        .chain(state.histories.all())
        .find(|branch| branch.versions.contains(last))?;
    let tasks = whole_run::history_tasks(state, branch, batches, None, draft.now, to);
    Some(whole_run::assign_ids(state, tasks, draft.task_ids))
}

fn attempt(draft: &mut Draft<'_>, run: RunId, scheduled: EventId, to: ClusterId) -> Option<Vec<BacklogTask>> {
    let state = &draft.runs.get(&run)?.state;
    let task = whole_run::attempt_task(state, scheduled, draft.now, to)?;
    Some(whole_run::assign_ids(state, [task].into(), draft.task_ids))
}
