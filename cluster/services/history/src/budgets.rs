//! Divides the memory of a process among its uses.

/// How many bytes each use of memory may take. The remainder is for connections, writes in flight and the allocator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Budgets {
    /// The memory that the process may use.
    pub total: usize,
    /// The workflow cache, unless its size is configured.
    pub cache: usize,
    /// The requests and responses of a frontend.
    pub calls: usize,
    /// The requests that wait for the reply of a shard.
    pub shard_requests: usize,
    /// The newest batches of events, which are kept for readers. As much again is kept for replication.
    pub recent_batches: usize,
    /// The heartbeats of workers.
    pub workers: usize,
}

impl Budgets {
    /// The budgets of a process that may use this many bytes.
    #[must_use]
    pub fn of(memory: usize) -> Self {
        let total = memory.max(MIN_MEMORY);
        Self {
            total,
            cache: total / 4,
            calls: total / 4,
            shard_requests: total / 8,
            recent_batches: total / 32,
            workers: total / 32,
        }
    }
}

impl Default for Budgets {
    fn default() -> Self {
        Self::of(1 << 30)
    }
}

/// With less, the largest request would not fit into its budgets.
const MIN_MEMORY: usize = 256 << 20;
