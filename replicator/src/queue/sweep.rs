//! Transfer tasks that the shard executes itself: reapplications, deletions and calls to other workflows.
//!
//! Each is executed when it is written. It is needed again only after a restart, a failover or a delay, and then a
//! *sweep* passes over the queue: through the window, and on through the store, a page at a time.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::ops::Bound;

use super::{limits::QueueLimits, reader::Page};
use crate::{
    ids::{NamespaceId, WorkflowKey},
    task::{HistoryTask, TaskKey, TaskKind, TransferTask},
};

/// The tasks that a sweep is for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Selection {
    /// All of a namespace.
    Namespace(NamespaceId),
    /// The calls of a namespace.
    Calls(NamespaceId),
    /// The reapplications of all namespaces.
    Reapplications,
}

/// One range of the transfer queue.
#[derive(Debug)]
pub(super) struct SweptQueue {
    /// The range: exclusive, inclusive.
    start: TaskKey,
    end: TaskKey,
    /// All tasks up to `horizon`.
    tasks: BTreeMap<TaskKey, HistoryTask>,
    horizon: TaskKey,
    /// The reapplications among them.
    reapplications: BTreeMap<WorkflowKey, BTreeSet<TaskKey>>,
    sweep: Option<Sweep>,
    /// What the next sweep is for. Requests that arrive during a sweep share the next one.
    requested: BTreeSet<Selection>,
}

#[derive(Debug)]
struct Sweep {
    selected: BTreeSet<Selection>,
    /// Every selected task up to this key has been returned, or is in `page`.
    cursor: TaskKey,
    page: VecDeque<HistoryTask>,
}

impl Sweep {
    fn selects(&self, task: &HistoryTask) -> bool {
        let namespace = task.run.workflow.namespace;
        self.selected.contains(&Selection::Namespace(namespace))
            || match task.kind {
                TaskKind::Transfer(TransferTask::Call) => self.selected.contains(&Selection::Calls(namespace)),
                TaskKind::Transfer(TransferTask::Reapply) => self.selected.contains(&Selection::Reapplications),
                _ => false,
            }
    }
}

impl SweptQueue {
    pub(super) fn new(start: TaskKey, end: TaskKey) -> Self {
        let (tasks, reapplications, requested) = Default::default();
        Self { start, end, tasks, horizon: start, reapplications, sweep: None, requested }
    }

    pub(super) fn contains(&self, key: TaskKey) -> bool {
        self.start < key && key <= self.end
    }

    pub(super) fn add(&mut self, task: HistoryTask, limits: QueueLimits) {
        if self.horizon < task.key {
            return;
        }
        if task.kind == TaskKind::Transfer(TransferTask::Reapply) {
            self.reapplications.entry(task.run.workflow.clone()).or_default().insert(task.key);
        }
        self.tasks.insert(task.key, task);
        while let Some(last) = self.tasks.keys().next_back().copied().filter(|_| limits.tasks < self.tasks.len()) {
            self.evict(last);
            self.horizon = last.previous();
        }
    }

    pub(super) fn remove(&mut self, key: TaskKey) {
        self.evict(key);
        if let Some(sweep) = &mut self.sweep {
            sweep.page.retain(|task| task.key != key);
        }
    }

    fn evict(&mut self, key: TaskKey) {
        let Some(task) = self.tasks.remove(&key) else { return };
        let workflow = &task.run.workflow;
        if self.reapplications.get_mut(workflow).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
            self.reapplications.remove(workflow);
        }
    }

    /// Whether all tasks are in memory.
    pub(super) fn is_complete(&self) -> bool {
        self.end <= self.horizon
    }

    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// The workflow's reapplications that are in memory, oldest first.
    pub(super) fn reapplications_of(&self, workflow: &WorkflowKey) -> impl Iterator<Item = &HistoryTask> {
        self.reapplications.get(workflow).into_iter().flatten().filter_map(|key| self.tasks.get(key))
    }

    pub(super) fn request(&mut self, selection: Selection) {
        if !self.is_complete() || !self.tasks.is_empty() {
            self.requested.insert(selection);
        }
    }

    /// The next task of the sweep; `None` if there is no sweep, or it waits for a page.
    pub(super) fn next(&mut self) -> Option<HistoryTask> {
        loop {
            if self.sweep.is_none() && !self.requested.is_empty() {
                let selected = core::mem::take(&mut self.requested);
                self.sweep = Some(Sweep { selected, cursor: self.start, page: VecDeque::new() });
            }
            let sweep = self.sweep.as_mut()?;
            if let Some(task) = sweep.page.pop_front() {
                return Some(task);
            }
            let mut rest = self.tasks.range((Bound::Excluded(sweep.cursor), Bound::Unbounded));
            if let Some((key, task)) = rest.find(|(_, task)| sweep.selects(task)) {
                sweep.cursor = *key;
                return Some(task.clone());
            }
            sweep.cursor = sweep.cursor.max(self.horizon);
            if sweep.cursor < self.end {
                return None;
            }
            self.sweep = None;
        }
    }

    /// The key after which the sweep needs a page.
    pub(super) fn needs_page(&self) -> Option<TaskKey> {
        let sweep = self.sweep.as_ref().filter(|sweep| sweep.page.is_empty())?;
        (self.horizon <= sweep.cursor && sweep.cursor < self.end).then_some(sweep.cursor)
    }

    /// Takes any page of the transfer queue.
    pub(super) fn on_page(&mut self, page: &Page, limits: QueueLimits) {
        let through = page.through.min(self.end);
        if page.continues(self.horizon) {
            let after = core::mem::replace(&mut self.horizon, through);
            page.between(after, through).for_each(|task| self.add(task.clone(), limits));
        }
        let Some(after) = self.needs_page().filter(|cursor| page.continues(*cursor)) else { return };
        if let Some(sweep) = &mut self.sweep {
            sweep.page = page.between(after, through).filter(|task| sweep.selects(task)).cloned().collect();
            sweep.cursor = through;
        }
    }
}
