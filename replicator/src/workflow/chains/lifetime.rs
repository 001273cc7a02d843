//! A run's start time and expiration times. A reset restarts the timeouts.

use core::time::Duration;

use crate::{time::Timestamp, workflow::MutableState};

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
