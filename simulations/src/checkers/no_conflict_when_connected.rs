//! If the new active cluster was connected to the old one, a failover causes no conflict: no write ends up on a losing
//! branch.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{NamespaceId, RunKey},
    io::Report,
    version::VersionHistoryItem,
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
    /// The runs that a standby terminated on learning that a later run had been removed, with their last events.
    superseded: BTreeMap<RunKey, VersionHistoryItem>,
}

impl NoConflictWhenConnected {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { is_forced: plan.may_conflict(), interrupted: BTreeSet::new(), superseded: BTreeMap::new() }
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
            Observation::Committed { runs, store, .. } => {
                for state in runs.iter().filter(|state| !state.is_open()) {
                    let winner = state.local.suppressed_by.map(|it| RunKey { run: it.run, ..state.run.clone() });
                    if winner.is_some_and(|winner| store.run(&winner).is_none()) {
                        self.superseded.insert(state.run.clone(), state.histories.current().versions.last());
                    }
                }
                Ok(())
            }
            Observation::Reported { report: Report::Conflict { run, won, lost }, .. } => {
                let exemption = first_applicable([
                    (self.is_forced, Exemption::ConflictAfterForcedFailover),
                    (self.interrupted.contains(&run.workflow.namespace), Exemption::ConflictAfterInterruptedFailover),
                    (self.superseded.get(run) == Some(&lost.last()), Exemption::TerminatedForRemovedRun),
                ]);
                exemptions.hit(exemption.ok_or_else(|| Finding::of(run, format!("{lost} lost to {won}")))?);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
