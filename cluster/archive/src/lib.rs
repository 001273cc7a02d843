//! Closed runs as JSON in folders and buckets.
//!
//! This crate does not decide when a run is archived: its shard does. It never replaces an object. The name of an object
//! follows from the run, so any cluster may archive a run again, and it is there once.
//!
//! The modules are in reading order.

mod json;
mod layout;
mod places;

mod histories;
mod records;

mod archives;

pub use crate::{
    archives::Archives,
    histories::{Events, Wanted},
};

#[cfg(test)]
mod tests;
