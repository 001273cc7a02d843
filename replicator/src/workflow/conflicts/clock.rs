//! The logical clock that orders the runs of a workflow.

use crate::{history::HistoryBatch, ids::TaskId, task::Removal, version::FailoverVersion, workflow::MutableState};

/// A run's logical clock: the version of its last event, then that event's task id.
///
/// Task ids are compared only within one version. Each version is written by one cluster, whose shard allocates task
/// ids in write order. A run's clock never decreases: events are only appended, and the current branch is only replaced
/// by one with a higher version. Clusters with the same events therefore agree on the latest run, regardless of the
/// order of arrival.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RunClock {
    /// Version of the last event.
    pub version: FailoverVersion,
    /// Task id of the last event.
    pub task: TaskId,
}

impl RunClock {
    /// The clock of a run's current branch.
    #[must_use]
    pub fn from_state(state: &MutableState) -> Self {
        Self { version: state.last_write_version(), task: state.last_event_task_id }
    }

    /// The clock of the event that created a run: its first event, or its reset.
    #[must_use]
    pub fn at_start(state: &MutableState) -> Self {
        let (version, task) = state.start_clock();
        Self { version, task }
    }

    /// The clock of a run that a caller deleted while it was the current run.
    #[must_use]
    pub fn from_removal(removal: &Removal) -> Option<Self> {
        Some(Self { version: removal.last().version, task: removal.current_task_id? })
    }

    /// The clock of a run whose current branch ends with this batch.
    #[must_use]
    pub fn after_batch(batch: &HistoryBatch) -> Self {
        let task = batch.events().last().map_or(0, |event| event.task_id);
        Self { version: batch.version(), task: TaskId(task) }
    }

    /// The lowest clock that a newer run can have.
    #[must_use]
    pub fn next(self) -> Self {
        Self { task: TaskId(self.task.0.saturating_add(1)), ..self }
    }
}
