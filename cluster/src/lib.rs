//! This crate decides nothing that two clusters must agree on: the core `replicator` does. It is one running cluster:
//! it connects the core to the world with the crates below `cluster/`, and has the program `meridian`.
//!
//! A [`Cluster`] is everything but its sockets, so that a simulator can run it; [`process`] gives clusters sockets,
//! signals and an end.

pub mod ports;

pub mod logs;
pub mod metrics;
pub mod telemetry;

mod archiving;
mod counted_store;
mod draining;
mod drills;
mod dynamic;
mod entrance;
mod errands;
mod failover;
mod joining;
mod lists;
mod nexus_calls;
mod notifications;
mod operations;
mod promotion;
mod quorum_member;
mod reflection;
mod removals;
mod security;
mod status;
mod storage;
mod web;

mod cluster;
mod services;
mod starting;

mod http;
pub mod listen;
mod multi_host;

pub mod dev;
pub mod process;
pub mod witness;

pub mod commands;

pub mod program;

pub use crate::{cluster::Cluster, ports::Ports};
