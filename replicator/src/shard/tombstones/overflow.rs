//! The tombstones that do not fit in memory.
//!
//! When a shard holds as many as it may, new ones are written to the overflow queue, which is ordered by workflow. While
//! that queue has rows, a workflow's are looked up before its turn, and cached. A periodic pass removes the expired ones.

use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use super::index::Index;
use crate::{
    ids::WorkflowKey,
    io::Load,
    task::{Category, HistoryTask, TaskKey, overflow_position},
    time::Timestamp,
};

/// What a shard knows of its overflow queue.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    /// Whether the queue may have rows.
    pub(super) is_used: bool,
    cached: BTreeMap<WorkflowKey, Cached>,
    /// The cached workflows, oldest first, and their number together with that of their rows.
    order: VecDeque<WorkflowKey>,
    size: usize,
    /// Lookups that failed, or whose results will not be delivered, and when they are repeated.
    failed: Vec<WorkflowKey>,
    pub(super) retry_at: Option<Timestamp>,
    pub(super) pass: Option<Pass>,
    /// When the next pass begins, or the one in progress reads its next page.
    pub(super) pass_at: Option<Timestamp>,
}

#[derive(Debug, Default)]
struct Cached {
    index: Index,
    rows: usize,
    /// While the lookup is in progress: the key after which it continues.
    after: Option<TaskKey>,
}

/// A pass over the whole queue.
#[derive(Debug)]
pub(super) struct Pass {
    pub(super) after: Option<TaskKey>,
    /// The earliest expiry of the rows that it has seen, or that were written meanwhile.
    pub(super) earliest: Option<Timestamp>,
}

impl Overflow {
    pub(super) fn index(&self, workflow: &WorkflowKey) -> Option<&Index> {
        self.cached.get(workflow).map(|cached| &cached.index)
    }

    /// Whether all of a workflow's rows are in memory.
    pub(super) fn has_all(&self, workflow: &WorkflowKey) -> bool {
        !self.is_used || self.cached.get(workflow).is_some_and(|cached| cached.after.is_none())
    }

    pub(super) fn is_looking_up(&self, workflow: &WorkflowKey) -> bool {
        self.cached.get(workflow).is_some_and(|cached| cached.after.is_some())
    }

    /// Begins a lookup, unless one is in progress.
    pub(super) fn look_up(&mut self, workflow: &WorkflowKey) -> Option<Load> {
        let before = TaskKey::last_at(Timestamp(overflow_position(workflow).0 - 1));
        (!self.cached.contains_key(workflow)).then(|| self.insert(workflow, Some(before)))?;
        self.next_page(workflow)
    }

    fn insert(&mut self, workflow: &WorkflowKey, after: Option<TaskKey>) {
        self.cached.insert(workflow.clone(), Cached { after, ..Cached::default() });
        self.order.push_back(workflow.clone());
        self.size += 1;
    }

    pub(super) fn next_page(&self, workflow: &WorkflowKey) -> Option<Load> {
        let after = Some(self.cached.get(workflow)?.after?);
        Some(Load::Tasks { category: Category::TombstoneOverflow, after, limit: LOOKUP_SIZE })
    }

    pub(super) fn on_page(&mut self, workflow: &WorkflowKey, rows: Vec<HistoryTask>) {
        let is_unfinished = |last: &TaskKey| LOOKUP_SIZE <= rows.len() && last.fire_time == overflow_position(workflow);
        let after = rows.last().map(|row| row.key).filter(is_unfinished);
        self.cached.entry(workflow.clone()).and_modify(|cached| cached.after = after);
        rows.into_iter().filter(|row| row.run.workflow == *workflow).for_each(|row| self.cache(&row.out_of_overflow()));
    }

    pub(super) fn on_lookup_failed(&mut self, retry_at: Timestamp, workflow: WorkflowKey) {
        self.failed.push(workflow);
        self.retry_at.get_or_insert(retry_at);
    }

    pub(super) fn take_failed(&mut self) -> Vec<WorkflowKey> {
        self.retry_at = None;
        core::mem::take(&mut self.failed)
    }

    /// The reads in flight will not be delivered.
    pub(super) fn abandon_reads(&mut self, now: Timestamp) {
        self.failed = self.cached.keys().filter(|workflow| self.is_looking_up(workflow)).cloned().collect();
        self.retry_at = (!self.failed.is_empty()).then_some(now);
        self.pass_at = self.pass_at.or(self.pass.as_ref().map(|_| now));
    }

    /// The queue has no rows. Lookups that are in progress still end as usual.
    pub(super) fn on_empty(&mut self) {
        *self = Self { failed: core::mem::take(&mut self.failed), retry_at: self.retry_at, ..Self::default() };
    }

    /// A turn of a workflow writes a row.
    pub(super) fn on_writing(&mut self, workflow: &WorkflowKey) {
        if !core::mem::replace(&mut self.is_used, true) {
            self.insert(workflow, None);
        }
    }

    /// A row has been written. `task` is what it holds.
    pub(super) fn on_written(&mut self, task: &HistoryTask) {
        self.cache(task);
        let expiry = match &mut self.pass {
            Some(pass) => &mut pass.earliest,
            None => &mut self.pass_at,
        };
        *expiry = Some(expiry.map_or(task.key.fire_time, |known| known.min(task.key.fire_time)));
    }

    fn cache(&mut self, task: &HistoryTask) {
        if let Some(cached) = self.cached.get_mut(&task.run.workflow) {
            cached.index.add(task);
            cached.rows += 1;
            self.size += 1;
        }
    }

    /// Evicts the oldest workflows until the cache is within its limit, examining only a few that are in use.
    pub(super) fn trim(&mut self, limit: usize, is_in_use: impl Fn(&WorkflowKey) -> bool) {
        let mut skipped = 0;
        while limit < self.size
            && skipped < MAX_SKIPPED
            && let Some(workflow) = self.order.pop_front()
        {
            if self.is_looking_up(&workflow) || is_in_use(&workflow) {
                self.order.push_back(workflow);
                skipped += 1;
            } else {
                self.size -= self.cached.remove(&workflow).map_or(0, |cached| 1 + cached.rows);
            }
        }
    }
}

/// Rows per read of a lookup. Most workflows have one or none.
const LOOKUP_SIZE: usize = 8;
const MAX_SKIPPED: usize = 8;
