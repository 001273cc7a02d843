//! The logical clock that orders the runs of a workflow.

use proto::temporal::api::history::v1::history_event::Attributes;

use super::reapplied;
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
    /// The exception: a zombie that the active cluster terminates must not overtake the run to which it has lost. It is a
    /// zombie in every member by then.
    const ABANDONED: Self = Self { version: FailoverVersion::EMPTY, task: TaskId(0) };

    /// The clock of a run's current branch.
    #[must_use]
    pub fn from_state(state: &MutableState) -> Self {
        if state.execution.close().is_some_and(|close| close.abandoned) {
            return Self::ABANDONED;
        }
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
        if let Some(Attributes::WorkflowExecutionTerminatedEventAttributes(end)) =
            batch.events().last().and_then(|it| it.attributes.as_ref())
            && reapplied::is_abandonment(end)
        {
            return Self::ABANDONED;
        }
        let task = batch.events().last().map_or(0, |event| event.task_id);
        Self { version: batch.version(), task: TaskId(task) }
    }

    /// The lowest clock that a newer run can have.
    #[must_use]
    pub fn next(self) -> Self {
        Self { task: TaskId(self.task.0.saturating_add(1)), ..self }
    }
}
