//! Generated protobuf code, and the bounds on decoding it. This crate knows nothing of what a message means: it has no
//! conversions, and no defaults beyond those of the wire format.
//!
//! `build.rs` generates the messages and services of Temporal's public API, of the part of its admin service that
//! clusters use between each other, and of our own packages. Each package is a module of the same path:
//! `temporal.api.history.v1` is [`temporal::api::history::v1`]. Bytes are [`bytes::Bytes`], and maps are ordered.
//!
//! Messages do not need `std`. Clients and servers require the feature `grpc`.

#![cfg_attr(not(feature = "grpc"), no_std)]

extern crate alloc;

mod event_attributes;
#[cfg(feature = "grpc")]
pub mod grpc;
pub mod limits;
mod owning;
mod tolerant;

pub use self::{packages::*, tolerant::causes::MAX_FAILURE_CHAIN};

#[allow(clippy::all, missing_docs, unreachable_pub, reason = "generated")]
mod packages {
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
}

/// The descriptors of all files from which this crate is generated, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
