//! The replication streams of a host: one for every pair of a local shard and a shard of a connected peer.
//!
//! A gRPC *call* carries the stream that its headers name. Between Meridian clusters it carries others as well, because
//! every call costs tasks, and buffers as large as its largest message.

mod bandwidth;
mod checkpoints;
pub(crate) mod compression;
mod ends;
mod from_temporal;
mod link;
mod permits;

mod calls;
mod serving;

mod dialing;

pub(crate) use self::{
    bandwidth::Bandwidth,
    calls::Calls,
    dialing::follow_clusters,
    permits::{Permit, Permits},
    serving::{Sources, serve},
};
