//! Replication to peers: the queue of replication tasks, the streams that send it, and full resends.

mod memberships;
mod progress;
mod rejoining;
mod resyncing;
mod resyncs;
mod sending;

use alloc::collections::{BTreeMap, BTreeSet};

use proto::meridian::persistence::v1::ShardRecord;

use self::{memberships::Memberships, resyncs::Seeders};
use crate::{
    ids::{ClusterId, NamespaceId, ShardId, TaskId},
    io::{BacklogTask, StreamKey, StreamRole},
    stream::{BacklogLimit, ReplicationQueue, Source},
    time::Timestamp,
    version::{Announced, FailoverVersion, Feature, Topology},
};

pub(crate) use self::memberships::Spread;

/// The sending side of a shard.
#[derive(Debug, Default)]
pub(crate) struct Sender {
    /// The tasks that are kept for peers.
    queue: ReplicationQueue,
    /// The streams on which we send.
    sources: BTreeMap<StreamKey, Source>,
    /// When replication tasks were last sent.
    pumped: Timestamp,
    /// The features that peers know.
    announced: Announced,
    /// The full resends that peers' shards asked for.
    seeders: Seeders,
    /// Which clusters have each namespace, and what those that left may still have.
    memberships: Memberships,
}

impl Sender {
    /// Keep so much of the queue for a disconnected peer, and no more.
    pub(crate) fn limit_backlog(&mut self, limit: BacklogLimit) {
        self.queue.limit(limit);
    }

    /// Limit the bytes that the newest tasks take in memory.
    pub(crate) fn limit_memory(&mut self, bytes: usize) {
        self.queue.limit_memory(bytes);
    }

    /// The features that peers know.
    pub(crate) fn announced(&self) -> &Announced {
        &self.announced
    }

    /// For tests, which do not wait for the first acknowledgement.
    #[cfg(test)]
    pub(crate) fn announced_mut(&mut self) -> &mut Announced {
        &mut self.announced
    }

    /// A replication task is durable. Answers whether the shard's record has changed by that.
    pub(crate) fn add(&mut self, now: Timestamp, row: BacklogTask) -> bool {
        self.queue.add(now, row)
    }

    /// The shard's record was read, and every task from `end` on is of the new range. `is_first`: memory has nothing newer.
    pub(crate) fn restore(&mut self, record: &ShardRecord, end: TaskId, is_first: bool) {
        self.queue.restore(record);
        if is_first {
            self.memberships = Memberships::of(record);
        }
        for reader in &record.readers {
            let (cluster, shard) = (ClusterId(reader.cluster_id), ShardId(reader.shard_id));
            let key = StreamKey { cluster, shard, role: StreamRole::Source };
            let acked = TaskId(reader.acked_task_id);
            // The peer may have connected before the record was read, when nothing was known of it.
            let source = self.sources.entry(key).or_insert_with(|| Source::new(key, acked));
            if source.acked < acked {
                // Another host has heard the peer since. What this one heard of its quarantine is out of date.
                (source.acked, source.held_of) = (acked, None);
            }
            source.lacks_some |= reader.lacks_some;
            source.held = source.held.max(TaskId(reader.held_task_id));
            source.features.get_or_insert_with(|| Feature::of_numbers(&reader.features));
            // A stream that was open when the record was written may have stayed open until the shard's last owner was
            // gone.
            source.left = source.left.max(if reader.left == 0 { end } else { TaskId(reader.left) });
        }
        // Everything that an earlier range wrote is only in the store.
        self.queue.forget_memory(TaskId(end.0 - 1));
        self.rewind();
        self.note_features();
    }

    /// Put its state into the shard's record.
    pub(crate) fn store(&self, record: &mut ShardRecord) {
        record.readers = self.sources.values().map(shard_record_reader).collect();
        self.queue.store(record);
        self.memberships.store(record);
    }

    /// The store was restored from a backup, so the queue in memory is not its own.
    pub(crate) fn forget_queue(&mut self) {
        self.queue.forget_all();
    }

    /// Treat all tasks before this one as deleted.
    pub(crate) fn abandon_queue(&mut self, next: TaskId) {
        self.queue.abandon(next);
    }

    /// The write that was to truncate the queue failed, or its outcome is unknown.
    pub(crate) fn doubt_deletion(&mut self) {
        self.queue.doubt_deletion();
    }

    /// Send again what was not acknowledged.
    pub(crate) fn rewind(&mut self) {
        self.sources.values_mut().for_each(Source::rewind);
    }

    /// The reads under way will not be answered.
    pub(crate) fn forget_reads(&mut self) {
        self.seeders.forget_reads();
    }

    /// Forget the clusters that were removed.
    pub(crate) fn retain(&mut self, topology: &Topology) {
        self.sources.retain(|key, _| topology.name_of(key.cluster).is_some());
        self.seeders.retain(|cluster| topology.name_of(cluster).is_some());
    }

    /// Tell every peer, behind all tasks below `end`, that this shard writes no more for a namespace.
    pub(crate) fn announce_settled(&mut self, end: TaskId, id: NamespaceId, version: FailoverVersion) {
        self.sources.values_mut().for_each(|source| source.owes_settled.push((end, id, version)));
    }

    /// Take that back where it was not sent yet.
    pub(crate) fn withdraw_settled(&mut self, id: NamespaceId) {
        self.sources.values_mut().for_each(|source| source.owes_settled.retain(|(_, settled, _)| *settled != id));
    }

    /// Whether a restored cluster waits for a full resend of a namespace that has not begun.
    pub(crate) fn is_awaited_by_restored(&self, cluster: ClusterId, namespace: NamespaceId) -> bool {
        self.seeders.is_awaited_by_restored(cluster, namespace)
    }

    /// Note what each peer knows: what all of its hosts do.
    fn note_features(&mut self) {
        let mut known: BTreeMap<ClusterId, BTreeSet<Feature>> = BTreeMap::new();
        for source in self.sources.values() {
            let features = source.features.clone().unwrap_or_default();
            let common = known.entry(source.key.cluster).or_insert_with(|| features.clone());
            common.retain(|feature| features.contains(feature));
        }
        self.announced = Announced::default();
        known.into_iter().for_each(|(peer, features)| self.announced.note(peer, features));
    }
}

fn shard_record_reader(source: &Source) -> proto::meridian::persistence::v1::Reader {
    proto::meridian::persistence::v1::Reader {
        cluster_id: source.key.cluster.0,
        shard_id: source.key.shard.0,
        acked_task_id: source.acked.0,
        left: if source.is_open { 0 } else { source.left.0 },
        lacks_some: source.lacks_some,
        held_task_id: source.held.0,
        features: Feature::numbers(source.features.iter().flatten()),
    }
}
