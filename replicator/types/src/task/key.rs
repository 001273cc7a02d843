//! Task queues and the order of their tasks.

use crate::{ids::TaskId, time::Timestamp};

/// Which queue of the shard a task belongs to. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Category {
    /// For matching, immediately.
    Transfer = 1,
    /// For a later time.
    Timer = 2,
    /// For other clusters.
    Replication = 3,
    /// For the visibility store.
    Visibility = 4,
    /// Tasks from peers that could not be applied.
    Quarantine = 16,
    /// Runs that diverged. Never executed: this is an index for operators.
    Divergence = 17,
    /// Runs that were removed.
    Tombstone = 18,
    /// Those that do not fit in memory, ordered by workflow.
    TombstoneOverflow = 19,
}

impl Category {
    /// All queues.
    pub const ALL: [Self; 8] = [
        Self::Transfer,
        Self::Timer,
        Self::Replication,
        Self::Visibility,
        Self::Quarantine,
        Self::Divergence,
        Self::Tombstone,
        Self::TombstoneOverflow,
    ];
}

/// Position of a task in its queue.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct TaskKey {
    /// When the task is due. In the transfer queue it is a position instead, and in other immediate queues
    /// [`Timestamp::ZERO`].
    pub fire_time: Timestamp,
    /// Number from the shard's sequence.
    pub id: TaskId,
}

impl TaskKey {
    /// Precedes the key of every task.
    pub const MIN: Self = Self { fire_time: Timestamp(i64::MIN), id: TaskId(0) };
    /// Follows the key of every task.
    pub const MAX: Self = Self::last_at(Timestamp::MAX);

    /// Follows the keys of all tasks with this time.
    #[must_use]
    pub const fn last_at(fire_time: Timestamp) -> Self {
        Self { fire_time, id: TaskId(i64::MAX) }
    }

    /// The key just before that of a task.
    #[must_use]
    pub fn previous(self) -> Self {
        Self { id: TaskId(self.id.0.saturating_sub(1)), ..self }
    }
}
