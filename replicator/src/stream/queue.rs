//! The shard's replication queue: tracks which tasks are retained for peers, in the store and in memory.

use proto::meridian::persistence::v1::ShardRecord;

use super::{Backlog, BacklogLimit, Tail, tail, written::WrittenTasks};
use crate::{
    defects::{Defect, planted},
    ids::TaskId,
    io::BacklogTask,
    time::Timestamp,
};

/// The replication tasks of a shard.
#[derive(Debug, Default)]
pub struct ReplicationQueue {
    /// What the queue has had.
    pub written: WrittenTasks,
    /// The newest tasks, cached in memory.
    tail: Tail,
    /// The size of the queue.
    backlog: Backlog,
    /// How much may be retained for a disconnected peer.
    limit: BacklogLimit,
    /// Tasks up to and including this one are, or are about to be, deleted.
    floor: TaskId,
    /// Whether the write that should have deleted those tasks failed or has an unknown outcome. If so, the next write
    /// repeats the deletion.
    must_retry_deletion: bool,
}

impl ReplicationQueue {
    /// Set how much is retained for a disconnected peer.
    pub fn set_backlog_limit(&mut self, limit: BacklogLimit) {
        self.limit = limit;
    }

    /// How much that is.
    #[must_use]
    pub fn backlog_limit(&self) -> BacklogLimit {
        self.limit
    }

    /// Limit the memory used by the cached tasks, in bytes.
    pub fn set_cache_limit(&mut self, bytes: usize) {
        self.tail.set_limit(bytes);
    }

    /// The estimated memory used by the cached tasks, in bytes.
    #[must_use]
    pub fn cached_bytes(&self) -> usize {
        self.tail.bytes()
    }

    /// Load from the shard's record whatever is not known yet.
    pub fn restore(&mut self, record: &ShardRecord) {
        self.floor = self.floor.max(TaskId(record.floor));
        if self.backlog.is_empty() {
            self.backlog = Backlog::from_stored(&record.backlog);
        }
    }

    /// Save the state needed after a restart in the shard's record.
    pub fn store(&self, record: &mut ShardRecord) {
        record.floor = self.floor.0;
        record.backlog = self.backlog.to_stored();
    }

    /// Discard the backlog and the floor, which are invalid after the store was restored from a backup.
    pub fn reset(&mut self) {
        (self.backlog, self.floor) = (Backlog::default(), TaskId(0));
    }

    /// Clear the cache. Tasks up to and including `last` can then only be read from the store, if they exist at all.
    pub fn clear_cache(&mut self, last: TaskId) {
        self.tail = self.tail.empty_after(last);
    }

    /// Add a task that became durable.
    pub fn add(&mut self, now: Timestamp, row: BacklogTask) {
        self.backlog.add(now, row.task.key.id, tail::estimated_size(&row), &self.limit);
        self.written.add(row.task.key.id);
        self.tail.add(row);
    }

    /// Evict tasks up to and including `last` from the cache, because no connected peer needs them from memory.
    pub fn evict_through(&mut self, last: TaskId) {
        self.tail.evict_through(last);
    }

    /// The newest task that exceeds the limit, if any.
    #[must_use]
    pub fn last_over_limit(&self, now: Timestamp) -> Option<TaskId> {
        self.backlog.last_over_limit(now, &self.limit)
    }

    /// Mark tasks up to and including `last` as no longer needed. Returns the id up to which the next write must delete
    /// tasks, if it must.
    pub fn delete_through(&mut self, last: Option<TaskId>) -> Option<TaskId> {
        let last = last.filter(|last| *last > self.floor);
        if !planted(Defect::UnacknowledgedTaskIsDeleted) {
            self.floor = self.floor.max(last.unwrap_or_default());
        }
        let last = last.or(self.must_retry_deletion.then_some(self.floor));
        self.must_retry_deletion = false;
        self.backlog.trim(self.floor);
        self.written.on_deleted(self.floor);
        last
    }

    /// The write that should have deleted tasks failed, or its outcome is unknown.
    pub fn on_deletion_failed(&mut self) {
        self.must_retry_deletion = true;
    }

    /// Treat all tasks up to and including `last` as deleted, even though peers may lack some.
    pub fn discard_through(&mut self, last: TaskId) {
        self.floor = last;
        self.must_retry_deletion = true;
        self.backlog.trim(last);
    }

    /// Tasks up to and including this one are, or are about to be, deleted.
    #[must_use]
    pub fn floor(&self) -> TaskId {
        self.floor
    }

    /// Tasks up to and including this one are not cached.
    #[must_use]
    pub fn cache_floor(&self) -> TaskId {
        self.tail.floor()
    }

    /// The tasks after `after` and below `end`, oldest first, or `None` if some of them are only in the store.
    #[must_use]
    pub fn cached_range(&self, after: TaskId, end: TaskId) -> Option<impl Iterator<Item = &BacklogTask>> {
        self.tail.range(after, end)
    }

    /// The cached tasks after `after`, oldest first, whether or not they are readable yet.
    pub fn cached_after(&self, after: TaskId) -> impl Iterator<Item = &BacklogTask> {
        self.tail.cached_after(after)
    }
}
