//! This crate opens no socket, starts no thread, and reads no clock but that of a paused runtime.
//!
//! It runs the real code of whole clusters (`cluster`) in a world generated from a seed: a network of in-memory byte
//! streams, disks that are slow, fail and lose what was not synced, skewed clocks, and processes that crash. Clients,
//! workers and operators use the public API. Checkers observe from outside; most of them are those of `simulations`.
//!
//! Modules in reading order.

pub mod plan;

pub mod ledger;

pub mod store;

mod gate;
pub mod network;
mod wire;

mod callbacks;
mod configuration;
mod damage;
mod datagrams;
mod host;

mod callers;
mod client;
mod operator;
mod worker;

mod machines;
mod maintenance;
mod quiescence;
mod shell;
mod undo;
mod world;

mod quorum;
pub mod runbook;
mod testbed;

pub mod methods;
pub mod run;

pub use cli::scenarios::load as load_scenario;
