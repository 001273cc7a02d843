//! A standalone activity has an outcome as soon as it is closed, and not before.

use replicator::time::Timestamp;

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// Stateless.
pub(super) struct StandaloneActivityOutcome;

impl Checker for StandaloneActivityOutcome {
    fn invariant(&self) -> &'static str {
        "a standalone activity has an outcome exactly when it is closed"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { runs, .. } = seen else { return Ok(()) };
        for run in runs.iter().filter(|run| run.is_activity()) {
            let is_closed = !run.is_open();
            let has_outcome = run.describe_activity(Timestamp::ZERO).outcome.is_some();
            if is_closed != has_outcome {
                let text = if is_closed { "it is closed but has no outcome" } else { "it is open but has an outcome" };
                return Err(Finding::of(&run.run, text.into()));
            }
        }
        Ok(())
    }
}
