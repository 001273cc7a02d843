//! This crate decides nothing that two clusters must agree on: the core `replicator` does. It is one running cluster:
//! it connects the core to the world with the crates below `cluster/`, and has the program `meridian`.
//!
//! A [`Cluster`] is everything but its sockets, so that a simulator can run it; [`process`] gives clusters sockets,
//! signals and an end.

pub mod ports;

pub mod failover;
pub mod network;
pub mod observability;

mod multi_host;
mod operations;
mod outbound;
mod storage;

mod cluster;
mod dynamic;
mod services;
mod starting;

pub mod commands;
pub mod dev;
pub mod process;
pub mod program;

pub use crate::{cluster::Cluster, ports::Ports};
