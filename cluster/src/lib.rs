//! One running cluster, and the `meridian` binary. This crate connects the core to the outside world through the crates
//! below `cluster/`. It decides nothing that two clusters must agree on: the core, `replicator`, does.
//!
//! A [`Cluster`] has no sockets, so that a simulator can run it; [`process`] adds sockets, signal handling and
//! shutdown.

mod archiving;
mod base;
mod cluster;
mod dynamic;
mod engine;
mod health_checks;
mod http_server;
mod namespace_defaults;
mod namespace_upkeep;
mod pages;
mod services;
mod setup;
mod starting;

pub mod commands;
pub mod dev;
pub mod entry_point;
pub mod process;
pub mod witness;

pub use adapters::{self, Ports};
pub use store_manager::copying::copy_store;

pub use crate::cluster::Cluster;
