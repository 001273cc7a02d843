//! Checks what is read from a store, whatever its database.
//!
//! [`CheckedStore`] wraps the store of a running cluster, so that no damaged event or task reaches a reader. [`inspect`] reads all
//! that is stored of one run, and [`Pass`] leads through all runs of a namespace. Nothing here repairs: a shard does that.

mod suspects;

mod checked;
mod histories;
mod queues;

mod inspection;
mod pass;

pub mod damage;

pub use crate::{
    checked::CheckedStore,
    inspection::{Fault, Inspection, inspect},
    pass::{Pass, Step},
    suspects::{Suspect, Suspects},
};
