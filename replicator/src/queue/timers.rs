//! The window of the timer queue.
//!
//! A due timer that cannot run now, as on a standby, stays in memory while there is room. Otherwise it is *deferred*:
//! only the range of its group's deferred keys is remembered, and that range is read again when the group can run. So
//! the timers of one namespace never keep those of another from firing, nor those of one share the timers of another.

use alloc::collections::BTreeMap;

use super::{
    limits::QueueLimits,
    lost_tasks::LostTasks,
    reader::{Page, Reader},
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunKey, WorkflowKey},
    io::Load,
    placement::IdSet,
    task::{Category, HistoryTask, TaskKey, TaskKind, TimerTask},
    time::Timestamp,
    version::FailoverVersion,
};

/// Timers that can all run, or must all wait.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct TimerGroup {
    /// Their namespace.
    pub namespace: NamespaceId,
    /// What they do.
    pub class: TimerClass,
}

/// What a timer needs in order to run.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum TimerClass {
    /// Only the active cluster runs it.
    Decision,
    /// Every cluster runs it.
    Retention,
    /// Every cluster runs it, as fast as the archives allow.
    Archival,
}

impl TimerGroup {
    fn of(task: &HistoryTask) -> Self {
        let class = match task.kind {
            TaskKind::Timer(TimerTask::Retention) => TimerClass::Retention,
            TaskKind::Timer(TimerTask::Archive) => TimerClass::Archival,
            _ => TimerClass::Decision,
        };
        Self { namespace: task.run.workflow.namespace, class }
    }
}

/// The timers in memory.
#[derive(Debug)]
pub(super) struct TimerQueue {
    /// Stored timers that have not been popped.
    timers: BTreeMap<TaskKey, HistoryTask>,
    /// Every stored timer up to this key is in `timers` or `fired`, or is deferred.
    horizon: TaskKey,
    /// Speculative timers that have not been popped. They are not stored, so they are never evicted.
    unstored: BTreeMap<TaskKey, HistoryTask>,
    /// Timers that have been popped and are not completed, each with whether it is stored.
    fired: BTreeMap<TaskKey, (HistoryTask, bool)>,
    deferred: BTreeMap<TimerGroup, Deferred>,
    /// The deferred timers of workflows that must wait although others of their group can run.
    blocked: BTreeMap<TimerGroup, Deferred>,
    /// The start-to-close timers of workflow tasks, whether or not they are in the window. Workers hold these tasks.
    started: BTreeMap<TaskKey, (RunKey, FailoverVersion)>,
    /// `started` has the stored ones up to this key.
    scanned: TaskKey,
    /// No workflow task that an earlier owner of the shard started times out later.
    scan_end: TaskKey,
    /// A later time may be wrong, so no retention timer is popped then.
    pub(super) clock_limit: Timestamp,
    pub(super) lost: LostTasks,
    reader: Reader<Option<TimerGroup>>,
}

/// The range in which a group has due timers that are not in memory.
#[derive(Clone, Copy, Debug)]
struct Deferred {
    after: TaskKey,
    through: TaskKey,
    /// For metrics only: it includes timers that have been deleted since.
    count: usize,
}

impl Deferred {
    fn add_to(self, groups: &mut BTreeMap<TimerGroup, Self>, group: TimerGroup) {
        let known = groups.entry(group).or_insert(Self { count: 0, ..self });
        *known = Self {
            after: known.after.min(self.after),
            through: known.through.max(self.through),
            count: known.count + self.count,
        };
    }
}

impl Default for TimerQueue {
    fn default() -> Self {
        Self {
            timers: BTreeMap::new(),
            horizon: TaskKey::MIN,
            unstored: BTreeMap::new(),
            fired: BTreeMap::new(),
            deferred: BTreeMap::new(),
            blocked: BTreeMap::new(),
            started: BTreeMap::new(),
            scanned: TaskKey::MIN,
            scan_end: TaskKey::MAX,
            clock_limit: Timestamp::MAX,
            lost: LostTasks::default(),
            reader: Reader::default(),
        }
    }
}

impl TimerQueue {
    /// Adds a timer that a committed write has stored.
    pub(super) fn add(&mut self, task: HistoryTask, limits: QueueLimits) {
        self.reader.on_added(&task);
        self.index(&task);
        if task.key <= self.horizon {
            self.timers.insert(task.key, task);
            self.trim(limits);
        }
    }

    pub(super) fn add_unstored(&mut self, task: HistoryTask) {
        self.index(&task);
        self.unstored.insert(task.key, task);
    }

    pub(super) fn remove(&mut self, key: TaskKey) {
        self.reader.on_removed(key);
        self.started.remove(&key);
        if self.fired.remove(&key).is_none() && self.timers.remove(&key).is_none() {
            self.unstored.remove(&key);
        }
    }

    fn index(&mut self, task: &HistoryTask) {
        if let TaskKind::Timer(TimerTask::WorkflowTaskStartToClose { .. }) = task.kind {
            self.started.insert(task.key, (task.run.clone(), task.version));
        }
    }

    /// Evicts the latest timers until the rest fit.
    fn trim(&mut self, limits: QueueLimits) {
        while limits.tasks < self.timers.len()
            && let Some((key, _)) = self.timers.pop_last()
        {
            self.horizon = self.horizon.min(key.previous());
        }
    }

    fn first_key(&self) -> Option<TaskKey> {
        self.timers.keys().next().into_iter().chain(self.unstored.keys().next()).min().copied()
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.first_key().map(|key| key.fire_time)
    }

    /// Pops the next due timer that is not deferred.
    pub(super) fn pop_due(
        &mut self,
        now: Timestamp,
        limits: QueueLimits,
        runnable: impl Fn(TimerGroup) -> IdSet,
    ) -> Option<HistoryTask> {
        loop {
            let key = self.first_key().filter(|key| key.fire_time <= now)?;
            let is_stored = !self.unstored.contains_key(&key);
            let task = if is_stored { self.timers.remove(&key) } else { self.unstored.remove(&key) }?;
            let group = TimerGroup::of(&task);
            // A group's timers fire in order.
            let is_behind = |groups: &BTreeMap<_, Deferred>| groups.get(&group).is_some_and(|it| it.after < key);
            let can_run = || runnable(group).contains(&task.run.workflow.workflow);
            let is_held = group.class == TimerClass::Retention && self.clock_limit < now;
            let can_wait = group.class != TimerClass::Archival && !is_held && self.fired.len() < limits.tasks;
            if !is_stored || !is_behind(&self.deferred) && (can_wait && !is_behind(&self.blocked) || can_run()) {
                self.fired.insert(key, (task.clone(), is_stored));
                return Some(task);
            }
            let groups = if can_run() || runnable(group).is_empty() { &mut self.deferred } else { &mut self.blocked };
            Deferred { after: key.previous(), through: key, count: 1 }.add_to(groups, group);
        }
    }

    /// A timer that is in memory, whether or not it has been popped.
    pub(super) fn get(&self, key: TaskKey) -> Option<&HistoryTask> {
        self.fired.get(&key).map(|(task, _)| task).or_else(|| self.timers.get(&key))
    }

    /// Has the namespace's blocked timers read again, because more of its workflows can run.
    pub(super) fn unblock(&mut self, namespace: NamespaceId) {
        for (group, range) in self.blocked.extract_if(.., |group, _| group.namespace == namespace) {
            range.add_to(&mut self.deferred, group);
        }
    }

    /// Makes the namespace's popped timers due again.
    pub(super) fn requeue(&mut self, namespace: NamespaceId) {
        for (key, (task, is_stored)) in
            self.fired.extract_if(.., |_, (task, _)| task.run.workflow.namespace == namespace)
        {
            if is_stored { &mut self.timers } else { &mut self.unstored }.insert(key, task);
        }
    }

    /// The number of a group's deferred timers, and when the first became due.
    pub(super) fn deferred(&self) -> impl Iterator<Item = (TimerGroup, usize, Timestamp)> {
        self.deferred.iter().map(|(group, deferred)| (*group, deferred.count, deferred.after.fire_time))
    }

    pub(super) fn runs_with_started_task(&self) -> impl Iterator<Item = &RunKey> {
        self.started.values().map(|(run, _)| run)
    }

    pub(super) fn find_lost_workflow_tasks(&mut self, is_lost: impl Fn(&WorkflowKey, FailoverVersion) -> bool) {
        let lost = self.started.values().filter(|(run, version)| is_lost(&run.workflow, *version));
        self.lost.runs.extend(lost.map(|(run, _)| run.clone()));
    }

    pub(super) fn knows_started_tasks(&self) -> bool {
        self.scan_end <= self.scanned
    }

    pub(super) fn set_scan_end(&mut self, time: Timestamp) {
        self.scan_end = TaskKey::last_at(time);
    }

    pub(super) fn len(&self) -> usize {
        self.timers.len() + self.unstored.len() + self.fired.len()
    }

    /// Begins the most urgent read, and returns it with whether timers wait for it.
    pub(super) fn next_read(
        &mut self,
        now: Timestamp,
        limits: QueueLimits,
        can_resume: impl Fn(TimerGroup) -> bool,
    ) -> Option<(Load, bool)> {
        if self.reader.is_reading() {
            return None;
        }
        let is_running_low = self.horizon < TaskKey::MAX && self.timers.len() < limits.page.div_ceil(2);
        let has_due = self.next_due().is_some_and(|due| due <= now);
        let resumed = self.deferred.iter().filter(|(group, _)| !has_due && can_resume(**group));
        let resumed = resumed.min_by_key(|(_, deferred)| deferred.after);
        let (group, after, is_urgent) = match resumed {
            _ if is_running_low => (None, self.horizon, true),
            Some((group, deferred)) => (Some(*group), deferred.after, true),
            None if !self.knows_started_tasks() => (None, self.scanned, false),
            None => (None, self.lost.needs_page()?, false),
        };
        Some((self.reader.begin(group, Category::Timer, after, limits.page), is_urgent))
    }

    pub(super) fn reader(&mut self) -> &mut Reader<Option<TimerGroup>> {
        &mut self.reader
    }

    /// Takes a page, which was read for the window, for the scan, or for the deferred timers of a group.
    pub(super) fn on_page(&mut self, group: Option<TimerGroup>, page: &Page, limits: QueueLimits) {
        page.tasks.iter().for_each(|task| self.index(task));
        self.lost.on_page(page);
        if page.continues(self.scanned) {
            self.scanned = page.through;
        }
        if page.continues(self.horizon) {
            for task in page.between(self.horizon, page.through) {
                if !self.fired.contains_key(&task.key) && !planted(Defect::StoredTimerIsNotLoaded) {
                    self.timers.insert(task.key, task.clone());
                }
            }
            self.horizon = page.through;
            self.trim(limits);
        }
        let Some(group) = group else { return };
        let Some(deferred) = self.deferred.get_mut(&group).filter(|deferred| page.continues(deferred.after)) else {
            return;
        };
        for task in page.between(deferred.after, deferred.through).filter(|task| TimerGroup::of(task) == group) {
            if !self.fired.contains_key(&task.key) {
                self.timers.insert(task.key, task.clone());
                deferred.count = deferred.count.saturating_sub(1);
            }
        }
        deferred.after = page.through;
        if deferred.through <= deferred.after {
            self.deferred.remove(&group);
        }
    }
}
