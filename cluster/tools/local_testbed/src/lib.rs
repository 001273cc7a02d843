//! A deployment on this machine that can be broken, for `meridian test`, `meridian dev --faults` and `meridian demo`.
//!
//! Each member is a child process with the ordinary server or witness, on SQLite. Signals kill and freeze it. Its traffic to
//! other members passes through proxies in the parent, which delay and cut it. It applies the faults of its database and its
//! clock by itself. None of that needs root.
#![allow(clippy::disallowed_methods, reason = "this is never simulated: it starts processes, and relays their sockets")]

pub mod command;
pub mod control;
mod damage;
mod faulty_store;
pub mod front;
mod group;
mod links;
mod local;
pub mod member;
mod process;
mod sockets;
pub mod sweep;

pub use crate::{
    faulty_store::FaultyStore,
    local::{Layout, Local},
    sockets::{Sockets, dialled, listen},
};
