//! Ranges of events that are read back from the store.

use alloc::{collections::BTreeMap, vec::Vec};

use super::{Branch, HistoryBatch};
use crate::ids::EventId;

/// A range of events on a branch, aligned to batch boundaries.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct EventRange {
    /// The branch.
    pub branch: Branch,
    /// First event.
    pub first: EventId,
    /// End of the range, exclusive.
    pub end: EventId,
}

/// The loaded batches, by requested range. A range that is missing here must be loaded before a decision that needs it.
pub type LoadedRanges = BTreeMap<EventRange, Vec<HistoryBatch>>;
