//! What both the server and the command line take from the operating system: its clock, signals and outgoing connections.
//!
//! This crate knows nothing of clusters. A cluster gets the clock and its connections through its ports, so that a simulator
//! can replace them.

#![allow(clippy::disallowed_methods, reason = "this is the real world")]

mod clock;
mod names;

pub mod dial;
mod failed;
mod signals;

pub use crate::{clock::wall_clock, failed::Failed, signals::Signals};
