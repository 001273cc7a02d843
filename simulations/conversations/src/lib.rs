//! Conversations: golden tests of clusters. Written conversations and their expected output are in `scripts/`. Those
//! generated from a seed ([`generated`]) have no recorded output; the simulator's checkers and the module `rules` check
//! them.
//!
//! A conversation is a script of steps by clients, workers and operators, with everything that they observe in return.
//! The shards are the production code. Between steps, a seed injects faults that should be invisible: a restart, a
//! cache eviction, broken streams, a failover. Every response must stay the same. `docs/contributing/conversations.md` explains the
//! steps.
//!
//! Modules in reading order.

pub mod notation;
pub mod script;

mod names;
mod printer;
mod testbed;

mod steps;

mod rules;

pub mod costs;
mod faults;
mod runner;

pub mod generated;

pub use runner::{record, run_seed};
