//! The sequence from which a shard numbers its tasks and events.

use crate::ids::{RangeId, TaskId};

/// The shard's sequence of task ids.
#[derive(Clone, Debug)]
pub struct TaskIds {
    next: i64,
    end: i64,
}

impl TaskIds {
    /// The sequence for a range id. All ids of a later range are higher than those of an earlier one.
    #[must_use]
    pub fn for_range(range: RangeId) -> Self {
        Self { next: range.0 << RANGE_BITS, end: (range.0 + 1) << RANGE_BITS }
    }

    /// The range to which an id belongs.
    #[must_use]
    pub fn range_of(id: TaskId) -> RangeId {
        RangeId(id.0 >> RANGE_BITS)
    }

    /// The ids of a restored store are at least this far above those that it had before.
    #[must_use]
    pub fn restore_distance() -> i64 {
        Self::for_range(RangeId(0).next(true)).peek().0 / 2
    }

    /// The next id.
    ///
    /// Panics if the range's 2^24 ids are exhausted; the shard renews its range well before that.
    #[expect(clippy::should_implement_trait, reason = "it ends with the range, not with a None")]
    pub fn next(&mut self) -> TaskId {
        assert!(self.next < self.end, "the range is renewed before its ids run out");
        self.next += 1;
        TaskId(self.next - 1)
    }

    /// The id that the next call will return.
    #[must_use]
    pub fn peek(&self) -> TaskId {
        TaskId(self.next)
    }

    /// How many ids are left in the range.
    #[must_use]
    pub fn remaining(&self) -> i64 {
        self.end - self.next
    }

    /// Whether less than a sixteenth of the range remains.
    pub(in crate::workflow) fn is_running_low(&self) -> bool {
        self.remaining() < 1 << (RANGE_BITS - 4)
    }
}

/// Base-2 logarithm of the number of ids per range. Temporal's value, so that ids from both compare consistently.
const RANGE_BITS: u32 = 24;
