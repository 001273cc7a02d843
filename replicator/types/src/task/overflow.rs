//! The form of a tombstone that does not fit in memory: it is stored by its workflow, not by its expiry.

use alloc::{boxed::Box, vec::Vec};

use super::{HistoryTask, Overflow, TaskKey, TaskKind};
use crate::{
    fingerprint::fingerprint_of_any,
    ids::{NamespaceId, WorkflowKey},
    time::Timestamp,
};

impl HistoryTask {
    /// The row of a tombstone or an expired branch in the overflow queue.
    #[must_use]
    pub fn into_overflow(self) -> Self {
        let key = TaskKey { fire_time: overflow_position(&self.run.workflow), ..self.key };
        let kind = TaskKind::Overflow(Box::new(Overflow { expires_at: self.key.fire_time, kind: self.kind }));
        Self { key, kind, ..self }
    }

    /// The inverse of [`Self::into_overflow`]. Any other task is unchanged.
    #[must_use]
    pub fn out_of_overflow(self) -> Self {
        let TaskKind::Overflow(overflow) = self.kind else { return self };
        Self { key: TaskKey { fire_time: overflow.expires_at, ..self.key }, kind: overflow.kind, ..self }
    }
}

impl TaskKind {
    /// The kind itself, or the one that a row of the overflow queue holds.
    #[must_use]
    pub fn unwrapped(&self) -> &Self {
        if let Self::Overflow(overflow) = self { &overflow.kind } else { self }
    }
}

/// The position of a workflow's rows in the overflow queue. It is on-disk format. Other workflows may share it.
#[must_use]
pub fn overflow_position(workflow: &WorkflowKey) -> Timestamp {
    let name = [workflow.namespace.as_bytes(), workflow.workflow.as_str().as_bytes()].concat();
    Timestamp(overflow_range(workflow.namespace).0.fire_time.0 + 1 + i64::from(fingerprint_of_any(name)))
}

/// The keys after and up to which a namespace's rows lie. Their positions are below -1, so none is taken for an expiry.
#[must_use]
pub fn overflow_range(namespace: NamespaceId) -> (TaskKey, TaskKey) {
    let hash = i64::from(fingerprint_of_any(Vec::from(*namespace.as_bytes())) >> 2);
    let last = -2 - (hash << 32);
    (TaskKey::last_at(Timestamp(last - (1 << 32))), TaskKey::last_at(Timestamp(last)))
}
