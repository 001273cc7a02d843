//! If the new active cluster was connected to the old one, a failover causes no conflict: no write ends up on a losing
//! branch.

use std::collections::BTreeSet;

use replicator::{
    ids::RunId,
    io::{Report, RunChange},
};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    plan::Plan,
};

/// Tracks whether both sides of a failover may write in this world.
pub(super) struct NoConflictWhenConnected {
    is_forced: bool,
    /// Whether conflicts have become possible although no failover is forced.
    is_interrupted: bool,
    /// With three or more clusters, the runs that some cluster has removed. The third cluster may receive the next run
    /// before this run's close. It can then no longer fetch the close, so it closes the run itself. The losing events
    /// were not written by any caller.
    removed: Option<BTreeSet<RunId>>,
}

impl NoConflictWhenConnected {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            is_forced: plan.may_conflict(),
            is_interrupted: false,
            removed: (2 < plan.clusters()).then(BTreeSet::new),
        }
    }
}

impl Checker for NoConflictWhenConnected {
    fn invariant(&self) -> &'static str {
        "a failover that waits for the active cluster causes no conflict"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible => {
                self.is_interrupted = true;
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
            Observation::Reported { report: Report::Conflict { run, won, lost }, .. } => {
                let is_removed = self.removed.as_ref().is_some_and(|removed| removed.contains(&run.run));
                let exemption = first_applicable([
                    (self.is_forced, Exemption::ConflictAfterForcedFailover),
                    (self.is_interrupted, Exemption::ConflictAfterInterruptedFailover),
                    (is_removed, Exemption::ConflictOnRemovedRun),
                ]);
                exemptions.hit(exemption.ok_or_else(|| Finding::of(run, format!("{lost} lost to {won}")))?);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
