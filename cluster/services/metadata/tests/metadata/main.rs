//! The crate over real stores and real gRPC.

#![allow(clippy::disallowed_methods, reason = "a test brings its own world")]

mod clusters;
mod durable;
mod names;
mod pair;
mod registry;
mod restore;
mod world;
