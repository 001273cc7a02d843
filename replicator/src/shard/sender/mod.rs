//! Replication to peers: the queue of replication tasks, the outbound streams, and resyncs.

mod continuity;
mod frontier;
mod memberships;
mod progress;
mod rejoining;
mod removals;
mod resyncing;
mod resyncs;
mod sending;

use alloc::{boxed::Box, collections::BTreeMap};
use core::ops::DerefMut;

use proto::{
    meridian::{persistence::v1::ShardRecord, replication::v1::StreamExtension},
    temporal::server::api::replication::v1::WorkflowReplicationMessages,
};

use self::{frontier::OwnFrontier, memberships::Memberships, resyncs::ResyncSessions};
use crate::{
    ids::{ClusterId, NamespaceId, ShardId, TaskId},
    io::{BacklogTask, Frame, Output, StreamKey, StreamRole},
    placement::VersionMap,
    shard::{metadata::Metadata, storage::Storage},
    stream::{BacklogLimit, ReplicationQueue, Source, scan::Scan},
    tables::TablePool,
    time::Timestamp,
    version::Topology,
};

pub(super) use self::{
    continuity::Predecessor,
    frontier::{schedule_frontier, schedule_frontier_for},
    memberships::RunFootprint,
    rejoining::MembershipChange,
    sending::{FrameFlags, next_tick},
};

/// The sending side of a shard.
#[derive(Debug, Default)]
pub(crate) struct Sender {
    /// The replication tasks that are retained for peers.
    queue: ReplicationQueue,
    /// The outbound streams.
    sources: BTreeMap<StreamKey, Source>,
    /// Since when tasks have been written while no peer has acknowledged any.
    unacknowledged_since: Option<Timestamp>,
    /// Whether the stored record names a task, and shows no stream as having acknowledged that task.
    has_anchor: bool,
    /// When replication tasks were last sent.
    last_send_tick: Timestamp,
    /// The resyncs that peer shards have requested.
    resyncs: ResyncSessions,
    /// Which clusters are members of each namespace, and what those that left may still have.
    memberships: Memberships,
    /// How far the peers have applied this shard's writes.
    frontier: OwnFrontier,
    /// What the streams need from the driver.
    pacing: alloc::collections::VecDeque<(StreamKey, crate::stream::pacing::Pacing)>,
}

impl Sender {
    /// Limits how much of the queue is retained for a disconnected peer.
    pub(crate) fn set_backlog_limit(&mut self, limit: BacklogLimit) {
        self.queue.set_backlog_limit(limit);
    }

    /// That limit.
    pub(crate) fn backlog_limit(&self) -> BacklogLimit {
        self.queue.backlog_limit()
    }

    /// Whether a stream to the cluster is open.
    pub(crate) fn is_connected(&self, cluster: ClusterId) -> bool {
        self.sources.values().any(|source| source.is_open && source.key.cluster == cluster)
    }

    /// A frame without tasks for a peer's shard, if its stream is open.
    pub(crate) fn announcement(
        &self,
        (cluster, shard): (ClusterId, ShardId),
        extension: StreamExtension,
    ) -> Option<Output> {
        let source =
            self.sources.get(&StreamKey { cluster, shard, role: StreamRole::Source }).filter(|it| it.is_open)?;
        let messages = WorkflowReplicationMessages { meridian: Some(extension), ..Default::default() };
        Some(Output::Frame(source.key, Box::new(Frame::Tasks(messages))))
    }

    /// Sends the frontier to every peer, if it has changed.
    pub(in crate::shard) fn announce_frontier(&mut self, meta: &Metadata, storage: &mut Storage) {
        self.frontier.announce(&self.sources, meta, storage);
    }

    /// Limits the memory that the newest tasks use, in bytes.
    pub(crate) fn set_memory_limit(&mut self, bytes: usize) {
        self.queue.set_cache_limit(bytes);
    }

    /// The estimated bytes of the cached replication tasks.
    pub(crate) fn memory_used(&self) -> usize {
        self.queue.cached_bytes()
    }

    /// Shares the table of memberships with other shards, if it has changed.
    pub(crate) fn share_tables<P: DerefMut<Target = TablePool>>(&mut self, pool: impl Fn() -> P) {
        if self.memberships.known.is_own() {
            self.memberships.known.share(&mut pool().members);
        }
    }

    /// The other clusters that were members of a namespace when this shard last recorded them.
    pub(crate) fn recorded_members(&self, id: NamespaceId) -> impl Iterator<Item = ClusterId> + '_ {
        self.known_members(id).filter(move |cluster| !self.memberships.needs_resync(*cluster, id))
    }

    /// Whether a cluster was told that tasks were dropped which it lacks.
    pub(crate) fn has_announced_gap(&self, cluster: ClusterId) -> bool {
        self.sources.values().any(|source| source.key.cluster == cluster && source.has_announced_gap)
    }

    /// The other clusters that are members of a namespace, or have been.
    pub(crate) fn known_members(&self, id: NamespaceId) -> impl Iterator<Item = ClusterId> + '_ {
        self.memberships.of_namespace(id).map(|(cluster, _)| cluster)
    }

    /// Adds a durable replication task.
    pub(crate) fn add(&mut self, now: Timestamp, row: BacklogTask) {
        self.frontier.on_written(row.task.key.id.next());
        self.unacknowledged_since.get_or_insert(now);
        self.queue.add(now, row);
    }

    /// Restores the state from the shard record. Task ids from `end` on belong to the new range. `is_first` means that
    /// the in-memory state has nothing newer than the record.
    pub(crate) fn restore(&mut self, record: &ShardRecord, end: TaskId, is_first: bool) {
        self.queue.restore(record);
        self.has_anchor = false;
        self.frontier.on_written(end);
        if is_first {
            self.memberships = Memberships::from_record(record);
        }
        let base = self.queue.written.base();
        for reader in &record.readers {
            let (cluster, shard) = (ClusterId(reader.cluster_id), ShardId(reader.shard_id));
            let key = StreamKey { cluster, shard, role: StreamRole::Source };
            let acked = TaskId(reader.acked_task_id);
            // The peer may have connected before the record was loaded, when nothing was known about it.
            let source = self.sources.entry(key).or_insert_with(|| Source::new(key, acked, base));
            if source.acked < acked {
                // Another host has received acknowledgements from the peer since, so this host's view of its quarantine
                // is stale.
                (source.acked, source.quarantined_namespaces) = (acked, None);
            }
            let counted =
                reader.counted.filter(|_| record.written.as_ref().is_some_and(|it| it.base_task_id == base.0));
            if let Some(counted) = counted.filter(|it| source.scan.resumes_after() < TaskId(it.through_task_id)) {
                source.scan = Scan::resume(counted.into(), TaskId(reader.proved_task_id));
            }
            source.needs_resync |= reader.lacks_some;
            source.has_announced_gap |= reader.lacks_some && !record.recovering.is_empty();
            source.is_recorded_as_closed = reader.left != 0;
            source.first_quarantined = source.first_quarantined.max(TaskId::from_wire(reader.held_task_id));
            // A stream that was open when the record was written may have stayed open until the previous owner stopped.
            source.next_task_at_close =
                source.next_task_at_close.max(if reader.left == 0 { end } else { TaskId(reader.left) });
        }
        // Tasks that were written under an earlier range exist only in the store.
        self.queue.clear_cache(TaskId(end.0 - 1));
        self.rewind();
    }

    /// Saves the state to the shard record. `carried`: the last replication task of the transaction that stores the record.
    pub(in crate::shard) fn save(
        &mut self,
        record: &mut ShardRecord,
        carried: Option<TaskId>,
        is_recovering: bool,
        meta: &Metadata,
    ) {
        record.written = self.queue.written.to_stored(carried);
        let newest = carried.or(self.queue.written.terms().newest());
        self.has_anchor = newest.is_some_and(|task| self.sources.values().all(|it| it.scan.resumes_after() < task));
        record.readers = self.sources.values().map(shard_record_reader).collect();
        for (source, reader) in self.sources.values_mut().zip(&mut record.readers) {
            if record.written.is_some() {
                let (counted, proved) = source.scan.to_stored();
                (reader.counted, reader.proved_task_id) = (Some(counted.into()), proved.0);
            }
            // A recovery must not take the peer's lack of a run for its removal, even after a restart.
            reader.lacks_some |= is_recovering && source.has_announced_gap;
            source.is_recorded_as_closed = reader.left != 0;
        }
        self.queue.store(record);
        self.memberships.save(record, |id, cluster| {
            meta.is_initial_member(id) && meta.namespaces[&id].initial_members.has_cluster(cluster)
        });
    }

    /// Drops the in-memory queue, which does not match a store that was restored from a backup.
    pub(crate) fn clear_queue(&mut self) {
        self.queue.reset();
    }

    /// After a restore: a stream that the backup shows as closed may have reopened since, and delivered any of its runs.
    pub(crate) fn assume_sent_below(&mut self, end: TaskId) {
        self.sources.values_mut().for_each(|source| source.next_task_at_close = end);
    }

    /// Treats all tasks before `next` as deleted.
    pub(crate) fn abandon_queue(&mut self, next: TaskId) {
        self.queue.discard_through(next);
    }

    /// Handles a write that was to store the record and truncate the queue, and failed or has an unknown outcome.
    pub(crate) fn on_record_failed(&mut self) {
        self.has_anchor = false;
        self.queue.on_deletion_failed();
    }

    /// Rewinds all streams, so that unacknowledged tasks are sent again.
    pub(crate) fn rewind(&mut self) {
        self.sources.values_mut().for_each(Source::rewind);
    }

    /// Abandons the reads in flight, whose results will not be delivered.
    pub(crate) fn abandon_reads(&mut self) {
        self.resyncs.abandon_reads();
    }

    /// Drops the streams and resyncs of clusters that were removed.
    pub(crate) fn retain(&mut self, topology: &Topology) {
        self.sources.retain(|key, _| topology.name_of(key.cluster).is_some());
        self.resyncs.retain(|cluster| topology.name_of(cluster).is_some());
        topology.retired().iter().for_each(|cluster| self.memberships.forget(*cluster));
    }

    /// Queues an announcement to every peer, behind all tasks below `end`, that this shard has stopped writing for a
    /// namespace.
    pub(crate) fn announce_quiesced(&mut self, end: TaskId, id: NamespaceId, versions: &VersionMap) {
        self.sources.values_mut().for_each(|source| source.unannounced_quiesced.push((end, id, versions.clone())));
    }

    /// Withdraws that announcement from the streams that have not sent it yet.
    pub(crate) fn withdraw_quiesced(&mut self, id: NamespaceId) {
        self.sources
            .values_mut()
            .for_each(|source| source.unannounced_quiesced.retain(|(_, quiesced, _)| *quiesced != id));
    }

    /// Whether a restored cluster is waiting for a resync of the namespace that has not started.
    pub(crate) fn is_restored_peer_waiting(&self, cluster: ClusterId, namespace: NamespaceId) -> bool {
        self.resyncs.is_restored_peer_waiting(cluster, namespace)
    }
}

fn shard_record_reader(source: &Source) -> proto::meridian::persistence::v1::Reader {
    proto::meridian::persistence::v1::Reader {
        cluster_id: source.key.cluster.0,
        shard_id: source.key.shard.0,
        acked_task_id: source.acked.0,
        left: if source.is_open { 0 } else { source.next_task_at_close.0 },
        lacks_some: source.needs_resync,
        held_task_id: TaskId::to_wire(source.first_quarantined),
        are_features_unknown: true,
        ..Default::default()
    }
}
