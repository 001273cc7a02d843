//! What a cluster should answer in a written conversation is in the files in `scripts/`. Conversations that a seed draws
//! ([`drawn`]) have no written answers. The simulator's checkers and the module `rules` judge them.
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

mod rules;

pub mod costs;
mod faults;
mod play;

pub mod drawn;

pub use play::{of_seed, record};
