//! Archives closed runs as JSON in folders and buckets.
//!
//! This crate does not decide when a run is archived: the run's shard does. It never replaces an object. Object names
//! are derived from the run, so any cluster may archive a run again without creating a duplicate.
//!
//! The modules are in reading order.

mod json;
mod layout;
mod permissions;
mod providers;

mod histories;
mod records;

mod archives;

pub use crate::{
    archives::Archives,
    histories::{EventPage, EventSelection, history_json},
};

#[cfg(test)]
mod tests;
