//! Sends frames on the outbound streams, and handles their acknowledgements.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::replication::v1::{Settled, StreamExtension},
    temporal::server::api::replication::v1 as wire,
};

use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId},
    io::{BacklogTask, Frame, Load, LoadId, Loaded, Output, Report, StreamEvent, StreamKey},
    shard::{
        Shard,
        restore::Restore,
        storage::ReadPurpose,
        timers::{RETRY_DELAY, Timer, record_write_delay},
    },
    stream::{Source, lanes, outgoing, window},
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};

impl Shard {
    /// Handles an event of an outbound stream.
    pub(in crate::shard) fn on_source_event(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        self.schedule_frontier(now);
        match event {
            StreamEvent::Opened => self.open_source(now, key),
            StreamEvent::Closed => {
                if let Some(source) = self.sender.sources.get_mut(&key) {
                    source.close(self.storage.next_task_id());
                    self.timers.set_if_unset(Timer::Record, now + record_write_delay(self.id, self.namespaces.count()));
                }
            }
            StreamEvent::Frame(frame) => {
                if let Frame::Ack(state) = *frame {
                    self.on_ack(now, key, state);
                }
            }
        }
    }

    fn open_source(&mut self, now: Timestamp, key: StreamKey) {
        let end = self.storage.next_task_id();
        let active_elsewhere: Vec<(NamespaceId, FailoverVersion)> = self
            .namespaces
            .values()
            // Includes namespaces that this cluster has left: it may rejoin before the next failover.
            .filter(|namespace| !namespace.is_active_in(self.topology.current()))
            .filter(|namespace| !self.failover.is_quiescing(namespace.id))
            .map(|namespace| (namespace.id, namespace.failover_version))
            .collect();
        // A peer that has never connected starts from the beginning: no task that it may need has been deleted.
        let source = self.sender.sources.entry(key).or_insert_with(|| Source::new(key, TaskId(0)));
        let shards = |cluster| self.topology.shards_of(cluster);
        source.open(now, shards(self.topology.current_id()).max(shards(key.cluster)).unwrap_or(1));
        source.unannounced_quiesced = active_elsewhere.into_iter().map(|(id, version)| (end, id, version)).collect();
        // The peer repeats its resync requests.
        self.sender.resyncs.remove(key);
        self.announce_features(key);
        self.schedule_keep_alive(now, key);
        self.sender.frontier.on_stream_opened();
        self.remind_rejoined_peers();
        self.send_to_peer(now, key);
        self.check_handovers();
    }

    fn on_ack(&mut self, now: Timestamp, key: StreamKey, state: wire::SyncReplicationState) {
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        let extension = state.meridian;
        let done = extension.as_ref().map(|ours| ours.done_tasks);
        let first_quarantined = TaskId(extension.as_ref().map_or(0, |ours| ours.held_task_id));
        if core::mem::replace(&mut source.first_quarantined, first_quarantined) != first_quarantined {
            self.timers.set(Timer::Record, now);
        }
        source.quarantined_namespaces = extension.as_ref().map(|ours| {
            let namespaces = ours.held_namespace_ids.iter();
            namespaces.filter_map(|namespace| NamespaceId::parse(namespace).ok()).collect()
        });
        self.learn_features_from_ack(now, key, extension.as_ref());
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        if source.on_ack(now, TaskId(state.inclusive_low_watermark), done) {
            self.timers.set_if_unset(Timer::Record, now + record_write_delay(self.id, self.namespaces.count()));
            if let Some(last_deletable) = self.truncation_point(now) {
                self.sender.queue.evict_through(last_deletable);
            }
        }
        if let Some(extension) = extension {
            self.on_peer_versions(&extension.failover_versions);
            self.on_used_task_ids(now, &extension.incarnation_watermarks);
            self.on_resync_requested(now, key, extension.wanted);
            self.check_resync_acked(now, key);
        }
        self.send_to_peer(now, key);
        self.check_handovers();
    }

    /// Sends the readable tasks to every peer: immediately after an idle period, otherwise at the next tick of an
    /// interval that all shards share, so that writes are batched. While a failover or handover is waiting for a peer,
    /// tasks are always sent immediately.
    pub(in crate::shard) fn schedule_send(&mut self, now: Timestamp) {
        let tick = last_tick(now);
        let has_announcements =
            self.sender.sources.values().any(|source| source.is_open && !source.unannounced_quiesced.is_empty());
        let is_urgent = has_announcements || self.failover.is_urgent();
        if tick == self.sender.last_send_tick && !is_urgent {
            self.defer_send(now);
        } else {
            self.sender.last_send_tick = tick;
            self.timers.clear(Timer::Send);
            self.send_to_all_peers(now);
        }
    }

    /// Sends at the next tick, together with whatever becomes ready until then.
    pub(super) fn defer_send(&mut self, now: Timestamp) {
        self.timers.set_if_unset(Timer::Send, Timestamp(last_tick(now).0 + SEND_INTERVAL_NANOS));
    }

    /// Sends the readable tasks to every peer.
    pub(in crate::shard) fn send_to_all_peers(&mut self, now: Timestamp) {
        let open: Vec<StreamKey> =
            self.sender.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            self.send_to_peer(now, key);
        }
        self.check_handovers();
    }

    fn send_to_peer(&mut self, now: Timestamp, key: StreamKey) {
        if !self.is_ready() {
            return;
        }
        let open = self.sender.sources.get_mut(&key).filter(|source| source.is_open);
        if open.is_some_and(|source| core::mem::take(&mut source.is_recorded_as_closed)) {
            self.write_record_soon(now);
        }
        let end = self.storage.readable_end();
        loop {
            let floor = self.sender.queue.floor();
            let Some(source) = self.sender.sources.get_mut(&key) else { return };
            if !source.has_window() {
                return;
            }
            if source.has_gap(floor) {
                // Writes with lower ids may still be in flight.
                if end <= floor {
                    return;
                }
                self.send_gap(key, end);
                continue;
            }
            self.fill_lanes(now, key, end);
            if !self.send_frame(key, end) {
                break;
            }
        }
        self.send_announcements(key);
        self.advance_resync(key);
    }

    /// Adds the readable rows that have not been scanned to the lanes, up to their capacity, and refills lanes with the
    /// rows that did not fit earlier. Rows that are not in memory are read from the store.
    fn fill_lanes(&mut self, now: Timestamp, key: StreamKey, end: TaskId) {
        while let Some(source) = self.sender.sources.get(&key).filter(|source| !source.is_reading()) {
            let (after, refill) = match source.lanes.needs_refill() {
                Some((lane, after)) => (after, Some(lane)),
                None if source.lanes.scanned().next() < end && source.lanes.has_capacity() => {
                    (source.lanes.scanned(), None)
                }
                None => return,
            };
            let Some(rows) = self.sender.queue.cached_range(after, end) else {
                let id =
                    self.storage.begin_read(ReadPurpose::Backlog(key), Load::Backlog { after, limit: MAX_FRAME_TASKS });
                if let Some(source) = self.sender.sources.get_mut(&key) {
                    source.begin_read(id, end, refill);
                }
                return;
            };
            let rows: Vec<BacklogTask> = rows.take(SCAN_BATCH_SIZE).cloned().collect();
            let is_exhaustive = rows.len() < SCAN_BATCH_SIZE;
            self.add_to_lanes(now, key, rows, is_exhaustive.then_some(end), refill);
        }
    }

    /// Adds rows to the lanes: either the rows that follow the scanned ones, or those that refill one lane. If `end` is
    /// given, these are all the rows below it.
    fn add_to_lanes(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        rows: Vec<BacklogTask>,
        end: Option<TaskId>,
        refill: Option<lanes::LaneKey>,
    ) {
        let Some(last) = end.map(|end| TaskId(end.0 - 1)).or(rows.last().map(|row| row.task.key.id)) else { return };
        let has_rows = !rows.is_empty();
        let rows: Vec<BacklogTask> = rows.into_iter().filter(|row| self.is_for_stream(key, row)).collect();
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        match refill {
            Some(lane) => source.lanes.refill(lane, rows, last),
            None => {
                let is_round_robin = source.accepts_out_of_order();
                rows.into_iter().for_each(|row| source.lanes.add(row, is_round_robin));
                source.lanes.skip_to(last);
            }
        }
        let acked = source.acked;
        source.on_sent([]);
        // The stream skipped tasks of the peer's other shards. That may allow truncation, but no acknowledgement will trigger it.
        if has_rows && acked < source.acked && self.topology.overlapping_shards(self.id, key.cluster).nth(1).is_some() {
            self.timers.set_if_unset(Timer::Record, now + record_write_delay(self.id, self.namespaces.count()));
        }
    }

    /// Announces a gap, because tasks that the peer lacks were deleted. The stream continues with new writes.
    fn send_gap(&mut self, key: StreamKey, end: TaskId) {
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        let is_new = source.acked == TaskId(0);
        source.skip_gap(TaskId(end.0 - 1));
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: end.0,
            meridian: Some(StreamExtension { gap: true, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        self.report(Report::GapAnnounced { to: key.cluster, is_new });
    }

    /// Sends the watermark again on every open stream to a Temporal cluster. Returns those streams.
    pub(in crate::shard) fn repeat_watermarks(&mut self) -> Vec<StreamKey> {
        let is_due = |source: &&Source| source.is_open && self.topology.is_temporal(source.key.cluster);
        let due: Vec<_> = self.sender.sources.values().filter(is_due).map(|source| (source.key, source.sent)).collect();
        for (key, sent) in &due {
            let messages =
                wire::WorkflowReplicationMessages { exclusive_high_watermark: sent.0 + 1, ..Default::default() };
            self.storage.emit(Output::Frame(*key, Box::new(Frame::Tasks(messages))));
        }
        due.into_iter().map(|(key, _)| key).collect()
    }

    /// Announces to a peer which namespaces it has rejoined.
    pub(super) fn send_rejoined(&mut self, key: StreamKey, rejoined: Vec<String>) {
        let Some(source) = self.sender.sources.get(&key) else { return };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: source.sent.0 + 1,
            meridian: Some(StreamExtension { rejoined_namespace_ids: rejoined, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Sends the next frame, filled round-robin from the namespaces' lanes. Returns whether there was anything to send.
    fn send_frame(&mut self, key: StreamKey, end: TaskId) -> bool {
        let Some(source) = self.sender.sources.get_mut(&key) else { return false };
        let (mut tasks, mut bytes, mut count, mut removed) = (Vec::new(), 0, 0, None);
        while bytes < MAX_FRAME_BYTES && count < MAX_FRAME_TASKS {
            // The tombstone of a removed run is sent in place of its events.
            removed =
                source.lanes.peek_next().filter(|row| is_of_removed_run(row)).map(|row| row.task.run.workflow.clone());
            if removed.as_ref().is_some_and(|workflow| !self.tombstones.has_all(workflow)) {
                break;
            }
            let Some(row) = source.lanes.take_next() else { break };
            bytes += row.events.iter().map(bytes::Bytes::len).sum::<usize>();
            count += 1;
            // Temporal would not fetch omitted events. The limit on a history keeps them within one message.
            let max_inline =
                if self.topology.is_temporal(key.cluster) { usize::MAX } else { outgoing::MAX_INLINE_EVENT_BYTES };
            let mut task =
                outgoing::to_wire(&row, self.tombstones.removal_to_send(&row.task.run, key.cluster), max_inline);
            if let Some(extension) = task.as_mut().and_then(|task| task.meridian.as_mut()) {
                extension.is_from_recovery = self.failover.is_recovering(row.task.run.workflow.namespace);
            }
            tasks.extend(task);
        }
        let sizes = tasks.iter().map(|task| (TaskId(task.source_task_id), prost::Message::encoded_len(task)));
        source.on_sent(sizes);
        let (acked, sent) = (source.acked, source.sent);
        removed.iter().for_each(|workflow| _ = self.require_tombstones(workflow));
        if tasks.is_empty() {
            return count > 0;
        }
        let backup = self.restore.filter(|restore| acked.next() < restore.backup_end);
        let backup = backup.map(Restore::to_stored).unwrap_or_default();
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: (sent.0 + 1).min(end.0),
            replication_tasks: tasks,
            meridian: self.store_incarnation.map(|store_incarnation| StreamExtension {
                life: bytes::Bytes::copy_from_slice(store_incarnation.as_bytes()),
                backup_life: backup.backup_life,
                backup_below_task_id: backup.backup_below_task_id,
                is_awaited: self.failover.is_urgent(),
                ..StreamExtension::default()
            }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        true
    }

    /// Whether a row belongs to a workflow of the peer shard, in a namespace that the peer has. Rows of an unknown
    /// namespace are sent: a duplicate is better than a loss.
    pub(super) fn is_for_stream(&self, key: StreamKey, row: &BacklogTask) -> bool {
        let workflow = &row.task.run.workflow;
        if !row.task.is_for(key.cluster) {
            return false;
        }
        let namespace = self.namespaces.get(&workflow.namespace);
        let name = self.topology.name_of(key.cluster);
        namespace.zip(name).is_none_or(|(namespace, name)| namespace.is_on(name))
            && self.topology.is_stream_for(workflow, key.cluster, key.cluster, key.shard)
    }

    /// Announces to a peer which namespaces have quiesced here, and which resync pages are complete, once all earlier
    /// tasks have been sent.
    fn send_announcements(&mut self, key: StreamKey) {
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        let sent = source.sent;
        let is_due = |watermark: TaskId| watermark.0 <= sent.0 + 1;
        let (due, later) = source.unannounced_quiesced.drain(..).partition(|(watermark, _, _)| is_due(*watermark));
        source.unannounced_quiesced = later;
        let due: Vec<(TaskId, NamespaceId, FailoverVersion)> = due;
        let resync_pages = self.sender.resyncs.take_sent_pages(key, sent);
        if due.is_empty() && resync_pages.is_empty() {
            return;
        }
        let quiesced = due.into_iter().map(|(_, namespace, version)| Settled {
            namespace_id: namespace.to_string(),
            failover_version: version.0,
        });
        let extension =
            StreamExtension { settled: quiesced.collect(), seeded: resync_pages, ..StreamExtension::default() };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: sent.0 + 1,
            meridian: Some(extension),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.emit(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Handles older tasks that were read from the store for a peer.
    pub(in crate::shard) fn on_backlog_loaded(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        let Some(source) = self.sender.sources.get_mut(&key) else { return };
        let Some((end, refill)) = source.end_read(id) else { return };
        let end = if planted(Defect::BacklogIsTrustedTooFar) { self.storage.readable_end() } else { end };
        let Loaded::Backlog(mut rows) = loaded else {
            self.timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
            return;
        };
        let is_exhaustive = rows.len() < MAX_FRAME_TASKS;
        rows.retain(|row| row.task.key.id < end);
        self.add_to_lanes(now, key, rows, is_exhaustive.then_some(end), refill);
        self.send_to_peer(now, key);
        self.check_handovers();
    }
}

/// The start of the current send interval.
fn last_tick(now: Timestamp) -> Timestamp {
    Timestamp(now.0 - now.0.rem_euclid(SEND_INTERVAL_NANOS))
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
