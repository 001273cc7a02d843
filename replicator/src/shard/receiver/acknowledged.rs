//! The watermark that this shard has acknowledged to each peer shard.
//!
//! A restarted peer may not know that its tasks were acknowledged, and sends them again. Meanwhile their runs may have
//! closed and been removed in every cluster, without leaving a tombstone (`sender/memberships.rs`). Such a task must
//! not recreate its run.
//!
//! A cluster that is rebuilt, or restored from a backup, has a new store incarnation. Acknowledgements to the previous
//! incarnation apply only to the tasks that it has from the backup, which it may send again on any later stream.

use alloc::{collections::BTreeMap, vec::Vec};

use bytes::Bytes;
use proto::meridian::persistence::v1::{Acknowledged as Stored, ShardRecord};

use crate::{
    ids::{ClusterId, ShardId, StoreIncarnation, TaskId},
    io::{StreamKey, StreamRole},
    version::Topology,
};

/// The watermarks of each stream, the one that advanced last first.
#[derive(Debug, Default)]
pub(super) struct AckedWatermarks(BTreeMap<StreamKey, Vec<Watermark>>);

/// Every task that an incarnation wrote with an id below `below` was acknowledged.
#[derive(Clone, Copy, Debug)]
struct Watermark {
    incarnation: StoreIncarnation,
    below: TaskId,
}

impl AckedWatermarks {
    /// Restores from the shard record the watermarks that are not known yet.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        for stored in &record.acknowledged {
            let (cluster, shard) = (ClusterId(stored.cluster_id), ShardId(stored.shard_id));
            let Ok(incarnation) = stored.life.as_ref().try_into().map(StoreIncarnation::from_bytes) else { continue };
            let known = self.of_stream(StreamKey { cluster, shard, role: StreamRole::Target });
            if known.len() < MAX_INCARNATIONS && known.iter().all(|known| known.incarnation != incarnation) {
                known.push(Watermark { incarnation, below: TaskId(stored.below_task_id) });
            }
        }
    }

    /// Saves the watermarks to the shard record.
    pub(super) fn save(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().flat_map(|(key, watermarks)| {
            watermarks.iter().map(|watermark| Stored {
                cluster_id: key.cluster.0,
                shard_id: key.shard.0,
                life: Bytes::copy_from_slice(watermark.incarnation.as_bytes()),
                below_task_id: watermark.below.0,
            })
        });
        record.acknowledged = stored.collect();
    }

    /// Records that every task of an incarnation with a lower id is acknowledged.
    pub(super) fn advance(&mut self, key: StreamKey, incarnation: StoreIncarnation, below: TaskId) {
        let known = self.of_stream(key);
        let index = known.iter().position(|known| known.incarnation == incarnation);
        let below = index.map_or(below, |index| below.max(known.remove(index).below));
        known.truncate(MAX_INCARNATIONS - 1);
        known.insert(0, Watermark { incarnation, below });
    }

    /// The watermarks of a stream, by the number of the peer's store incarnation.
    pub(super) fn by_incarnation(&self, key: StreamKey) -> BTreeMap<u64, i64> {
        self.0.get(&key).into_iter().flatten().map(|known| (known.incarnation.number(), known.below.0)).collect()
    }

    /// Whether any task of a stream was ever acknowledged.
    pub(super) fn contains_stream(&self, key: StreamKey) -> bool {
        self.0.contains_key(&key)
    }

    /// Whether the task was already acknowledged.
    pub(super) fn contains_task(&self, key: StreamKey, incarnation: Option<StoreIncarnation>, task: TaskId) -> bool {
        self.0.get(&key).into_iter().flatten().any(|known| Some(known.incarnation) == incarnation && task < known.below)
    }

    /// Forgets the clusters that will never return.
    pub(super) fn forget_retired(&mut self, topology: &Topology) {
        self.0.retain(|key, _| !topology.retired().contains(&key.cluster));
    }

    fn of_stream(&mut self, key: StreamKey) -> &mut Vec<Watermark> {
        self.0.entry(key).or_insert_with(|| Vec::with_capacity(1))
    }
}

/// Incarnations whose watermarks a stream keeps: the present one, that of its backup, and those of restores between.
const MAX_INCARNATIONS: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: StreamKey = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Target };

    #[test]
    fn the_watermark_of_a_backup_outlasts_acknowledgements_to_the_restored_store() {
        let [backup, restored] = [1, 2].map(|byte| StoreIncarnation::from_bytes([byte; 16]));
        let mut watermarks = AckedWatermarks::default();
        watermarks.advance(STREAM, backup, TaskId(50));
        watermarks.advance(STREAM, restored, TaskId(1000));
        watermarks.advance(STREAM, backup, TaskId(20));
        let mut record = ShardRecord::default();
        watermarks.save(&mut record);
        let mut read = AckedWatermarks::default();
        read.restore(&record);
        let tasks = [(backup, 49), (backup, 50), (restored, 999)];
        assert_eq!(tasks.map(|(by, task)| read.contains_task(STREAM, Some(by), TaskId(task))), [true, false, true]);
    }

    #[test]
    fn a_stream_forgets_its_oldest_incarnation() {
        let incarnations = [1, 2, 3, 4, 5].map(|byte| StoreIncarnation::from_bytes([byte; 16]));
        let mut watermarks = AckedWatermarks::default();
        for incarnation in incarnations {
            watermarks.advance(STREAM, incarnation, TaskId(2));
        }
        let known = incarnations.map(|by| watermarks.contains_task(STREAM, Some(by), TaskId(1)));
        assert_eq!(known, [false, true, true, true, true]);
    }
}
