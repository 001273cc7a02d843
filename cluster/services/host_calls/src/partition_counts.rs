//! How many partitions a task queue has.

use std::sync::Arc;

use replicator_types::ids::NamespaceId;

/// Returns the current partition counts of the task queues with a given name in a namespace.
pub type Partitions = Arc<dyn Fn(NamespaceId, &str) -> PartitionCounts + Send + Sync>;

/// The number of partitions of a task queue; at least one. Hosts may disagree temporarily, which is harmless: a
/// partition that only some of them know works like any other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PartitionCounts {
    /// Partitions that pollers poll.
    pub read: u32,
    /// Partitions to which tasks are offered.
    pub write: u32,
}

impl Default for PartitionCounts {
    fn default() -> Self {
        Self { read: DEFAULT_PARTITIONS, write: DEFAULT_PARTITIONS }
    }
}

/// The root partition of every task queue. A sticky queue has no other partition.
pub const ROOT: u32 = 0;

/// Default number of partitions.
const DEFAULT_PARTITIONS: u32 = 4;
