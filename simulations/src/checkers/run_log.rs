//! What the final checks need and the final stores do not show: removed runs, and the order in which runs followed each
//! other.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use replicator::{
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    ndc::RunClock,
    task::TaskKind,
    version::{VersionHistory, VersionHistoryItem},
    workflow::MutableState,
};

use super::Observation;
use crate::store::{Events, Store};

/// Records the runs of all clusters.
#[derive(Default)]
pub(super) struct RunLog {
    /// Whether both sides of a failover may write.
    pub(super) may_conflict: bool,
    /// The number of transactions so far.
    commits: u64,
    pub(super) runs: BTreeMap<RunKey, RunEntry>,
    /// The latest state of each workflow's current run, by cluster. It stays when the run is removed.
    pub(super) current: BTreeMap<WorkflowKey, BTreeMap<usize, Arc<MutableState>>>,
    /// Runs as they were when a cluster removed them.
    pub(super) removed: Vec<Replica>,
    /// Workflows for which a deletion was requested.
    pub(super) deleted: BTreeSet<WorkflowKey>,
    /// The namespaces that an operator has removed.
    pub(super) removed_namespaces: BTreeSet<NamespaceId>,
    /// Workflows of which a restore erased data that no other cluster had.
    pub(super) lost: BTreeSet<WorkflowKey>,
}

/// When a run came to each cluster. Times are numbers of transactions.
#[derive(Default)]
pub(super) struct RunEntry {
    /// The run that was current where this one started, and its last event there.
    pub(super) follows: Option<(RunId, VersionHistoryItem)>,
    /// When each cluster first stored the run.
    pub(super) arrived: BTreeMap<usize, u64>,
    /// When a cluster first removed it.
    pub(super) removed: Option<u64>,
    /// When a cluster first hid it.
    pub(super) hidden: Option<u64>,
    /// Whether a caller has deleted it.
    pub(super) is_deleted: bool,
    /// Whether a report says that one of its branches expired before it was replicated.
    pub(super) has_expired_branch: bool,
}

/// One cluster's copy of a run.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) cluster: usize,
    /// Whether the cluster was restored after it had erased this copy.
    pub(super) is_store_lost: bool,
    pub(super) state: Arc<MutableState>,
    /// In the order of the state's histories.
    pub(super) branches: Vec<Branch>,
}

/// A branch of a run, from the first event on.
#[derive(Clone)]
pub(super) struct Branch {
    pub(super) versions: VersionHistory,
    pub(super) batches: Vec<Events>,
}

impl Replica {
    pub(super) fn read(cluster: usize, state: Arc<MutableState>, store: &Store) -> Self {
        let branches = state.histories.all().iter().map(|history| Branch {
            versions: history.versions.clone(),
            batches: store
                .events(&history.branch, EventId::FIRST, history.versions.last().event_id.next())
                .cloned()
                .collect(),
        });
        Self { cluster, is_store_lost: false, branches: branches.collect(), state }
    }

    pub(super) fn current_branch(&self) -> &Branch {
        &self.branches[self.state.histories.current_index()]
    }
}

impl RunLog {
    pub(super) fn new(may_conflict: bool) -> Self {
        Self { may_conflict, ..Self::default() }
    }

    pub(super) fn observe(&mut self, seen: &Observation<'_>) {
        match *seen {
            // A failover goes on without the buffered events of a damaged run.
            Observation::ConflictsPossible { .. }
            | Observation::Reported { report: replicator::io::Report::Damaged { .. }, .. } => self.may_conflict = true,
            Observation::NamespaceRemoved { namespace } => drop(self.removed_namespaces.insert(namespace)),
            Observation::Deleting { workflow } => drop(self.deleted.insert(workflow.clone())),
            Observation::Removing { cluster, state, store } => {
                self.removed.push(Replica::read(cluster, state.clone(), store));
                if let Some(entry) = self.runs.get_mut(&state.run) {
                    entry.removed.get_or_insert(self.commits);
                }
            }
            Observation::Restored { cluster, runs, store, lost } => {
                self.removed.iter_mut().for_each(|replica| replica.is_store_lost |= replica.cluster == cluster);
                self.lost.extend(lost.iter().cloned());
                self.current.values_mut().for_each(|by_cluster| drop(by_cluster.remove(&cluster)));
                self.note_current(cluster, runs, store);
            }
            Observation::Committed { cluster, runs, store, transaction } => {
                for task in transaction.tasks.iter().filter(
                    |task| matches!(task.kind.unwrapped(), TaskKind::ExpiredBranch(it) if it.local != it.remote),
                ) {
                    self.runs.entry(task.run.clone()).and_modify(|entry| entry.has_expired_branch = true);
                }
                self.commits += 1;
                self.note_starts(cluster, runs);
                for state in runs {
                    let Some(entry) = self.runs.get_mut(&state.run) else { continue };
                    entry.arrived.entry(cluster).or_insert(self.commits);
                    entry.is_deleted |= state.local.is_deleted;
                    entry.hidden = entry.hidden.or(state.local.hidden.map(|_| self.commits));
                }
                self.note_current(cluster, runs, store);
            }
            _ => {}
        }
    }

    /// The first cluster that stores a run has started it. One transaction can start several.
    fn note_starts(&mut self, cluster: usize, runs: &[Arc<MutableState>]) {
        let mut started = Vec::from_iter(runs.iter().filter(|state| !self.runs.contains_key(&state.run)));
        started.sort_by_key(|state| RunClock::at_start(state));
        for state in started {
            let workflow = &state.run.workflow;
            let current = self.current.get(workflow).and_then(|by_cluster| by_cluster.get(&cluster));
            let written = runs.iter().filter(|it| it.run.workflow == *workflow && self.runs.contains_key(&it.run));
            let before = current.into_iter().chain(written).max_by_key(|it| RunClock::from_state(it));
            let follows = before.map(|before| (before.run.run, last_item(before)));
            self.runs.insert(state.run.clone(), RunEntry { follows, ..RunEntry::default() });
        }
    }

    fn note_current(&mut self, cluster: usize, runs: &[Arc<MutableState>], store: &Store) {
        for state in runs.iter().filter(|state| store.current(&state.run.workflow) == Some(state.run.run)) {
            self.current.entry(state.run.workflow.clone()).or_default().insert(cluster, state.clone());
        }
    }
}

fn last_item(state: &MutableState) -> VersionHistoryItem {
    state.histories.current().versions.last()
}
