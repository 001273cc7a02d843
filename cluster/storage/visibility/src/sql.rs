//! Visibility in SQL: in a separate database, or in the cluster's store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use futures_util::future::try_join_all;
use replicator::{
    ids::{NamespaceId, RangeId, RecordVersion, RunKey, ShardId},
    io::{
        CommitOutcome, Load, Loaded, RunChange, RunWrite, StoredRun, Transaction, TransactionId, VisibilityRecord,
        VisibilityWrite,
    },
    workflow::MutableState,
};
use store::{
    Failed, Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use tokio::sync::{Mutex, OnceCell};

use crate::index::{Entry, Index};

/// Opens a database.
pub type Opener = Box<dyn Fn() -> StoreFuture<'static, Result<Arc<dyn Store>, Failed>> + Send + Sync>;

/// A separate visibility database. It has the schema of a store, and an empty run for each record. So filters are the
/// same SQL, and its own range ids fence out former owners.
pub struct SqlIndex {
    open: Opener,
    store: OnceCell<Arc<dyn Store>>,
    /// Maps a shard and its range id in the cluster's store to its range id in this database.
    ranges: Mutex<BTreeMap<(ShardId, RangeId), RangeId>>,
}

impl SqlIndex {
    /// The database is opened on first use, so a cluster can start while it is unavailable.
    #[must_use]
    pub fn new(open: Opener) -> Self {
        Self { open, store: OnceCell::new(), ranges: Mutex::default() }
    }

    async fn store(&self) -> Result<&dyn Store, Unavailable> {
        let store = self.store.get_or_try_init(|| async {
            let store = (self.open)().await.map_err(|failed| Unavailable(failed.0))?;
            if store.clusters().await?.is_empty() {
                return Ok(store);
            }
            store.close().await;
            Err(Unavailable("the visibility database is the store of a cluster".into()))
        });
        Ok(&**store.await?)
    }
}

impl Index for SqlIndex {
    fn write<'a>(&'a self, entries: &'a [Entry]) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(async move {
            let store = self.store().await?;
            let mut kept = self.ranges.lock().await;
            // After a failure the shards are reacquired. That fences writes whose outcome is unknown.
            let mut ranges = std::mem::take(&mut *kept);
            let owner = |entry: &Entry| (entry.version.shard, entry.version.range);
            let new: BTreeSet<_> = entries.iter().map(owner).filter(|owner| !ranges.contains_key(owner)).collect();
            let taken = try_join_all(new.iter().map(|(shard, range)| acquire_shard(store, *shard, *range))).await?;
            ranges.extend(new.into_iter().zip(taken));
            try_join_all(entries.iter().map(|entry| put(store, ranges[&owner(entry)], entry))).await?;
            *kept = ranges;
            Ok(())
        })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Box::pin(async move {
            self.store().await.map_err(VisibilityError::Unavailable)?.list(namespace, query, size, token).await
        })
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(async move { self.store().await.map_err(VisibilityError::Unavailable)?.count(namespace, query).await })
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(async {
            if let Some(store) = self.store.get() {
                store.close().await;
            }
        })
    }
}

/// Acquires a shard of the index. The shard's record holds the range id that its last writer had in the cluster's
/// store.
async fn acquire_shard(store: &dyn Store, shard: ShardId, owned: RangeId) -> Result<RangeId, Unavailable> {
    let (range, last) = match store.load(shard, Load::AcquireShard { skip_ahead: false }).await {
        Loaded::Shard { range, state, .. } => (range, state),
        other => return Err(load_error(other)),
    };
    let ours = Bytes::copy_from_slice(&owned.0.to_be_bytes());
    if ours < last {
        return Err(Unavailable(format!(
            "a later owner of shard {shard}, or another cluster, has written to the visibility database"
        )));
    }
    committed(store.commit(Transaction { shard_state: Some(ours), ..empty_transaction(shard, range) }).await?)?;
    Ok(range)
}

/// Writes an entry. Whether the run exists is unknown, so the likelier case is tried first.
async fn put(store: &dyn Store, range: RangeId, entry: &Entry) -> Result<(), Unavailable> {
    const ONE: RecordVersion = RecordVersion(1);
    let attempt = |exists: bool| {
        let change = match entry.record {
            Some(_) => unchanged(ONE, Bytes::new()),
            None => RunChange::Delete { branches: Vec::new() },
        };
        let runs = vec![RunWrite { run: entry.run.clone(), expected: exists.then_some(ONE), change }];
        let visibility = entry.record.iter().map(|record| VisibilityWrite::Put(record.clone().into())).collect();
        store.commit(Transaction { runs, visibility, ..empty_transaction(entry.version.shard, range) })
    };
    let exists = entry.record.as_ref().is_none_or(|record| record.close_time.is_some());
    match attempt(exists).await? {
        CommitOutcome::ConditionFailed => committed(attempt(!exists).await?),
        outcome => committed(outcome),
    }
}

/// The visibility records in the cluster's own store. Transactions write them directly, so only a rebuild writes
/// through this.
pub(crate) struct InStoreIndex(pub(crate) Arc<dyn Store>);

impl InStoreIndex {
    /// Writes the current record of a run, on condition that the run has not changed.
    async fn renew(&self, entry: &Entry) -> Result<(), Unavailable> {
        let Entry { run, version, .. } = entry;
        while let Some((stored, record)) = read(&*self.0, version.shard, run).await? {
            let runs = vec![RunWrite {
                run: run.clone(),
                expected: Some(stored.record),
                change: unchanged(stored.record, stored.state),
            }];
            let visibility = vec![VisibilityWrite::Put(record.into())];
            match self
                .0
                .commit(Transaction { runs, visibility, ..empty_transaction(version.shard, version.range) })
                .await?
            {
                CommitOutcome::ConditionFailed => {}
                outcome => return committed(outcome),
            }
        }
        Ok(())
    }
}

impl Index for InStoreIndex {
    fn write<'a>(&'a self, entries: &'a [Entry]) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(async { try_join_all(entries.iter().map(|entry| self.renew(entry))).await.map(drop) })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.0.list(namespace, query, size, token)
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.0.count(namespace, query)
    }
}

/// Reads a run from the cluster's store, with its visibility record.
pub(crate) async fn read(
    store: &dyn Store,
    shard: ShardId,
    run: &RunKey,
) -> Result<Option<(StoredRun, VisibilityRecord)>, Unavailable> {
    let stored = match store.load(shard, Load::Run(run.clone())).await {
        Loaded::Run(Some(stored)) => stored,
        Loaded::Run(None) => return Ok(None),
        other => return Err(load_error(other)),
    };
    let state = MutableState::read(stored.clone()).map_err(|why| Unavailable(format!("run {}: {why}", run.run)))?;
    let VisibilityWrite::Put(record) = state.visibility();
    Ok(state.local.hidden.is_none().then_some((stored, *record)))
}

pub(crate) fn empty_transaction(shard: ShardId, range: RangeId) -> Transaction {
    Transaction::new(TransactionId(0), shard, range)
}

pub(crate) fn load_error(loaded: Loaded) -> Unavailable {
    match loaded {
        Loaded::Failed(why) => Unavailable(why),
        _ => Unavailable("the store returned an unexpected result".into()),
    }
}

fn unchanged(record: RecordVersion, state: Bytes) -> RunChange {
    RunChange::Put { record, state, upserts: Vec::new(), deletes: Vec::new() }
}

fn committed(outcome: CommitOutcome) -> Result<(), Unavailable> {
    match outcome {
        CommitOutcome::Committed => Ok(()),
        other => Err(Unavailable(format!("the visibility database rejected a write: {other:?}"))),
    }
}
