//! If the new active cluster was connected to the old one, a failover causes no conflict: no write ends up on a losing
//! branch.

use std::collections::BTreeSet;

use replicator::{
    ids::RunId,
    io::{Report, RunChange},
};

use super::{Checker, Finding, Observation};
use crate::plan::Plan;

/// Tracks whether both sides of a failover may write in this world.
pub(super) struct NoConflictWhenConnected {
    may_conflict: bool,
    /// With three or more clusters, the runs that some cluster has removed. The third cluster may receive the next run
    /// before this run's close. It can then no longer fetch the close, so it closes the run itself. The losing events
    /// were not written by any caller.
    removed: Option<BTreeSet<RunId>>,
}

impl NoConflictWhenConnected {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { may_conflict: plan.may_conflict(), removed: (2 < plan.clusters()).then(BTreeSet::new) }
    }
}

impl Checker for NoConflictWhenConnected {
    fn invariant(&self) -> &'static str {
        "a failover that waits for the active cluster causes no conflict"
    }

    fn observe(&mut self, seen: &Observation<'_>) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible => {
                self.may_conflict = true;
                Ok(())
            }
            Observation::Committed { transaction, .. } => {
                if let Some(removed) = &mut self.removed {
                    let writes =
                        transaction.runs.iter().filter(|write| matches!(write.change, RunChange::Delete { .. }));
                    removed.extend(writes.map(|write| write.run.run));
                }
                Ok(())
            }
            Observation::Reported { report: Report::Conflict { run, .. }, .. }
                if self.removed.as_ref().is_some_and(|removed| removed.contains(&run.run)) =>
            {
                Ok(())
            }
            Observation::Reported { report: Report::Conflict { run, won, lost }, .. } if !self.may_conflict => {
                Err(Finding::of(run, format!("{lost} lost to {won}")))
            }
            _ => Ok(()),
        }
    }
}
