//! Clusters converge: once the world is quiescent, they have the same runs, byte-identical branches, the same current
//! branches and the same state. A run that retention has removed had the same events in every cluster that closed it.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{EventId, RunKey, WorkflowKey},
    io::Report,
    workflow::{MutableState, comparison::summary::Summary, state::execution::Phase},
};

use super::{
    Checker, Finding, Observation, QuiescentWorld, run_log::Replica, summary_matches_state, workflows::Workflows,
};
use crate::{
    exemption::{Exemption, Exemptions},
    store::Store,
    trace::name,
};

/// Needs no model: clusters are compared with each other.
#[derive(Default)]
pub(super) struct ClustersConverge {
    /// Workflows of which a run is being deleted.
    deleting: BTreeSet<WorkflowKey>,
    /// The cluster that stands for Temporal. Its deletions do not say that the deleted run was the current one.
    temporal: Option<usize>,
    erased_by_temporal: BTreeSet<RunKey>,
    /// The workflows of which a cluster has found a damaged run.
    damaged: std::collections::BTreeSet<(usize, replicator::ids::WorkflowKey)>,
}

impl ClustersConverge {
    pub(super) fn new(temporal: Option<usize>) -> Self {
        Self { temporal, ..Self::default() }
    }
}

impl Checker for ClustersConverge {
    fn invariant(&self) -> &'static str {
        "clusters agree"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Deleting { workflow } = seen {
            self.deleting.insert((*workflow).clone());
        }
        if let Observation::Removing { cluster, state, .. } = seen
            && self.temporal == Some(*cluster)
        {
            self.erased_by_temporal.insert(state.run.clone());
        }
        let Observation::Reported { cluster, report } = seen else { return Ok(()) };
        match report {
            Report::DigestDiffers { run, from } => {
                let text = format!(
                    "{} derives a different state from the run's events than cluster {}",
                    name(*cluster),
                    from.0
                );
                Err(Finding::of(run, text))
            }
            Report::Quarantined { run: Some(run), reason, .. }
                if reason == PEER_LACKS_EVENTS && self.deleting.contains(&run.workflow) =>
            {
                exemptions.hit(Exemption::QuarantineAfterDeletion);
                Ok(())
            }
            Report::Quarantined { run: Some(run), reason, .. }
                if reason == PEER_LACKS_EVENTS && self.erased_by_temporal.contains(run) =>
            {
                exemptions.hit(Exemption::ErasedByTemporal);
                Ok(())
            }
            // The world checks that the run is damaged, and waits for its repair and for an empty quarantine.
            Report::Damaged { run } => {
                self.damaged.insert((*cluster, run.workflow.clone()));
                Ok(())
            }
            Report::Quarantined { run: Some(run), reason, .. }
                if reason.starts_with("what is stored") && self.damaged.contains(&(*cluster, run.workflow.clone())) =>
            {
                exemptions.hit(Exemption::TemporaryQuarantine);
                Ok(())
            }
            Report::Quarantined { run, reason, from, .. } if !is_transient(reason) => {
                let text = format!("{} quarantines a task from cluster {}: {reason}", name(*cluster), from.0);
                Err(run.as_ref().map_or_else(|| Finding::global(text.clone()), |run| Finding::of(run, text.clone())))
            }
            Report::Quarantined { .. } => {
                exemptions.hit(Exemption::TemporaryQuarantine);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let all: BTreeSet<&RunKey> = world.stores.iter().flat_map(|store| store.runs()).collect();
        for run in all {
            let snapshots = world
                .stores
                .iter()
                .map(|store| snapshot_of(store, run))
                .collect::<Result<Vec<RunSnapshot>, Finding>>()?;
            let may_miss_deletion = self.temporal.is_some() && self.deleting.contains(&run.workflow);
            for (cluster, snapshot) in snapshots.iter().enumerate().skip(1) {
                if let Some(part) = snapshots[0].difference(snapshot, may_miss_deletion) {
                    let text = format!("{part} between {} and {}", name(0), name(cluster));
                    return Err(Finding::of(run, text));
                }
                exemptions.hit_if(snapshots[0].is_current != snapshot.is_current, Exemption::CurrentRunWithTemporal);
            }
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for workflow in workflows.values().filter(|workflow| !workflow.is_deleted()) {
            for run in workflow.runs.values().filter(|run| run.entry.removed.is_some()) {
                // A cluster that was away may remove the run without ever receiving its close.
                let mut closed = run.replicas.iter().filter(|replica| !replica.state.is_open());
                let Some(first) = closed.next() else { continue };
                let differs = |other: &&Replica| other.current_branch().batches != first.current_branch().batches;
                let Some(other) = closed.find(differs) else { continue };
                let text = format!("it had other events in {} than in {}", name(first.cluster), name(other.cluster));
                let has_both = |it: &Replica| {
                    [first, other]
                        .iter()
                        .all(|side| it.state.histories.containing(side.current_branch().versions.last()).is_some())
                };
                let applies = workflow.is_reported_as_expired(run) || run.replicas.iter().any(has_both);
                let is_close_lost =
                    |side: &&Replica| workflow.is_lost_with_store(run, side.current_branch().versions.last());
                let result =
                    exemptions.excuse(Err(Finding::of(run.key(), text)), applies, Exemption::RunExpiredBeforeAgreement);
                exemptions.excuse(result, [first, other].iter().any(is_close_lost), Exemption::OnlyCopyLost)?;
            }
        }
        Ok(())
    }
}

/// The parts of a run that are compared.
struct RunSnapshot {
    /// The event batches of each branch, keyed by its version history.
    branches: BTreeMap<String, Vec<bytes::Bytes>>,
    current: String,
    phase: &'static str,
    digest: u64,
    /// What `meridian replication verify` compares.
    summary: Summary,
    is_current: bool,
}

impl RunSnapshot {
    /// `may_miss_deletion`: whether one of the clusters may not know that a newer run was deleted.
    fn difference(&self, other: &Self, may_miss_deletion: bool) -> Option<String> {
        if !self.branches.keys().eq(other.branches.keys()) {
            let names = |snapshot: &Self| snapshot.branches.keys().cloned().collect::<Vec<_>>().join(", ");
            return Some(format!("its branches differ, {} and {},", names(self), names(other)));
        }
        if self.current != other.current {
            return Some(format!("its current branch differs, {} and {},", self.current, other.current));
        }
        if self.phase != other.phase {
            return Some(format!("it is {} and {}", self.phase, other.phase));
        }
        let (ours, theirs) = (&self.branches[&self.current], &other.branches[&other.current]);
        if ours != theirs {
            let shared = ours.iter().zip(theirs).take_while(|(ours, theirs)| ours == theirs).count();
            let (ours, theirs) = (ours.len(), theirs.len());
            return Some(format!(
                "its events differ, {ours} and {theirs} batches of which the first {shared} are alike,"
            ));
        }
        let parts = [
            ("the events of a losing branch differ", self.branches == other.branches),
            ("its state differs", self.digest == other.digest),
            ("its verification summary differs", self.summary == other.summary),
            ("whether it is the current run differs", may_miss_deletion || self.is_current == other.is_current),
        ];
        parts.into_iter().find(|(_, is_equal)| !is_equal).map(|(part, _)| part.to_owned())
    }
}

fn snapshot_of(store: &Store, run: &RunKey) -> Result<RunSnapshot, Finding> {
    let broken = |text: &str| Finding::of(run, text.into());
    let stored = store.run(run).ok_or_else(|| broken("it is not on every cluster"))?;
    let summary = Summary::from_record(stored.state.clone()).map_err(|_| broken("it has no summary"))?;
    let state = MutableState::decode(stored).map_err(|_| broken("it cannot be decoded"))?;
    summary_matches_state::check(&summary, &state).map_err(|text| broken(&text))?;
    let branches = state.histories.all().iter().map(|history| {
        let end = history.versions.last().event_id.next();
        (history.versions.to_string(), store.history(&history.branch, EventId::FIRST, end))
    });
    Ok(RunSnapshot {
        branches: branches.collect(),
        current: state.histories.current().versions.to_string(),
        phase: match state.execution.phase {
            Phase::Running => "running",
            Phase::Zombie => "a zombie",
            Phase::Closed(_) => "closed",
        },
        digest: state.digest(),
        summary,
        is_current: store.current(&run.workflow) == Some(run.run),
    })
}

/// Whether a task is quarantined only because a fault delays something that it needs. No such task remains at
/// quiescence.
fn is_transient(reason: &str) -> bool {
    let begins = [
        "the events before it cannot be fetched",
        "the branch that it belongs to cannot be read",
        "it would end a run that has tasks in quarantine",
        "it would terminate a run that a third cluster may have closed",
        "blocked behind an earlier task",
        PEER_LACKS_RUN,
    ];
    begins.iter().any(|begin| reason.starts_with(begin))
}

/// Quarantine reason: the run was deleted meanwhile, and the task waits until the deletion is replicated.
pub(crate) const PEER_LACKS_RUN: &str = "the peer no longer has the run";
/// Quarantine reason: a deleted run came back without the events that no peer had. A task that follows those events may
/// stay in quarantine.
pub(crate) const PEER_LACKS_EVENTS: &str = "the peer does not have the events before it";
