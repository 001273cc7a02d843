//! Counts how the runs have ended that this process has closed. A canary is judged by that.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use proto::temporal::api::enums::v1::WorkflowExecutionStatus as Status;
use replicator::ids::NamespaceId;

/// The runs of a namespace, since the process started. Those that somebody has terminated or cancelled say nothing about the workers.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RunOutcomes {
    /// Completed, or continued as new.
    pub completed: u64,
    /// Failed, or timed out.
    pub failed: u64,
}

#[derive(Default)]
pub(crate) struct Outcomes(Mutex<BTreeMap<NamespaceId, RunOutcomes>>);

impl Outcomes {
    pub(crate) fn count(&self, namespace: NamespaceId, status: Status) {
        match status {
            Status::Completed | Status::ContinuedAsNew => self.lock().entry(namespace).or_default().completed += 1,
            Status::Failed | Status::TimedOut => self.lock().entry(namespace).or_default().failed += 1,
            _ => {}
        }
    }

    pub(crate) fn of(&self, namespace: NamespaceId) -> RunOutcomes {
        self.lock().get(&namespace).copied().unwrap_or_default()
    }

    pub(crate) fn forget(&self, namespace: NamespaceId) {
        self.lock().remove(&namespace);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NamespaceId, RunOutcomes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
