//! One running cluster, and the `meridian` binary. This crate connects the core to the outside world through the crates
//! below `cluster/`. It decides nothing that two clusters must agree on: the core, `replicator`, does.
//!
//! A [`Cluster`] has no sockets, so that a simulator can run it; [`process`] adds sockets, signal handling and
//! shutdown.

pub mod ports;

pub mod failover;
pub mod network;
pub mod observability;

mod multi_host;
mod operations;
mod outbound;
mod storage;
mod upgrades;

mod cluster;
mod dynamic;
mod pages;
mod services;
mod starting;

pub mod commands;
pub mod dev;
pub mod entry_point;
pub mod process;

pub use crate::{cluster::Cluster, ports::Ports, storage::copying::copy_store};
