//! Replication from peers: the inbound streams, their acknowledgements, and the resyncs that this shard needs.

mod acknowledged;
mod continuity;
mod frontiers;
mod losses;
mod missed;
mod receiving;
mod resyncing;
mod temporal;
mod unknown_namespaces;

pub(super) use self::{
    frontiers::Frontiers,
    receiving::{Announcement, Received},
    temporal::KEEP_ALIVE_INTERVAL,
    unknown_namespaces::UNKNOWN_NAMESPACE_TIMEOUT,
};

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use proto::meridian::persistence::v1::ShardRecord;

use self::{acknowledged::AckedWatermarks, losses::PeerLosses, missed::Missed, unknown_namespaces::UnknownNamespaces};
use crate::{
    ids::{NamespaceId, TaskId},
    io::StreamKey,
    shard::{
        metadata::Metadata,
        timers::{Timer, Timers},
        work::{InboundOrigin, InboundTask},
    },
    stability::Backup,
    stream::{
        Target,
        resync::{Resyncs, parse_id},
    },
    tables::TablePool,
    time::Timestamp,
    version::Topology,
};

/// The receiving side of a shard.
#[derive(Debug, Default)]
pub(crate) struct Receiver {
    /// The inbound streams.
    targets: BTreeMap<StreamKey, Target>,
    /// The watermarks that were acknowledged to peers.
    acknowledged: AckedWatermarks,
    /// How far third clusters have applied the writes of peers.
    frontiers: Frontiers,
    /// The resyncs that this shard needs. Those that a previous owner recorded are missing until the shard record is
    /// loaded.
    resyncs: Resyncs,
    /// Watermarks of peers that have deleted tasks which this shard lacks. They take effect once the resync request is
    /// persisted.
    gaps: Vec<(StreamKey, TaskId)>,
    /// When peers last lost data.
    losses: PeerLosses,
    /// Peers' tasks of namespaces that are not known here yet.
    unknown: UnknownNamespaces,
    /// The namespaces that are not known here yet, and of which tasks may have been lost.
    missed: Missed,
    /// Those of them that the stored record has.
    stored_missed: Missed,
}

/// The losses that a write of the shard record stores. The lost tasks are acknowledged only once the record is durable.
#[derive(Debug)]
pub(crate) struct RecordedGaps {
    /// The watermarks of peers that have announced a gap.
    watermarks: Vec<(StreamKey, TaskId)>,
    missed: Missed,
}

impl Receiver {
    /// Shares the tables of resynced and of quiesced namespaces with other shards, if they have changed.
    pub(crate) fn share_tables<P: core::ops::DerefMut<Target = TablePool>>(&mut self, pool: impl Fn() -> P) {
        if self.resyncs.table().is_own() {
            self.resyncs.table().share(&mut pool().namespaces);
        }
        for table in self.targets.values_mut().map(Target::table).filter(|table| table.is_own()) {
            table.share(&mut pool().versions);
        }
    }

    /// Returns an inbound stream.
    pub(crate) fn target(&self, key: StreamKey) -> Option<&Target> {
        self.targets.get(&key)
    }

    /// Returns all inbound streams.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.values()
    }

    /// How far third clusters have applied the writes of peers.
    pub(crate) fn frontiers(&self) -> &Frontiers {
        &self.frontiers
    }

    /// Whether a peer was ever restored from a backup.
    pub(crate) fn has_restored_peer(&self) -> bool {
        self.losses.has_restore()
    }

    /// When peers last lost data.
    pub(crate) fn losses(&self) -> &PeerLosses {
        &self.losses
    }

    /// The resyncs that this shard needs or has completed.
    pub(crate) fn resyncs(&self) -> &Resyncs {
        &self.resyncs
    }

    /// Acknowledges on every open stream, naming the namespace's failover version. The first acknowledgement of a stream names it anyway.
    pub(crate) fn announce_failover(&mut self, now: Timestamp, namespace: NamespaceId, timers: &mut Timers) {
        for target in self.targets.values_mut().filter(|target| target.is_open) {
            let Some(failed_over) = &mut target.failed_over else { continue };
            failed_over.insert(namespace);
            target.force_ack();
            timers.set_if_unset(Timer::Ack, now);
        }
    }

    /// Requests a resync of a namespace on a stream.
    pub(crate) fn request_resync(&mut self, stream: StreamKey, namespace: NamespaceId) {
        self.resyncs.start(stream, namespace);
    }

    /// Discards the namespace's resync state. Returns whether there was any.
    pub(crate) fn reset_resync(&mut self, namespace: NamespaceId) -> bool {
        self.resyncs.forget(namespace)
    }

    /// The backup from which a peer was restored, as its last frame has named it.
    pub(crate) fn backup_of(&self, key: StreamKey) -> Backup {
        let named = self.target(key).and_then(|target| target.backup);
        Backup { cluster: key.cluster, incarnation: named.map(|(incarnation, _)| incarnation) }
    }

    /// Whether the peer has resent a task that was already acknowledged.
    pub(crate) fn is_redelivered(&self, inbound: &InboundTask) -> bool {
        let (key, task, written_at) = (inbound.stream, inbound.incoming.task, inbound.incoming.written_at);
        let is_acknowledged = |target: &Target| {
            let incarnations = [target.store_incarnation, target.incarnation_of(task)];
            incarnations
                .into_iter()
                .any(|incarnation| self.acknowledged.contains_task(key, incarnation, task, written_at))
        };
        matches!(inbound.origin, InboundOrigin::Streamed(_)) && self.target(key).is_some_and(is_acknowledged)
    }

    /// Restores the state when the shard record is first loaded.
    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        self.resyncs.restore(record);
        self.acknowledged.restore(record);
        self.frontiers.restore(record);
        self.losses.restore(record);
        self.stored_missed = Missed::from_stored(record.missed.as_ref());
        self.missed.merge(&self.stored_missed);
    }

    /// Adds the resyncs that another host has found necessary while it owned the shard. That host has acknowledged the gaps, so no
    /// peer announces them again.
    pub(in crate::shard) fn inherit_resyncs(&mut self, record: &ShardRecord, meta: &Metadata) {
        self.stored_missed = Missed::from_stored(record.missed.as_ref());
        self.missed.merge(&self.stored_missed);
        let listed = BTreeSet::from_iter(record.seeded.iter().filter_map(parse_id));
        for &id in meta.namespaces.keys() {
            if self.missed.take(id) && meta.is_initial_member(id) && !listed.contains(&id) {
                self.resyncs.forget(id);
            }
        }
        self.resyncs.restore_pending(record);
    }

    /// Records that any namespace may lack tasks, because the shard record is unreadable.
    pub(crate) fn assume_all_missed(&mut self) {
        self.missed = Missed::All;
    }

    /// Saves the state to the shard record.
    pub(in crate::shard) fn save(&self, record: &mut ShardRecord, meta: &Metadata) {
        let is_implied = |id| meta.is_initial_member(id) && !self.missed.contains(id);
        self.resyncs.store(record, is_implied);
        let incomplete = meta.namespaces.keys().copied().filter(|id| !self.resyncs.has_completed(*id));
        record.missed = self.missed.to_stored(incomplete.filter(|id| is_implied(*id)));
        self.acknowledged.save(record);
        self.frontiers.save(record);
        self.losses.save(record);
    }

    /// Resets the persisted state after a restore from a backup, because the store lacks some of what was received.
    pub(crate) fn clear_stored(&mut self) {
        (self.resyncs, self.acknowledged) = Default::default();
    }

    /// Takes the gap watermarks, which take effect once the record that is about to be written is durable.
    pub(crate) fn take_gaps(&mut self) -> RecordedGaps {
        RecordedGaps { watermarks: core::mem::take(&mut self.gaps), missed: self.missed.clone() }
    }

    /// Applies the gap watermarks once that record is durable.
    pub(crate) fn on_gaps_stored(&mut self, gaps: RecordedGaps) {
        self.stored_missed = gaps.missed;
        for (key, high) in gaps.watermarks {
            if let Some(target) = self.targets.get_mut(&key) {
                target.on_watermark(high);
                target.held_at = self.gaps.iter().any(|(other, _)| *other == key).then_some(high);
            }
        }
    }

    /// Puts the gap watermarks back for the next record after a failed write.
    pub(crate) fn requeue_gaps(&mut self, gaps: RecordedGaps) {
        self.gaps.extend(gaps.watermarks);
    }

    /// Drops the streams of clusters that were removed.
    pub(crate) fn retain(&mut self, topology: &Topology) {
        self.targets.retain(|key, _| topology.name_of(key.cluster).is_some());
        self.acknowledged.forget_retired(topology);
        self.frontiers.retain(topology);
        self.losses.retain(topology);
    }
}
