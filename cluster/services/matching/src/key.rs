//! Names of task queues.

use std::sync::Arc;

use proto::temporal::api::enums::v1::TaskQueueType;
use replicator_types::{
    ids::NamespaceId,
    io::{Dispatch, DispatchQueue},
    routing::Version,
};

/// Identifies a task queue.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueueKey {
    /// Namespace of the queue.
    pub namespace: NamespaceId,
    /// The kind of the queue. Queues with the same name and different kinds are independent.
    pub kind: QueueKind,
    /// The name of the queue within its namespace.
    pub name: Arc<str>,
    /// Each worker version has its own queue.
    pub version: Option<Version>,
}

/// The kind of work that a queue holds.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum QueueKind {
    /// Workflow tasks and queries, for any worker.
    Workflow,
    /// Workflow tasks and queries, for the one worker that has the run cached.
    Sticky,
    /// Activities.
    Activity,
    /// Requests to Nexus handlers. Like queries, they wait only as long as their callers do.
    Nexus,
}

impl From<QueueKind> for TaskQueueType {
    fn from(kind: QueueKind) -> Self {
        match kind {
            QueueKind::Workflow | QueueKind::Sticky => Self::Workflow,
            QueueKind::Activity => Self::Activity,
            QueueKind::Nexus => Self::Nexus,
        }
    }
}

impl From<TaskQueueType> for QueueKind {
    fn from(kind: TaskQueueType) -> Self {
        match kind {
            TaskQueueType::Workflow | TaskQueueType::Unspecified => Self::Workflow,
            TaskQueueType::Activity => Self::Activity,
            TaskQueueType::Nexus => Self::Nexus,
        }
    }
}

impl QueueKey {
    /// The unversioned queue with this name.
    #[must_use]
    pub fn new(namespace: NamespaceId, kind: QueueKind, name: impl Into<Arc<str>>) -> Self {
        Self { namespace, kind, name: name.into(), version: None }
    }

    /// The same queue for a given worker version.
    #[must_use]
    pub fn for_version(&self, version: Option<Version>) -> Self {
        Self { version, name: self.name.clone(), ..*self }
    }

    /// Whether other hosts may own partitions of the queue. A sticky queue exists only on the host that its worker
    /// polls.
    pub(crate) fn is_shared(&self) -> bool {
        self.kind != QueueKind::Sticky
    }

    /// The queue for `dispatch` and, for a sticky queue, the normal queue to fall back to.
    pub(crate) fn for_dispatch(dispatch: &Dispatch) -> (Self, Option<Self>) {
        let namespace = dispatch.run.workflow.namespace;
        let key = |kind, name: &String| Self::new(namespace, kind, name.as_str());
        match &dispatch.queue {
            DispatchQueue::Workflow(name) => (key(QueueKind::Workflow, name), None),
            DispatchQueue::Activity(name) => (key(QueueKind::Activity, name), None),
            DispatchQueue::Sticky(name, normal) => {
                (key(QueueKind::Sticky, name), Some(key(QueueKind::Workflow, normal)))
            }
        }
    }
}

/// Maximum length of a queue name.
pub const MAX_NAME_BYTES: usize = 1000;
