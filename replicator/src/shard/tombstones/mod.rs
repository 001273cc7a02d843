//! Tombstones of removed runs, which keep peers' late tasks from resurrecting the runs.
//!
//! Every run that a caller deleted leaves a tombstone. So does a run that retention removed while another cluster may
//! still have it open (`sender/memberships.rs` determines which), while peers' tasks of its workflow are pending here,
//! or while a connected cluster is sending a resync. So does a run to which several clusters wrote.
//!
//! A tombstone records how far the run had progressed. A peer's task that goes no further is stale, and is dropped. One
//! that goes further was written by a cluster that did not know of the deletion; the whole run is then fetched again,
//! from its first event. Only a run that had closed on its own stays removed even if a peer has more of it, and only if
//! that peer may not know that it closed.
//!
//! A tombstone is kept for as long as the run would have been retained, and until every cluster that may have a copy
//! has received the removal. Tombstones have their own queue, which also holds the records of expired branches.

mod expiring;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::Bound;

use crate::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, WorkflowId, WorkflowKey},
    ndc::RunClock,
    stream::{Incoming, resync::ResyncCursor},
    task::{HistoryTask, Removal, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
};

/// The tombstones of a shard.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    by_run: BTreeMap<WorkflowKey, BTreeMap<RunId, (TaskKey, Box<Tombstone>)>>,
    by_expiry: BTreeMap<TaskKey, RunKey>,
    /// The records of expired branches, each with the last version of the peer's branch.
    expired_branches: BTreeMap<RunKey, BTreeMap<TaskKey, FailoverVersion>>,
    /// Tombstones that are being removed, or have expired and wait for a cluster to receive the removal.
    expiring: BTreeSet<TaskKey>,
    /// When the waiting tombstones are rechecked.
    recheck_at: Option<Timestamp>,
}

impl Tombstones {
    /// Adds a tombstone that was written or loaded. Of several for one run, the one that covers more takes effect.
    pub(crate) fn add(&mut self, task: &HistoryTask) {
        self.by_expiry.insert(task.key, task.run.clone());
        if let TaskKind::ExpiredBranch(_) = &task.kind {
            self.expired_branches.entry(task.run.clone()).or_default().insert(task.key, task.version);
        }
        let TaskKind::Tombstone(tombstone) = &task.kind else { return };
        let runs = self.by_run.entry(task.run.workflow.clone()).or_default();
        let known = runs.get(&task.run.run);
        if known.is_none_or(|(_, known)| !known.removal.is_expired && tombstone.removal.covers(known.removal.last())) {
            runs.insert(task.run.run, (task.key, tombstone.clone()));
        }
    }

    /// Whether an expired branch of the run with this last version is recorded.
    pub(crate) fn has_expired_branch(&self, run: &RunKey, last: FailoverVersion) -> bool {
        self.expired_branches.get(run).is_some_and(|branches| branches.values().any(|known| *known == last))
    }

    /// Removes a tombstone that was deleted from the store.
    pub(crate) fn remove(&mut self, key: TaskKey) {
        self.expiring.remove(&key);
        let Some(run) = self.by_expiry.remove(&key) else { return };
        if self.expired_branches.get_mut(&run).is_some_and(|known| known.remove(&key).is_some() && known.is_empty()) {
            self.expired_branches.remove(&run);
        }
        let Some(runs) = self.by_run.get_mut(&run.workflow) else { return };
        if runs.get(&run.run).is_some_and(|(known, _)| *known == key) {
            runs.remove(&run.run);
        }
        if runs.is_empty() {
            self.by_run.remove(&run.workflow);
        }
    }

    /// The highest version among the workflow's removed runs.
    pub(crate) fn highest_version(&self, key: &WorkflowKey) -> Option<FailoverVersion> {
        self.by_run.get(key)?.values().map(|(_, tombstone)| tombstone.removal.last().version).max()
    }

    /// The clock of the workflow's newest run that a caller deleted while it was current.
    pub(crate) fn deleted_current_clock(&self, key: &WorkflowKey) -> Option<RunClock> {
        self.by_run.get(key)?.values().filter_map(|(_, tombstone)| RunClock::from_removal(&tombstone.removal)).max()
    }

    /// Whether a peer's task repeats a deletion that is known here, and adds that the run was the current one.
    pub(crate) fn is_extended_by(&self, incoming: &Incoming) -> bool {
        let Some(received) = incoming.removal() else { return false };
        self.removal(&incoming.run).is_some_and(|known| {
            !known.is_expired && known.last() == received.last() && known.current_task_id < received.current_task_id
        })
    }

    /// Whether a task of a run is stale: the run had progressed at least as far when it was removed.
    pub(crate) fn covers(&self, workflow: &WorkflowKey, run: RunId, last: VersionHistoryItem) -> bool {
        self.get(workflow, run).is_some_and(|tombstone| tombstone.removal.covers(last))
    }

    /// Whether a run that was removed after it closed had no successor in the same chain.
    pub(crate) fn ended_chain(&self, workflow: &WorkflowKey, run: RunId) -> bool {
        self.get(workflow, run)
            .is_some_and(|tombstone| tombstone.removal.is_expired && tombstone.removal.successor.is_none())
    }

    /// The removal that is sent to a cluster in place of a run's deleted events.
    pub(crate) fn removal_to_send(&self, run: &RunKey, cluster: ClusterId) -> Option<&Removal> {
        let tombstone = self.get(&run.workflow, run.run)?;
        tombstone.awaits.contains(&cluster).then_some(&tombstone.removal)
    }

    /// What is known of a removed run.
    pub(crate) fn removal(&self, run: &RunKey) -> Option<&Removal> {
        self.get(&run.workflow, run.run).map(|tombstone| &tombstone.removal)
    }

    /// Follows the chain of successors from a run, and returns the first run that was not removed here or has no
    /// successor.
    pub(crate) fn surviving_successor(&self, workflow: &WorkflowKey, run: RunId) -> RunId {
        let next = |run: &RunId| self.get(workflow, *run)?.removal.successor;
        core::iter::successors(Some(run), next).take(MAX_CHAIN_LENGTH).last().unwrap_or(run)
    }

    fn get(&self, workflow: &WorkflowKey, run: RunId) -> Option<&Tombstone> {
        self.by_run.get(workflow)?.get(&run).map(|(_, tombstone)| &**tombstone)
    }

    /// The namespace's removed runs after a position, in key order.
    pub(crate) fn of_namespace(
        &self,
        namespace: NamespaceId,
        after: Option<&ResyncCursor>,
    ) -> impl Iterator<Item = (RunKey, &Removal)> {
        let first = after.map_or(WorkflowId::from(""), |(workflow, _)| workflow.clone());
        let first = WorkflowKey { namespace, workflow: first };
        let is_after_cursor = move |workflow: &WorkflowKey, run: RunId| {
            after.is_none_or(|(last, last_run)| (&workflow.workflow, run) > (last, *last_run))
        };
        let workflows = self.by_run.range((Bound::Included(first), Bound::Unbounded));
        let workflows = workflows.take_while(move |(workflow, _)| workflow.namespace == namespace);
        workflows.flat_map(move |(workflow, runs)| {
            let runs = runs.iter().filter(move |(run, _)| is_after_cursor(workflow, **run));
            runs.map(|(run, (_, tombstone))| (RunKey { workflow: workflow.clone(), run: *run }, &tombstone.removal))
        })
    }

    /// When the next tombstone expires, or the waiting ones are rechecked.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        let next = self.by_expiry.keys().find(|key| !self.expiring.contains(key)).map(|key| key.fire_time);
        next.into_iter().chain(self.recheck_at).min()
    }

    /// Takes the expired tombstones. They are not returned again unless `on_tombstone_removal_failed` puts them back.
    fn take_due(&mut self, now: Timestamp) -> Vec<TaskKey> {
        let due =
            self.by_expiry.keys().take_while(|key| key.fire_time <= now).filter(|key| !self.expiring.contains(key));
        let due: Vec<TaskKey> = due.take(REMOVAL_BATCH_SIZE).copied().collect();
        self.expiring.extend(&due);
        due
    }

    /// Drops all tombstones, which are about to be reloaded.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The maximum number of consecutive removed runs that are skipped. Successors come from peers, and might form a cycle.
const MAX_CHAIN_LENGTH: usize = 1000;
/// The maximum number of tombstones that one write removes.
const REMOVAL_BATCH_SIZE: usize = 256;
