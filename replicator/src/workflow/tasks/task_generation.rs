//! Derives the tasks that a run needs from its state, and diffs them against its outstanding tasks.
//!
//! The cost depends on what changed. Only the earliest activity deadline has a task, and likewise only the earliest
//! deadline among timers and Nexus operations. An existing task that fires earlier is kept: it finds nothing due, and
//! is then replaced.

use alloc::{boxed::Box, vec::Vec};

use super::{dispatch, outstanding::WorkflowTaskRef};
use crate::{
    defects::{Defect, planted},
    ids::{EventId, RunKey},
    queue::{Backlogs, CALLS, Placement},
    task::{Category, HistoryTask, Offer, TaskKey, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        MutableState,
        activities::activity::{Activity, ActivityTaskRef},
        conflicts::input_outcomes,
        kinds::schedules::temporal,
        nexus,
        transaction::task_ids::TaskIds,
    },
};

/// Difference between the tasks that a run has and those that it needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskDiff {
    /// New tasks to add.
    pub added: Vec<HistoryTask>,
    /// Tasks that are no longer needed.
    pub completed: Vec<(Category, TaskKey)>,
    /// Scheduled events whose tasks are in `completed` and were never started by a worker.
    pub withdrawn: Vec<EventId>,
}

impl TaskDiff {
    /// Whether nothing has to change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.completed.is_empty()
    }
}

/// How much of the state to check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// What changed since the last transaction.
    Changed,
    /// Everything that is pending.
    All,
}

impl MutableState {
    /// Reconcile the outstanding tasks with those that the state needs.
    pub fn generate_tasks(&mut self, now: Timestamp, scope: Scope, ids: &mut TaskIds, backlogs: &Backlogs) -> TaskDiff {
        let placement = backlogs.placement();
        let mut generator = TaskGenerator { run: self.run.clone(), ids, placement, diff: TaskDiff::default() };
        generator.activities(self, now, scope);
        generator.workflow_task(self);
        generator.timers(self);
        generator.reapplication(self);
        generator.divergence(self);
        generator.deletion(self);
        generator.calls(self);
        generator.diff
    }

    /// Whether the run has losing events that are not settled, or events that a peer has buffered.
    #[must_use]
    pub fn has_inputs_to_reapply(&self) -> bool {
        self.has_pending_reapplications() || !self.local.peer_events.is_empty()
    }

    /// Add every task that the run needs but lacks, for whatever reason. The cost depends on how much is pending. A run
    /// with no missing tasks is unchanged.
    pub fn regenerate(&mut self, now: Timestamp, ids: &mut TaskIds) -> TaskDiff {
        self.generate_tasks(now, Scope::All, ids, &Backlogs::default())
    }

    /// Schedule an update of the archive. A task for a close on a losing branch is replaced, even if it is in
    /// progress.
    pub(in crate::workflow) fn schedule_archival(
        &mut self,
        time: Timestamp,
        ids: &mut TaskIds,
        backlogs: &Backlogs,
        diff: TaskDiff,
    ) -> TaskDiff {
        let mut generator = TaskGenerator { run: self.run.clone(), ids, placement: backlogs.placement(), diff };
        let desired = DesiredTask::timer(time, self.last_write_version(), TimerTask::Archive);
        generator.reconcile_timer(&mut self.local.outstanding.archive, None, false);
        generator.reconcile_timer(&mut self.local.outstanding.archive, desired, false);
        generator.diff
    }

    /// Whether the run generates tasks for its own progress. A zombie does not: only replication changes it. Neither
    /// does a run that only Temporal's own worker can continue, or one that waits for its activation.
    fn has_own_tasks(&self) -> bool {
        self.execution.is_running() && !self.is_on_system_queue() && !self.awaits_activation()
            || planted(Defect::ZombieHasTasks) && self.execution.is_zombie()
    }

    /// Whether a deadline is no later than the run's expiration.
    fn is_before_expiration(&self, deadline: Timestamp) -> bool {
        let ends = self.run_expiration().into_iter().chain(self.execution_expiration()).min();
        ends.is_none_or(|end| deadline <= end)
    }
}

/// A task that the state needs.
struct DesiredTask {
    fire_time: Timestamp,
    version: FailoverVersion,
    kind: TaskKind,
}

impl DesiredTask {
    fn timer(fire_time: Timestamp, version: FailoverVersion, timer: TimerTask) -> Option<Self> {
        // A task with the maximum timestamp would never fire.
        (fire_time < Timestamp::MAX).then_some(Self { fire_time, version, kind: TaskKind::Timer(timer) })
    }

    /// Its position is chosen when it is added.
    fn dispatch(version: FailoverVersion, offer: Offer) -> Self {
        Self { fire_time: Timestamp::ZERO, version, kind: TaskKind::Transfer(TransferTask::Dispatch(Box::new(offer))) }
    }

    fn offer(&self) -> Option<&Offer> {
        if let TaskKind::Transfer(TransferTask::Dispatch(offer)) = &self.kind { Some(offer) } else { None }
    }

    /// The fingerprint of its offer; zero for a timer.
    fn fingerprint(&self) -> u32 {
        self.offer().map_or(0, Offer::fingerprint)
    }

    /// Whether an existing task with this key and fingerprint serves as well.
    fn matches(&self, key: TaskKey, fingerprint: u32) -> bool {
        self.offer().map_or(key.fire_time == self.fire_time, |offer| offer.fingerprint() == fingerprint)
    }
}

struct TaskGenerator<'i> {
    run: RunKey,
    ids: &'i mut TaskIds,
    placement: Placement<'i>,
    diff: TaskDiff,
}

impl TaskGenerator<'_> {
    fn add(&mut self, desired: DesiredTask) -> TaskKey {
        let position = desired.offer().map(|offer| self.placement.place(self.run.workflow.namespace, offer));
        let key = TaskKey { fire_time: position.unwrap_or(desired.fire_time), id: self.ids.next() };
        self.diff.added.push(HistoryTask { key, run: self.run.clone(), version: desired.version, kind: desired.kind });
        key
    }

    fn complete(&mut self, category: Category, key: TaskKey) {
        if !planted(Defect::ObsoleteTaskStays) {
            self.diff.completed.push((category, key));
        }
    }

    /// Reconcile one timer task. If `may_fire_early` is set, an existing task that fires early is kept.
    fn reconcile_timer(&mut self, slot: &mut Option<TaskKey>, desired: Option<DesiredTask>, may_fire_early: bool) {
        let fits = |key: &TaskKey| {
            desired.as_ref().is_some_and(|desired| {
                key.fire_time == desired.fire_time || may_fire_early && key.fire_time < desired.fire_time
            })
        };
        if slot.as_ref().is_some_and(fits) {
            return;
        }
        if let Some(key) = slot.take() {
            self.complete(Category::Timer, key);
        }
        *slot = desired.map(|desired| self.add(desired));
    }

    /// Reconcile one task for a workflow task attempt. Returns whether a task for a different attempt was removed.
    fn reconcile_attempt(
        &mut self,
        category: Category,
        slot: &mut Option<WorkflowTaskRef>,
        desired: Option<(EventId, i32, bool, DesiredTask)>,
    ) -> bool {
        let fits = |known: &WorkflowTaskRef| {
            desired.as_ref().is_some_and(|(scheduled, attempt, sticky, desired)| {
                (known.scheduled, known.attempt, known.sticky, known.version)
                    == (*scheduled, *attempt, *sticky, desired.version)
                    && desired.matches(known.key, known.offer)
            })
        };
        if slot.as_ref().is_some_and(fits) {
            return false;
        }
        let old = slot.take();
        *slot = desired.map(|(scheduled, attempt, sticky, desired)| {
            let (version, offer) = (desired.version, desired.fingerprint());
            WorkflowTaskRef { scheduled, attempt, sticky, version, offer, key: self.add(desired) }
        });
        if let Some(old) = &old {
            self.complete(category, old.key);
        }
        old.is_some()
    }

    fn workflow_task(&mut self, state: &mut MutableState) {
        let sticky_timeout = state.local.sticky.as_ref().map(|sticky| sticky.schedule_to_start);
        let task = state.workflow_task.pending.as_ref().filter(|_| state.has_own_tasks());
        let (mut transfer, mut schedule_to_start, mut start_to_close) = (None, None, None);
        if let Some(task) = task {
            let (scheduled, attempt, version) = (task.scheduled, task.attempt, task.version);
            let sticky_timeout = sticky_timeout.filter(|_| task.sticky);
            let sticky = sticky_timeout.is_some();
            let for_attempt = |desired| (scheduled, attempt, sticky, desired);
            if let Some(start) = &task.started {
                let kind = TimerTask::WorkflowTaskStartToClose { scheduled, attempt };
                start_to_close = DesiredTask::timer(start.time + task.timeout, version, kind).map(for_attempt);
            } else {
                let offer = dispatch::workflow_task_offer(state);
                transfer = offer.map(|offer| for_attempt(DesiredTask::dispatch(version, offer)));
                let kind = TimerTask::WorkflowTaskScheduleToStart { scheduled, attempt };
                schedule_to_start = sticky_timeout
                    .and_then(|timeout| DesiredTask::timer(task.scheduled_time + timeout, version, kind))
                    .map(for_attempt);
            }
        }
        let started = task.filter(|task| task.started.is_some()).map(|task| (task.scheduled, task.attempt));
        let outstanding = &mut state.local.outstanding;
        let old = outstanding.workflow_task.map(|task| (task.scheduled, task.attempt));
        if self.reconcile_attempt(Category::Transfer, &mut outstanding.workflow_task, transfer) && old != started {
            self.diff.withdrawn.extend(old.map(|(scheduled, _)| scheduled));
        }
        self.reconcile_attempt(Category::Timer, &mut outstanding.workflow_task_schedule_to_start, schedule_to_start);
        self.reconcile_attempt(Category::Timer, &mut outstanding.workflow_task_start_to_close, start_to_close);
    }

    fn timers(&mut self, state: &mut MutableState) {
        let running = state.has_own_tasks();
        let start = &state.execution.start;
        let at = |time: Option<Timestamp>, timer| {
            time.filter(|_| running).and_then(|time| DesiredTask::timer(time, start.version, timer))
        };
        // A paused run gets no workflow task, and neither does a standalone activity. Their timers would fire again and again.
        let is_delayed = state.awaits_first_workflow_task() && !state.is_paused() && !state.is_activity();
        let backoff = at(is_delayed.then(|| state.execution_time()), TimerTask::WorkflowBackoff);
        let wake = temporal::wake_time(state);
        let backoff = backoff.or_else(|| DesiredTask::timer(wake?, start.version, TimerTask::WorkflowBackoff));
        let run_timeout = at(state.run_expiration(), TimerTask::RunTimeout);
        let run_timeout =
            run_timeout.or_else(|| DesiredTask::timer(state.local.zombie_check?, start.version, TimerTask::RunTimeout));
        let execution_timeout = at(state.execution_expiration(), TimerTask::ExecutionTimeout);
        let activity =
            state.activities.table.earliest().filter(|(time, _)| running && state.is_before_expiration(*time));
        let activity = activity.and_then(|(time, scheduled)| {
            let version = state.activities.table.get(&scheduled)?.version;
            DesiredTask::timer(time, version, TimerTask::ActivityTimeout)
        });
        let timer = state.timers.table.earliest().filter(|(time, _)| running && state.is_before_expiration(*time));
        let timer = timer.and_then(|(time, started)| {
            let version = state.timers.table.get(&started)?.version;
            DesiredTask::timer(time, version, TimerTask::UserTimer)
        });
        let operation =
            state.operations.table.earliest().filter(|(time, _)| running && state.is_before_expiration(*time));
        let operation = operation.and_then(|(time, scheduled)| {
            DesiredTask::timer(time, state.operations.table.get(&scheduled)?.version, TimerTask::UserTimer)
        });
        let timer = timer.into_iter().chain(operation).min_by_key(|desired| desired.fire_time);
        let close = state.execution.close();
        let retention =
            close.and_then(|close| DesiredTask::timer(close.delete_after, close.version, TimerTask::Retention));

        let outstanding = &mut state.local.outstanding;
        self.reconcile_timer(&mut outstanding.activity_timeout, activity, true);
        self.reconcile_timer(&mut outstanding.user_timer, timer, true);
        self.reconcile_timer(&mut outstanding.backoff, backoff, false);
        self.reconcile_timer(&mut outstanding.run_timeout, run_timeout, false);
        self.reconcile_timer(&mut outstanding.execution_timeout, execution_timeout, false);
        self.reconcile_timer(&mut outstanding.retention, retention, false);
        if state.local.hidden.is_some() {
            self.reconcile_timer(&mut outstanding.archive, None, false);
        }
    }

    /// Inputs of losing branches, including those of a zombie, wait for the active cluster to reapply them. So do the
    /// signals that a peer has buffered. A zombie may yet turn out to have lost, so its task keeps the workflow's other
    /// runs from being erased.
    fn reapplication(&mut self, state: &mut MutableState) {
        let is_pending = state.has_inputs_to_reapply() || state.execution.is_zombie();
        let slot = &mut state.local.outstanding.reapply;
        let existing = *slot;
        if is_pending && existing.is_none() {
            let kind = TaskKind::Transfer(TransferTask::Reapply);
            let version = state.histories.current().versions.last().version;
            *slot = Some(self.add(DesiredTask { fire_time: Timestamp::ZERO, version, kind }));
        } else if !is_pending && let Some(key) = slot.take() {
            self.complete(Category::Transfer, key);
        }
    }

    /// Operators can find a diverged run for as long as it is retained.
    fn divergence(&mut self, state: &mut MutableState) {
        let diverged = input_outcomes::has_diverged(state);
        let slot = &mut state.local.outstanding.diverged;
        if diverged && slot.is_none() {
            let version = state.histories.current().versions.last().version;
            *slot = Some(self.add(DesiredTask { fire_time: Timestamp::ZERO, version, kind: TaskKind::Diverged }));
        } else if !diverged && let Some(key) = slot.take() {
            self.complete(Category::Divergence, key);
        }
    }

    /// A run that a caller deleted must be removed.
    fn deletion(&mut self, state: &mut MutableState) {
        let slot = &mut state.local.outstanding.deletion;
        if state.local.is_deleted && slot.is_none() {
            let kind = TaskKind::Transfer(TransferTask::Delete);
            let version = state.histories.current().versions.last().version;
            *slot = Some(self.add(DesiredTask { fire_time: Timestamp::ZERO, version, kind }));
        } else if !state.local.is_deleted
            && let Some(key) = slot.take()
        {
            self.complete(Category::Transfer, key);
        }
    }

    /// A single task covers all of the run's pending calls to other workflows, Nexus handlers and callback receivers.
    /// In a replicated namespace, it also makes a promoted cluster look for the run's children and handlers.
    fn calls(&mut self, state: &mut MutableState) {
        let waits_for_others = || {
            state.last_write_version() != FailoverVersion::EMPTY
                && (state.pending_externals.started_children().next().is_some()
                    || state.pending_externals.delivered_policies().next().is_some()
                    || nexus::lost_handlers::has_handlers(state))
        };
        let needs_call =
            state.pending_externals.needing_call().next().is_some() || nexus::pending_outbound(state).next().is_some();
        let is_dormant = state.is_on_system_queue() && !state.is_schedule() || state.awaits_activation();
        let needs_call = (needs_call || waits_for_others()) && !state.execution.is_zombie() && !is_dormant;
        let slot = &mut state.local.outstanding.call;
        if needs_call && slot.is_none() {
            let kind = TaskKind::Transfer(TransferTask::Call);
            let version = state.histories.current().versions.last().version;
            *slot = Some(self.add(DesiredTask { fire_time: CALLS, version, kind }));
        } else if !needs_call && let Some(key) = slot.take() {
            self.complete(Category::Transfer, key);
        }
    }

    fn activities(&mut self, state: &mut MutableState, now: Timestamp, scope: Scope) {
        for (scheduled, task) in state.activities.take_released() {
            self.complete_activity(scheduled, task, false);
        }
        let running = state.has_own_tasks() && !state.is_paused();
        let has_activities = state.activities.table.keys().next().is_some();
        let directive = if has_activities { dispatch::inherited_directive(state).fingerprint() } else { 0 };
        let is_redirected = core::mem::replace(&mut state.local.outstanding.directive, directive) != directive;
        let keys: Vec<EventId> = match scope {
            Scope::Changed if !is_redirected => state.activities.table.changed().copied().collect(),
            Scope::Changed | Scope::All => state.activities.table.keys().copied().collect(),
        };
        for scheduled in keys {
            let Some(activity) = state.activities.table.get(&scheduled) else { continue };
            let desired = desired_activity_task(state, activity, now).filter(|_| running);
            let (existing, is_started) = (activity.task, activity.started.is_some());
            let changes = activity.control.changes;
            let fits = match (&existing, &desired) {
                (Some(task), Some((is_retry, attempt, desired))) => {
                    let is_same_attempt = (task.attempt, task.version, task.changes)
                        == (*attempt, desired.version, activity.control.changes);
                    // A retry timer that is due fires shortly, so the dispatch waits for it.
                    let is_timely = task.key.fire_time == activity.scheduled_time;
                    is_same_attempt
                        && if task.is_retry { is_timely } else { !is_retry && desired.matches(task.key, task.offer) }
                }
                (existing, desired) => existing.is_none() && desired.is_none(),
            };
            if fits {
                continue;
            }
            if let Some(task) = existing {
                self.complete_activity(scheduled, task, is_started);
            }
            let task = desired.map(|(is_retry, attempt, desired)| {
                let (version, offer) = (desired.version, desired.fingerprint());
                ActivityTaskRef { is_retry, attempt, version, changes, offer, key: self.add(desired) }
            });
            if let Some(activity) = state.activities.table.get_mut(&scheduled) {
                activity.task = task;
            }
        }
    }

    fn complete_activity(&mut self, scheduled: EventId, task: ActivityTaskRef, is_started: bool) {
        let category = if task.is_retry { Category::Timer } else { Category::Transfer };
        self.complete(category, task.key);
        if !task.is_retry && !is_started {
            self.diff.withdrawn.push(scheduled);
        }
    }
}

/// The task that dispatches an activity to a worker: immediately, or when its next attempt is due.
fn desired_activity_task(
    state: &MutableState,
    activity: &Activity,
    now: Timestamp,
) -> Option<(bool, i32, DesiredTask)> {
    if !activity.waits_for_worker() {
        return None;
    }
    let (scheduled, attempt, version) = (activity.scheduled, activity.attempt, activity.version);
    if activity.scheduled_time > now {
        let timer = TimerTask::ActivityRetry { scheduled, attempt };
        return DesiredTask::timer(activity.scheduled_time, version, timer).map(|desired| (true, attempt, desired));
    }
    Some((false, attempt, DesiredTask::dispatch(version, dispatch::activity_offer(state, activity))))
}
