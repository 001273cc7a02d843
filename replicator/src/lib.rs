//! This crate reads no clock, draws no random numbers, never waits, and touches neither disk nor network. It iterates
//! nothing whose order is not defined. Time, randomness, storage and network come in as arguments and go out as values.
//!
//! It makes every decision that two clusters must agree on: which cluster may write, what an event does to a workflow,
//! which tasks follow, what is sent to other clusters, and what their messages change here. One [`shard::Shard`] is the
//! endpoint of the protocol; everything else is a part of it.
//!
//! It builds on [`replicator_types`], whose modules it exports as its own.
//!
//! The modules are in reading order: each depends on those above it.

#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub use replicator_types::{
    activity, batch, defects, divergence, entropy, history, ids, io, namespace, nexus, routing, schedule, search, task,
    time, version,
};

pub mod workflow;

pub mod ndc;

pub mod queue;

pub mod stream;

pub mod shard;
