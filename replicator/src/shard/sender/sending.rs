//! Sends frames on the outbound streams, and handles their acknowledgements.

use alloc::{boxed::Box, string::String, vec::Vec};

use proto::{
    meridian::replication::v1::{AckExtension, StreamExtension},
    temporal::server::api::replication::v1 as wire,
};

use super::Sender;
use crate::{
    ids::{NamespaceId, TaskId},
    io::{BacklogTask, Frame, Load, LoadId, Loaded, Output, Report, StreamKey},
    placement::VersionMap,
    probes::{Probe, reach},
    shard::{
        metadata::Metadata,
        restore::Restore,
        storage::{ReadPurpose, Storage},
        timers::{RETRY_DELAY, Timer, Timers},
        tombstones::Tombstones,
    },
    stream::{
        Source, lanes, outgoing,
        pacing::Pacing,
        scan::Rows,
        source::{Mismatch, Priorities},
        window,
        written::Count,
    },
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
};

/// Rows of the queue: either those that follow the scanned ones, or those that refill one lane.
struct Batch {
    rows: Vec<BacklogTask>,
    /// Whether these are all the rows that `written` counts.
    is_exhaustive: bool,
    from: Rows,
    /// The shard's count when the rows were read.
    written: Count,
    refill: Option<lanes::LaneKey>,
}

/// What of the shard's state decides which tasks are sent, and what frames say.
pub(crate) struct FrameFlags<'a> {
    priorities: Priorities<'a>,
    is_recovering: &'a dyn Fn(NamespaceId) -> bool,
}

impl<'a> FrameFlags<'a> {
    pub(crate) fn new(priorities: Priorities<'a>, is_recovering: &'a dyn Fn(NamespaceId) -> bool) -> Self {
        Self { priorities, is_recovering }
    }
}

impl Sender {
    /// Opens a stream, which announces these namespaces as quiesced.
    pub(in crate::shard) fn open_source(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        active_elsewhere: Vec<(NamespaceId, VersionMap)>,
        meta: &Metadata,
        storage: &mut Storage,
    ) {
        let end = storage.next_task_id();
        // A peer that has never connected starts from the beginning: no task that it may need has been deleted.
        let base = self.queue.written.base();
        let source = self.sources.entry(key).or_insert_with(|| Source::new(key, TaskId(0), base));
        let shards = |cluster| meta.topology.shards_of(cluster);
        source.open(now, shards(meta.topology.current_id()).max(shards(key.cluster)).unwrap_or(1));
        source.unannounced_quiesced = active_elsewhere.into_iter().map(|(id, version)| (end, id, version)).collect();
        // The peer repeats its resync requests.
        self.resyncs.remove(key);
        // The first frame has no watermark, so it need not wait until the shard is ready.
        let features = crate::version::format::features_of_release_0_5();
        let statement = self.statement(key.cluster, meta, storage);
        let first_frame = self.announcement((key.cluster, key.shard), StreamExtension { features, ..statement });
        storage.emit(first_frame.expect("the stream was just opened"));

        self.frontier.on_stream_opened();
        self.remind_rejoined_peers(meta, storage);
    }

    /// Adds the readable rows that have not been scanned to the lanes, up to their capacity, and refills lanes with the
    /// rows that did not fit earlier. Rows that are not in memory are read from the store.
    fn fill_lanes(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        written: Count,
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) {
        while let Some(source) = self.sources.get(&key).filter(|it| !it.is_reading() && !it.scan.is_broken()) {
            let (after, refill) = match source.lanes.needs_refill() {
                Some((lane, after)) => (after, Some(lane)),
                None if source.scans_after() < written.through && source.lanes.has_capacity() => {
                    (source.scans_after(), None)
                }
                None => return,
            };
            let Some(rows) = self.queue.cached_range(after, written.through.next()) else {
                let id = storage.begin_read(ReadPurpose::Backlog(key), Load::Backlog { after, limit: MAX_FRAME_TASKS });
                if let Some(source) = self.sources.get_mut(&key) {
                    source.begin_read(id, written, refill);
                }
                return;
            };
            let rows: Vec<BacklogTask> = rows.take(SCAN_BATCH_SIZE).cloned().collect();
            let batch =
                Batch { is_exhaustive: rows.len() < SCAN_BATCH_SIZE, rows, from: Rows::Cached, written, refill };
            self.add_to_lanes(now, key, batch, meta, storage, timers);
        }
    }

    fn add_to_lanes(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        Batch { rows, is_exhaustive, from, written, refill }: Batch,
        meta: &Metadata,
        storage: &Storage,
        timers: &mut Timers,
    ) {
        let last = if is_exhaustive { Some(written.through) } else { rows.last().map(|row| row.task.key.id) };
        let Some((source, last)) = self.sources.get_mut(&key).zip(last) else { return };
        let (has_rows, is_temporal) = (!rows.is_empty(), meta.topology.is_temporal(key.cluster));
        if refill.is_none() {
            source.scan.on_batch(rows.iter().map(|row| row.task.key.id), last, from, written);
        }
        let rows = rows.into_iter().filter(|row| is_for_stream(meta, key, row));
        match refill {
            Some(lane) => {
                let has_lost_rows = 0 < source.lanes.refill(lane, rows, last);
                // The rows of a namespace that the peer has left meanwhile are passed over on purpose.
                if has_lost_rows && lane.is_some_and(|namespace| meta.is_member(key.cluster, namespace)) {
                    source.scan.on_rows_vanished();
                }
            }
            None => {
                let scanned = source.lanes.scanned();
                rows.filter(|row| scanned < row.task.key.id).for_each(|row| source.lanes.add(row, !is_temporal));
                source.lanes.skip_to(last);
            }
        }
        if source.scan.is_broken() {
            source.mismatch = Some(Mismatch { written, proof: storage.next_write() });
            return;
        }
        let acked = source.acked;
        source.advance_sent();
        // The stream skipped tasks of the peer's other shards. That may allow truncation, but no acknowledgement will trigger it.
        if has_rows
            && acked < source.acked
            && meta.topology.overlapping_shards(meta.shard, key.cluster).nth(1).is_some()
        {
            timers.set_for_progress(Timer::StoreAcks, now, meta);
        }
    }

    /// Announces a gap, because tasks that the peer lacks were deleted or lost. The stream continues with new writes.
    fn send_gap(&mut self, key: StreamKey, written: Count, meta: &Metadata, storage: &mut Storage) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let is_new = source.acked == TaskId(0);
        let (end, is_deleted) = (written.through.next(), source.mismatch.take().is_none());
        source.skip_gap(written);
        let shared = meta.namespaces.values().filter(|it| it.initial_members.has_cluster(key.cluster));
        let ids = shared.map(|it| bytes::Bytes::copy_from_slice(it.id.as_bytes())).collect();
        let gap_namespaces = Some(proto::meridian::replication::v1::NamespaceIds { ids });
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: end.0,
            meridian: Some(StreamExtension { gap: true, gap_namespaces, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        if is_deleted {
            storage.report(Report::GapAnnounced { to: key.cluster, is_new });
        }
    }

    /// Sends the watermark again on every open stream to a Temporal cluster. Returns those streams.
    pub(in crate::shard) fn repeat_watermarks(&mut self, meta: &Metadata, storage: &mut Storage) -> Vec<StreamKey> {
        let is_due = |source: &&Source| source.is_open && meta.topology.is_temporal(source.key.cluster);
        let due: Vec<_> = self.sources.values().filter(is_due).map(|source| (source.key, source.sent)).collect();
        for (key, sent) in &due {
            let messages =
                wire::WorkflowReplicationMessages { exclusive_high_watermark: sent.0 + 1, ..Default::default() };
            storage.emit(Output::Frame(*key, Box::new(Frame::Tasks(messages))));
        }
        due.into_iter().map(|(key, _)| key).collect()
    }

    /// Announces to a peer which namespaces it has rejoined.
    pub(super) fn send_rejoined(&mut self, key: StreamKey, rejoined: Vec<String>, storage: &mut Storage) {
        let Some(source) = self.sources.get(&key) else { return };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: source.sent.0 + 1,
            meridian: Some(StreamExtension { rejoined_namespace_ids: rejoined, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Sends the next frame, filled round-robin from the namespaces' lanes. Returns whether there was anything to send.
    fn send_frame(
        &mut self,
        key: StreamKey,
        end: TaskId,
        flags: &FrameFlags<'_>,
        tombstones: &mut Tombstones,
        meta: &Metadata,
        storage: &mut Storage,
    ) -> bool {
        let Some(source) = self.sources.get_mut(&key) else { return false };
        let (mut tasks, mut bytes, mut count, mut removed) = (Vec::new(), 0, 0, None);
        while bytes < MAX_FRAME_BYTES && count < MAX_FRAME_TASKS {
            // The tombstone of a removed run is sent in place of its events.
            removed = source
                .peek_next(&flags.priorities)
                .filter(|row| is_of_removed_run(row))
                .map(|row| row.task.run.workflow.clone());
            if removed.as_ref().is_some_and(|workflow| !tombstones.has_all(workflow)) {
                break;
            }
            let Some(row) = source.take_next(&flags.priorities) else { break };
            bytes += row.events.iter().map(bytes::Bytes::len).sum::<usize>();
            count += 1;
            // Temporal would not fetch omitted events. The limit on a history keeps them within one message.
            let max_inline =
                if meta.topology.is_temporal(key.cluster) { usize::MAX } else { outgoing::MAX_INLINE_EVENT_BYTES };
            let is_unexplained =
                is_of_removed_run(&row) && !row.is_damaged && tombstones.removal(&row.task.run).is_none();
            let mut task = match is_unexplained {
                true => outgoing::new_run_alone(&row, max_inline),
                false => outgoing::to_wire(&row, tombstones.removal_to_send(&row.task.run, key.cluster), max_inline),
            };
            if let Some(extension) = task.as_mut().and_then(|task| task.meridian.as_mut()) {
                extension.is_from_recovery = (flags.is_recovering)(row.task.run.workflow.namespace);
            }
            if let Some(task) = task {
                source.on_task_sent(
                    row.task.run.workflow.namespace,
                    row.task.key.id,
                    prost::Message::encoded_len(&task),
                );
                tasks.push(task);
            }
        }
        source.advance_sent();
        let (acked, sent) = (source.acked, source.sent);
        removed.iter().for_each(|workflow| _ = tombstones.require(workflow, storage));
        if tasks.is_empty() {
            return count > 0;
        }
        // The peer needs the backup's incarnation to recognize its tasks, and to apply its version vector to a recovery's.
        let is_from_recovery = tasks.iter().any(|task| task.meridian.as_ref().is_some_and(|it| it.is_from_recovery));
        let backup = meta.restore.filter(|restore| acked.next() < restore.backup_end || is_from_recovery);
        let backup = backup.map(Restore::to_stored).unwrap_or_default();
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: (sent.0 + 1).min(end.0),
            replication_tasks: tasks,
            meridian: Some(StreamExtension {
                backup_life: backup.backup_life,
                backup_below_task_id: backup.backup_below_task_id,
                is_awaited: flags.priorities.is_any_awaited,
                ..self.statement(key.cluster, meta, storage)
            }),
            ..wire::WorkflowReplicationMessages::default()
        };
        storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        true
    }

    /// Announces to a peer which namespaces have quiesced here, and which resync pages are complete, once all earlier
    /// tasks have been sent.
    fn send_announcements(&mut self, key: StreamKey, storage: &mut Storage) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let sent = source.sent;
        let is_due = |watermark: TaskId| watermark.0 <= sent.0 + 1;
        let (due, later) = source.unannounced_quiesced.drain(..).partition(|(watermark, _, _)| is_due(*watermark));
        source.unannounced_quiesced = later;
        let due: Vec<(TaskId, NamespaceId, VersionMap)> = due;
        let resync_pages = self.resyncs.take_sent_pages(key, sent);
        let ahead =
            source.take_quiesced_ahead().into_iter().map(|(namespace, versions)| versions.to_announcement(namespace));
        let settled_ahead = Vec::from_iter(ahead);
        if due.is_empty() && resync_pages.is_empty() && settled_ahead.is_empty() {
            return;
        }
        let quiesced = due.into_iter().map(|(_, namespace, versions)| versions.to_announcement(namespace));
        let extension = StreamExtension {
            settled: quiesced.collect(),
            settled_ahead,
            seeded: resync_pages,
            ..StreamExtension::default()
        };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: sent.0 + 1,
            meridian: Some(extension),
            ..wire::WorkflowReplicationMessages::default()
        };
        storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Closes a stream.
    pub(in crate::shard) fn close_source(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        meta: &Metadata,
        storage: &Storage,
        timers: &mut Timers,
    ) {
        if let Some(source) = self.sources.get_mut(&key) {
            source.close(storage.next_task_id());
            timers.set_for_progress(Timer::Record, now, meta);
        }
    }

    /// Whether a stream has missed rows, and waits for a write that proves that no other host has deleted them.
    pub(in crate::shard) fn awaits_proof(&self, storage: &Storage) -> bool {
        let mut mismatches = self.sources.values().filter(|source| source.is_open).filter_map(|source| source.mismatch);
        mismatches.any(|mismatch| !storage.has_committed_since(mismatch.proof))
    }

    /// The streams that are open.
    pub(in crate::shard) fn open_streams(&self) -> Vec<StreamKey> {
        self.sources.values().filter(|source| source.is_open).map(|source| source.key).collect()
    }

    /// Handles the watermark of an acknowledgement, and returns what else it says.
    pub(in crate::shard) fn on_ack(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        state: wire::SyncReplicationState,
        meta: &Metadata,
        storage: &Storage,
        timers: &mut Timers,
    ) -> Option<AckExtension> {
        let source = self.sources.get_mut(&key)?;
        let extension = state.meridian;
        let done = extension.as_ref().map(|ours| ours.done_tasks);
        let first_quarantined = extension.as_ref().and_then(|ours| TaskId::from_wire(ours.held_task_id));
        if core::mem::replace(&mut source.first_quarantined, first_quarantined) != first_quarantined {
            timers.set(Timer::Record, now);
        }
        source.quarantined_namespaces = extension.as_ref().map(|ours| {
            let namespaces = ours.held_namespace_ids.iter();
            namespaces.filter_map(|namespace| NamespaceId::parse(namespace).ok()).collect()
        });
        source.on_positions(extension.as_ref().map_or(&[], |ours| &ours.lane_positions));
        let has_advanced = source.on_ack(now, TaskId(state.inclusive_low_watermark), done);
        self.pacing.extend(core::iter::from_fn(|| source.take_delivered()).map(|it| (key, it)));
        if has_advanced {
            self.unacknowledged_since = None;
            timers.set_for_progress(Timer::StoreAcks, now, meta);
            if let Some(last_deletable) = self.truncation_point(now, meta, storage) {
                self.queue.evict_through(last_deletable);
            }
        }
        extension
    }

    /// Counts the current tick as used, unless tasks are waiting for it.
    pub(in crate::shard) fn skip_tick(&mut self, now: Timestamp, timers: &Timers) {
        if timers.get(Timer::Send).is_none() {
            self.last_send_tick = last_tick(now);
        }
    }

    /// Returns whether to send now. Otherwise the timer is set for the next tick.
    pub(in crate::shard) fn claim_tick(&mut self, now: Timestamp, is_urgent: bool, timers: &mut Timers) -> bool {
        let has_announcements =
            self.sources.values().any(|source| source.is_open && !source.unannounced_quiesced.is_empty());
        let is_new = core::mem::replace(&mut self.last_send_tick, last_tick(now)) != last_tick(now);
        let is_due = is_new || is_urgent || has_announcements;
        match is_due {
            true => timers.clear(Timer::Send),
            false => timers.set_if_unset(Timer::Send, next_tick(now)),
        }
        is_due
    }

    /// Handles the permit that a stream has requested.
    pub(in crate::shard) fn on_permit(&mut self, key: StreamKey) {
        self.sources.entry(key).and_modify(Source::on_permit);
    }

    /// What a stream needs from the driver.
    pub(in crate::shard) fn poll_pacing(&mut self) -> Option<(StreamKey, Pacing)> {
        self.pacing.pop_front()
    }

    /// Sends as many tasks as the window and the permits allow. Returns whether the window has room for more.
    pub(in crate::shard) fn send(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        (flags, tombstones): (&FrameFlags<'_>, &mut Tombstones),
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) -> bool {
        let has_sent_all = self.send_frames(now, key, (flags, tombstones), meta, storage, timers);
        let Some(source) = self.sources.get_mut(&key) else { return false };
        self.pacing.extend(source.end_round(&flags.priorities).map(|it| (key, it)));
        has_sent_all && source.has_window()
    }

    fn send_frames(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        (flags, tombstones): (&FrameFlags<'_>, &mut Tombstones),
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) -> bool {
        if !storage.is_ready() {
            return false;
        }
        let open = self.sources.get_mut(&key).filter(|source| source.is_open);
        if open.is_some_and(|source| core::mem::take(&mut source.is_recorded_as_closed)) {
            timers.write_record_soon(now, meta);
        }
        let written = self.queue.written.settle(storage.readable_end());
        let end = written.through.next();
        loop {
            let floor = self.queue.floor();
            let Some(source) = self.sources.get_mut(&key) else { return false };
            if !source.may_send(&flags.priorities) {
                return false;
            }
            if let Some(mismatch) = source.mismatch {
                if !storage.has_committed_since(mismatch.proof) {
                    return false;
                }
                reach(Probe::QueueLacksTasks);
                storage.report(Report::QueueLacksTasks { to: key.cluster });
                if meta.topology.is_temporal(key.cluster) {
                    source.mismatch = None;
                    source.scan.accept(mismatch.written);
                } else {
                    self.send_gap(key, written, meta, storage);
                }
                continue;
            }
            if source.has_gap(floor) {
                // Writes with lower ids may still be in flight.
                if end <= floor {
                    return false;
                }
                self.send_gap(key, written, meta, storage);
                continue;
            }
            self.fill_lanes(now, key, written, meta, storage, timers);
            let is_broken = self.sources.get(&key).is_some_and(|source| source.scan.is_broken());
            if !is_broken && !self.send_frame(key, end, flags, tombstones, meta, storage) {
                break;
            }
        }
        self.send_announcements(key, storage);
        true
    }

    /// Handles older tasks that were read from the store for a peer. Returns whether they were still needed.
    pub(in crate::shard) fn on_backlog_loaded(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        (id, loaded): (LoadId, Loaded),
        meta: &Metadata,
        storage: &Storage,
        timers: &mut Timers,
    ) -> bool {
        let Some(source) = self.sources.get_mut(&key) else { return false };
        let Some((written, refill)) = source.end_read(id) else { return false };
        let Loaded::Backlog(mut rows) = loaded else {
            timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
            return false;
        };
        rows.retain(|row| row.task.key.id <= written.through);
        let batch = Batch { is_exhaustive: rows.len() < MAX_FRAME_TASKS, rows, from: Rows::Stored, written, refill };
        self.add_to_lanes(now, key, batch, meta, storage, timers);
        true
    }
}

/// Whether a row belongs to a workflow of the peer shard, in a namespace that the peer has. Rows of an unknown
/// namespace are sent: a duplicate is better than a loss.
pub(super) fn is_for_stream(meta: &Metadata, key: StreamKey, row: &BacklogTask) -> bool {
    let workflow = &row.task.run.workflow;
    if !row.task.is_for(key.cluster) {
        return false;
    }
    let namespace = meta.namespaces.get(&workflow.namespace);
    let name = meta.topology.name_of(key.cluster);
    namespace.zip(name).is_none_or(|(namespace, name)| namespace.is_on(name))
        && meta.topology.is_stream_for(workflow, key.cluster, key.cluster, key.shard)
}

/// The start of the current send interval.
fn last_tick(now: Timestamp) -> Timestamp {
    Timestamp(now.0 - now.0.rem_euclid(SEND_INTERVAL_NANOS))
}

/// When tasks that can wait are sent.
pub(crate) fn next_tick(now: Timestamp) -> Timestamp {
    Timestamp(last_tick(now).0 + SEND_INTERVAL_NANOS)
}

fn is_of_removed_run(row: &BacklogTask) -> bool {
    row.events.is_empty() && matches!(row.task.kind, TaskKind::Replication(ReplicationTask::History(_)))
}

/// The maximum number of tasks per frame and per backlog read.
const MAX_FRAME_TASKS: usize = 128;
/// The number of in-memory tasks that are scanned at a time.
const SCAN_BATCH_SIZE: usize = 512;
/// A frame is closed when its events reach this size, which is well below the message size limit.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// The interval at which replication tasks are sent, in nanoseconds. Sending one write costs about as much as sending
/// ten, and the latency to a peer is about this long anyway.
const SEND_INTERVAL_NANOS: i64 = 40_000_000;

const _: () = assert!(MAX_FRAME_TASKS <= window::MIN_TASKS, "a frame fits the window");
