//! Names of task queues.

use std::sync::Arc;

use proto::temporal::api::enums::v1::TaskQueueType;
use replicator_types::{
    ids::NamespaceId,
    io::{Dispatch, DispatchQueue},
    routing::Version,
};

/// Identifies a task queue. Workers and workflows meet at it.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueueKey {
    /// Namespace of the queue.
    pub namespace: NamespaceId,
    /// What waits in it. Queues of one name and different kinds are independent.
    pub kind: QueueKind,
    /// Its name there.
    pub name: Arc<str>,
    /// Each version of workers has a queue of its own.
    pub version: Option<Version>,
}

/// What waits in a queue.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum QueueKind {
    /// Workflow tasks and queries, for any worker.
    Workflow,
    /// Workflow tasks and queries, for the one worker that has the run cached.
    Sticky,
    /// Activities.
    Activity,
    /// Requests to Nexus handlers. They wait like queries: only for as long as their callers do.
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
    /// The queue of this name.
    #[must_use]
    pub fn new(namespace: NamespaceId, kind: QueueKind, name: impl Into<Arc<str>>) -> Self {
        Self { namespace, kind, name: name.into(), version: None }
    }

    /// The same queue for the workers of a version.
    #[must_use]
    pub fn for_version(&self, version: Option<Version>) -> Self {
        Self { version, name: self.name.clone(), ..*self }
    }

    /// Whether other hosts may have parts of it. The queue of a single worker is only on the host where the worker
    /// polls.
    pub(crate) fn is_shared(&self) -> bool {
        self.kind != QueueKind::Sticky
    }

    /// The queue for `dispatch`, and for a sticky queue also the one to fall back to.
    pub(crate) fn of(dispatch: &Dispatch) -> (Self, Option<Self>) {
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

/// The longest name of a queue.
pub const MAX_NAME_BYTES: usize = 1000;
