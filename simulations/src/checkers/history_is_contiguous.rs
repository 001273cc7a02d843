//! Histories are append-only and have no gaps. Along every branch, event ids are consecutive and versions never
//! decrease. No event is rewritten, and only the cluster that owns a version writes under it.

use std::collections::BTreeMap;

use replicator::{
    ids::{BranchId, EventId, RunKey},
    io::Transaction,
    task::{ReplicationTask, TaskKind},
    version::histories::BranchHistory,
    workflow::MutableState,
};

use super::{Checker, Finding, Observation};
use crate::{exemption::Exemptions, store::Store};

/// The id and version of the last event of each branch in each cluster.
#[derive(Default)]
pub(super) struct HistoryIsContiguous {
    ends: BTreeMap<(usize, BranchId), (i64, i64)>,
}

impl Checker for HistoryIsContiguous {
    fn invariant(&self) -> &'static str {
        "a history has no gap, its versions never decrease, and only a version's owner writes under it"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Restored { cluster, runs, .. } = seen {
            self.ends.retain(|(of, _), _| of != cluster);
            for BranchHistory { branch, versions } in runs.iter().flat_map(|state| state.histories.all()) {
                let last = versions.last();
                self.ends.insert((*cluster, branch.id), (last.event_id.0, last.version.0));
            }
        }
        let Observation::Committed { cluster, transaction, runs, store } = seen else { return Ok(()) };
        for state in *runs {
            for history in state.histories.all() {
                self.follow(*cluster, transaction, store, state, history)?;
            }
        }
        Ok(())
    }
}

impl HistoryIsContiguous {
    fn follow(
        &mut self,
        cluster: usize,
        transaction: &Transaction,
        store: &Store,
        state: &MutableState,
        history: &BranchHistory,
    ) -> Result<(), Finding> {
        let BranchHistory { branch, versions } = history;
        let before = branch.begin().0 - 1;
        let begin = (before, versions.version_of(EventId(before)).map_or(0, |version| version.0));
        let mut end = *self.ends.get(&(cluster, branch.id)).unwrap_or(&begin);
        for batch in transaction.history.iter().filter(|batch| batch.branch == branch.id) {
            for event in store.written(batch).iter() {
                if event.event_id != end.0 + 1 || event.version < end.1 {
                    let text = format!(
                        "event {} under version {} follows event {} under version {}",
                        event.event_id, event.version, end.0, end.1
                    );
                    return Err(Finding::of(&state.run, text));
                }
                end = (event.event_id, event.version);
                if versions.version_of(EventId(end.0)).is_none_or(|version| version.0 != end.1) {
                    let text = format!("the version history {versions} does not contain {}@{}", end.0, end.1);
                    return Err(Finding::of(&state.run, text));
                }
            }
            check_version_owner(cluster, transaction, &state.run, end.1)?;
        }
        let last = versions.last();
        if (last.event_id.0, last.version.0) != end {
            let text = format!("the last event is {last} in the state, but {}@{} in the history", end.0, end.1);
            return Err(Finding::of(&state.run, text));
        }
        self.ends.insert((cluster, branch.id), end);
        Ok(())
    }
}

/// Events that a cluster replicates to all peers are its own, so it must own their version. Events of other clusters
/// are sent to one peer at a time.
fn check_version_owner(cluster: usize, transaction: &Transaction, run: &RunKey, version: i64) -> Result<(), Finding> {
    let is_replicated = transaction.tasks.iter().any(|task| {
        task.run == *run && matches!(&task.kind, TaskKind::Replication(ReplicationTask::History(it)) if it.to.is_none())
    });
    let owner = usize::try_from(version % 10 - 1).ok();
    if is_replicated && owner != Some(cluster) {
        return Err(Finding::of(run, format!("cluster {cluster} writes under version {version}")));
    }
    Ok(())
}
