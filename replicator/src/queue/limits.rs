//! How much of its queues a shard holds in memory.

/// The bounds of one shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct QueueLimits {
    /// Tasks of each kind: timers, tasks that wait for workers, and so on.
    pub tasks: usize,
    /// Tasks that wait for the same workers with the same priority.
    pub window: usize,
    /// Tasks per read.
    pub page: usize,
    /// Workflows that are being read or written for the queues' tasks. Callers are not limited.
    pub concurrency: usize,
}

impl QueueLimits {
    /// The limits of a shard that may hold this many tasks of each kind.
    #[must_use]
    pub fn new(tasks: usize) -> Self {
        let tasks = tasks.max(1);
        Self { tasks, window: (tasks / 8).clamp(1, 1024), page: tasks.min(512), concurrency: (tasks / 8).clamp(1, 128) }
    }
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self::new(25_000)
    }
}
