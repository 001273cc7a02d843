//! The part of the core that stores, matching and the other packages of the server need: ids, times, versions, tasks, a
//! shard's inputs and outputs, and the rules for namespaces, routing and schedules.
//!
//! This crate does not depend on a run's state or on the shard, so editing those rebuilds none of these packages. Like
//! the rest of the core, it reads no clock, has no source of randomness, never blocks, and uses neither disk nor
//! network.
//!
//! The modules are in reading order: each depends on those above it.

#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod command_line;
pub mod defects;
pub mod durations;
mod fingerprint;
pub mod probes;
pub mod time;

pub mod clock_trust;

pub mod search;

pub mod activity;
pub mod batch;
pub mod nexus;

pub mod schedule;

pub mod identity;
pub mod ids;

pub mod routing;

pub mod entropy;

pub mod history;
pub mod seal;

pub mod version;

pub mod placement;

pub mod divergence;

pub mod task;

pub mod io;

pub mod namespace;
