//! Reads the quarantined tasks that are beyond the [window](super::window), in rotation.

use alloc::vec::Vec;
use core::time::Duration;

use super::{INITIAL_BACKOFF, Quarantine};
use crate::{
    io::Loaded,
    resharding,
    shard::{
        Shard,
        storage::ReadPurpose,
        timers::{RETRY_DELAY, Timer},
    },
    task::{Category, HistoryTask, TaskKey, TaskKind},
    time::Timestamp,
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
}

impl Shard {
    /// The number of quarantined tasks that [`Self::quarantined`] does not list, because they are not in memory.
    #[must_use]
    pub fn quarantined_in_store(&self) -> usize {
        self.quarantine.window.stored.values().map(|(count, _)| count).sum()
    }

    /// Keeps the window within its limit, and reads a page if one is due.
    pub(in crate::shard) fn advance_quarantine_window(&mut self, now: Timestamp) {
        let limits = self.queues.limits();
        self.trim_quarantine(limits.tasks + limits.page);
        let window = &mut self.quarantine.window;
        if window.is_counted() && window.stored.is_empty() {
            window.read_at = None;
            return;
        }
        let has_room = self.quarantine.run_by_key.len() <= limits.tasks / 2;
        if window.reader.is_reading() {
            window.read_at = None;
            return;
        }
        let is_due = *window.read_at.get_or_insert(now + ROTATION_INTERVAL) <= now;
        if !is_due && (window.is_counted() && !has_room || window.has_failed) {
            return;
        }
        window.read_at = None;
        self.trim_quarantine(limits.tasks);
        self.read_quarantine(ReadPurpose::Quarantine);
    }

    fn trim_quarantine(&mut self, limit: usize) {
        if limit < self.quarantine.run_by_key.len() {
            let removing = self.storage.writes_in_flight().flat_map(|write| &write.completed);
            let removing: Vec<TaskKey> =
                removing.filter(|(of, _)| *of == Category::Quarantine).map(|(_, key)| *key).collect();
            self.quarantine.trim(limit, |key| removing.contains(&key));
        }
    }

    /// Begins the read of the next page.
    pub(in crate::shard) fn read_quarantine(&mut self, purpose: ReadPurpose) {
        let window = &mut self.quarantine.window;
        let after = if window.is_counted() { window.cursor } else { window.counted };
        let load = window.reader.begin((), Category::Quarantine, after, self.queues.limits().page);
        self.storage.begin_read(purpose, load);
    }

    /// Handles the result of a read after the shard has become ready.
    pub(in crate::shard) fn on_quarantine_loaded(&mut self, now: Timestamp, loaded: Loaded) {
        self.quarantine.window.has_failed = !matches!(loaded, Loaded::Tasks(_));
        let Loaded::Tasks(tasks) = loaded else {
            self.quarantine.window.reader.abandon();
            self.quarantine.window.read_at = Some(now + RETRY_DELAY);
            return;
        };
        let was_counted = self.quarantine.is_counted();
        self.on_quarantine_page(now, tasks);
        if !was_counted && self.quarantine.is_counted() {
            self.timers.set_if_unset(Timer::Ack, now);
            self.finish_recoveries(now);
            self.advance_resyncs();
        }
    }

    /// Takes the tasks of a page.
    pub(in crate::shard) fn on_quarantine_page(&mut self, now: Timestamp, tasks: Vec<HistoryTask>) {
        let (limits, uncommitted) = (self.queues.limits(), self.uncommitted_tasks());
        let quarantine = &mut self.quarantine;
        let Some(((), page)) = quarantine.window.reader.finish(tasks, &uncommitted) else { return };
        let is_rotating = quarantine.window.is_counted();
        for mut task in page.tasks {
            resharding::follow_source_shard(&mut task, &self.meta.topology);
            quarantine.load(now, task, is_rotating || quarantine.run_by_key.len() < limits.tasks);
        }
        quarantine.window.counted = quarantine.window.counted.max(page.through);
        if is_rotating {
            quarantine.window.cursor = if page.through == TaskKey::MAX { TaskKey::MIN } else { page.through };
        }
    }
}

/// A page stays in memory for this long, which covers its first retries.
const ROTATION_INTERVAL: Duration = Duration::from_secs(3);
