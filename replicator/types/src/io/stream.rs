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
    /// This shard's role on the stream.
    pub role: StreamRole,
}

/// Direction of a stream. Two clusters that replicate to each other have one stream in each direction between two
/// shards.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum StreamRole {
    /// We send tasks.
    Source,
    /// We dialled, and receive tasks.
    Target,
}

/// A message on a stream, in Temporal's format.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// From source to target: tasks and the source's watermark.
    Tasks(wire::WorkflowReplicationMessages),
    /// From target to source: the watermark below which everything is durable.
    Ack(wire::SyncReplicationState),
}

/// What happened to a stream, for `handle_stream`.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamEvent {
    /// The stream is connected. A source resumes from the last acknowledged watermark.
    Opened,
    /// The stream is disconnected. Frames in flight may not have arrived.
    Closed,
    /// A frame arrived.
    Frame(Box<Frame>),
}
