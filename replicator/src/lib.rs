//! This crate reads no clock, generates no random numbers, never blocks, and touches neither disk nor network. It never
//! iterates in an undefined order. Time, randomness, storage and network are passed in as arguments and returned as
//! values.
//!
//! The crate makes every decision that two clusters must agree on: which cluster may write, how an event changes a
//! workflow, which tasks it generates, what is replicated to other clusters, and how their messages are applied here. A
//! [`shard::Shard`] is the endpoint of the protocol; everything else is one of its components.
//!
//! The crate builds on [`replicator_types`] and re-exports its modules.
//!
//! The modules are in reading order: each depends on those above it.

#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub use replicator_types::{
    activity, batch, clock_trust, command_line, defects, divergence, durations, entropy, history, identity, ids, io,
    namespace, nexus, placement, probes, routing, schedule, seal, search, task, time, version,
};

pub mod tables;

pub mod queue;

pub mod stability;

pub mod workflow;

pub mod ndc;

pub mod stream;

pub mod resharding;

pub mod shard;
