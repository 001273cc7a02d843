//! Streams between two shards.

use alloc::boxed::Box;

use proto::temporal::server::api::replication::v1 as wire;

use crate::ids::{ClusterId, ShardId};

/// One end of a replication stream: this shard and a shard of a peer.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct StreamKey {
    /// The peer.
    pub cluster: ClusterId,
    /// Its shard.
    pub shard: ShardId,
    /// What we do on this stream.
    pub role: StreamRole,
}

/// Direction of a stream. Two clusters that follow each other have one of each between two shards.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum StreamRole {
    /// We send tasks.
    Source,
    /// We dialled, and receive tasks.
    Target,
}

/// What travels on a stream, in Temporal's messages.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// From source to target: tasks, and how far they reach.
    Tasks(wire::WorkflowReplicationMessages),
    /// From target to source: how far everything is durable.
    Ack(wire::SyncReplicationState),
}

/// What happened to a stream, for `handle_stream`.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamEvent {
    /// Both ends are there. As source we go on from the last acknowledged watermark.
    Opened,
    /// The other end is gone. Nothing in flight is known to have arrived.
    Closed,
    /// A frame arrived.
    Frame(Box<Frame>),
}
