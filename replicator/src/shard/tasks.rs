//! Works off the queues: reads their windows, offers tasks to matching, and routes the others to their workflows.

use alloc::{boxed::Box, collections::BTreeSet, sync::Arc, vec::Vec};

use super::{
    Shard,
    failover::{Gates, Handovers},
    metadata::Metadata,
    soft_deletion,
    storage::ReadPurpose,
    timers::{RETRY_DELAY, Timer},
    work::Work,
};
use crate::{
    clock_trust::ClockTrust,
    ids::{NamespaceId, WorkflowKey},
    io::Loaded,
    placement::IdSet,
    queue::{Selection, TimerClass, TimerGroup},
    task::{Category, HistoryTask, TaskKey, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
};

impl Shard {
    /// Routes due timers to their workflows, as many as the pace allows. Timers of a namespace that is active elsewhere
    /// wait until it is active here.
    pub(super) fn fire_timers(&mut self, now: Timestamp) {
        let (limit, is_clock_doubted) = (self.queues.limits().window, self.meta.clock_trust.doubts(now));
        self.queues.set_clock_limit(self.meta.clock_trust.limit);
        while self.is_ready() && self.has_capacity() {
            let runnable = |group: TimerGroup| match group.class {
                TimerClass::Retention if is_clock_doubted => IdSet::NONE,
                TimerClass::Archival => IdSet::uniform(self.archiving.due_in(group.namespace) < limit),
                _ => runnable(group, &self.meta, &self.gates, &self.handovers),
            };
            let Some(task) = self.queues.pop_due(now, runnable) else { break };
            if task.kind == TaskKind::Timer(TimerTask::Archive) {
                self.on_archival_due(now, task.run.workflow.namespace, task.key);
            } else {
                self.execute_task(now, task);
            }
        }
    }

    /// Sets how far the clocks are trusted with hiding and erasing. Nothing else waits: a timeout that fires early loses no data.
    pub fn set_clock_trust(&mut self, trust: Arc<ClockTrust>) {
        self.meta.clock_trust = trust;
    }

    /// Handles that the clock is trusted again: reads the retention timers that have waited.
    pub fn handle_clock_trusted(&mut self, now: Timestamp) {
        self.advance_queues(now);
    }

    /// Reprocesses every pending task of these namespaces. Tasks for workers are offered to matching, and timers fire
    /// that became due while the namespace was active elsewhere. No run is loaded beyond the pace.
    pub(super) fn reprocess_tasks(&mut self, now: Timestamp, ids: impl IntoIterator<Item = NamespaceId>) {
        let speculative: Vec<HistoryTask> = ids.into_iter().flat_map(|id| self.queues.reprocess(id)).collect();
        speculative.into_iter().for_each(|task| self.execute_task(now, task));
        self.find_lost_workflow_tasks();
        self.advance_queues(now);
        self.fire_timers(now);
        self.advance_queues(now);
    }

    /// A workflow task that was started before a failover cannot be completed, so it need not wait for its timeout.
    pub(super) fn find_lost_workflow_tasks(&mut self) {
        self.queues.find_lost_workflow_tasks(|key, version| {
            let must_wait = || {
                self.recoveries.is_recovering(key.namespace)
                    || self.gates.is_closed(key)
                    || self.handovers.is_paused(key)
                    || self.gates.is_unanswered(key.namespace)
                    || self.meta.is_soft_deleted(key.namespace)
            };
            Some(version) < self.meta.active_version(key) && !must_wait()
        });
    }

    /// Routes a task to its workflow, if this cluster executes it now.
    pub(super) fn execute_task(&mut self, now: Timestamp, task: HistoryTask) {
        if self.defer_reapplication(now, &task) || !is_local(&task.kind) && !self.meta.is_active(&task.run.workflow) {
            return;
        }
        if soft_deletion::holds_task(&task.kind) && self.meta.is_soft_deleted(task.run.workflow.namespace) {
            return;
        }
        self.run_in_background(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
    }

    fn run_in_background(&mut self, now: Timestamp, workflow: WorkflowKey, work: Work) {
        self.park_and_advance(now, workflow.clone(), work);
        let is_looking_up = self.tombstones.is_looking_up(&workflow);
        self.workflows.count_as_background(workflow, is_looking_up);
    }

    /// Whether another workflow may be read or written for a task.
    pub(super) fn has_capacity(&self) -> bool {
        self.workflows.background_count() < self.queues.limits().concurrency
    }

    /// Does what the queues need, apart from firing timers. Called after every input that may have changed them.
    pub(super) fn advance_queues(&mut self, now: Timestamp) {
        if !self.has_capacity() || !self.storage.has_io_in_flight() {
            self.workflows.release_background(self.storage.is_failing(), |key| self.tombstones.is_looking_up(key));
        }
        if !self.is_ready() {
            return;
        }
        self.offer_tasks();
        while self.is_ready()
            && self.has_capacity()
            && let Some(task) = self.queues.next_swept()
        {
            self.execute_task(now, task);
        }
        while self.is_ready()
            && self.has_capacity()
            && let Some(run) = self.queues.next_lost()
        {
            if self.meta.is_active(&run.workflow) && !self.meta.is_soft_deleted(run.workflow.namespace) {
                self.run_in_background(now, run.workflow.clone(), Work::RetryLostTasks(run));
            }
        }
        self.read_queues(now);
        self.quarantine.advance_window(now, self.queues.limits(), &mut self.storage);
    }

    /// Offers the tasks in the windows that matching lacks.
    pub(super) fn offer_tasks(&mut self) {
        if !self.queues.has_offers() || !self.is_ready() {
            return;
        }
        // Nothing is offered for a run that has seen a later failover than this cluster.
        let may_offer = |task: &HistoryTask| {
            self.meta.namespaces.get(&task.run.workflow.namespace).is_some_and(|namespace| {
                Some(task.version) <= self.meta.active_version(&task.run.workflow)
                    && !namespace.is_removed()
                    && !self.recoveries.is_recovering(namespace.id)
            })
        };
        let is_being_deleted = |task: &HistoryTask| {
            let write = self.workflows.write_in_flight(&task.run.workflow).and_then(|id| self.storage.write(id));
            write.is_some_and(|write| write.completed.contains(&(Category::Transfer, task.key)))
        };
        for output in self.queues.take_offers(may_offer, is_being_deleted) {
            self.storage.emit(output);
        }
    }

    fn read_queues(&mut self, now: Timestamp) {
        let limit = self.queues.limits().window;
        while self.is_ready() && self.timers.get(Timer::QueueRead).is_none() {
            let can_resume = |group: TimerGroup| match group.class {
                TimerClass::Retention if self.meta.clock_trust.doubts(now) => false,
                TimerClass::Archival => self.archiving.due_in(group.namespace) <= limit / 2,
                _ => !runnable(group, &self.meta, &self.gates, &self.handovers).is_empty(),
            };
            let Some(read) = self.queues.next_read(now, can_resume) else { return };
            self.storage
                .begin_read(ReadPurpose::Window { category: read.category, is_urgent: read.is_urgent }, read.load);
        }
    }

    /// Handles a page that was read for a window.
    pub(super) fn on_window_loaded(&mut self, now: Timestamp, category: Category, loaded: Loaded) {
        let Loaded::Tasks(tasks) = loaded else {
            self.queues.abandon_read(category);
            return self.timers.set_if_unset(Timer::QueueRead, now + RETRY_DELAY);
        };
        let knew_started_tasks = self.queues.knows_started_tasks();
        self.queues.on_read(category, tasks, &self.uncommitted_tasks());
        if !knew_started_tasks && self.queues.knows_started_tasks() {
            self.find_lost_workflow_tasks();
            self.on_started_tasks_known(now);
        }
    }

    /// The tasks that the writes in flight add.
    pub(super) fn uncommitted_tasks(&self) -> BTreeSet<TaskKey> {
        self.storage.writes_in_flight().flat_map(|write| &write.tasks).map(|task| task.key).collect()
    }

    /// Returns whether the task is a reapplication that must be deferred.
    pub(super) fn defer_reapplication(&mut self, now: Timestamp, task: &HistoryTask) -> bool {
        if task.kind != TaskKind::Transfer(TransferTask::Reapply) {
            return false;
        }
        let is_quarantined = self.quarantine.contains_workflow(&task.run.workflow);
        let is_resyncing = self.receiver.is_receiving_resync(task.run.workflow.namespace);
        self.reapplications.defer(now, task, is_quarantined, is_resyncing, &mut self.timers)
    }

    /// Parks the workflow's pending reapplication tasks. A standby checks them whenever the workflow gets a new run,
    /// while the run that may have the inputs is still among the latest.
    pub(super) fn recheck_reapplications(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if !self.queues.holds_all_reapplications() {
            self.queues.sweep(Selection::Reapplications);
        }
        for task in Vec::from_iter(self.queues.reapplications_of(workflow).cloned()) {
            if !self.defer_reapplication(now, &task) {
                self.workflows.park(workflow, Work::Task(Box::new(task)));
            }
        }
    }

    /// Reprocesses all pending reapplication tasks.
    pub(super) fn retry_reapplications(&mut self, now: Timestamp) {
        let may_be_pending = |key: &WorkflowKey| {
            !self.queues.holds_all_reapplications() || self.queues.reapplications_of(key).next().is_some()
        };
        self.reapplications.retain_pending(may_be_pending);
        self.queues.sweep(Selection::Reapplications);
        self.advance_queues(now);
    }
}

/// The workflows whose timers of a group would be decided without delay.
fn runnable(group: TimerGroup, meta: &Metadata, gates: &Gates, handovers: &Handovers) -> IdSet {
    let ids = match meta.namespaces.get(&group.namespace) {
        Some(namespace) if namespace.is_soft_deleted() => IdSet::NONE,
        Some(_) if group.class != TimerClass::Decision => IdSet::ALL,
        Some(namespace) if !namespace.is_removed() => namespace.executed_ids(meta.topology.current()),
        _ => IdSet::NONE,
    };
    ids.without(&gates.closed_ids(group.namespace)).without(&handovers.paused_ids(group.namespace))
}

/// Whether every cluster executes the task itself, active or not.
pub(super) fn is_local(kind: &TaskKind) -> bool {
    kind.needs_migration()
        || matches!(
            kind,
            TaskKind::Timer(TimerTask::Retention) | TaskKind::Transfer(TransferTask::Delete | TransferTask::Reapply)
        )
}
