//! How far this shard has acknowledged the tasks of each peer's shard.
//!
//! A peer repeats tasks when it does not know that they were acknowledged, because it was restarted. Meanwhile their runs
//! may be over in every cluster and removed, and nothing is left that remembers them (`sender/memberships.rs`). Such a task must not
//! begin its run again.
//!
//! A cluster that is set up anew, or restored from a backup, has another life. What was acknowledged to the earlier one
//! counts no more.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use proto::meridian::persistence::v1::{Acknowledged as Stored, ShardRecord};

use crate::{
    ids::{ClusterId, Life, ShardId, TaskId},
    io::{StreamKey, StreamRole},
};

/// By stream: the life of the peer's store, and the task below which everything was acknowledged to it.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(BTreeMap<StreamKey, (Life, TaskId)>);

impl Acknowledged {
    /// Read from the shard's record what is not known yet.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        for stored in &record.acknowledged {
            let (cluster, shard) = (ClusterId(stored.cluster_id), ShardId(stored.shard_id));
            if let Ok(life) = stored.life.as_ref().try_into() {
                let read = (Life::from_bytes(life), TaskId(stored.below_task_id));
                self.0.entry(StreamKey { cluster, shard, role: StreamRole::Target }).or_insert(read);
            }
        }
    }

    /// Put it into the shard's record.
    pub(super) fn store(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().map(|(key, (life, below))| Stored {
            cluster_id: key.cluster.0,
            shard_id: key.shard.0,
            life: Bytes::copy_from_slice(life.as_bytes()),
            below_task_id: below.0,
        });
        record.acknowledged = stored.collect();
    }

    /// Every task below is acknowledged.
    pub(super) fn note(&mut self, key: StreamKey, life: Life, below: TaskId) {
        let known = self.0.get(&key).filter(|(known, _)| *known == life);
        let below = known.map_or(below, |(_, known)| below.max(*known));
        self.0.insert(key, (life, below));
    }

    /// Whether any task of a stream was ever acknowledged.
    pub(super) fn has_any(&self, key: StreamKey) -> bool {
        self.0.contains_key(&key)
    }

    /// Whether a task was acknowledged before.
    pub(super) fn has(&self, key: StreamKey, life: Option<Life>, task: TaskId) -> bool {
        self.0.get(&key).is_some_and(|(known, below)| Some(*known) == life && task < *below)
    }
}
