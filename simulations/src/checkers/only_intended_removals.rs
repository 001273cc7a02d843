//! A cluster removes only the intended runs: a run that a client deleted, or one whose retention has expired.

use std::{collections::BTreeSet, time::Duration};

use replicator::ids::{NamespaceId, RunId};

use super::{Checker, Finding, Observation, QuiescentWorld};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    plan::{Plan, StepKind},
};

/// Tracks what may be removed.
pub(super) struct OnlyIntendedRemovals {
    retention: Option<Duration>,
    /// Whether no clock jumps or drifts.
    is_steady: bool,
    /// Runs that were deleted or removed.
    runs: BTreeSet<RunId>,
    /// Those of them that were deleted.
    deleted: BTreeSet<RunId>,
    namespaces: BTreeSet<NamespaceId>,
    /// Whether a cluster may continue a run that another cluster deletes.
    may_conflict: bool,
}

impl OnlyIntendedRemovals {
    pub(super) fn new(plan: &Plan) -> Self {
        // A clock may jump back between a decision and its write.
        let is_steady = !plan.steps.iter().any(|step| matches!(step.what, StepKind::Skew(..) | StepKind::Drift(..)));
        let retention = plan.retention.map(Duration::from_millis);
        let (runs, deleted, namespaces) = Default::default();
        Self { retention, is_steady, runs, deleted, namespaces, may_conflict: plan.may_conflict() }
    }
}

impl Checker for OnlyIntendedRemovals {
    fn invariant(&self) -> &'static str {
        "only deleted or expired runs are removed"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible => self.may_conflict = true,
            Observation::NamespaceRemoved { namespace } => drop(self.namespaces.insert(*namespace)),
            Observation::Committed { runs, .. } => {
                for state in runs.iter().filter(|state| state.local.is_deleted) {
                    self.runs.insert(state.run.run);
                    self.deleted.insert(state.run.run);
                }
            }
            Observation::RunRemoved { state, now } => {
                let is_first = self.runs.insert(state.run.run);
                let ended = state.execution.close().zip(self.retention);
                let is_due = ended.is_some_and(|(close, retention)| retention <= now.since(close.time));
                if is_due
                    || self.deleted.contains(&state.run.run)
                    || self.namespaces.contains(&state.run.workflow.namespace)
                {
                    return Ok(());
                }
                // Only the first removal is checked: other clusters may follow it.
                let exemption = first_applicable([
                    (!is_first, Exemption::RemovalFollowsOtherCluster),
                    (!self.is_steady && ended.is_some(), Exemption::EarlyRemovalWithClockFault),
                ]);
                let finding = || Finding::of(&state.run, "it is removed, but is neither deleted nor expired".into());
                exemptions.hit(exemption.ok_or_else(finding)?);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let left = world.stores.iter().flat_map(|store| store.runs()).find(|run| self.runs.contains(&run.run));
        let result = left.map_or(Ok(()), |run| Err(Finding::of(run, "it was deleted, but is still stored".into())));
        exemptions.excuse(result, self.may_conflict, Exemption::RemovedRunRemains)
    }
}
