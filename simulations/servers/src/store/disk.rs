//! The simulated disk in front of the tables: operations take time and fail, and a crash loses those in flight.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use replicator::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use simulations::random::{Random, Range};
use store::{
    ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite,
    NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    copy::{CopyableStore, Counters, Inventory},
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use super::{tables::Tables, trees::PageBudget};
use crate::lock;

/// The latencies and fault rates of a disk.
#[derive(Clone, Copy, Debug)]
pub struct DiskProfile {
    /// How long a write and its sync take.
    pub write: Range,
    /// How long a response takes after a write.
    pub response: Range,
    /// How long a read takes.
    pub read: Range,
    /// Reads and writes per million that are refused.
    pub refused: u32,
    /// Commits per million whose outcome is unknown.
    pub unknown_outcome: u32,
}

impl DiskProfile {
    /// Nothing takes time, and nothing fails.
    pub const IDEAL: Self = Self {
        write: Range::millis(0, 0),
        response: Range::millis(0, 0),
        read: Range::millis(0, 0),
        refused: 0,
        unknown_outcome: 0,
    };
}

/// A write that has become durable.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// A transaction of a shard.
    Transaction(&'a Transaction),
    /// A write of namespaces.
    Namespaces,
    /// A write of the document with this name.
    Document(&'a str),
}

/// Called with every change, and the stored state after it.
type Observer = Box<dyn Fn(Change<'_>, &Tables) + Send + Sync>;

/// The storage that outlives a process.
pub struct Storage {
    tables: Mutex<Tables>,
    state: Mutex<State>,
    observer: Observer,
}

struct State {
    profile: DiskProfile,
    random: Random,
    /// The start and end of the sync that writes may still join.
    begins: Instant,
    ends: Instant,
    is_full: bool,
    write_delay: Duration,
    reads: u64,
    writes: u64,
}

/// The timing and faults of one operation.
struct Operation {
    /// When it takes place.
    at: Instant,
    is_refused: bool,
    is_unknown: bool,
    response: Duration,
}

impl Storage {
    /// Empty storage.
    #[must_use]
    pub fn new(random: Random, observer: Observer) -> Self {
        let now = Instant::now();
        let state = State {
            profile: DiskProfile::IDEAL,
            random,
            begins: now,
            ends: now,
            is_full: false,
            write_delay: Duration::ZERO,
            reads: 0,
            writes: 0,
        };
        Self { tables: Mutex::default(), state: Mutex::new(state), observer }
    }

    /// Sets the latencies and fault rates.
    pub fn set_profile(&self, profile: DiskProfile) {
        lock(&self.state).profile = profile;
    }

    /// Makes each write take this much longer.
    pub fn delay_writes(&self, by: Duration) {
        lock(&self.state).write_delay = by;
    }

    /// Sets whether writes are refused.
    pub fn set_full(&self, is_full: bool) {
        lock(&self.state).is_full = is_full;
    }

    /// Replaces the durable state with a backup, and marks it as `meridian schema restored` does. No process may have
    /// the disk open.
    pub fn restore(&self, backup: &Tables) {
        let mut tables = self.tables();
        *tables = backup.clone();
        let random = lock(&self.state).random.number() as u32;
        tables.rows.set_store_incarnation(backup.rows.store_incarnation().after_restore(random));
    }

    /// Puts an empty database in the place of the present one, which it returns. No process may have the disk open.
    pub fn replace_with_empty(&self) -> Tables {
        let mut empty = Tables::default();
        empty.rows.set_store_incarnation(StoreIncarnation::of_new_store(lock(&self.state).random.number() as u32));
        std::mem::replace(&mut self.tables(), empty)
    }

    /// How many reads and writes were requested.
    #[must_use]
    pub fn reads_and_writes(&self) -> (u64, u64) {
        let state = lock(&self.state);
        (state.reads, state.writes)
    }

    /// The durable state.
    pub fn tables(&self) -> MutexGuard<'_, Tables> {
        lock(&self.tables)
    }
}

impl State {
    /// Writes that arrive while the disk is busy share its next sync.
    fn write(&mut self) -> Operation {
        self.writes += 1;
        let now = Instant::now();
        if now >= self.begins {
            self.begins = now.max(self.ends);
            self.ends = self.begins + self.random.duration(self.profile.write);
        }
        let (is_unknown, any) = (self.random.chance(self.profile.unknown_outcome), self.any());
        Operation { at: self.ends + self.write_delay, is_unknown, is_refused: any.is_refused || self.is_full, ..any }
    }

    fn read(&mut self) -> Operation {
        self.reads += 1;
        Operation { at: Instant::now() + self.random.duration(self.profile.read), ..self.any() }
    }

    fn any(&mut self) -> Operation {
        Operation {
            at: Instant::now(),
            is_refused: self.random.chance(self.profile.refused),
            is_unknown: false,
            response: self.random.duration(self.profile.response),
        }
    }
}

/// The store as one process has it open.
pub struct Disk {
    storage: Arc<Storage>,
    is_closed: AtomicBool,
    /// Like a real store, it reads its incarnation when it is opened.
    incarnation: StoreIncarnation,
    /// Sees the tables after each commit of this process.
    on_commit: Box<dyn Fn(&Tables) + Send + Sync>,
}

impl Disk {
    /// Opens the storage that an earlier process left.
    #[must_use]
    pub fn open(storage: Arc<Storage>) -> Self {
        let incarnation = storage.tables().rows.store_incarnation();
        Self { storage, incarnation, is_closed: AtomicBool::new(false), on_commit: Box::new(|_| {}) }
    }

    /// Calls `on_commit` after each commit through this handle.
    #[must_use]
    pub fn observed(self, on_commit: impl Fn(&Tables) + Send + Sync + 'static) -> Self {
        Self { on_commit: Box::new(on_commit), ..self }
    }

    /// Generates the timing and faults of an operation, unless the store is closed.
    fn operation(&self, of: fn(&mut State) -> Operation) -> Result<Operation, Unavailable> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Unavailable("the store is closed".into()));
        }
        Ok(of(&mut lock(&self.storage.state)))
    }

    async fn read<T>(&self, work: impl FnOnce(&mut Tables) -> T) -> Result<T, Unavailable> {
        let operation = self.operation(State::read)?;
        until(operation.at).await;
        if operation.is_refused {
            return Err(refused());
        }
        Ok(work(&mut self.storage.tables()))
    }

    /// A caller that dies before the sync has not written; one that dies after it has written, but gets no response.
    async fn write<T>(&self, work: impl FnOnce(&mut Tables) -> T) -> Result<T, Unavailable> {
        let operation = self.operation(State::write)?;
        until(operation.at).await;
        if operation.is_refused {
            return Err(refused());
        }
        let written = work(&mut self.storage.tables());
        pass(operation.response).await;
        Ok(written)
    }
}

impl Store for Disk {
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        Box::pin(async move {
            let operation = self.operation(State::write)?;
            until(operation.at).await;
            if operation.is_refused {
                return Err(refused());
            }
            // Half of the commits with an unknown outcome are written.
            if operation.is_unknown && lock(&self.storage.state).random.chance(500_000) {
                return Ok(CommitOutcome::Unknown);
            }
            let outcome = {
                let mut tables = self.storage.tables();
                let outcome = tables.commit(&transaction);
                if outcome == CommitOutcome::Committed {
                    (self.storage.observer)(Change::Transaction(&transaction), &tables);
                    (self.on_commit)(&tables);
                }
                outcome
            };
            pass(operation.response).await;
            Ok(if operation.is_unknown { CommitOutcome::Unknown } else { outcome })
        })
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        Box::pin(async move {
            let loaded = match &load {
                Load::AcquireShard { .. } => self.write(|tables| tables.load(shard, &load)).await,
                load => self.read(|tables| tables.load(shard, load)).await,
            };
            match loaded {
                Ok(Loaded::Shard { range, state, .. }) => {
                    Loaded::Shard { range, state, store_incarnation: self.incarnation }
                }
                other => other.unwrap_or_else(|cause| Loaded::Failed(cause.0)),
            }
        })
    }

    fn read_history<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let budget = PageBudget::new(max_events);
        let read = self
            .read(move |tables| tables.with_damage(branch, tables.trees.read(workflow, branch, first, end, budget)?));
        Box::pin(async { read.await.map_err(HistoryError::Unavailable)? })
    }

    fn read_history_reverse<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let budget = PageBudget::new(max_events);
        let read = self.read(move |tables| {
            tables.with_damage(branch, tables.trees.read_reverse(workflow, branch, first, end, budget)?)
        });
        Box::pin(async { read.await.map_err(HistoryError::Unavailable)? })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        let read = self.read(move |tables| tables.visibility.list(namespace, query, page_size, token));
        Box::pin(async { read.await.map_err(VisibilityError::Unavailable)? })
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        let read = self.read(move |tables| tables.visibility.count(namespace, query));
        Box::pin(async { read.await.map_err(VisibilityError::Unavailable)? })
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        Box::pin(self.read(move |tables| tables.scan(namespace, after, limit)))
    }

    fn branches<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<replicator::ids::BranchId>, Unavailable>> {
        Box::pin(self.read(move |tables| tables.trees.branches(workflow, tree)))
    }

    fn compare_visibility<'a>(
        &'a self,
        record: &'a replicator::io::VisibilityRecord,
    ) -> StoreFuture<'a, Result<store::Listed, Unavailable>> {
        Box::pin(self.read(move |tables| tables.visibility.compare(record)))
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        Box::pin(self.read(|tables| tables.shared.namespaces()))
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        Box::pin(self.read(move |tables| tables.shared.namespace(id)))
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        Box::pin(self.write(move |tables| {
            let written = tables.shared.write_namespaces(expected, writes, publish);
            (self.storage.observer)(Change::Namespaces, tables);
            written
        }))
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.publish(messages)))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        Box::pin(self.read(move |tables| tables.shared.published(after, limit)))
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(self.read(|tables| tables.shared.last_published()))
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        Box::pin(self.read(|tables| tables.shared.published_acks()))
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.ack_published(cluster, id)))
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.forget_published(id)))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        Box::pin(self.read(|tables| tables.shared.clusters()))
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.put_cluster(name, expected, record)))
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(self.read(move |tables| tables.shared.document(name)))
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(self.write(move |tables| {
            let version = tables.shared.put_document(name, expected, record);
            (self.storage.observer)(Change::Document(name), tables);
            version
        }))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.delete_cluster(name)))
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        Box::pin(self.read(|tables| tables.rows.shards().map(|(shard, (range, _))| (shard, range)).collect()))
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Box::pin(self.read(|tables| tables.shared.members()))
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.put_member(member.clone())))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.remove_members(&ids)))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        Box::pin(std::future::ready(Ok(self.incarnation)))
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| tables.rows.set_store_incarnation(next)))
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        Box::pin(self.write(move |tables| tables.shared.begin_incarnation(fresh)))
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {
            self.is_closed.store(true, Ordering::Relaxed);
        })
    }
}

impl CopyableStore for Disk {
    fn inventory(&self) -> StoreFuture<'_, Result<Inventory, Unavailable>> {
        Box::pin(self.read(|tables| Inventory { shards: tables.rows.shards().collect(), ..tables.shared.inventory() }))
    }

    fn set_counters(&self, counters: Counters) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.write(move |tables| {
            tables.rows.set_store_incarnation(StoreIncarnation::from_number(counters.store_incarnation));
            tables.shared.set_counters(counters);
        }))
    }
}

fn refused() -> Unavailable {
    Unavailable("the disk is full".into())
}

async fn until(moment: Instant) {
    if Instant::now() < moment {
        sleep_until(moment).await;
    }
}

async fn pass(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}
