//! This crate has no model of workflows. It knows what a cluster should answer only from the files in `scripts/`.
//! Conversations that a seed draws ([`drawn`]) have no written answers; the simulator's checkers judge them.
//!
//! A conversation is what clients, workers and operators say to clusters, with everything that they see in return. The
//! shards are real. Between two steps a seed draws faults that nobody should notice: a restart, an emptied cache, broken
//! streams, a failover. Every answer has to stay the same. `docs/conversations.md` explains the steps.
//!
//! Modules in reading order.

mod notation;
pub mod script;

mod names;
mod sights;
mod stage;

mod steps;

mod faults;
mod play;

pub mod drawn;

pub use play::{of_seed, record};
