//! A closed run stays closed: after its removal no worker gets any of its tasks, and eventually no cluster has it open.
//!
//! The close may be on a losing branch: a cluster that knew of it may continue another branch. In that case the close
//! is among the branches of the open run. A standby may also receive a run that it has removed a second time, from
//! start to close.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{RunId, RunKey},
    version::{VersionHistories, VersionHistoryItem},
    workflow::state::execution::Phase,
};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions},
    trace::name,
};

/// Tracks the runs of all clusters.
#[derive(Default)]
pub(super) struct ClosedStaysClosed {
    open: BTreeMap<(usize, RunKey), VersionHistories>,
    /// The last events of closed runs.
    ended: BTreeMap<(usize, RunKey), VersionHistoryItem>,
    /// The last events of closed runs that were since removed, by removing cluster. Excludes runs that a cluster
    /// continued although it knew of that close.
    removed: BTreeMap<RunKey, BTreeMap<usize, VersionHistoryItem>>,
    /// The runs that a caller has deleted. The deleting cluster may not know that others continue them.
    deleted: BTreeSet<RunId>,
    /// The cluster that stands for Temporal. It does not tell an expiry from a deletion, and waits for nobody.
    temporal: Option<usize>,
    erased_by_temporal: BTreeSet<RunId>,
    is_caught_up: bool,
}

impl ClosedStaysClosed {
    pub(super) fn new(temporal: Option<usize>) -> Self {
        Self { temporal, ..Self::default() }
    }

    /// Fails if one of the clusters that `by` selects has closed and removed the run.
    fn check(&self, run: &RunKey, by: impl Fn(usize) -> bool, what: &str) -> Result<(), Finding> {
        match self.removed.get(run).into_iter().flatten().find(|(cluster, _)| by(**cluster)) {
            Some((_, end)) => Err(Finding::of(run, format!("it closed at {end} and was removed, but {what}"))),
            None => Ok(()),
        }
    }

    /// Whether some cluster has the run open although it knows of this close.
    fn is_continued_despite(&self, run: &RunKey, end: VersionHistoryItem) -> bool {
        self.open.iter().any(|((_, open), histories)| open == run && histories.containing(end).is_some())
    }
}

/// Whether a run was deleted at `end`, and that deletion has lost a conflict to these histories.
fn outranks_deletion(
    deleted: &BTreeSet<RunId>,
    run: &RunKey,
    histories: &VersionHistories,
    end: VersionHistoryItem,
) -> bool {
    deleted.contains(&run.run) && end.version < histories.current().versions.last().version
}

impl Checker for ClosedStaysClosed {
    fn invariant(&self) -> &'static str {
        "a closed run stays closed"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::CaughtUp => {
                self.is_caught_up = true;
                for (cluster, run) in self.open.keys() {
                    self.check(run, |_| true, &format!("is open in {}", name(*cluster)))?;
                }
            }
            Observation::Restored { cluster, runs, .. } => {
                self.open.retain(|(of, _), _| of != cluster);
                let open = runs.iter().filter(|state| state.is_open());
                self.open.extend(open.map(|state| ((*cluster, state.run.clone()), state.histories.clone())));
                self.ended.retain(|(of, _), _| of != cluster);
                self.removed.values_mut().for_each(|by| by.retain(|of, _| of != cluster));
            }
            Observation::Committed { cluster, transaction, runs, .. } => {
                self.deleted.extend(runs.iter().filter(|state| state.local.is_deleted).map(|state| state.run.run));
                for state in *runs {
                    let key = (*cluster, state.run.clone());
                    match state.execution.phase {
                        Phase::Closed(_) => {
                            self.open.remove(&key);
                            self.ended.insert(key, state.histories.current().versions.last());
                        }
                        Phase::Running | Phase::Zombie => {
                            self.ended.remove(&key);
                            if let Some(ends) = self.removed.get_mut(&state.run) {
                                ends.retain(|_, end| {
                                    !outranks_deletion(&self.deleted, &state.run, &state.histories, *end)
                                });
                                let before = ends.len();
                                ends.retain(|_, end| {
                                    !outranks_deletion(&self.erased_by_temporal, &state.run, &state.histories, *end)
                                });
                                exemptions.hit_if(ends.len() < before, Exemption::ErasedByTemporal);
                                let before = ends.len();
                                ends.retain(|_, end| state.histories.containing(*end).is_none());
                                exemptions.hit_if(ends.len() < before, Exemption::RemovedCloseOnLosingBranch);
                            }
                            self.open.insert(key, state.histories.clone());
                        }
                    }
                }
                for run in transaction.removed() {
                    self.erased_by_temporal.extend((self.temporal == Some(*cluster)).then_some(run.run));
                    let key = (*cluster, run.clone());
                    self.open.remove(&key);
                    let Some(end) = self.ended.remove(&key) else { continue };
                    let is_outranked = |erased| {
                        self.open.iter().any(|((_, open), it)| open == run && outranks_deletion(erased, run, it, end))
                    };
                    if is_outranked(&self.deleted) {
                        continue;
                    }
                    if is_outranked(&self.erased_by_temporal) {
                        exemptions.hit(Exemption::ErasedByTemporal);
                    } else if self.is_continued_despite(run, end) {
                        exemptions.hit(Exemption::RemovedCloseOnLosingBranch);
                    } else {
                        self.removed.entry(run.clone()).or_default().insert(*cluster, end);
                    }
                }
            }
            Observation::AttemptStarted { cluster, attempt, .. } => {
                let is_known = |by: usize| self.is_caught_up || by == *cluster;
                let result = self.check(&attempt.run, is_known, &format!("{} gives it to a worker", name(*cluster)));
                let is_removed = self.removed.get(&attempt.run).is_some_and(|by| !by.is_empty());
                exemptions.hit_if(is_removed && result.is_ok(), Exemption::ClosedRunDispatchedElsewhere);
                result?;
            }
            _ => {}
        }
        Ok(())
    }
}
