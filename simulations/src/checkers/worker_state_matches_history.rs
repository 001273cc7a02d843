//! A worker's commands are recorded only if the worker's state equals a replay of the history that it was given.

use super::{Checker, Finding, Observation};
use crate::exemption::{Exemption, Exemptions};

/// Stateless: the simulated workers keep the caches.
pub(super) struct WorkerStateMatchesHistory;

impl Checker for WorkerStateMatchesHistory {
    fn invariant(&self) -> &'static str {
        "a workflow task is completed only from a state that matches the history"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Observation::StaleCompletionAccepted { run, differs_at, has_gone_back } = *seen else { return Ok(()) };
        let finding =
            Finding::of(run, format!("its worker has cached another event {differs_at} than the history has"));
        exemptions.excuse(Err(finding), has_gone_back, Exemption::WorkerServesBothSides)
    }
}
