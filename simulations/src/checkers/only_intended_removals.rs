//! A cluster removes only the intended runs: a run that a client deleted, or one whose retention has expired.

use std::{collections::BTreeSet, time::Duration};

use replicator::ids::{NamespaceId, RunId};

use super::{Checker, Finding, Observation, QuiescentWorld};
use crate::plan::{Plan, StepKind};

/// Tracks what may be removed.
pub(super) struct OnlyIntendedRemovals {
    retention: Option<Duration>,
    runs: BTreeSet<RunId>,
    namespaces: BTreeSet<NamespaceId>,
    /// Whether a cluster may continue a run that another cluster deletes.
    may_conflict: bool,
}

impl OnlyIntendedRemovals {
    pub(super) fn new(plan: &Plan) -> Self {
        // A clock may jump back between a decision and its write.
        let is_steady = !plan.steps.iter().any(|step| matches!(step.what, StepKind::Skew(..) | StepKind::Drift(..)));
        let retention = plan.retention.map(|millis| Duration::from_millis(if is_steady { millis } else { 0 }));
        Self { retention, runs: BTreeSet::new(), namespaces: BTreeSet::new(), may_conflict: plan.may_conflict() }
    }
}

impl Checker for OnlyIntendedRemovals {
    fn invariant(&self) -> &'static str {
        "only deleted or expired runs are removed"
    }

    fn observe(&mut self, seen: &Observation<'_>) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible => self.may_conflict = true,
            Observation::NamespaceRemoved { namespace } => drop(self.namespaces.insert(*namespace)),
            Observation::Committed { runs, .. } => {
                self.runs.extend(runs.iter().filter(|state| state.local.is_deleted).map(|state| state.run.run))
            }
            // Only the first removal is checked: other clusters may follow it.
            Observation::RunRemoved { state, now } if self.runs.insert(state.run.run) => {
                let ended = state.execution.close().zip(self.retention);
                let is_due = ended.is_some_and(|(close, retention)| retention <= now.since(close.time));
                if !is_due && !self.namespaces.contains(&state.run.workflow.namespace) {
                    return Err(Finding::of(&state.run, "it is removed, but is neither deleted nor expired".into()));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>) -> Result<(), Finding> {
        let left = world
            .stores
            .iter()
            .flat_map(|store| store.runs())
            .find(|run| !self.may_conflict && self.runs.contains(&run.run));
        left.map_or(Ok(()), |run| Err(Finding::of(run, "it was deleted, but is still stored".into())))
    }
}
