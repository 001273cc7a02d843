//! The transfer and timer queues of a shard, as one.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};

use super::{
    backlogs::Backlogs,
    lane::LaneId,
    limits::QueueLimits,
    reader::Reader,
    sweep::{Selection, SweptQueue},
    timers::{TimerGroup, TimerQueue},
};
use crate::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    io::{Load, Output},
    placement::IdSet,
    routing::Routings,
    task::{Category, HistoryTask, TaskKey, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

/// The position in the transfer queue of the tasks that cover calls to other workflows. Every parent of a running child
/// has one, so they are kept apart from the reapplications and deletions at position zero.
pub const CALLS: Timestamp = Timestamp(1);

/// A shard's pending transfer and timer tasks.
#[derive(Debug)]
pub struct Queues {
    bounds: QueueLimits,
    timers: TimerQueue,
    /// Reapplications and deletions, and whatever an earlier release wrote.
    immediate: SweptQueue,
    calls: SweptQueue,
    backlogs: Backlogs,
    transfer_reader: Reader<()>,
    /// The tasks that are not persisted.
    speculative: BTreeMap<WorkflowKey, Vec<HistoryTask>>,
}

/// A read that the queues need.
#[derive(Debug)]
pub struct QueueRead {
    /// The queue.
    pub category: Category,
    /// The read.
    pub load: Load,
    /// Whether due timers or workers wait for it.
    pub is_urgent: bool,
}

impl Default for Queues {
    fn default() -> Self {
        let first_call = TaskKey::last_at(Timestamp::ZERO);
        Self {
            bounds: QueueLimits::default(),
            timers: TimerQueue::default(),
            immediate: SweptQueue::new(TaskKey::MIN, first_call),
            calls: SweptQueue::new(first_call, LaneId::LOCAL.end()),
            backlogs: Backlogs::default(),
            transfer_reader: Reader::default(),
            speculative: BTreeMap::new(),
        }
    }
}

impl Queues {
    /// The limits.
    #[must_use]
    pub fn limits(&self) -> QueueLimits {
        self.bounds
    }

    /// Sets the limits. Windows that exceed them shrink as their tasks are completed.
    pub fn set_limits(&mut self, limits: QueueLimits) {
        self.bounds = limits;
    }

    /// Sets the worker deployments and the settings of task queues.
    pub fn set_routings(&mut self, routings: Arc<Routings>) {
        self.backlogs.set_routings(routings);
    }

    /// Sets the workflows of a namespace that this cluster executes. Until now it has executed those `before`.
    pub fn set_share(&mut self, namespace: NamespaceId, before: &IdSet, share: IdSet) {
        if share != *before {
            self.backlogs.withdraw(namespace, before);
        }
        self.backlogs.set_share(namespace, share);
    }

    /// The tasks that wait for workers.
    #[must_use]
    pub fn backlogs(&self) -> &Backlogs {
        &self.backlogs
    }

    /// The number of tasks in memory.
    #[must_use]
    pub fn held(&self) -> usize {
        self.timers.len() + self.immediate.len() + self.calls.len() + self.backlogs.len()
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Writes

    /// Adds a task that a committed write has stored. Tasks of other queues are ignored.
    pub fn add(&mut self, task: HistoryTask) {
        let limits = self.bounds;
        match task.kind.category() {
            Category::Timer => self.timers.add(task, limits),
            Category::Transfer => {
                self.transfer_reader.on_added(&task);
                match self.swept_queue(task.key) {
                    Some(queue) => queue.add(task, limits),
                    None => self.backlogs.add(task, limits),
                }
            }
            _ => {}
        }
    }

    /// Removes a task that a committed write of a workflow has deleted.
    pub fn remove(&mut self, category: Category, key: TaskKey, workflow: Option<&WorkflowKey>) {
        match category {
            Category::Timer => self.timers.remove(key),
            Category::Transfer => {
                self.transfer_reader.on_removed(key);
                match self.swept_queue(key) {
                    Some(queue) => queue.remove(key),
                    None => self.backlogs.remove(key, workflow),
                }
            }
            _ => {}
        }
    }

    fn swept_queue(&mut self, key: TaskKey) -> Option<&mut SweptQueue> {
        [&mut self.immediate, &mut self.calls].into_iter().find(|queue| queue.contains(key))
    }

    /// Replaces the set of a workflow's tasks that exist only in memory.
    pub fn set_speculative(&mut self, workflow: &WorkflowKey, tasks: Vec<HistoryTask>) {
        let previous = self.speculative.remove(workflow).unwrap_or_default();
        let is_timer = |task: &&HistoryTask| matches!(task.kind, TaskKind::Timer(_));
        for task in previous.iter().filter(is_timer).filter(|task| !tasks.contains(task)) {
            self.timers.remove(task.key);
        }
        for task in tasks.iter().filter(is_timer).filter(|task| !previous.contains(task)) {
            self.timers.add_unstored(task.clone());
        }
        if !tasks.is_empty() {
            self.speculative.insert(workflow.clone(), tasks);
        }
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Reads

    /// Begins the read of the transfer queue's first page.
    pub fn read_first_transfer_page(&mut self) -> Load {
        self.transfer_reader.begin((), Category::Transfer, TaskKey::MIN, self.bounds.page)
    }

    /// Begins the read of the timer queue's first page. No stored workflow task times out after `last_timeout`.
    pub fn read_first_timer_page(&mut self, last_timeout: Timestamp) -> Load {
        self.timers.set_scan_end(last_timeout);
        self.timers.reader().begin(None, Category::Timer, TaskKey::MIN, self.bounds.page)
    }

    /// Begins a read that is needed. Each queue has one in flight at most.
    pub fn next_read(&mut self, now: Timestamp, can_resume: impl Fn(TimerGroup) -> bool) -> Option<QueueRead> {
        if let Some((load, is_urgent)) = self.timers.next_read(now, self.bounds, can_resume) {
            return Some(QueueRead { category: Category::Timer, load, is_urgent });
        }
        if self.transfer_reader.is_reading() {
            return None;
        }
        let for_workers = self.backlogs.needs_page(self.bounds).map(|after| (after, true));
        let for_sweep = || self.immediate.needs_page().or(self.calls.needs_page()).map(|after| (after, false));
        let (after, is_urgent) = for_workers.or_else(for_sweep).or_else(|| self.backlogs.needs_count())?;
        let load = self.transfer_reader.begin((), Category::Transfer, after, self.bounds.page);
        Some(QueueRead { category: Category::Transfer, load, is_urgent })
    }

    /// Takes the result of a read. `uncommitted` are the tasks that the writes in flight add.
    pub fn on_read(&mut self, category: Category, tasks: Vec<HistoryTask>, uncommitted: &BTreeSet<TaskKey>) {
        if category == Category::Timer {
            if let Some((group, page)) = self.timers.reader().finish(tasks, uncommitted) {
                self.timers.on_page(group, &page, self.bounds);
            }
        } else if let Some(((), page)) = self.transfer_reader.finish(tasks, uncommitted) {
            self.immediate.on_page(&page, self.bounds);
            self.calls.on_page(&page, self.bounds);
            self.backlogs.on_page(&page, self.bounds);
        }
    }

    /// Forgets a read that failed, or whose result will not be delivered.
    pub fn abandon_read(&mut self, category: Category) {
        match category {
            Category::Timer => self.timers.reader().abandon(),
            _ => self.transfer_reader.abandon(),
        }
    }

    /// Drops the persisted tasks, which are about to be read again.
    pub fn clear_stored(&mut self) {
        let speculative = core::mem::take(&mut self.speculative);
        self.clear();
        for (workflow, tasks) in speculative {
            self.set_speculative(&workflow, tasks);
        }
    }

    /// Drops all tasks, because every workflow is being unloaded.
    pub fn clear(&mut self) {
        self.backlogs.clear();
        *self = Self { bounds: self.bounds, backlogs: core::mem::take(&mut self.backlogs), ..Self::default() };
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Timers

    /// When the next timer is due.
    #[must_use]
    pub fn next_due(&self) -> Option<Timestamp> {
        self.timers.next_due()
    }

    /// Pops a timer that is due. It is retained until it is removed, or until [`Self::reprocess`] makes it due again.
    /// If there is no room for that, timers that cannot run are deferred instead.
    pub fn pop_due(&mut self, now: Timestamp, runnable: impl Fn(TimerGroup) -> IdSet) -> Option<HistoryTask> {
        self.timers.pop_due(now, self.bounds, runnable)
    }

    /// Sets the time after which [`Self::pop_due`] defers retention timers that cannot run.
    pub fn set_clock_limit(&mut self, limit: Timestamp) {
        self.timers.clock_limit = limit;
    }

    /// Handles that more of a namespace's workflows can run.
    pub fn unblock_timers(&mut self, namespace: NamespaceId) {
        self.timers.unblock(namespace);
    }

    /// Returns a timer that is in memory, whether or not it has been popped.
    #[must_use]
    pub fn timer(&self, key: TaskKey) -> Option<&HistoryTask> {
        self.timers.get(key)
    }

    /// For each group with due timers that are not in memory: about how many, and when the first became due.
    pub fn deferred_timers(&self) -> impl Iterator<Item = (TimerGroup, usize, Timestamp)> {
        self.timers.deferred()
    }

    /// Returns the namespace's runs that have a started workflow task, found by its start-to-close timer.
    pub fn runs_with_started_task(&self, namespace: NamespaceId) -> impl Iterator<Item = &RunKey> {
        self.timers.runs_with_started_task().filter(move |run| run.workflow.namespace == namespace)
    }

    /// Queues runs for [`Self::next_lost`], by the version under which their workflow task was started.
    pub fn find_lost_workflow_tasks(&mut self, is_lost: impl Fn(&WorkflowKey, FailoverVersion) -> bool) {
        self.timers.find_lost_workflow_tasks(is_lost);
    }

    /// Queues the namespace's runs that have a pending activity for [`Self::next_lost`].
    pub fn scan_activities(&mut self, namespace: NamespaceId) {
        self.timers.lost.scan_activities(namespace);
    }

    /// The next run whose started tasks a failover may have lost.
    pub fn next_lost(&mut self) -> Option<RunKey> {
        self.timers.lost.runs.pop_first()
    }

    /// Whether [`Self::runs_with_started_task`] is complete.
    #[must_use]
    pub fn knows_started_tasks(&self) -> bool {
        self.timers.knows_started_tasks()
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Transfer tasks

    /// Makes all pending tasks of a namespace due again. Returns its speculative offers, which only their runs can
    /// confirm.
    pub fn reprocess(&mut self, namespace: NamespaceId) -> Vec<HistoryTask> {
        self.timers.requeue(namespace);
        self.timers.unblock(namespace);
        self.backlogs.offer_again(namespace);
        self.sweep(Selection::Namespace(namespace));
        let first = WorkflowKey { namespace, workflow: "".into() };
        let workflows = self.speculative.range(first..).take_while(|(workflow, _)| workflow.namespace == namespace);
        workflows.flat_map(|(_, tasks)| tasks).filter(|task| task.offer().is_some()).cloned().collect()
    }

    /// Requests a sweep over tasks that the shard executes itself.
    pub fn sweep(&mut self, selection: Selection) {
        self.immediate.request(selection);
        if selection != Selection::Reapplications {
            self.calls.request(selection);
        }
    }

    /// The next task of the sweeps.
    pub fn next_swept(&mut self) -> Option<HistoryTask> {
        self.immediate.next().or_else(|| self.calls.next())
    }

    /// The reapplication tasks of a workflow that are in memory, oldest first.
    pub fn reapplications_of(&self, workflow: &WorkflowKey) -> impl Iterator<Item = &HistoryTask> {
        self.immediate.reapplications_of(workflow)
    }

    /// Whether all reapplication tasks are in memory.
    #[must_use]
    pub fn holds_all_reapplications(&self) -> bool {
        self.immediate.is_complete()
    }

    /// Whether [`Self::take_offers`] may return anything.
    #[must_use]
    pub fn has_offers(&self) -> bool {
        self.backlogs.has_outputs()
    }

    /// Takes what matching has yet to get. A task that it may not get now waits for [`Self::reprocess`], and one that
    /// is being deleted for the next call.
    pub fn take_offers(
        &mut self,
        may_offer: impl Fn(&HistoryTask) -> bool,
        is_being_deleted: impl Fn(&HistoryTask) -> bool,
    ) -> Vec<Output> {
        self.backlogs.take_outputs(may_offer, is_being_deleted)
    }
}
