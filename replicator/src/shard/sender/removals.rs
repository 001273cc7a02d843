//! The first part of a resync: the removed runs of the namespace.
//!
//! Removals precede all other runs. Otherwise the successor of a removed run would terminate the peer's copy of it, as if
//! that had been running until then. A peer without a copy needs them, too: another cluster that does not know of the
//! removal may send it one.

use alloc::{boxed::Box, vec, vec::Vec};

use super::{
    Sender,
    resyncs::{RemovalProgress, ResyncScan},
};
use crate::{
    ids::{NamespaceId, RunKey},
    io::{BacklogTask, Load, LoadId, Loaded, StreamKey, Transaction},
    shard::{
        in_flight::InFlightWrite,
        metadata::Metadata,
        storage::{ReadPurpose, Storage},
        timers::{RETRY_DELAY, Timer, Timers},
        tombstones::Tombstones,
    },
    stream::resync::RemovalCursor,
    task::{Category, HistoryTask, Removal, ReplicationTask, TaskKey, TaskKind, overflow_range},
    time::Timestamp,
};

impl Sender {
    /// Begins to send a peer the next page of removed runs. Returns `false` if all have been sent.
    pub(super) fn send_removals(
        &mut self,
        key: StreamKey,
        namespace: NamespaceId,
        after: Option<RemovalCursor>,
        tombstones: &Tombstones,
        meta: &Metadata,
        storage: &mut Storage,
    ) -> bool {
        let (first, last) = overflow_range(namespace);
        let after = match after {
            Some(RemovalCursor::Stored(after)) => after,
            held => {
                let after = if let Some(RemovalCursor::Held(run)) = &held { Some(run) } else { None };
                let removed = tombstones.of_namespace(namespace, after).filter(|(run, _)| meta.is_on_stream(key, run));
                let removed: Vec<_> = removed.take(PAGE_SIZE).map(|(run, removal)| (run, removal.clone())).collect();
                if let Some(last) = removed.last().map(|(run, _)| (run.workflow.workflow.clone(), run.run)) {
                    return self.write_removals(key, removed, Some(RemovalCursor::Held(last)), storage);
                }
                first
            }
        };
        if last <= after || !tombstones.has_overflow() {
            return false;
        }
        let load = Load::Tasks { category: Category::TombstoneOverflow, after: Some(after), limit: PAGE_SIZE };
        let id = storage.begin_read(ReadPurpose::Removals(key), load);
        if let Some(scan) = self.scan_mut(key) {
            scan.loading = Some(id);
            scan.removals = Some(RemovalProgress { cursor: Some(RemovalCursor::Stored(after)), is_writing: false });
        }
        true
    }

    /// Sends a new removal to the peers whose resync of the namespace may already be past its position among the
    /// removed runs.
    pub(in crate::shard) fn send_late_removal(
        &mut self,
        run: &RunKey,
        tombstones: &Tombstones,
        meta: &Metadata,
        storage: &mut Storage,
    ) {
        let namespace = run.workflow.namespace;
        let is_past = |scan: &ResyncScan| {
            let has_begun = |removed: &RemovalProgress| removed.is_writing || removed.cursor.is_some();
            scan.namespace == namespace && scan.removals.as_ref().is_none_or(has_begun)
        };
        let scans = self.resyncs.0.iter().filter(|(_, session)| session.scan.as_ref().is_some_and(is_past));
        let keys: Vec<StreamKey> = scans.map(|(key, _)| *key).filter(|key| meta.is_on_stream(*key, run)).collect();
        for key in keys {
            if let Some(removal) = tombstones.removal(run).cloned() {
                self.write_removals(key, vec![(run.clone(), removal)], None, storage);
            }
        }
    }

    /// Writes the tasks that replicate removed runs to a peer, and returns whether it could. If the runs are a
    /// page of the peer's scan, the scan continues at `cursor`.
    fn write_removals(
        &mut self,
        key: StreamKey,
        removed: Vec<(RunKey, Removal)>,
        cursor: Option<RemovalCursor>,
        storage: &mut Storage,
    ) -> bool {
        let Some(ids) = storage.task_ids() else { return false };
        let min_task_id = ids.peek();
        let tasks = removed.into_iter().map(|(run, removal)| {
            let (version, removal) = (removal.last().version, Box::new(removal));
            let deletion = ReplicationTask::Deletion { written: self.last_send_tick, removal, to: Some(key.cluster) };
            let key = TaskKey { fire_time: Timestamp::ZERO, id: ids.next() };
            HistoryTask { key, run, version, kind: TaskKind::Replication(deletion) }
        });
        let tasks: Vec<HistoryTask> = tasks.collect();
        let Some(transaction) = storage.new_transaction() else { return false };
        let transaction = Transaction { tasks: tasks.clone(), ..transaction };
        let rows = tasks.into_iter().map(|task| BacklogTask {
            task,
            events: Vec::new(),
            new_run_events: None,
            is_damaged: false,
        });
        if let Some(progress) = self.scan_mut(key).and_then(|scan| scan.removals.as_mut()) {
            progress.is_writing |= cursor.is_some();
        }
        let last_removal = cursor.map(|cursor| (key, cursor));
        let in_flight =
            InFlightWrite { min_task_id, replication_tasks: rows.collect(), last_removal, ..InFlightWrite::default() };
        storage.begin_write(transaction, in_flight);
        true
    }

    /// Handles the outcome of writing the removals up to `last`.
    pub(in crate::shard) fn on_removals_written(&mut self, key: StreamKey, last: RemovalCursor, is_written: bool) {
        if let Some(removed) = self.scan_mut(key).and_then(|scan| scan.removals.as_mut()) {
            removed.is_writing = false;
            if is_written {
                removed.cursor = Some(last);
            }
        }
    }

    /// Handles a page of the overflow queue. Returns whether it had nothing to send, so that the scan can go on.
    pub(in crate::shard) fn on_removals_loaded(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        (id, loaded): (LoadId, Loaded),
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) -> bool {
        let Some(scan) = self.scan_mut(key).filter(|scan| scan.loading == Some(id)) else { return false };
        scan.loading = None;
        let namespace = scan.namespace;
        let Loaded::Tasks(rows) = loaded else {
            timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
            return false;
        };
        let last = rows.last().filter(|_| PAGE_SIZE <= rows.len()).map_or(TaskKey::MAX, |row| row.key);
        let rows =
            rows.into_iter().filter(|row| row.run.workflow.namespace == namespace && meta.is_on_stream(key, &row.run));
        let removed = rows.filter_map(|row| match row.kind.unwrapped() {
            TaskKind::Tombstone(tombstone) => Some((row.run.clone(), tombstone.removal.clone())),
            _ => None,
        });
        let removed: Vec<_> = removed.collect();
        if removed.is_empty() {
            self.on_removals_written(key, RemovalCursor::Stored(last), true);
            return true;
        }
        if storage.is_ready() {
            self.write_removals(key, removed, Some(RemovalCursor::Stored(last)), storage);
        }
        false
    }
}

/// Removed runs per write.
const PAGE_SIZE: usize = 64;
