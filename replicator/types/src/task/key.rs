//! Order of a queue.

use crate::{ids::TaskId, time::Timestamp};

/// Which queue of the shard a task belongs to. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Category {
    /// For matching, at once.
    Transfer = 1,
    /// For a later time.
    Timer = 2,
    /// For other clusters.
    Replication = 3,
    /// For the visibility store.
    Visibility = 4,
    /// From a peer, and not applied.
    Quarantine = 16,
    /// Runs that diverged. There is nothing to do: operators find them here.
    Divergence = 17,
    /// Runs that were removed.
    Tombstone = 18,
}

/// Position of a task in its queue.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct TaskKey {
    /// When the task is due; [`Timestamp::ZERO`] in queues that wait for no time.
    pub fire_time: Timestamp,
    /// Number from the shard's sequence.
    pub id: TaskId,
}
