//! The identities of polls, tasks and queries.

use replicator_types::ids::{EventId, RunKey};

/// Identifies a waiting poll.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PollerId(pub(crate) u64);

/// Identifies one offer of a task, uniquely within its host. Results for an older offer of the same task are ignored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Serial(pub u64);

/// Identifies a query while it is pending.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueryId(pub u64);

/// Names a task.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct TaskName {
    /// The run that the task belongs to.
    pub run: RunKey,
    /// The event that scheduled the task.
    pub scheduled: EventId,
}
