//! The watermark that this shard has acknowledged to each peer shard.
//!
//! A restarted peer may not know that its tasks were acknowledged, and sends them again. Meanwhile their runs may have
//! closed and been removed in every cluster, without leaving a tombstone (`sender/memberships.rs`). Such a task must
//! not recreate its run.
//!
//! A cluster that is rebuilt, or restored from a backup, has a new store incarnation. Acknowledgements to the previous
//! incarnation apply only to the tasks that it has from the backup.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use proto::meridian::persistence::v1::{Acknowledged as Stored, ShardRecord};

use crate::{
    ids::{ClusterId, ShardId, StoreIncarnation, TaskId},
    io::{StreamKey, StreamRole},
};

/// For each stream: the peer's store incarnation, and the task id below which everything was acknowledged to it.
#[derive(Debug, Default)]
pub(super) struct AckedWatermarks(BTreeMap<StreamKey, (StoreIncarnation, TaskId)>);

impl AckedWatermarks {
    /// Restores from the shard record the streams that are not known yet.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        for stored in &record.acknowledged {
            let (cluster, shard) = (ClusterId(stored.cluster_id), ShardId(stored.shard_id));
            if let Ok(store_incarnation) = stored.life.as_ref().try_into() {
                let read = (StoreIncarnation::from_bytes(store_incarnation), TaskId(stored.below_task_id));
                self.0.entry(StreamKey { cluster, shard, role: StreamRole::Target }).or_insert(read);
            }
        }
    }

    /// Saves the watermarks to the shard record.
    pub(super) fn save(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().map(|(key, (store_incarnation, below))| Stored {
            cluster_id: key.cluster.0,
            shard_id: key.shard.0,
            life: Bytes::copy_from_slice(store_incarnation.as_bytes()),
            below_task_id: below.0,
        });
        record.acknowledged = stored.collect();
    }

    /// Records that every task with a lower id is acknowledged.
    pub(super) fn advance(&mut self, key: StreamKey, store_incarnation: StoreIncarnation, below: TaskId) {
        let known = self.0.get(&key).filter(|(known, _)| *known == store_incarnation);
        let below = known.map_or(below, |(_, known)| below.max(*known));
        self.0.insert(key, (store_incarnation, below));
    }

    /// Whether any task of a stream was ever acknowledged.
    pub(super) fn contains_stream(&self, key: StreamKey) -> bool {
        self.0.contains_key(&key)
    }

    /// Whether the task was already acknowledged.
    pub(super) fn contains_task(
        &self,
        key: StreamKey,
        store_incarnation: Option<StoreIncarnation>,
        task: TaskId,
    ) -> bool {
        self.0.get(&key).is_some_and(|(known, below)| Some(*known) == store_incarnation && task < *below)
    }
}
