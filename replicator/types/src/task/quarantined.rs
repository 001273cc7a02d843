//! A peer's task that this cluster could not apply. It stays in quarantine until it can be applied, or an operator
//! skips it.
//!
//! Quarantine is a separate queue that is as durable as applied tasks, so the stream's watermark may advance past the
//! task.

use alloc::string::String;

use bytes::Bytes;

use crate::{
    ids::{ClusterId, ShardId, TaskId},
    time::Timestamp,
};

/// A peer's task that was not applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Quarantined {
    /// The peer.
    pub cluster: ClusterId,
    /// Its shard.
    pub shard: ShardId,
    /// The task's id at the source.
    pub source: TaskId,
    /// The task as it was sent: an encoded `temporal.server.api.replication.v1.ReplicationTask`.
    pub message: Bytes,
    /// Why the task could not be applied; empty if it is blocked behind another task of its run.
    pub reason: String,
    /// When the task was quarantined.
    pub since: Timestamp,
}
