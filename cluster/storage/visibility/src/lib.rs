//! Visibility records kept outside the cluster's store.
//!
//! [`QueuedStore`] wraps a store. It turns the visibility writes of a transaction into tasks of the same transaction. A
//! `pump` for each [`Index`] reads these tasks and writes them to the index, in order. No write of a workflow waits for
//! an index.
//!
//! The modules are in reading order.

mod change;
mod index;

pub mod search;
mod sql;

mod queue;

mod pump;
pub mod rebuild;

mod queued;

pub use crate::{
    index::{Entry, Index, Version},
    pump::Health,
    queued::{Parts, QueuedStore},
    sql::{Opener, SqlIndex},
};
