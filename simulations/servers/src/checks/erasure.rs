//! A cluster erases a run only when the run's retention has passed in true time, or when somebody has asked for that.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator::{
    clock_trust::CLOCK_TOLERANCE,
    ids::{RunId, RunKey, WorkflowKey},
    io::Transaction,
    workflow::{MutableState, state::execution::Phase},
};
use scenario::{Call, Request, Scenario};
use simulations::store::Store;
use tokio::time::Instant;

use super::Checks;

pub(super) struct Erasures {
    /// The namespaces of the scenario.
    namespaces: BTreeSet<String>,
    /// How long a closed run must be kept at least.
    kept_for: Duration,
    /// The IDs of the workflows that a step deletes.
    deleted: BTreeSet<String>,
    /// When each run was first stored as closed, in any cluster.
    closed: BTreeMap<RunKey, Instant>,
    /// The closed runs that each cluster has written since the last fault of its database.
    kept: BTreeSet<(usize, RunKey)>,
    /// The history tree of each run. The runs of one tree share events.
    trees: BTreeMap<RunKey, RunId>,
}

impl Erasures {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let tolerance = if scenario.has_clock_fault() { CLOCK_TOLERANCE } else { COMMIT_TIME };
        let deleted = scenario.requests().filter_map(|request| match request {
            Request::Workflow { id, call: Call::Delete, .. } => Some(id.clone()),
            _ => None,
        });
        Self {
            namespaces: scenario.deployment.namespace_names().map(String::from).collect(),
            kept_for: scenario.deployment.retention().saturating_sub(tolerance),
            deleted: deleted.collect(),
            closed: BTreeMap::new(),
            kept: BTreeSet::new(),
            trees: BTreeMap::new(),
        }
    }

    /// The workflows of which a run may have expired by now.
    pub(super) fn expired(&self) -> BTreeSet<&WorkflowKey> {
        self.closed.iter().filter(|(_, at)| self.kept_for <= at.elapsed()).map(|(run, _)| &run.workflow).collect()
    }

    /// A fault has changed a member's runs.
    pub(super) fn forget(&mut self, member: usize) {
        self.kept.retain(|(holder, _)| *holder != member);
    }
}

impl Checks {
    pub(super) fn check_erasures(&mut self, member: usize, transaction: &Transaction, store: &Store) {
        for run in transaction.runs.iter().map(|write| &write.run) {
            let was_kept = self.erasures.kept.remove(&(member, run.clone()));
            let state = store.run(run).map(MutableState::decode);
            let tree = state.iter().flatten().map(|state| (run.clone(), state.histories.current().branch.tree));
            self.erasures.trees.extend(tree);
            let shares_tree = |other: &RunKey| self.erasures.trees.get(other) == self.erasures.trees.get(run);
            let may_be_damaged = store.damage.ever.keys().any(shares_tree);
            match state {
                Some(Ok(state)) if matches!(state.execution.phase, Phase::Closed(_)) => {
                    self.erasures.closed.entry(run.clone()).or_insert_with(Instant::now);
                    self.erasures.kept.insert((member, run.clone()));
                }
                // An operator discards a damaged run that no cluster can repair, and the runs that share its events after a reset.
                None if was_kept && !may_be_damaged => self.check_erasure(member, run),
                _ => {}
            }
        }
    }

    fn check_erasure(&self, member: usize, run: &RunKey) {
        let (Erasures { namespaces, kept_for, deleted, closed, .. }, cluster) = (&self.erasures, &self.members[member]);
        let namespace = cluster.namespaces.get(&run.workflow.namespace).filter(|it| namespaces.contains(&it.name));
        let is_listed = namespace.is_some_and(|it| it.clusters.iter().any(|it| it.as_str() == cluster.name));
        if !is_listed || deleted.contains(run.workflow.workflow.as_str()) {
            return;
        }
        self.ledger.count("retention: a run has expired");
        let age = closed[run].elapsed();
        if age < *kept_for {
            let found = format!(
                "{} has erased {} {age:?} after its close (run {})",
                cluster.name, run.workflow.workflow, run.run
            );
            self.ledger.report_violation("a closed run is kept for its retention", found);
        }
    }
}

/// The time in a close is older than its commit, by more if the database is slow.
const COMMIT_TIME: Duration = Duration::from_secs(3);
