//! The public API as JSON over HTTP.
//!
//! This crate has no list of methods, and no method of its own. The protobuf descriptors map methods to paths
//! (`google.api.http`). Each request becomes one call of the given gRPC services, with the headers that a gRPC client
//! would have sent. So permissions, limits, metrics and redirection are the same as for gRPC. The crate opens no
//! socket.
//!
//! The modules are in reading order: each depends on those above it.

mod format;
mod headers;
mod tree;

mod payloads;
mod reading;
mod writing;

mod routes;

mod history_file;
mod responses;

mod cors;
mod openapi;

mod api;

pub use crate::{
    api::{HttpApi, HttpResponse, Policy},
    history_file::{HistoryFile, read_history_file},
    responses::error_response,
};

#[cfg(test)]
mod tests;
