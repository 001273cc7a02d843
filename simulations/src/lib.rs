//! This crate never starts a thread, never reads a clock, and iterates nothing whose order is not defined: a run
//! depends on its seed alone.
//!
//! It runs many clusters in one thread. Their shards are real (`replicator::shard::Shard`), and everything else is
//! simulated: network, stores, matching, workers, clients, operators and clocks. A [`plan::Plan`], generated from a
//! seed, describes the world and its faults. Checkers observe from outside, each with its own small reference model.
//!
//! Modules in reading order.

pub mod random;

pub mod plan;
pub mod program;
mod rule;
pub mod swarm;
pub mod written;

mod bank;
pub mod coverage;
pub mod event_queue;
pub mod exemption;
pub mod trace;

pub mod damage;
pub mod matching;
pub mod network;
pub mod store;

pub mod checkers;
pub mod world;

pub mod quorum;

pub mod plans;
pub mod run;
pub mod scenario;
pub mod shrink;

pub mod report;

pub use replicator::{defects, durations};
