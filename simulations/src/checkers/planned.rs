//! If the new active cluster was connected to the old one, a failover causes no conflict: nothing that was written
//! loses.

use std::collections::BTreeSet;

use replicator::{
    ids::RunId,
    io::{Report, RunChange},
};

use super::{Checker, Finding, Seen};
use crate::plan::Plan;

/// Whether both sides of a failover may write in this world.
pub(super) struct Planned {
    may_conflict: bool,
    /// Runs that some cluster has removed, if there are three clusters or more. The third may hear of the next run before
    /// it hears of this one's end. It cannot fetch that any more, and ends the run itself. No caller wrote what loses then.
    removed: Option<BTreeSet<RunId>>,
}

impl Planned {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { may_conflict: plan.may_conflict(), removed: (2 < plan.clusters()).then(BTreeSet::new) }
    }
}

impl Checker for Planned {
    fn promise(&self) -> &'static str {
        "a failover that waits for the active cluster makes no conflict"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        match seen {
            Seen::BothMayWrite => {
                self.may_conflict = true;
                Ok(())
            }
            Seen::Committed { transaction, .. } => {
                if let Some(removed) = &mut self.removed {
                    let writes =
                        transaction.runs.iter().filter(|write| matches!(write.change, RunChange::Delete { .. }));
                    removed.extend(writes.map(|write| write.run.run));
                }
                Ok(())
            }
            Seen::Reported { report: Report::Conflict { run, .. }, .. }
                if self.removed.as_ref().is_some_and(|removed| removed.contains(&run.run)) =>
            {
                Ok(())
            }
            Seen::Reported { report: Report::Conflict { run, won, lost }, .. } if !self.may_conflict => {
                Err(Finding::of(run, format!("{lost} lost to {won}")))
            }
            _ => Ok(()),
        }
    }
}
