//! The part of a host that depends on the other hosts of its cluster. It tracks the membership, offers tasks to the
//! hosts that own their queues, and serves calls from other hosts.
//!
//! A single-host cluster uses none of this.

mod all_shards;
mod claims;
mod follow;
mod host_service;
mod idle_pollers;
pub(crate) mod joining;
mod news;
mod offers;
mod peer_streams;
mod report_wire;
mod run_calls;
mod shard_service;

pub(crate) use self::{
    all_shards::{AllShards, is_driven_elsewhere, tell_progress},
    claims::Claims,
    follow::{Follower, HEAR_PEERS},
    host_service::Inside,
    idle_pollers::Wants,
    news::tell,
    offers::Offers,
    peer_streams::PassedOn,
    run_calls::Everywhere,
    shard_service::ShardsHere,
};
