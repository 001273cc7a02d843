//! A run's start time and expiration times. A reset restarts the timeouts.

use core::time::Duration;

use crate::{
    ids::EventId,
    time::Timestamp,
    workflow::{ExecutionKind, MutableState},
};

impl MutableState {
    /// When the run was started, or created by a reset.
    #[must_use]
    pub fn start_time(&self) -> Timestamp {
        self.lineage.reset_that_created(self.run.run).map_or(self.execution.start.time, |reset| reset.time)
    }

    /// When the run's first workflow task is or was due.
    #[must_use]
    pub fn execution_time(&self) -> Timestamp {
        // The base run's first workflow task backoff does not apply to a reset run.
        self.lineage
            .reset_that_created(self.run.run)
            .map_or_else(|| self.execution.start.execution_time(), |reset| reset.time)
    }

    /// Whether the run's first workflow task is yet to be scheduled, at [`Self::execution_time`].
    ///
    /// That is so during a backoff, and for a child that Temporal has started: Temporal schedules its task in a later
    /// transaction, which a failover or an import can cut off.
    pub(crate) fn awaits_first_workflow_task(&self) -> bool {
        let tasks = &self.workflow_task;
        let has_had_none = tasks.pending.is_none() && tasks.last_completed == EventId::NONE && tasks.next_attempt <= 1;
        self.execution.backoff_pending || has_had_none && self.kind() == ExecutionKind::Workflow
    }

    /// When the run times out, if it has a run timeout.
    #[must_use]
    pub fn run_expiration(&self) -> Option<Timestamp> {
        let timeout = self.execution.start.run_timeout();
        (timeout > Duration::ZERO).then(|| self.execution_time() + timeout)
    }

    /// When the chain of runs times out, if it has an execution timeout.
    #[must_use]
    pub fn execution_expiration(&self) -> Option<Timestamp> {
        let expiration = self.execution.start.execution_expiration()?;
        let reset = self.lineage.reset_that_created(self.run.run);
        Some(reset.map_or(expiration, |reset| reset.time + self.execution.start.execution_timeout()))
    }
}
