//! Ownership of the shard, and the task id sequence that comes with it.

use crate::{ids::RangeId, io::LoadId, workflow::transaction::task_ids::TaskIds};

/// Whether this host owns the shard.
#[derive(Debug)]
pub(super) enum Ownership {
    /// Not requested yet.
    None,
    /// Requested; the response carries the range.
    Acquiring {
        /// The read that acquires the shard.
        load: LoadId,
        /// Whether the range must be far above all earlier ones.
        skip_ahead: bool,
    },
    /// Owned under this range, which fences every write.
    Owned {
        /// The range.
        range: RangeId,
        /// Ids for events and tasks.
        ids: TaskIds,
        /// Whether the shard is being released to another host, so that nothing more is decided.
        is_releasing: bool,
    },
}

impl Ownership {
    /// Records that the shard was acquired under `range`.
    pub(super) fn become_owned(&mut self, range: RangeId) {
        assert!(matches!(self, Self::Acquiring { .. }), "a shard is acquired before it is owned");
        *self = Self::Owned { range, ids: TaskIds::for_range(range), is_releasing: false };
    }

    /// Starts releasing the shard to another host.
    pub(super) fn begin_release(&mut self) {
        match self {
            Self::Owned { is_releasing, .. } => *is_releasing = true,
            Self::None | Self::Acquiring { .. } => *self = Self::None,
        }
    }

    /// Whether decisions may be made: the shard is owned, is not being released, and has enough ids left for the
    /// largest transaction.
    pub(super) fn is_owned(&self) -> bool {
        matches!(self, Self::Owned { ids, is_releasing: false, .. } if ids.remaining() > TASK_ID_RESERVE)
    }

    /// Whether the range is nearly used up, so that a new one is needed.
    pub(super) fn is_exhausted(&self) -> bool {
        matches!(self, Self::Owned { ids, is_releasing: false, .. } if ids.remaining() <= TASK_ID_RESERVE)
    }
}

/// More ids than one transaction allocates: a completed workflow task may record 2,000 events and schedule as many
/// tasks.
const TASK_ID_RESERVE: i64 = 1 << 16;
