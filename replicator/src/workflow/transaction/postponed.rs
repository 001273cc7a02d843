//! Why work cannot be decided yet.
//!
//! The core does no I/O. Work that needs a read or a write first returns [`Postponed`], and the shard decides the work again
//! afterwards.

use alloc::boxed::Box;

use crate::{history::EventRange, ids::RunId, workflow::resets::scan::Scan};

/// What must happen before the work can be decided.
#[derive(Clone, Debug, PartialEq)]
pub enum Postponed {
    /// This must be read.
    Needs(Need),
    /// The draft's changes so far must be written.
    AfterWrite,
}

/// Data that must be read before a decision can be made.
#[derive(Clone, Debug, PartialEq)]
pub enum Need {
    /// A run of the workflow.
    Run(RunId),
    /// An event range.
    Events(EventRange),
    /// An event range that is too long to be held in memory.
    Scan(Box<Scan>),
}

impl From<Need> for Postponed {
    fn from(need: Need) -> Self {
        Self::Needs(need)
    }
}
