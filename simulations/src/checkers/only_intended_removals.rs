//! A cluster removes only the intended runs: a run that a client deleted, or one whose retention has expired and whose
//! losing branches had the time to be settled.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator::{
    clock_trust::CLOCK_TOLERANCE,
    ids::{NamespaceId, RunId},
    version::FailoverVersion,
};

use super::{Checker, Finding, Observation, QuiescentWorld, state_of};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    plan::Plan,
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
    /// The version of each run's last event when it was first deleted or removed.
    versions: BTreeMap<RunId, FailoverVersion>,
    /// The clusters that have recorded a run's deletion or removed it, and were not restored to a state before that.
    /// Each has the version of the last event that it had then.
    removed_by: BTreeMap<RunId, BTreeMap<usize, FailoverVersion>>,
}

impl OnlyIntendedRemovals {
    pub(super) fn new(plan: &Plan) -> Self {
        // A clock may jump back between a decision and its write.
        let is_steady = plan.has_steady_clocks();
        let retention = plan.retention.map(Duration::from_millis);
        let (runs, deleted, namespaces, versions, removed_by) = Default::default();
        Self { retention, is_steady, runs, deleted, namespaces, versions, removed_by }
    }
}

impl Checker for OnlyIntendedRemovals {
    fn invariant(&self) -> &'static str {
        "only deleted or expired runs are removed"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::NamespaceRemoved { namespace } => drop(self.namespaces.insert(*namespace)),
            Observation::Restored { cluster, runs, .. } => {
                let is_kept = |run: &RunId| runs.iter().any(|state| state.run.run == *run && state.is_deleted());
                self.removed_by.iter_mut().filter(|(run, _)| !is_kept(run)).for_each(|(_, by)| _ = by.remove(cluster));
            }
            Observation::Removing { cluster, state, .. } => {
                self.removed_by.entry(state.run.run).or_default().insert(*cluster, state.last_write_version());
            }
            Observation::Committed { cluster, runs, .. } => {
                for state in runs.iter().filter(|state| state.is_deleted()) {
                    self.removed_by.entry(state.run.run).or_default().insert(*cluster, state.last_write_version());
                }
                for state in runs.iter().filter(|state| state.local.is_deleted) {
                    self.runs.insert(state.run.run);
                    self.deleted.insert(state.run.run);
                    self.versions.entry(state.run.run).or_insert(state.last_write_version());
                }
            }
            Observation::RunRemoved { state, now } => {
                let is_first = self.runs.insert(state.run.run);
                self.versions.entry(state.run.run).or_insert(state.last_write_version());
                let ended = state.execution.close().zip(self.retention);
                let is_due = ended.is_some_and(|(close, retention)| retention <= now.since(close.time));
                let is_nearly_due =
                    ended.is_some_and(|(close, retention)| retention <= now.since(close.time) + CLOCK_TOLERANCE);
                let is_recent = ended.is_some_and(|(close, _)| now.since(close.time) < Duration::from_secs(60));
                let is_removed = self.namespaces.contains(&state.run.workflow.namespace);
                let is_unsettled = state.has_pending_reapplications();
                if is_first && is_recent && is_unsettled && self.is_steady && !is_removed {
                    return Err(Finding::of(&state.run, "it expires before its losing events are settled".into()));
                }
                if is_due || self.deleted.contains(&state.run.run) || is_removed {
                    return Ok(());
                }

                // Only the first removal is checked: other clusters may follow it.
                let exemption = first_applicable([
                    (!is_first, Exemption::RemovalFollowsOtherCluster),
                    (!self.is_steady && is_nearly_due, Exemption::EarlyRemovalWithClockFault),
                ]);
                let finding = || Finding::of(&state.run, "it is removed, but is neither deleted nor expired".into());
                exemptions.hit(exemption.ok_or_else(finding)?);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for store in &world.stores {
            for run in store.runs().filter(|run| self.runs.contains(&run.run)) {
                let last = state_of(store, run)?.last_write_version();
                let is_continued = self.versions[&run.run] < last;
                let finding = Finding::of(run, "it was deleted, but is still stored".into());
                // The deletion of the winning branch was lost with a store.
                let is_erased = self.deleted.contains(&run.run)
                    && self.removed_by.get(&run.run).is_none_or(|by| by.values().all(|version| *version < last));
                let exemption = first_applicable([
                    (is_continued, Exemption::RemovedRunRemains),
                    (is_erased, Exemption::OnlyCopyLost),
                ]);
                exemptions.hit(exemption.ok_or(finding)?);
            }
        }
        Ok(())
    }
}
