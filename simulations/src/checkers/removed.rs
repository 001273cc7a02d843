//! A cluster removes only the intended runs: a run that a client deleted, or one whose retention has expired.

use std::{collections::BTreeSet, time::Duration};

use replicator::ids::{NamespaceId, RunId};

use super::{AtRest, Checker, Finding, Seen};
use crate::plan::{Plan, What};

/// Tracks what may be removed.
pub(super) struct Removed {
    retention: Option<Duration>,
    runs: BTreeSet<RunId>,
    namespaces: BTreeSet<NamespaceId>,
    /// Whether a cluster may continue a run that another cluster deletes.
    may_conflict: bool,
}

impl Removed {
    pub(super) fn new(plan: &Plan) -> Self {
        // A clock may jump back between a decision and its write.
        let is_steady = !plan.steps.iter().any(|step| matches!(step.what, What::Skew(..) | What::Drift(..)));
        let retention = plan.retention.map(|millis| Duration::from_millis(if is_steady { millis } else { 0 }));
        Self { retention, runs: BTreeSet::new(), namespaces: BTreeSet::new(), may_conflict: plan.may_conflict() }
    }
}

impl Checker for Removed {
    fn promise(&self) -> &'static str {
        "only deleted or expired runs are removed"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        match seen {
            Seen::BothMayWrite => self.may_conflict = true,
            Seen::Removed { namespace } => drop(self.namespaces.insert(*namespace)),
            Seen::Committed { runs, .. } => {
                self.runs.extend(runs.iter().filter(|state| state.local.is_deleted).map(|state| state.run.run))
            }
            // Only the first removal is checked: other clusters may follow it.
            Seen::Gone { state, now } if self.runs.insert(state.run.run) => {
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

    fn rest(&mut self, world: &AtRest<'_>) -> Result<(), Finding> {
        let left = world
            .stores
            .iter()
            .flat_map(|store| store.runs())
            .find(|run| !self.may_conflict && self.runs.contains(&run.run));
        left.map_or(Ok(()), |run| Err(Finding::of(run, "it was deleted, but is still stored".into())))
    }
}
