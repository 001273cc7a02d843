//! A store whose visibility records are kept in indexes.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use environment::Spawner;
use futures_util::future::{AbortHandle, abortable, join, join_all};
use prost::Message as _;
use proto::meridian::visibility::v1::Change;
use replicator::{
    ids::{NamespaceId, ShardId},
    io::{CommitOutcome, Load, Loaded, Transaction, VisibilityWrite},
    task::{HistoryTask, TaskKind},
    time::Timestamp,
    version::FailoverVersion,
};
use store::{
    Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use tokio::time::sleep;

use crate::{
    change,
    index::Index,
    pump::{Health, Pump},
    queue::{self, Queues},
    rebuild::Rebuilder,
    sql::InStoreIndex,
};

/// The components of a [`QueuedStore`].
pub struct Parts {
    /// The cluster's store.
    pub store: Arc<dyn Store>,
    /// The indexes, with their names. All are written, and the first is read. `None` stands for the store's own
    /// visibility records.
    pub indexes: Vec<(String, Option<Arc<dyn Index>>)>,
    /// The cluster's number of shards.
    pub shards: u32,
    /// Returns the current time.
    pub clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

/// Keeps the contract of a store, except that a write appears in visibility queries a moment later.
pub struct QueuedStore {
    store: Arc<dyn Store>,
    queues: Arc<Queues>,
    pumps: Vec<Arc<Pump>>,
    clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    work: AbortHandle,
}

impl QueuedStore {
    /// Starts the pumps on `spawner`.
    ///
    /// # Panics
    ///
    /// If there is no index outside the store.
    #[must_use]
    pub fn start(Parts { store, indexes, shards, clock }: Parts, spawner: &Spawner) -> Self {
        let mut readers = 0..indexes.iter().filter(|(_, index)| index.is_some()).count();
        assert!(!readers.is_empty(), "at least one index must read the queues");
        let queues = Arc::new(Queues::new(store.clone(), readers.len()));
        let pumps = indexes.into_iter().map(|(name, index)| {
            let reader = index.as_ref().and_then(|_| readers.next());
            let index = index.unwrap_or_else(|| Arc::new(InStoreIndex(store.clone())));
            Arc::new(Pump { name, index, queues: queues.clone(), reader, health: Mutex::default() })
        });
        let pumps: Vec<_> = pumps.collect();
        let pumping = join_all(pumps.iter().map(|pump| drive(pump.clone(), Rebuilder::new(shards))));
        let (running, work) = abortable(join(pumping, clean(queues.clone())));
        spawner(Box::pin(async { drop(running.await) }));
        Self { store, queues, pumps, clock, work }
    }

    /// The health of each index, with its name.
    pub fn health(&self) -> impl Iterator<Item = (&str, Health)> {
        self.pumps.iter().map(|pump| (pump.name.as_str(), pump.health().clone()))
    }

    /// Whether every index has everything that was written.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.queues.is_caught_up()
    }
}

async fn drive(pump: Arc<Pump>, mut rebuilder: Rebuilder) {
    let mut delay = LINGER;
    loop {
        let (pushed, rebuilt) = (pump.push().await, rebuilder.step(&pump).await);
        match pushed.and_then(|has_more| Ok(rebuilt? || has_more)) {
            Ok(true) => continue,
            Ok(false) => delay = LINGER,
            Err(cause) => {
                tracing::warn!(index = pump.name, %cause, "the visibility store is falling behind");
                pump.health().failures += 1;
                delay = MAX_BACKOFF.min(delay * 2);
            }
        }
        sleep(delay).await;
    }
}

async fn clean(queues: Arc<Queues>) {
    loop {
        sleep(CLEANUP_INTERVAL).await;
        while queues.clean().await {}
    }
}

/// The delay between two rounds. A short workflow starts and closes within it, and is written only once.
const LINGER: Duration = Duration::from_millis(100);

/// Maximum backoff for a failing index.
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// How often tasks are deleted.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

impl Store for QueuedStore {
    store::forward!(store);

    fn commit(&self, mut transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        let upserts = transaction
            .visibility
            .iter()
            .map(|VisibilityWrite::Put(record)| (record.run.clone(), Some(change::to_wire(*record.clone()))));
        let changes: Vec<_> =
            upserts.chain(transaction.removed().chain(&transaction.hidden).map(|run| (run.clone(), None))).collect();
        if changes.is_empty() {
            return self.store.commit(transaction);
        }
        // The store checks that a record's run exists. That check is unnecessary for runs that the transaction writes.
        if self.pumps.iter().all(|pump| pump.reader.is_some()) {
            transaction
                .visibility
                .retain(|VisibilityWrite::Put(record)| transaction.runs.iter().all(|write| write.run != record.run));
        }
        Box::pin(async move {
            let Some(mut reservation) = self.queues.reserve_ids(transaction.shard, transaction.range, changes.len())
            else {
                return Ok(CommitOutcome::ShardOwnershipLost);
            };
            let own = transaction.tasks.len();
            for ((run, record), id) in changes.into_iter().zip(reservation.first..) {
                let kind = TaskKind::Visibility(Change { written: (self.clock)().0, record }.encode_to_vec().into());
                transaction.tasks.push(HistoryTask { key: queue::key(id), run, version: FailoverVersion::EMPTY, kind });
            }
            let tasks = transaction.tasks[own..].to_vec();
            // After an unknown outcome the shard is reacquired, and its queue is read from the beginning.
            let outcome = self.store.commit(transaction).await;
            reservation.durable = (outcome == Ok(CommitOutcome::Committed)).then_some(tasks);
            outcome
        })
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        Box::pin(async move {
            let loaded = self.store.load(shard, load).await;
            if let Loaded::Shard { range, .. } = loaded {
                self.queues.on_acquired(shard, range);
            }
            loaded
        })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.pumps[0].index.list(namespace, query, size, token)
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.pumps[0].index.count(namespace, query)
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.work.abort();
        Box::pin(async {
            self.store.close().await;
            join_all(self.pumps.iter().map(|pump| pump.index.close())).await;
        })
    }
}
