//! This crate decides nothing. It moves values between [`replicator::shard::Shard`] and the world: requests and replies,
//! reads and writes of the store, dispatches to matching, frames to and from peers, and the clock.
//!
//! [`History`] is the handle for the other parts of the process. Each shard in `shards` has a task that owns it
//! (`driver`). `streams` dials peers and answers theirs. `recent` keeps what was just written, so that it is not read
//! again. `watches` wakes callers that wait for a run to change. `neighbours` passes on what workflows want of each other. `room` shares a host's memory among its shards.
//! `quarantine` has the operators' requests about tasks that could not be applied.

mod driver;
mod endpoint;
mod history;
mod neighbours;
mod quarantine;
mod recent;
mod restarts;
mod room;
mod shards;
mod streams;
mod watches;

pub use endpoint::Endpoint;
pub use history::{Archiver, CallElsewhere, Claim, Courier, Events, History, Occasion, Ports, TaskSink};
pub use room::Memory;
pub use watches::{Ended, RunWatch};
