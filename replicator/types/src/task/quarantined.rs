//! A peer's task that this cluster could not apply. It stays in quarantine until it can be applied, or an operator
//! skips it.
//!
//! Quarantine is a queue of its own, and as durable as what was applied. So the watermark of the stream may pass the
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
    /// Id of the task there.
    pub source: TaskId,
    /// The task as it was sent: an encoded `temporal.server.api.replication.v1.ReplicationTask`.
    pub message: Bytes,
    /// Why it could not be applied; empty when it waits behind another task of its run.
    pub reason: String,
    /// When it was put there.
    pub since: Timestamp,
}
