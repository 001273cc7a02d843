//! Tracks how far each shard's visibility queue is written, and how far each index has read it. The tasks are in the
//! store, and the newest ones also in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::future::join_all;
use replicator::{
    ids::{RangeId, ShardId, TaskId},
    io::{CommitOutcome, Transaction},
    task::{Category, HistoryTask, TaskKey, TaskKind},
    time::Timestamp,
};
use store::Store;

use crate::{index::Version, sql::empty_transaction};

/// The queues of the shards that this process has acquired.
pub(crate) struct Queues {
    pub(crate) store: Arc<dyn Store>,
    /// The number of indexes that read the queues.
    readers: usize,
    shards: Mutex<BTreeMap<ShardId, Queue>>,
}

/// Ids and versions have the range id in their high bits, so they increase from one owner to the next.
struct Queue {
    range: RangeId,
    next_id: i64,
    version: i64,
    /// The first ids of in-flight transactions. Readers stay below them, so they never skip one that commits late.
    writing: BTreeSet<i64>,
    /// For each reader, the id below which it has all tasks.
    cursors: Vec<i64>,
    /// Tasks that all readers have. They are deleted in this order, so a replay of the rest still ends at the newest.
    done: Vec<i64>,
    recent: Recent,
}

/// A cache of the durable tasks from an id on that some reader still lacks. An index that keeps up causes no store
/// reads.
#[derive(Default)]
struct Recent {
    from: i64,
    tasks: BTreeMap<i64, HistoryTask>,
    bytes: usize,
}

impl Recent {
    fn empty(from: i64) -> Self {
        Self { from, ..Self::default() }
    }

    fn add(&mut self, task: HistoryTask) {
        self.bytes += estimated_size(&task);
        self.tasks.insert(task.key.id.0, task);
    }

    fn forget_below(&mut self, id: i64) {
        while let Some(oldest) = self.tasks.first_entry().filter(|oldest| *oldest.key() < id) {
            self.bytes -= estimated_size(&oldest.remove());
        }
    }
}

fn estimated_size(task: &HistoryTask) -> usize {
    size_of::<HistoryTask>() + if let TaskKind::Visibility(change) = &task.kind { change.len() } else { 0 }
}

impl Queue {
    fn version(&mut self, shard: ShardId) -> Version {
        self.version += 1;
        Version { shard, range: self.range, number: self.version }
    }
}

/// The task ids of an in-flight transaction.
pub(crate) struct IdReservation<'a> {
    queues: &'a Queues,
    shard: ShardId,
    range: RangeId,
    pub(crate) first: i64,
    /// The transaction's tasks, once it is committed. Otherwise only the store knows their outcome.
    pub(crate) durable: Option<Vec<HistoryTask>>,
}

impl Drop for IdReservation<'_> {
    fn drop(&mut self) {
        self.queues.with(self.shard, self.range, |queue| {
            queue.writing.remove(&self.first);
            let is_known = self.durable.is_some();
            self.durable.take().into_iter().flatten().for_each(|task| queue.recent.add(task));
            if !is_known || MAX_RECENT_BYTES < queue.recent.bytes {
                queue.recent = Recent::empty(queue.next_id);
            }
        });
    }
}

pub(crate) fn key(id: i64) -> TaskKey {
    TaskKey { fire_time: Timestamp::ZERO, id: TaskId(id) }
}

impl Queues {
    pub(crate) fn new(store: Arc<dyn Store>, readers: usize) -> Self {
        Self { store, readers, shards: Mutex::default() }
    }

    /// Registers an acquired shard. Its queue is read from the beginning.
    pub(crate) fn on_acquired(&self, shard: ShardId, range: RangeId) {
        let mut shards = self.lock();
        if shards.get(&shard).is_none_or(|queue| queue.range < range) {
            let (first, cursors) = (range.first_visibility_task().0, vec![0; self.readers]);
            shards.insert(
                shard,
                Queue {
                    range,
                    next_id: first,
                    version: first,
                    writing: BTreeSet::new(),
                    cursors,
                    done: Vec::new(),
                    recent: Recent::empty(first),
                },
            );
        }
    }

    /// Allocates task ids. Returns `None` if the shard is not ours under this range.
    pub(crate) fn reserve_ids(&self, shard: ShardId, range: RangeId, count: usize) -> Option<IdReservation<'_>> {
        self.with(shard, range, |queue| {
            let first = queue.next_id;
            queue.next_id += count as i64;
            queue.writing.insert(first);
            IdReservation { queues: self, shard, range, first, durable: None }
        })
    }

    /// Allocates a new version for each shard.
    pub(crate) fn versions(&self) -> BTreeMap<ShardId, Version> {
        self.lock().iter_mut().map(|(shard, queue)| (*shard, queue.version(*shard))).collect()
    }

    /// The ids that a reader lacks and may read, for each shard with a new version of that shard.
    pub(crate) fn unread(&self, reader: usize) -> Vec<(Version, Range<i64>)> {
        let unread = |(shard, queue): (&ShardId, &mut Queue)| {
            let ids = queue.cursors[reader]..queue.writing.first().copied().unwrap_or(queue.next_id);
            (!ids.is_empty()).then(|| (queue.version(*shard), ids))
        };
        self.lock().iter_mut().filter_map(unread).collect()
    }

    /// The first tasks with these ids, if all of them are cached.
    pub(crate) fn recent(&self, version: Version, ids: Range<i64>, limit: usize) -> Option<Vec<HistoryTask>> {
        self.with(version.shard, version.range, |Queue { recent, .. }| {
            (recent.from <= ids.start)
                .then(|| recent.tasks.range(ids).take(limit).map(|(_, task)| task.clone()).collect())
        })?
    }

    /// Records that a reader has these tasks, and with them all below `end`.
    pub(crate) fn advance(&self, reader: usize, version: Version, ids: Vec<i64>, end: i64) {
        self.with(version.shard, version.range, |queue| {
            queue.cursors[reader] = end;
            queue.recent.forget_below(queue.cursors.iter().copied().fold(end, i64::min));
            queue.done.extend(ids.into_iter().filter(|id| queue.cursors.iter().all(|cursor| id < cursor)));
        });
    }

    /// Whether every reader has every task.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.lock().values().all(|queue| queue.cursors.iter().all(|cursor| *cursor == queue.next_id))
    }

    /// Deletes tasks that all readers have. Returns whether more are waiting.
    pub(crate) async fn clean(&self) -> bool {
        let done = |(shard, queue): (&ShardId, &Queue)| {
            (*shard, queue.range, queue.done.iter().copied().take(DELETE_BATCH_SIZE).collect())
        };
        let all: Vec<(_, _, Vec<i64>)> =
            self.lock().iter().filter(|(_, queue)| !queue.done.is_empty()).map(done).collect();
        let cleaned = all.into_iter().map(|(shard, range, ids)| async move {
            let is_deleted = self.delete(shard, range, &ids).await;
            is_deleted
                && self.with(shard, range, |queue| queue.done.drain(..ids.len()).len()) == Some(DELETE_BATCH_SIZE)
        });
        join_all(cleaned).await.contains(&true)
    }

    /// Returns those of these shards that are confirmed to be still ours.
    pub(crate) async fn confirm_ownership(&self, versions: Vec<Version>) -> BTreeSet<ShardId> {
        let ours = versions
            .into_iter()
            .map(|Version { shard, range, .. }| async move { self.delete(shard, range, &[]).await.then_some(shard) });
        join_all(ours).await.into_iter().flatten().collect()
    }

    /// Returns whether the tasks were deleted. If another process owns the shard, its queue is dropped.
    async fn delete(&self, shard: ShardId, range: RangeId, ids: &[i64]) -> bool {
        let completed = ids.iter().map(|id| (Category::Visibility, key(*id))).collect();
        let outcome = self.store.commit(Transaction { completed, ..empty_transaction(shard, range) }).await;
        let mut shards = self.lock();
        if outcome == Ok(CommitOutcome::ShardOwnershipLost)
            && shards.get(&shard).is_some_and(|queue| queue.range == range)
        {
            shards.remove(&shard);
        }
        outcome == Ok(CommitOutcome::Committed)
    }

    fn with<T>(&self, shard: ShardId, range: RangeId, change: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        self.lock().get_mut(&shard).filter(|queue| queue.range == range).map(change)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, Queue>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Maximum bytes of cached tasks per shard.
const MAX_RECENT_BYTES: usize = 64 << 10;

/// Maximum number of tasks that one transaction deletes.
const DELETE_BATCH_SIZE: usize = 2000;
