//! This crate opens no socket and reads no clock. It only translates.
//!
//! [`tasks`] makes what a run wants a request for a handler, and tells what the handler's answer means to the run.
//! [`calling`] writes such a request as HTTP and reads the response; [`serving`] does the reverse. [`breaker`] says which
//! destinations have failed too often to be tried.
//!
//! The modules are in reading order.

mod headers;

pub mod failures;
mod links;
mod payloads;

pub mod tasks;

pub mod calling;
pub mod serving;

pub mod breaker;

#[cfg(test)]
mod tests;
