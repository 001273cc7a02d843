//! The writes that a restore has erased from the only store that had them.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::history::v1::HistoryEvent;
use replicator::{
    history::event::{Attributes, delivered_update_id},
    ids::{EventId, RunId, WorkflowKey},
    workflow::MutableState,
};

use super::Fact;
use crate::store::Store;

/// Those of all restores so far.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    lost: BTreeSet<(WorkflowKey, Write)>,
    /// The writes of the runs that each cluster has erased since its last restore. A restore undoes their effect too.
    erased: BTreeMap<usize, Vec<(WorkflowKey, Write)>>,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Write {
    Run(RunId),
    /// A signal, an update or an attached start, by its caller's id.
    Request(String),
    /// The completion of the workflow task that this event has scheduled.
    WorkflowTask(RunId, EventId),
    /// The same for an activity.
    Activity(RunId, EventId),
    Termination,
}

impl LostWrites {
    pub(super) fn on_erasing(&mut self, cluster: usize, state: &MutableState, store: &Store) {
        self.erased.entry(cluster).or_default().extend(writes_of(state, store));
    }

    pub(super) fn on_restoring(&mut self, cluster: usize, lost: &Store, others: &[&Store]) {
        let erased = self.erased.remove(&cluster).unwrap_or_default();
        let kept = BTreeSet::from_iter(
            others.iter().flat_map(|store| writes_in(store)).chain(self.erased.values().flatten().cloned()),
        );
        self.lost.extend(writes_in(lost).chain(erased).filter(|write| !kept.contains(write)));
    }

    pub(super) fn contains(&self, fact: &Fact) -> bool {
        let write = match fact {
            Fact::Started { run, .. } => Write::Run(*run),
            Fact::Attached { request_id, .. }
            | Fact::Signaled { request_id, .. }
            | Fact::Updated { request_id, .. } => Write::Request(request_id.clone()),
            Fact::WorkflowTaskCompleted { run, scheduled } => Write::WorkflowTask(run.run, *scheduled),
            Fact::ActivityCompleted { run, scheduled } => Write::Activity(run.run, *scheduled),
            Fact::Terminated { .. } => Write::Termination,
        };
        self.lost.contains(&(fact.workflow().clone(), write))
    }
}

fn writes_in(store: &Store) -> impl Iterator<Item = (WorkflowKey, Write)> {
    store.runs().filter_map(|run| MutableState::decode(store.run(run)?).ok()).flat_map(|state| writes_of(&state, store))
}

fn writes_of(state: &MutableState, store: &Store) -> Vec<(WorkflowKey, Write)> {
    let batches = state
        .histories
        .all()
        .iter()
        .flat_map(|it| store.events(&it.branch, EventId::FIRST, it.versions.last().event_id.next()));
    let events = batches.flat_map(|batch| batch.iter()).chain(&state.local.buffered).chain(&state.local.peer_events);
    events.filter_map(|event| Some((state.run.workflow.clone(), write_of(state.run.run, event)?))).collect()
}

fn write_of(run: RunId, event: &HistoryEvent) -> Option<Write> {
    Some(match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionStartedEventAttributes(_) => Write::Run(run),
        Attributes::WorkflowExecutionSignaledEventAttributes(it) => Write::Request(it.request_id.clone()),
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(it) => {
            Write::Request(it.attached_request_id.clone())
        }
        Attributes::WorkflowTaskCompletedEventAttributes(it) => {
            Write::WorkflowTask(run, EventId(it.scheduled_event_id))
        }
        Attributes::ActivityTaskCompletedEventAttributes(it) => Write::Activity(run, EventId(it.scheduled_event_id)),
        // A standalone activity is the second event of its run, and ends with it.
        Attributes::WorkflowExecutionCompletedEventAttributes(it) if it.workflow_task_completed_event_id <= 0 => {
            Write::Activity(run, EventId(2))
        }
        Attributes::WorkflowExecutionTerminatedEventAttributes(_) => Write::Termination,
        other => Write::Request(delivered_update_id(other)?.into()),
    })
}
