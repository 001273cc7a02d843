//! If the new active cluster was connected to the old one, a failover causes no conflict: no write ends up on a losing
//! branch.

use std::collections::BTreeSet;

use replicator::{
    ids::{NamespaceId, RunKey},
    io::Report,
};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    plan::Plan,
};

/// Tracks whether both sides of a failover may write in this world.
pub(super) struct NoConflictWhenConnected {
    is_forced: bool,
    /// The namespaces in which conflicts have become possible although no failover is forced.
    interrupted: BTreeSet<NamespaceId>,
    /// The runs that a cluster has reported as damaged.
    damaged: BTreeSet<RunKey>,
}

impl NoConflictWhenConnected {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { is_forced: plan.may_conflict(), interrupted: BTreeSet::new(), damaged: BTreeSet::new() }
    }
}

impl Checker for NoConflictWhenConnected {
    fn invariant(&self) -> &'static str {
        "a failover that waits for the active cluster causes no conflict"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible { namespace } => {
                self.interrupted.insert(*namespace);
                Ok(())
            }
            Observation::Reported { report: Report::Damaged { run }, .. } => {
                self.damaged.insert(run.clone());
                Ok(())
            }
            Observation::Reported { report: Report::Conflict { run, won, lost }, .. } => {
                let exemption = first_applicable([
                    (self.is_forced, Exemption::ConflictAfterForcedFailover),
                    (self.interrupted.contains(&run.workflow.namespace), Exemption::ConflictAfterInterruptedFailover),
                    (self.damaged.contains(run), Exemption::ConflictOfDamagedRun),
                ]);
                exemptions.hit(exemption.ok_or_else(|| Finding::of(run, format!("{lost} lost to {won}")))?);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
