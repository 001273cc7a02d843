//! Reads the runs of a namespace for all shards of a host at once, at a limited rate.
//!
//! A SQL store orders runs by workflow id, whatever their shard. Each shard scanning on its own would read everything. So
//! a page is read once, sized for all shards, and kept for the others while they scan, too.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use replicator::{
    ids::{NamespaceId, RunId, RunKey, ShardId, WorkflowId, WorkflowKey, shard_of},
    io::{Load, Loaded},
};
use store::Store;
use tokio::time::{Instant, sleep_until};

/// A position in the runs of a namespace; `None` is the beginning.
type Cursor = Option<(WorkflowId, RunId)>;

/// The scans of one host.
pub(crate) struct Scans {
    store: Arc<dyn Store>,
    /// The number of shards whose runs the store mixes; `None` if it lists each shard's on their own.
    shard_count: Option<u32>,
    pages: Mutex<Pages>,
    /// Held while a page is read. Those who wait for it usually find their page in the cache afterwards.
    reading: tokio::sync::Mutex<()>,
    runs_per_second: AtomicU32,
    /// When the runs that were handed out have been paid for.
    paid_until: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Pages {
    /// Oldest first.
    cached: VecDeque<Arc<Page>>,
    /// The number of reads that have begun.
    reads: u64,
    /// For each scan in progress, that number when it began. An earlier read may lack runs that the scan must find.
    scans: BTreeMap<(NamespaceId, ShardId), u64>,
}

struct Page {
    namespace: NamespaceId,
    /// The number of reads before this one.
    number: u64,
    after: Cursor,
    /// The last run; `None` if there are no more.
    last: Cursor,
    /// Ordered by shard, and then as in the store.
    runs: Vec<(ShardId, (WorkflowId, RunId))>,
}

impl Scans {
    pub(crate) fn new(store: Arc<dyn Store>, shard_count: Option<u32>) -> Self {
        let (pages, reading, paid_until) = Default::default();
        Self { store, shard_count, pages, reading, runs_per_second: DEFAULT_RATE.into(), paid_until }
    }

    /// Sets the rate limit; `None`: the default.
    pub(crate) fn limit_rate(&self, runs_per_second: Option<u32>) {
        self.runs_per_second.store(runs_per_second.unwrap_or(DEFAULT_RATE).max(1), Relaxed);
    }

    /// Waits until the rate limit allows this many more runs. A second's worth passes at once.
    pub(crate) async fn pace(&self, runs: usize) {
        if runs == 0 {
            return;
        }
        let cost = Duration::from_secs_f64(runs as f64 / f64::from(self.runs_per_second.load(Relaxed)));
        let (now, burst) = (Instant::now(), Duration::from_secs(1));
        let paid_until = {
            let mut paid_until = self.paid_until.lock().unwrap_or_else(PoisonError::into_inner);
            let until = paid_until.map_or(now, |until| until.max(now)) + cost;
            *paid_until.insert(until)
        };
        if now + burst < paid_until {
            sleep_until(paid_until - burst).await;
        }
    }

    /// Performs [`Load::Runs`]. The result has only the runs of the shard.
    pub(crate) async fn load(&self, shard: ShardId, namespace: NamespaceId, after: Cursor, limit: usize) -> Loaded {
        let loaded = match self.shard_count {
            None => self.store.load(shard, Load::Runs { namespace, after, limit }).await,
            Some(count) => {
                self.load_shared(shard, count, namespace, after, limit).await.map_or_else(Loaded::Failed, Loaded::Runs)
            }
        };
        if let Loaded::Runs(runs) = &loaded {
            self.pace(runs.len()).await;
        }
        loaded
    }

    async fn load_shared(
        &self,
        shard: ShardId,
        count: u32,
        namespace: NamespaceId,
        mut after: Cursor,
        limit: usize,
    ) -> Result<Vec<RunKey>, String> {
        let began = self.pages().begin((namespace, shard), after.is_none());
        let mut runs = Vec::new();
        loop {
            let page = self.page(shard, count, namespace, &after, began, limit).await?;
            let first = page.runs.partition_point(|(of, run)| (*of, Some(run)) <= (shard, after.as_ref()));
            let own = page.runs[first..].iter().take_while(|(of, _)| *of == shard).take(limit - runs.len());
            let key = |workflow: &WorkflowId| WorkflowKey { namespace, workflow: workflow.clone() };
            runs.extend(own.map(|(_, (workflow, run))| RunKey { workflow: key(workflow), run: *run }));
            if runs.len() == limit {
                return Ok(runs);
            }
            after = page.last.clone();
            if after.is_none() {
                self.pages().end((namespace, shard));
                return Ok(runs);
            }
        }
    }

    /// A page with the runs that follow `after`, which was read after `began` reads.
    async fn page(
        &self,
        shard: ShardId,
        count: u32,
        namespace: NamespaceId,
        after: &Cursor,
        began: u64,
        per_shard: usize,
    ) -> Result<Arc<Page>, String> {
        if let Some(page) = self.pages().find(namespace, after, began) {
            return Ok(page);
        }
        let _reading = self.reading.lock().await;
        let number = {
            let mut pages = self.pages();
            if let Some(page) = pages.find(namespace, after, began) {
                return Ok(page);
            }
            pages.reads += 1;
            pages.reads - 1
        };
        let limit = per_shard.saturating_mul(count as usize).clamp(1, MAX_PAGE_RUNS);
        let runs = match self.store.load(shard, Load::Runs { namespace, after: after.clone(), limit }).await {
            Loaded::Runs(runs) => runs,
            Loaded::Failed(problem) => return Err(problem),
            _ => return Err("the result does not match the read".into()),
        };
        let last = runs.last().filter(|_| limit <= runs.len()).map(|run| (run.workflow.workflow.clone(), run.run));
        let place =
            |run: RunKey| (shard_of(namespace, &run.workflow.workflow, count), (run.workflow.workflow, run.run));
        let mut runs: Vec<_> = runs.into_iter().map(place).collect();
        runs.sort_by_key(|(shard, _)| *shard);
        let page = Arc::new(Page { namespace, number, after: after.clone(), last, runs });
        self.pages().add(Arc::clone(&page));
        Ok(page)
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        // A panic cannot leave the cache half updated.
        self.pages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pages {
    /// Returns the number of reads that had begun before a scan.
    fn begin(&mut self, scan: (NamespaceId, ShardId), is_new: bool) -> u64 {
        if is_new {
            self.scans.remove(&scan);
        }
        *self.scans.entry(scan).or_insert(self.reads)
    }

    /// A namespace's pages are dropped with its last scan.
    fn end(&mut self, (namespace, shard): (NamespaceId, ShardId)) {
        self.scans.remove(&(namespace, shard));
        if self.scans.range((namespace, ShardId(0))..=(namespace, ShardId(u32::MAX))).next().is_none() {
            self.cached.retain(|page| page.namespace != namespace);
        }
    }

    fn find(&self, namespace: NamespaceId, after: &Cursor, began: u64) -> Option<Arc<Page>> {
        let mut fresh = self.cached.iter().rev().take_while(|page| began <= page.number);
        fresh
            .find(|it| it.namespace == namespace && it.after <= *after && (it.last.is_none() || *after < it.last))
            .cloned()
    }

    fn add(&mut self, page: Arc<Page>) {
        self.cached.push_back(page);
        let mut runs: usize = self.cached.iter().map(|page| page.runs.len()).sum();
        while MAX_CACHED_PAGES < self.cached.len() || MAX_CACHED_RUNS < runs {
            runs -= self.cached.pop_front().map_or(0, |page| page.runs.len());
        }
    }
}

const DEFAULT_RATE: u32 = 5_000;
const MAX_PAGE_RUNS: usize = 1 << 15;
/// A shard that falls further behind the others reads its pages again.
const MAX_CACHED_RUNS: usize = 1 << 19;
const MAX_CACHED_PAGES: usize = 256;
