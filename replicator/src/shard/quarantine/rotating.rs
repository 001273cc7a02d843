//! Reads the quarantined tasks that are beyond the [window](super::window), in rotation.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::{INITIAL_BACKOFF, Quarantine};
use crate::{
    io::Load,
    queue::QueueLimits,
    resharding,
    shard::{
        storage::{ReadPurpose, Storage},
        timers::RETRY_DELAY,
    },
    task::{Category, HistoryTask, TaskKey, TaskKind},
    time::Timestamp,
    version::Topology,
};

impl Quarantine {
    /// Takes a task that was read, if there is room. It is new to the shard if it lies beyond what was counted.
    fn load(&mut self, now: Timestamp, task: HistoryTask, has_room: bool) {
        let (TaskKind::Quarantined(quarantined), namespace) = (&task.kind, task.run.workflow.namespace) else { return };
        if self.run_by_key.contains_key(&task.key) {
            return;
        }
        if self.window.counted < task.key {
            self.has_inherited = true;
            self.window.count(namespace, quarantined);
        }
        if has_room {
            self.window.uncount(namespace, quarantined);
            // A task that comes back in the rotation has waited already.
            let is_back = self.window.is_counted();
            self.add(if is_back { now - INITIAL_BACKOFF } else { now }, task);
        }
    }

    /// Evicts the newest tasks, except those that are being written or removed, until at most `limit` are left.
    fn trim(&mut self, limit: usize, is_being_removed: impl Fn(TaskKey) -> bool) {
        let excess = self.run_by_key.len().saturating_sub(limit);
        let keys = self.run_by_key.keys().rev().filter(|key| !self.in_flight.contains(key) && !is_being_removed(**key));
        for key in Vec::from_iter(keys.take(excess).copied()) {
            if let Some((run, task)) = self.unlink(key).filter(|_| key <= self.window.counted) {
                self.window.count(run.workflow.namespace, &task);
            }
        }
    }

    /// The number of tasks that are not in memory.
    pub(crate) fn count_in_store(&self) -> usize {
        self.window.stored.values().map(|(count, _)| count).sum()
    }

    /// Keeps the window within its limit, and reads a page if one is due.
    pub(crate) fn advance_window(&mut self, now: Timestamp, limits: QueueLimits, storage: &mut Storage) {
        self.shrink_to(limits.tasks + limits.page, storage);
        let window = &mut self.window;
        if window.is_counted() && window.stored.is_empty() {
            window.read_at = None;
            return;
        }
        let has_room = self.run_by_key.len() <= limits.tasks / 2;
        if window.reader.is_reading() {
            window.read_at = None;
            return;
        }
        let is_due = *window.read_at.get_or_insert(now + ROTATION_INTERVAL) <= now;
        if !is_due && (window.is_counted() && !has_room || window.has_failed) {
            return;
        }
        window.read_at = None;
        self.shrink_to(limits.tasks, storage);
        storage.begin_read(ReadPurpose::Quarantine, self.read_page(limits));
    }

    fn shrink_to(&mut self, limit: usize, storage: &Storage) {
        if limit < self.run_by_key.len() {
            let removing = storage.writes_in_flight().flat_map(|write| &write.completed);
            let removing: Vec<TaskKey> =
                removing.filter(|(of, _)| *of == Category::Quarantine).map(|(_, key)| *key).collect();
            self.trim(limit, |key| removing.contains(&key));
        }
    }

    /// Returns the read of the next page.
    pub(crate) fn read_page(&mut self, limits: QueueLimits) -> Load {
        let window = &mut self.window;
        let after = if window.is_counted() { window.cursor } else { window.counted };
        window.reader.begin((), Category::Quarantine, after, limits.page)
    }

    /// Handles a failed read of a page.
    pub(crate) fn on_read_failed(&mut self, now: Timestamp) {
        self.window.has_failed = true;
        self.window.reader.abandon();
        self.window.read_at = Some(now + RETRY_DELAY);
    }

    /// Takes the tasks of a page.
    pub(crate) fn on_page(
        &mut self,
        now: Timestamp,
        tasks: Vec<HistoryTask>,
        uncommitted: &BTreeSet<TaskKey>,
        limits: QueueLimits,
        topology: &Topology,
    ) {
        self.window.has_failed = false;
        let Some(((), page)) = self.window.reader.finish(tasks, uncommitted) else { return };
        let is_rotating = self.window.is_counted();
        for mut task in page.tasks {
            resharding::follow_source_shard(&mut task, topology);
            self.load(now, task, is_rotating || self.run_by_key.len() < limits.tasks);
        }
        self.window.counted = self.window.counted.max(page.through);
        if is_rotating {
            self.window.cursor = if page.through == TaskKey::MAX { TaskKey::MIN } else { page.through };
        }
    }
}

/// A page stays in memory for this long, which covers its first retries.
const ROTATION_INTERVAL: Duration = Duration::from_secs(3);
