//! Translates Nexus messages. This crate opens no socket and reads no clock.
//!
//! [`tasks`] turns a run's operations into handler requests, and interprets the handler's response for the run.
//! [`calling`] writes such a request as HTTP and reads the response; [`serving`] does the reverse. [`breaker`] tracks
//! which destinations have failed too often to be tried.
//!
//! The modules are in reading order.

mod headers;

pub mod callback_token;
pub mod failures;
pub mod links;
mod payloads;

pub mod tasks;

pub mod calling;
pub mod serving;

pub mod breaker;

#[cfg(test)]
mod tests;
