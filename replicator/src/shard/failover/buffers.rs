//! What a shard has acknowledged although no replication task carries it yet: buffered events and deletions.

use super::dependencies::Dependency;
use crate::{
    ids::{NamespaceId, WorkflowKey},
    namespace::Namespace,
    queue::Queues,
    shard::{
        metadata::Metadata,
        workflows::{Slot, Workflows},
    },
    time::Timestamp,
};
use alloc::collections::BTreeSet;
use proto::temporal::api::enums::v1::EventType;

/// A view of the workflows' event buffers. Of a workflow that is not in memory, the timer queue shows whether it has a
/// started workflow task, behind which events may be buffered.
pub(crate) struct Buffers<'a> {
    meta: &'a Metadata,
    workflows: &'a Workflows,
    queues: &'a Queues,
}

impl<'a> Buffers<'a> {
    pub(crate) fn new(meta: &'a Metadata, workflows: &'a Workflows, queues: &'a Queues) -> Self {
        Self { meta, workflows, queues }
    }

    /// Whether what an output depends on may be in no replication task yet.
    pub(super) fn is_unreplicated(&self, workflow: &WorkflowKey, dependency: &Dependency) -> bool {
        let version = self.meta.version(workflow);
        let mut runs = self.workflows.get(workflow).into_iter().flat_map(Slot::runs).map(|run| &run.state).peekable();
        let is_cached = runs.peek().is_some();
        match dependency {
            Dependency::Events | Dependency::Writes | Dependency::ActivityStart(_) => false,
            Dependency::Removal | Dependency::Absence => runs.any(|run| run.local.is_deleted),
            Dependency::Signal(id) if is_cached => runs.any(|run| run.has_unreplicated_signal(id, version)),
            Dependency::Buffer if is_cached => runs.any(|run| run.unreplicated_events(version).next().is_some()),
            _ if !self.queues.knows_started_tasks() => true,
            _ => self.queues.runs_with_started_task(workflow.namespace).any(|run| run.workflow == *workflow),
        }
    }

    /// Whether the workflow has a write in flight.
    pub(super) fn is_writing(&self, workflow: &WorkflowKey) -> bool {
        self.workflows.get(workflow).is_some_and(Slot::is_writing)
    }

    /// The namespace's workflows that may have unreplicated events.
    pub(super) fn unreplicated_workflows(&self, namespace: NamespaceId) -> BTreeSet<WorkflowKey> {
        let workflows = self.queues.runs_with_started_task(namespace).map(|run| &run.workflow);
        workflows
            .filter(|key| self.meta.is_active(key) && self.is_unreplicated(key, &Dependency::Buffer))
            .cloned()
            .collect()
    }

    /// The time of the namespace's oldest unreplicated event that is in memory.
    pub(crate) fn oldest_event(&self, namespace: &Namespace) -> Option<Timestamp> {
        let slots =
            self.queues.runs_with_started_task(namespace.id).filter_map(|run| self.workflows.get(&run.workflow));
        let buffered = slots
            .flat_map(Slot::runs)
            .flat_map(|run| run.state.unreplicated_events(self.meta.version(&run.state.run.workflow)));
        // The started event of an activity is buffered with its close, and dated earlier.
        let buffered = buffered.filter(|event| event.event_type() != EventType::ActivityTaskStarted);
        buffered.filter_map(|event| event.event_time).map(Timestamp::from).min()
    }
}
