//! The memory budget that the shards of a host share.
//!
//! Each shard reports its memory use and gets its limit: what the others leave unused, but at least an equal share of
//! the total. So a busy shard uses what idle ones do not, and no setting depends on the number of shards. When all need
//! more, those above their share must evict. An idle one among them is woken to do so.

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use replicator::{queue::QueueLimits, shard::CacheStats, tables::TablePool, time::Timestamp};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{budgets::Budgets, byte_budget::ByteBudget};

/// The limits for all shards of a host, and their current use.
pub(crate) struct MemoryBudget {
    /// Bytes that workflows may take.
    limit: AtomicUsize,
    /// Tasks of each kind that the shards may hold.
    task_limit: AtomicUsize,
    /// The number of shards on this host.
    shards: AtomicUsize,
    /// How many workflows they have in memory.
    workflows: AtomicUsize,
    cached: AtomicUsize,
    evicted: AtomicU64,
    /// Bytes of the replication tasks in memory.
    replication: AtomicUsize,
    /// The requests that wait for a reply.
    pub(crate) requests: ByteBudget,
    budgets: Budgets,
    /// Signalled when memory is short, and shards above their share should check their use.
    pressure: watch::Sender<()>,
    /// When `pressure` was last signalled.
    last_pressure: AtomicI64,
    /// Limits the reads that nobody waits for, so that they leave the store's connections to callers.
    background_reads: Arc<Semaphore>,
    tables: Mutex<TablePool>,
}

/// The memory use of a host's shards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Memory {
    /// Bytes that workflows may take.
    pub limit: usize,
    /// Estimated bytes that they take.
    pub cached: usize,
    /// Workflows in memory.
    pub workflows: usize,
    /// Workflows evicted so far.
    pub evicted: u64,
    /// Bytes of the newest events, which are kept for readers and for replication.
    pub recent: usize,
    /// Bytes of pending requests.
    pub waiting: usize,
    /// Requests rejected so far for lack of capacity.
    pub refused: u64,
}

impl MemoryBudget {
    pub(crate) fn new(budgets: Budgets) -> Self {
        Self {
            limit: AtomicUsize::new(budgets.cache),
            task_limit: AtomicUsize::new(DEFAULT_TASK_LIMIT),
            tables: Mutex::default(),
            shards: AtomicUsize::default(),
            workflows: AtomicUsize::default(),
            cached: AtomicUsize::default(),
            evicted: AtomicU64::default(),
            replication: AtomicUsize::default(),
            requests: ByteBudget::new("requests to shards", budgets.shard_requests),
            budgets,
            pressure: watch::Sender::new(()),
            last_pressure: AtomicI64::new(i64::MIN),
            background_reads: Arc::new(Semaphore::new(1)),
        }
    }

    /// Limit the bytes of workflows; `None`: the default.
    pub(crate) fn limit_cache(&self, limit: Option<usize>) {
        self.limit.store(limit.unwrap_or(self.budgets.cache), Relaxed);
        self.pressure.send_replace(());
    }

    /// Limit the tasks of each kind; `None`: the default.
    pub(crate) fn limit_tasks(&self, limit: Option<usize>) {
        self.task_limit.store(limit.unwrap_or(DEFAULT_TASK_LIMIT), Relaxed);
    }

    /// The current use. `recent`: the bytes of the batches that are kept for readers.
    pub(crate) fn memory(&self, recent: usize) -> Memory {
        Memory {
            limit: self.limit.load(Relaxed),
            cached: self.cached.load(Relaxed),
            workflows: self.workflows.load(Relaxed),
            evicted: self.evicted.load(Relaxed),
            recent: recent + self.replication.load(Relaxed),
            waiting: self.requests.held(),
            refused: self.requests.refused(),
        }
    }

    /// Each shard's equal share of `total`.
    fn equal_share(&self, total: usize) -> usize {
        total / self.shards.load(Relaxed).max(1)
    }
}

/// One shard's share of the budget, for as long as the shard is on this host.
pub(crate) struct MemoryShare {
    budget: Arc<MemoryBudget>,
    /// The use that the shard last reported.
    cache: CacheStats,
    pressure: watch::Receiver<()>,
}

impl MemoryShare {
    /// The tables of namespaces that the shards have in common.
    pub(crate) fn tables(&self) -> MutexGuard<'_, TablePool> {
        // A panic cannot leave the pool half updated.
        self.budget.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn new(budget: Arc<MemoryBudget>) -> Self {
        budget.shards.fetch_add(1, Relaxed);
        let pressure = budget.pressure.subscribe();
        Self { budget, cache: CacheStats::default(), pressure }
    }

    /// Records the shard's current use. Returns how many bytes its workflows may take.
    pub(crate) fn set(&mut self, now: Timestamp, cache: CacheStats) -> usize {
        let budget = &self.budget;
        budget.evicted.fetch_add(cache.evicted - self.cache.evicted, Relaxed);
        // A decrease wraps around in the subtraction and again in the addition, so the sums end up correct.
        budget.workflows.fetch_add(cache.workflows.wrapping_sub(self.cache.workflows), Relaxed);
        budget.replication.fetch_add(cache.replication_bytes.wrapping_sub(self.cache.replication_bytes), Relaxed);
        let change = cache.bytes.wrapping_sub(self.cache.bytes);
        let all = budget.cached.fetch_add(change, Relaxed).wrapping_add(change);
        self.cache = cache;
        let limit = budget.limit.load(Relaxed);
        if all > limit && !self.is_above_share() {
            self.signal_pressure(now);
        }
        budget.equal_share(limit).max(limit.saturating_sub(all.saturating_sub(cache.bytes)))
    }

    /// How many bytes of recent batches the shard may keep.
    pub(crate) fn batch_limit(&self) -> usize {
        self.budget.equal_share(self.budget.budgets.recent_batches)
    }

    /// Waits until the shard may perform a background read. The shards take turns.
    pub(crate) fn background_read(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let turns = Arc::clone(&self.budget.background_reads);
        async move { turns.acquire_owned().await.ok() }
    }

    /// How much of its queues the shard may hold.
    pub(crate) fn queue_limits(&self) -> QueueLimits {
        let limit = self.budget.task_limit.load(Relaxed);
        QueueLimits::new(self.budget.equal_share(limit).max(MIN_SHARD_TASKS.min(limit)))
    }

    /// Completes when the shard is above its share and others need theirs.
    pub(crate) async fn under_pressure(&mut self) {
        if !self.is_above_share() || self.pressure.changed().await.is_err() {
            std::future::pending().await
        }
    }

    fn is_above_share(&self) -> bool {
        self.cache.bytes > self.budget.equal_share(self.budget.limit.load(Relaxed))
    }

    fn signal_pressure(&self, now: Timestamp) {
        let last = self.budget.last_pressure.load(Relaxed);
        if last.saturating_add(PRESSURE_INTERVAL) <= now.0 || now.0 < last {
            self.budget.last_pressure.store(now.0, Relaxed);
            self.budget.pressure.send_replace(());
        }
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.budget.workflows.fetch_sub(self.cache.workflows, Relaxed);
        self.budget.cached.fetch_sub(self.cache.bytes, Relaxed);
        self.budget.replication.fetch_sub(self.cache.replication_bytes, Relaxed);
        self.budget.shards.fetch_sub(1, Relaxed);
    }
}

/// The default number of tasks of each kind that the shards of a host hold in memory.
const DEFAULT_TASK_LIMIT: usize = 50_000;

/// However many shards there are, each may hold this many, so that it does not read for every task.
const MIN_SHARD_TASKS: usize = 32;
/// Minimum interval between two pressure signals, in nanoseconds.
const PRESSURE_INTERVAL: i64 = 100_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_shard_uses_what_others_do_not() {
        let room = budget(100);
        let mut shares: Vec<_> = (0..4).map(|_| MemoryShare::new(Arc::clone(&room))).collect();
        assert_eq!(shares[0].set(at(0), bytes(10)), 100);
        assert_eq!(shares[1].set(at(0), bytes(60)), 90);
        assert_eq!(shares[2].set(at(0), bytes(30)), 30);
        // The first shard may have its share, however much the others use. A shard above its share must then evict.
        assert_eq!(shares[0].set(at(0), bytes(25)), 25);
        assert_eq!(shares[1].set(at(0), bytes(60)), 45);
        assert_eq!(shares[2].set(at(0), bytes(30)), 25);
        assert_eq!(room.memory(0).cached, 115);
    }

    #[test]
    fn shards_that_leave_release_their_share() {
        let room = budget(100);
        let mut first = MemoryShare::new(Arc::clone(&room));
        {
            let mut others: Vec<_> = (0..3).map(|_| MemoryShare::new(Arc::clone(&room))).collect();
            others.iter_mut().for_each(|share| _ = share.set(at(0), bytes(30)));
            assert_eq!(first.set(at(0), bytes(5)), 25);
        }
        assert_eq!(room.memory(0).cached, 5);
        assert_eq!(first.set(at(0), bytes(5)), 100);
    }

    #[tokio::test]
    async fn a_large_idle_shard_is_woken_when_others_need_their_share() {
        let room = budget(100);
        let (mut idle, mut busy) = (MemoryShare::new(Arc::clone(&room)), MemoryShare::new(Arc::clone(&room)));
        idle.set(at(0), bytes(100));
        assert!(!is_under_pressure(&mut idle).await);
        busy.set(at(1), bytes(20));
        assert!(is_under_pressure(&mut idle).await);
        assert!(!is_under_pressure(&mut busy).await);
        assert_eq!(idle.set(at(1), bytes(100)), 80);
        busy.set(at(2), bytes(21));
        assert!(!is_under_pressure(&mut idle).await, "not at once again");
        busy.set(at(PRESSURE_INTERVAL + 1), bytes(22));
        assert!(is_under_pressure(&mut idle).await);
    }

    async fn is_under_pressure(share: &mut MemoryShare) -> bool {
        tokio::select! {
            biased;
            () = share.under_pressure() => true,
            () = std::future::ready(()) => false,
        }
    }

    fn budget(limit: usize) -> Arc<MemoryBudget> {
        let budget = MemoryBudget::new(Budgets::default());
        budget.limit_cache(Some(limit));
        Arc::new(budget)
    }

    fn bytes(bytes: usize) -> CacheStats {
        CacheStats { workflows: 1, bytes, ..CacheStats::default() }
    }

    fn at(now: i64) -> Timestamp {
        Timestamp(now)
    }
}
