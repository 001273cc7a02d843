//! Streams: how they open and close, and what is sent on them.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{Settled, StreamExtension},
    temporal::server::api::replication::v1 as wire,
};

use super::{Shard, arrivals::ACK_AFTER, loading::RETRY, storage::Wanted, work::Work};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, TaskId},
    io::{
        BacklogTask, Frame, Lag, Load, LoadId, Loaded, Output, Report, StreamEvent, StreamKey, StreamRole, Transaction,
    },
    shard::flight::InFlight,
    stream::{Source, Target, lanes, outgoing, source::WINDOW},
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::{Announced, FailoverVersion, Feature},
};

impl Shard {
    /// Something happened to a stream.
    pub fn handle_stream(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        match (key.role, event) {
            (StreamRole::Source, StreamEvent::Opened) => self.open_source(now, key),
            (StreamRole::Source, StreamEvent::Closed) => {
                let end = self.storage.drawn_end();
                if let Some(source) = self.sources.get_mut(&key) {
                    source.close(end);
                    self.chores.record.get_or_insert(now + RECORD_AFTER);
                }
            }
            (StreamRole::Source, StreamEvent::Frame(frame)) => {
                if let Frame::Ack(state) = *frame {
                    self.on_ack(now, key, state);
                }
            }
            (StreamRole::Target, StreamEvent::Opened) => {
                self.targets.entry(key).or_insert_with(|| Target::new(key)).open();
                // What the source last heard of the quarantine may be out of date, and perhaps nothing is sent soon.
                self.chores.ack.get_or_insert(now + ACK_AFTER);
                self.seeds.on_opened(key);
                self.want_seeds(now);
            }
            (StreamRole::Target, StreamEvent::Closed) => {
                if let Some(target) = self.targets.get_mut(&key) {
                    target.close();
                }
                self.on_stream_gone(now, key);
            }
            (StreamRole::Target, StreamEvent::Frame(frame)) => {
                if let Frame::Tasks(messages) = *frame {
                    self.on_tasks(now, key, messages);
                }
            }
        }
        if let Some(target) = self.targets.get_mut(&key).filter(|_| key.role == StreamRole::Target) {
            target.heard = now;
        }
    }

    /// The set of clusters has changed. Nothing waits any more for a cluster that was removed.
    pub fn handle_topology(&mut self, now: Timestamp, topology: crate::version::Topology) {
        self.note_gone(now, &topology);
        self.sources.retain(|key, _| topology.name_of(key.cluster).is_some());
        self.targets.retain(|key, _| topology.name_of(key.cluster).is_some());
        self.seeders.retain(|cluster| topology.name_of(cluster).is_some());
        self.topology = topology;
        self.want_seeds(now);
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Sending

    fn open_source(&mut self, now: Timestamp, key: StreamKey) {
        let end = self.storage.drawn_end();
        let elsewhere: Vec<(NamespaceId, FailoverVersion)> = self
            .namespaces
            .values()
            // Also those that this cluster is out of: it may be back before the next failover.
            .filter(|namespace| !namespace.is_active_in(self.topology.current()))
            .filter(|namespace| !self.gates.is_settling(namespace.id))
            .map(|namespace| (namespace.id, namespace.failover_version))
            .collect();
        // A peer that never connected gets everything from the beginning: none of the tasks that it may need was
        // deleted.
        let source = self.sources.entry(key).or_insert_with(|| Source::new(key, TaskId(0)));
        source.open(now);
        source.owes_settled = elsewhere.into_iter().map(|(id, version)| (end, id, version)).collect();
        // The peer asks again for the full resends that it needs.
        self.seeders.forget(key);
        self.remind_of_rejoined();
        self.pump(key);
        self.look_at_handovers();
    }

    fn on_ack(&mut self, now: Timestamp, key: StreamKey, state: wire::SyncReplicationState) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let extension = state.meridian;
        let done = extension.as_ref().map(|ours| ours.done_tasks);
        let held = TaskId(extension.as_ref().map_or(0, |ours| ours.held_task_id));
        if core::mem::replace(&mut source.held, held) != held {
            self.chores.record = Some(now);
        }
        source.held_of = extension.as_ref().map(|ours| {
            let namespaces = ours.held_namespace_ids.iter();
            namespaces.filter_map(|namespace| NamespaceId::parse(namespace).ok()).collect()
        });
        // A cluster of Temporal says nothing, and knows all of them.
        let features = extension.as_ref().map_or(Feature::ALL.into(), |ours| Feature::of_numbers(&ours.features));
        if source.features.as_ref() != Some(&features) {
            source.features = Some(features);
            self.chores.record = Some(now);
            self.note_features();
        }
        let Some(source) = self.sources.get_mut(&key) else { return };
        if source.on_ack(now, TaskId(state.inclusive_low_watermark), done) {
            self.chores.record.get_or_insert(now + RECORD_AFTER);
            if let Some(least) = self.replicated(now) {
                self.replication.release(least);
            }
        }
        if let Some(extension) = extension {
            self.on_wanted(now, key, extension.wanted);
            self.note_resent(now, key);
        }
        self.pump(key);
        self.look_at_handovers();
    }

    /// Note what each peer knows: what all of its hosts do.
    pub(super) fn note_features(&mut self) {
        let mut known: BTreeMap<ClusterId, BTreeSet<Feature>> = BTreeMap::new();
        for source in self.sources.values() {
            let features = source.features.clone().unwrap_or_default();
            let common = known.entry(source.key.cluster).or_insert_with(|| features.clone());
            common.retain(|feature| features.contains(feature));
        }
        self.announced = Announced::default();
        known.into_iter().for_each(|(peer, features)| self.announced.note(peer, features));
    }

    /// Send every peer what is readable: at once after a silence, else at the next moment of a beat that all shards
    /// share, so that many writes go together. While a failover or handover waits for a peer, they are sent at once.
    pub(super) fn pump_soon(&mut self, now: Timestamp) {
        let beat = Timestamp(now.0 - now.0.rem_euclid(BEAT));
        let owes_settled = self.sources.values().any(|source| source.is_open && !source.owes_settled.is_empty());
        let is_urgent = owes_settled || self.handovers.is_urgent() || self.confirmations.is_urgent();
        if beat == self.pumped && !is_urgent {
            self.chores.pump.get_or_insert(Timestamp(beat.0 + BEAT));
        } else {
            self.pumped = beat;
            self.chores.pump = None;
            self.pump_all();
        }
    }

    /// Send every peer what is readable.
    pub(super) fn pump_all(&mut self) {
        let open: Vec<StreamKey> = self.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            self.pump(key);
        }
        self.look_at_handovers();
    }

    fn pump(&mut self, key: StreamKey) {
        if !self.is_ready() {
            return;
        }
        let end = self.storage.readable_end();
        loop {
            let floor = self.replication.floor();
            let Some(source) = self.sources.get_mut(&key) else { return };
            if !source.has_window() {
                return;
            }
            if source.has_gap(floor) {
                // Writes with lower ids may still be under way.
                if end <= floor {
                    return;
                }
                self.send_gap(key, end);
                continue;
            }
            self.look_on(key, end);
            if !self.send_frame(key, end) {
                break;
            }
        }
        self.report_settled(key);
        self.walk_on(key);
    }

    /// Put readable rows that were not looked at into lanes, as far as these have room, and then those that did not fit
    /// before. Rows that are not in memory are read.
    fn look_on(&mut self, key: StreamKey, end: TaskId) {
        while let Some(source) = self.sources.get(&key).filter(|source| !source.is_reading()) {
            let (after, again) = match source.lanes.starving() {
                Some((lane, after)) => (after, Some(lane)),
                None if source.lanes.scanned().next() < end && source.lanes.has_room() => {
                    (source.lanes.scanned(), None)
                }
                None => return,
            };
            let Some(rows) = self.replication.after(after, end) else {
                let id = self.storage.read(Wanted::Backlog(key), Load::Backlog { after, limit: FRAME_TASKS });
                if let Some(source) = self.sources.get_mut(&key) {
                    source.begin_read(id, end, again);
                }
                return;
            };
            let rows: Vec<BacklogTask> = rows.take(LOOK).cloned().collect();
            let is_all = rows.len() < LOOK;
            self.look_at(key, rows, is_all.then_some(end), again);
        }
    }

    /// Put rows into lanes: those that follow what was looked at, or those that a lane wants again. With `end`, these
    /// are all rows below it.
    fn look_at(&mut self, key: StreamKey, rows: Vec<BacklogTask>, end: Option<TaskId>, again: Option<lanes::Key>) {
        let Some(last) = end.map(|end| TaskId(end.0 - 1)).or(rows.last().map(|row| row.task.key.id)) else { return };
        let rows: Vec<BacklogTask> = rows.into_iter().filter(|row| self.concerns(key, row)).collect();
        let Some(source) = self.sources.get_mut(&key) else { return };
        match again {
            Some(lane) => source.lanes.refill(lane, rows, last),
            None => {
                let in_turns = source.takes_turns();
                rows.into_iter().for_each(|row| source.lanes.add(row, in_turns));
                source.lanes.skip_to(last);
            }
        }
        source.on_sent([]);
    }

    /// Tasks that the peer lacks were deleted: tell it so, and go on with what is written from now on.
    fn send_gap(&mut self, key: StreamKey, end: TaskId) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let is_new = source.acked == TaskId(0);
        source.skip_gap(TaskId(end.0 - 1));
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: end.0,
            meridian: Some(StreamExtension { gap: true, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.say(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        self.report(Report::GapTold { to: key.cluster, is_new });
    }

    /// Tell a peer which namespaces it has again.
    pub(super) fn send_rejoined(&mut self, key: StreamKey, rejoined: Vec<String>) {
        let Some(source) = self.sources.get(&key) else { return };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: source.sent.0 + 1,
            meridian: Some(StreamExtension { rejoined_namespace_ids: rejoined, ..StreamExtension::default() }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.say(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Send the next frame: of each namespace in turn, as much as fits. Answers whether there was anything.
    fn send_frame(&mut self, key: StreamKey, end: TaskId) -> bool {
        let Some(source) = self.sources.get_mut(&key) else { return false };
        let (mut tasks, mut bytes, mut count) = (Vec::new(), 0, 0);
        while bytes < FRAME_BYTES && count < FRAME_TASKS {
            let Some(row) = source.lanes.take_next() else { break };
            bytes += row.events.iter().map(bytes::Bytes::len).sum::<usize>();
            count += 1;
            tasks.extend(outgoing::to_wire(&row, self.tombstones.instead(&row.task.run, key.cluster)));
        }
        let sizes = tasks.iter().map(|task| (TaskId(task.source_task_id), prost::Message::encoded_len(task)));
        source.on_sent(sizes);
        if tasks.is_empty() {
            return count > 0;
        }
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: (source.sent.0 + 1).min(end.0),
            replication_tasks: tasks,
            meridian: self.life.map(|life| StreamExtension {
                life: bytes::Bytes::copy_from_slice(life.as_bytes()),
                ..StreamExtension::default()
            }),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.say(Output::Frame(key, Box::new(Frame::Tasks(messages))));
        true
    }

    /// Whether a row is about a workflow of the peer's shard, in a namespace that the peer has. Rows of an unknown
    /// namespace are sent: better twice than never.
    fn concerns(&self, key: StreamKey, row: &BacklogTask) -> bool {
        let workflow = &row.task.run.workflow;
        if !row.task.is_for(key.cluster) {
            return false;
        }
        let namespace = self.namespaces.get(&workflow.namespace);
        let name = self.topology.name_of(key.cluster);
        namespace.zip(name).is_none_or(|(namespace, name)| namespace.is_on(name))
            && self.topology.is_way_of(workflow, key.cluster, key.cluster, key.shard)
    }

    /// Tell a peer which namespaces are settled here, and which pages of its full resends are complete, once everything
    /// that was written before was sent.
    fn report_settled(&mut self, key: StreamKey) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let sent = source.sent;
        let is_due = |watermark: TaskId| watermark.0 <= sent.0 + 1;
        let (due, later) = source.owes_settled.drain(..).partition(|(watermark, _, _)| is_due(*watermark));
        source.owes_settled = later;
        let due: Vec<(TaskId, NamespaceId, FailoverVersion)> = due;
        let seeded = self.seeders.take_told(key, sent);
        if due.is_empty() && seeded.is_empty() {
            return;
        }
        let settled = due.into_iter().map(|(_, namespace, version)| Settled {
            namespace_id: namespace.to_string(),
            failover_version: version.0,
        });
        let extension = StreamExtension { settled: settled.collect(), seeded, ..StreamExtension::default() };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: sent.0 + 1,
            meridian: Some(extension),
            ..wire::WorkflowReplicationMessages::default()
        };
        self.storage.say(Output::Frame(key, Box::new(Frame::Tasks(messages))));
    }

    /// Older tasks were read for a peer.
    pub(super) fn on_backlog_loaded(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        let Some(source) = self.sources.get_mut(&key) else { return };
        let Some((end, again)) = source.end_read(id) else { return };
        let end = if planted(Defect::BacklogIsTrustedTooFar) { self.storage.readable_end() } else { end };
        let Loaded::Backlog(mut rows) = loaded else {
            self.chores.pump.get_or_insert(now + RETRY);
            return;
        };
        let is_all = rows.len() < FRAME_TASKS;
        rows.retain(|row| row.task.key.id < end);
        self.look_at(key, rows, is_all.then_some(end), again);
        self.pump(key);
        self.look_at_handovers();
    }

    /// How far a peer is behind.
    pub(super) fn lag(&self, source: &Source) -> Lag {
        let rows = self.replication.after(source.acked, self.storage.readable_end());
        let mut oldest = None;
        let tasks = match rows {
            Some(rows) => {
                let mut count = 0;
                for row in rows.filter(|row| self.concerns(source.key, row)) {
                    oldest = oldest.or_else(|| written(row));
                    count += 1;
                }
                Some(count)
            }
            None if self.storage.range().is_none() => None,
            // Below the floor there may be rows or none; after a start without writes there are none.
            None if source.acked.next() >= self.storage.readable_end() => Some(0),
            None => None,
        };
        Lag { stream: source.key, is_open: source.is_open, tasks, since: oldest }
    }

    /// Store how far peers are in a write of its own, because no other write came.
    pub(super) fn write_record(&mut self, now: Timestamp) {
        if self.storage.range().is_none() {
            return;
        }
        let Some((state, replicated)) = self.take_record(now) else { return };
        let Some(transaction) = self.storage.transaction() else { return };
        let record = Some(core::mem::take(&mut self.gaps));
        let flight = InFlight { record, ..InFlight::without_ids() };
        self.storage.write(Transaction { replicated, shard_state: Some(state), ..transaction }, flight);
    }

    /// Give due timers to their workflows. Those of namespaces that are active elsewhere wait until these are active
    /// here.
    pub(super) fn fire_timers(&mut self, now: Timestamp) {
        while let Some(task) = self.queues.pop_due(now) {
            if task.kind == TaskKind::Timer(crate::task::TimerTask::Archive) {
                self.archive(task.run.workflow.namespace, task.key);
            } else if self.is_active(task.run.workflow.namespace) || is_local(&task.kind) {
                self.park(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
            }
        }
    }
}

/// Whether every cluster does the task by itself, active or not.
fn is_local(kind: &TaskKind) -> bool {
    matches!(kind, TaskKind::Timer(crate::task::TimerTask::Retention))
}

fn written(row: &BacklogTask) -> Option<Timestamp> {
    match &row.task.kind {
        TaskKind::Replication(ReplicationTask::History(stretch)) => Some(stretch.written),
        TaskKind::Replication(
            ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. },
        ) => Some(*written),
        _ => None,
    }
}

/// Tasks per frame and per read of older ones.
const FRAME_TASKS: usize = 128;
/// Tasks that are looked at together, when they are in memory.
const LOOK: usize = 512;
/// A frame is closed when its events reach this, well below what a message may hold.
const FRAME_BYTES: usize = 1 << 20;
/// Nanoseconds between the moments at which replication tasks are sent. Sending one write costs about as much as
/// sending ten, and the way to a peer takes about that long anyway.
const BEAT: i64 = 40_000_000;
/// How far peers are is stored with the next write, or by itself after this long.
pub(super) const RECORD_AFTER: Duration = Duration::from_secs(2);

const _: () = assert!(FRAME_TASKS <= WINDOW, "a frame fits the window");
