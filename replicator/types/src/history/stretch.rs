//! Stretches of stored history that were read back.

use alloc::{collections::BTreeMap, vec::Vec};

use super::{Branch, HistoryBatch};
use crate::ids::EventId;

/// A stretch of a branch, from where a batch begins to where one ends.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Stretch {
    /// The branch.
    pub branch: Branch,
    /// First event.
    pub first: EventId,
    /// Exclusive.
    pub end: EventId,
}

/// What was read, by the stretch that was requested. A stretch that is missing here has to be read before a decision
/// that needs it.
pub type Stretches = BTreeMap<Stretch, Vec<HistoryBatch>>;
