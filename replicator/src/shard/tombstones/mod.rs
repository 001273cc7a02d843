//! Tombstones of removed runs, which keep peers' late tasks from resurrecting the runs.
//!
//! Every run that a caller deleted leaves a tombstone. So does a run that retention removed while another cluster may
//! still have it open (`sender/memberships.rs` determines which), while peers' tasks of its workflow are pending here,
//! or while a connected cluster is sending a resync. So does a run to which several clusters wrote, and a peer's run before
//! the first resync is complete.
//!
//! A tombstone records how far the run had progressed. A peer's task that goes no further is stale, and is dropped. One
//! that goes further was written by a cluster that did not know of the deletion; the whole run is then fetched again,
//! from its first event. Only a run that had closed on its own stays removed even if a peer has more of it, and only if
//! that peer may not know that it closed.
//!
//! A tombstone is kept for as long as the run would have been retained, and until every cluster that may have a copy
//! has received the removal. Tombstones have their own queue, which also holds the records of expired branches. Those
//! that do not fit in memory have another (`overflow.rs`).

mod expiring;
mod index;
mod looking_up;
mod overflow;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::Bound;

use self::{
    index::{Index, supersedes},
    overflow::Overflow,
};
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
    /// All of the tombstone queue.
    held: Index,
    by_expiry: BTreeMap<TaskKey, RunKey>,
    overflow: Overflow,
    /// Tombstones that are being removed, or have expired and wait for a cluster to receive the removal.
    expiring: BTreeSet<TaskKey>,
    /// When the waiting tombstones are rechecked.
    recheck_at: Option<Timestamp>,
}

impl Tombstones {
    /// Adds a tombstone that was written or loaded. Of several for one run, the one that covers more takes effect.
    pub(crate) fn add(&mut self, task: &HistoryTask) {
        self.by_expiry.insert(task.key, task.run.clone());
        self.held.add(task);
    }

    /// Adds a row that was written to the overflow queue.
    pub(crate) fn add_overflow(&mut self, row: HistoryTask) {
        self.overflow.on_written(&row.out_of_overflow());
    }

    /// The row for a new tombstone or expired branch, in the queue that has room for it.
    pub(crate) fn place(&mut self, task: HistoryTask, limit: usize) -> HistoryTask {
        let has_events = matches!(&task.kind, TaskKind::ExpiredBranch(branch) if !branch.salvaged.is_empty());
        if !has_events && self.by_expiry.len() < limit.min(MAX_HELD) {
            return task;
        }
        self.overflow.on_writing(&task.run.workflow);
        task.into_overflow()
    }

    /// Records that the overflow queue has rows, of which some may have expired.
    pub(crate) fn on_overflow_found(&mut self, now: Timestamp) {
        (self.overflow.is_used, self.overflow.pass_at) = (true, Some(now));
    }

    /// Whether the overflow queue may have rows.
    pub(crate) fn has_overflow(&self) -> bool {
        self.overflow.is_used
    }

    /// Whether the answers about a workflow take all of its tombstones into account.
    pub(crate) fn has_all(&self, workflow: &WorkflowKey) -> bool {
        self.overflow.has_all(workflow)
    }

    /// Whether a workflow waits for its tombstones.
    pub(crate) fn is_looking_up(&self, workflow: &WorkflowKey) -> bool {
        self.overflow.is_looking_up(workflow)
    }

    /// Repeats the reads in flight, whose results will not be delivered.
    pub(crate) fn abandon_reads(&mut self, now: Timestamp) {
        self.overflow.abandon_reads(now);
    }

    fn indexes(&self, workflow: &WorkflowKey) -> impl Iterator<Item = &Index> {
        [&self.held].into_iter().chain(self.overflow.index(workflow))
    }

    /// Whether an expired branch of the run with this last version is recorded.
    pub(crate) fn has_expired_branch(&self, run: &RunKey, last: FailoverVersion) -> bool {
        self.indexes(&run.workflow).any(|index| index.has_expired_branch(run, last))
    }

    /// Removes a tombstone that was deleted from the store.
    pub(crate) fn remove(&mut self, key: TaskKey) {
        self.expiring.remove(&key);
        if let Some(run) = self.by_expiry.remove(&key) {
            self.held.remove(key, &run);
        }
    }

    /// The removals of a workflow's runs, some of them twice.
    fn removals(&self, key: &WorkflowKey) -> impl Iterator<Item = (RunId, &Removal)> {
        let runs = self.indexes(key).filter_map(|index| index.by_run.get(key)).flat_map(BTreeMap::keys);
        runs.filter_map(|run| Some((*run, &self.get(key, *run)?.removal)))
    }

    /// The highest version among the workflow's removed runs.
    pub(crate) fn highest_version(&self, key: &WorkflowKey) -> Option<FailoverVersion> {
        self.removals(key).map(|(_, removal)| removal.last().version).max()
    }

    /// Whether a run of the workflow expired before every cluster had its close.
    pub(crate) fn has_expired_run(&self, key: &WorkflowKey) -> bool {
        self.removals(key).any(|(_, removal)| removal.is_expired)
    }

    /// The workflow's newest run that a caller deleted while it was current, with its clock.
    pub(crate) fn deleted_current(&self, key: &WorkflowKey) -> Option<(RunClock, RunId)> {
        self.removals(key).filter_map(|(run, removal)| Some((RunClock::from_removal(removal)?, run))).max()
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
        let found = self.indexes(workflow).filter_map(|index| index.by_run.get(workflow)?.get(&run));
        let effective = found.reduce(|a, b| {
            let (earlier, later) = if a.0.id < b.0.id { (a, b) } else { (b, a) };
            if supersedes(&later.1, &earlier.1) { later } else { earlier }
        });
        effective.map(|(_, tombstone)| &**tombstone)
    }

    /// The namespace's removed runs after a position, in key order, except those in the overflow queue.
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
        let workflows = self.held.by_run.range((Bound::Included(first), Bound::Unbounded));
        let workflows = workflows.take_while(move |(workflow, _)| workflow.namespace == namespace);
        workflows.flat_map(move |(workflow, runs)| {
            let runs = runs.iter().filter(move |(run, _)| is_after_cursor(workflow, **run));
            runs.map(|(run, (_, tombstone))| (RunKey { workflow: workflow.clone(), run: *run }, &tombstone.removal))
        })
    }

    /// When the next tombstone expires, or the waiting ones are rechecked.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        let next = self.by_expiry.keys().find(|key| !self.expiring.contains(key)).map(|key| key.fire_time);
        next.into_iter().chain(self.recheck_at).chain(self.overflow.retry_at).chain(self.overflow.pass_at).min()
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

/// The tombstone queue is read before a shard is ready, so it stays short whatever the limit.
const MAX_HELD: usize = 2048;
/// The maximum number of consecutive removed runs that are skipped. Successors come from peers, and might form a cycle.
const MAX_CHAIN_LENGTH: usize = 1000;
/// The maximum number of tombstones that one write removes.
const REMOVAL_BATCH_SIZE: usize = 256;
