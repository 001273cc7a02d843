//! A standalone activity has an outcome as soon as it is closed, and not before.

use replicator::time::Timestamp;

use super::{Checker, Finding, Seen};

/// Stateless.
pub(super) struct Alone;

impl Checker for Alone {
    fn promise(&self) -> &'static str {
        "a standalone activity has an outcome exactly when it is closed"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        let Seen::Committed { runs, .. } = seen else { return Ok(()) };
        for run in runs.iter().filter(|run| run.is_activity()) {
            let is_over = !run.is_open();
            let knows = run.describe_activity(Timestamp::ZERO).outcome.is_some();
            if is_over != knows {
                let text = if is_over { "it is closed but has no outcome" } else { "it is open but has an outcome" };
                return Err(Finding::of(&run.run, text.into()));
            }
        }
        Ok(())
    }
}
