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
}

/// Position of a task in its queue.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct TaskKey {
    /// When the task is due; [`Timestamp::ZERO`] in immediate queues.
    pub fire_time: Timestamp,
    /// Number from the shard's sequence.
    pub id: TaskId,
}
