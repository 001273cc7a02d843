//! An in-memory cache of the newest replication tasks and their events, so that recent writes need not be read back.

use alloc::{collections::BTreeMap, vec::Vec};

use bytes::Bytes;

use crate::{
    ids::TaskId,
    io::BacklogTask,
    task::{HistoryTask, ReplicationTask, TaskKind},
};

/// The cached end of the shard's replication queue.
#[derive(Debug, Default)]
pub struct Tail {
    rows: BTreeMap<TaskId, BacklogTask>,
    /// Estimated size of `rows`, in bytes.
    size: usize,
    /// Tasks up to and including this one are only in the store. All later ones are in `rows`.
    floor: TaskId,
    /// A limit on `size` below the default.
    limit: Option<usize>,
}

impl Tail {
    /// An empty cache with the same limit. Tasks up to `floor` are only in the store.
    #[must_use]
    pub fn empty_after(&self, floor: TaskId) -> Self {
        Self { floor, limit: self.limit, ..Self::default() }
    }

    /// The estimated size of the cache, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.size
    }

    /// Set the size limit in bytes. The cache never exceeds [`MAX_BYTES`].
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = Some(bytes);
    }

    /// Add a task that became durable. Transactions commit in any order, so it may precede tasks already cached.
    pub fn add(&mut self, row: BacklogTask) {
        if row.task.key.id <= self.floor {
            return;
        }
        self.size += estimated_size(&row);
        let earlier = self.rows.insert(row.task.key.id, row);
        assert!(earlier.is_none(), "two replication tasks have one id");
        let limit = self.limit.unwrap_or(MAX_BYTES).min(MAX_BYTES);
        while self.size > limit || self.rows.len() > MAX_ROWS {
            let Some((id, row)) = self.rows.pop_first() else { break };
            self.size -= estimated_size(&row);
            self.floor = id;
        }
    }

    /// Evict the tasks up to and including `id`, which will not be needed again.
    pub fn evict_through(&mut self, id: TaskId) {
        while let Some(entry) = self.rows.first_entry() {
            if *entry.key() > id {
                break;
            }
            self.size -= estimated_size(&entry.remove());
        }
        self.floor = self.floor.max(id);
        assert!(!self.rows.is_empty() || self.size == 0, "an empty cache has a size");
    }

    /// The tasks after `after` and below `end`, oldest first, or `None` if some of them are only in the store.
    #[must_use]
    pub fn range(&self, after: TaskId, end: TaskId) -> Option<impl Iterator<Item = &BacklogTask>> {
        let is_cached = after >= self.floor;
        (is_cached && after.0 < end.0).then(|| {
            self.rows.range((core::ops::Bound::Excluded(after), core::ops::Bound::Excluded(end))).map(|(_, row)| row)
        })
    }

    /// The cached tasks after `after`, oldest first, whether or not they are readable yet.
    pub fn cached_after(&self, after: TaskId) -> impl Iterator<Item = &BacklogTask> {
        self.rows.range((core::ops::Bound::Excluded(after), core::ops::Bound::Unbounded)).map(|(_, row)| row)
    }

    /// Tasks up to and including this one are only in the store.
    #[must_use]
    pub fn floor(&self) -> TaskId {
        self.floor
    }

    /// Number of cached tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// Join a replication task with the batches that the same transaction wrote.
#[must_use]
pub fn with_events(task: HistoryTask, written: &[crate::io::HistoryWrite]) -> BacklogTask {
    let mut events = Vec::new();
    let mut new_run_events = None;
    if let TaskKind::Replication(ReplicationTask::History(history_task)) = &task.kind {
        let batch = |branch, first, next| {
            let is_in_range = move |write: &&crate::io::HistoryWrite| {
                write.branch == branch && first <= write.node && write.node < next
            };
            written.iter().filter(is_in_range).map(|write| write.events.clone())
        };
        events = batch(history_task.batch.branch.id, history_task.batch.first, history_task.batch.next).collect();
        if let Some((_, new)) = &history_task.new_run {
            new_run_events = batch(new.branch.id, new.first, new.next).next();
        }
    }
    BacklogTask { task, events, new_run_events, is_damaged: false }
}

/// A row's estimated size in memory, which also approximates its size in the store.
#[must_use]
pub fn estimated_size(row: &BacklogTask) -> usize {
    let events: usize = row.events.iter().chain(&row.new_run_events).map(Bytes::len).sum();
    events + ROW_OVERHEAD
}

/// Enough for a second of heavy load; a peer that is further behind reads from the store.
const MAX_BYTES: usize = 8 << 20;
/// Bounds the memory used by rows without events.
const MAX_ROWS: usize = 16 << 10;
/// Size of a row excluding its events.
const ROW_OVERHEAD: usize = 256;
