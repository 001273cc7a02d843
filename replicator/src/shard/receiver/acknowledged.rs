//! The watermark that this shard has acknowledged to each peer shard.
//!
//! A restarted peer may not know that its tasks were acknowledged, and sends them again. Meanwhile their runs may have
//! closed and been removed in every cluster, without leaving a tombstone (`sender/memberships.rs`). Such a task must
//! not recreate its run.
//!
//! A watermark holds for the store incarnation that it was given to. A cluster that is rebuilt, or restored from a backup,
//! has a new one. Acknowledgements to the previous incarnation apply only to the tasks that it has from the backup, which
//! it may send again on any later stream.
//!
//! A stored watermark that may stem from a lost store (`shard/old_records.rs`) covers only the tasks up to a time, until the
//! peer's present store has earned a watermark of its own.

use alloc::{collections::BTreeMap, vec::Vec};

use bytes::Bytes;
use proto::meridian::persistence::v1::{Acknowledged as Stored, ShardRecord};

use crate::{
    ids::{ClusterId, ShardId, StoreIncarnation, TaskId},
    io::{StreamKey, StreamRole},
    stream::terms::Position,
    time::Timestamp,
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
    /// Set if the watermark may stem from a lost store with the same incarnation: when it was stored.
    covers_until: Option<Timestamp>,
    /// The newest task that has arrived from the incarnation.
    newest: Option<Position>,
}

impl Watermark {
    fn from_stored(stored: &Stored) -> Option<Self> {
        let incarnation = StoreIncarnation::from_bytes(stored.life.as_ref().try_into().ok()?);
        let covers_until = (stored.covers_until != 0).then_some(Timestamp(stored.covers_until));
        Some(Self {
            incarnation,
            below: TaskId(stored.below_task_id),
            covers_until,
            newest: stored.newest.map(Into::into),
        })
    }

    fn covers(self, task: TaskId, written_at: Timestamp) -> bool {
        task < self.below && self.covers_until.is_none_or(|end| written_at <= end)
    }

    /// The watermark after an acknowledgement to the peer's present store, whose newest task is from `newest_task_time`.
    fn advanced(self, below: TaskId, newest_task_time: Option<Timestamp>) -> Self {
        let Some(end) = self.covers_until else { return Self { below: below.max(self.below), ..self } };
        let is_resending_old_tasks = below < self.below && newest_task_time <= Some(end);
        if is_resending_old_tasks { self } else { Self { below, covers_until: None, ..self } }
    }
}

impl AckedWatermarks {
    /// Restores from the shard record the watermarks that are not known yet.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        for stored in &record.acknowledged {
            let (cluster, shard) = (ClusterId(stored.cluster_id), ShardId(stored.shard_id));
            let Some(watermark) = Watermark::from_stored(stored) else { continue };
            let known = self.of_stream(StreamKey { cluster, shard, role: StreamRole::Target });
            if let Some(known) = known.iter_mut().find(|known| known.incarnation == watermark.incarnation) {
                // What has arrived meanwhile is not checked against this position yet.
                known.newest = watermark.newest;
            } else if known.len() < MAX_INCARNATIONS {
                known.push(watermark);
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
                is_of_present_store: watermark.incarnation == StoreIncarnation::LEGACY_FIRST
                    && watermark.covers_until.is_none(),
                covers_until: watermark.covers_until.map_or(0, |end| end.0),
                newest: watermark.newest.map(Into::into),
            })
        });
        record.acknowledged = stored.collect();
    }

    /// Records that every task of an incarnation with a lower id is acknowledged.
    pub(super) fn advance(
        &mut self,
        key: StreamKey,
        incarnation: StoreIncarnation,
        below: TaskId,
        newest_task_time: Option<Timestamp>,
    ) {
        let known = self.of_stream(key);
        let index = known.iter().position(|known| known.incarnation == incarnation);
        let watermark = match index {
            Some(index) => known.remove(index).advanced(below, newest_task_time),
            None => Watermark { incarnation, below, covers_until: None, newest: None },
        };
        known.truncate(MAX_INCARNATIONS - 1);
        known.insert(0, watermark);
    }

    /// Records the newest task of an incarnation, if any of its tasks were acknowledged.
    pub(super) fn set_newest(&mut self, key: StreamKey, incarnation: StoreIncarnation, newest: Position) {
        if let Some(known) = self.0.get_mut(&key).into_iter().flatten().find(|known| known.incarnation == incarnation) {
            known.newest = Some(newest.later(known.newest));
        }
    }

    /// The newest task of an incarnation.
    pub(super) fn newest(&self, key: StreamKey, incarnation: StoreIncarnation) -> Option<Position> {
        self.0.get(&key)?.iter().find(|known| known.incarnation == incarnation)?.newest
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
    pub(super) fn contains_task(
        &self,
        key: StreamKey,
        incarnation: Option<StoreIncarnation>,
        task: TaskId,
        written_at: Timestamp,
    ) -> bool {
        let mut watermarks = self.0.get(&key).into_iter().flatten();
        watermarks.any(|known| Some(known.incarnation) == incarnation && known.covers(task, written_at))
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
        watermarks.advance(STREAM, backup, TaskId(50), None);
        watermarks.advance(STREAM, restored, TaskId(1000), None);
        watermarks.advance(STREAM, backup, TaskId(20), None);
        let mut record = ShardRecord::default();
        watermarks.save(&mut record);
        let mut read = AckedWatermarks::default();
        read.restore(&record);
        let tasks = [(backup, 49), (backup, 50), (restored, 999)];
        assert_eq!(
            tasks.map(|(by, task)| read.contains_task(STREAM, Some(by), TaskId(task), Timestamp::ZERO)),
            [true, false, true]
        );
    }

    #[test]
    fn a_watermark_that_may_be_of_a_lost_store_covers_no_later_task() {
        let mut watermarks = reloaded(&of_first_store(200, seconds(60)));
        assert_eq!([(5, 60), (5, 61), (200, 60)].map(|task| covers(&watermarks, task)), [true, false, false]);
        // The peer sends old tasks again, and this shard restarts.
        watermarks.advance(STREAM, LEGACY, TaskId(3), Some(seconds(50)));
        let mut record = ShardRecord { written_at: seconds(90).0, ..ShardRecord::default() };
        watermarks.save(&mut record);
        assert_eq!([(5, 60), (5, 61)].map(|task| covers(&reloaded(&record), task)), [true, false]);
    }

    #[test]
    fn the_present_store_earns_its_own_watermark_in_place_of_one_that_may_be_of_a_lost_store() {
        for (below, newest) in [(10, 70), (300, 50)] {
            let (mut watermarks, mut record) = (reloaded(&of_first_store(200, seconds(60))), ShardRecord::default());
            watermarks.advance(STREAM, LEGACY, TaskId(below), Some(seconds(newest)));
            watermarks.save(&mut record);
            assert_eq!([(below - 1, 999), (below, 0)].map(|task| covers(&reloaded(&record), task)), [true, false]);
        }
    }

    const LEGACY: StoreIncarnation = StoreIncarnation::LEGACY_FIRST;

    fn seconds(count: i64) -> Timestamp {
        Timestamp::from_millis(1_000 * count)
    }

    fn of_first_store(below_task_id: i64, written_at: Timestamp) -> ShardRecord {
        let life = Bytes::copy_from_slice(LEGACY.as_bytes());
        let row = Stored { cluster_id: 2, shard_id: 1, life, below_task_id, ..Stored::default() };
        ShardRecord { acknowledged: [row].into(), written_at: written_at.0, ..ShardRecord::default() }
    }

    fn reloaded(record: &ShardRecord) -> AckedWatermarks {
        let (mut watermarks, mut record) = (AckedWatermarks::default(), record.clone());
        crate::shard::old_records::convert(&mut record, seconds(1_000));
        watermarks.restore(&record);
        watermarks
    }

    fn covers(watermarks: &AckedWatermarks, (task, written_at): (i64, i64)) -> bool {
        watermarks.contains_task(STREAM, Some(LEGACY), TaskId(task), seconds(written_at))
    }

    #[test]
    fn a_stream_forgets_its_oldest_incarnation() {
        let incarnations = [1, 2, 3, 4, 5].map(|byte| StoreIncarnation::from_bytes([byte; 16]));
        let mut watermarks = AckedWatermarks::default();
        for incarnation in incarnations {
            watermarks.advance(STREAM, incarnation, TaskId(2), None);
        }
        let known = incarnations.map(|by| watermarks.contains_task(STREAM, Some(by), TaskId(1), Timestamp::ZERO));
        assert_eq!(known, [false, true, true, true, true]);
    }
}
