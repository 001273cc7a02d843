//! The Cassandra store, which also works with ScyllaDB over the same protocol.
//!
//! Each shard is one partition of `records` and has its own `writer`. History is stored in `nodes`, and is written
//! before the batch that commits it. This store does not support visibility queries: those need a separate visibility
//! store.

mod options;
mod session;
mod tables;

mod commit_log;
mod keys;
mod nodes;
mod records;
pub mod schema;

mod gaps;
mod plan;
mod read;
mod shared;
mod staging;
mod sweep;
mod writer;

use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use environment::Spawner;
use replicator_types::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
    time::Timestamp,
};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

pub use self::options::{Consistency, Options, SerialConsistency};
use self::{
    keys::{SINGLETON, STATE},
    records::Changes,
    shared::{ACKS, CLUSTER, CLUSTERS, DOCUMENT, ENTRY, MEMBERS, MESSAGE, RecordMap},
    writer::Writer,
};
use crate::{
    ClusterRecord, Failed, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable,
    NamespaceWrite, NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    cassandra::tables::Tables,
    copy::{CopyableStore, Counters, Inventory},
    group,
    group::{CommitCost, Job, Queue},
    page,
    page::{MAX_HISTORY_PAGE_BYTES, PageRequest},
    reads,
    server::writer::Never,
    table::counter::Counter,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Open a keyspace whose schema is set up ([`schema::setup`]). Its writers run on `spawner`.
///
/// # Errors
///
/// The keyspace is unreachable, or its schema is missing, belongs to another application, or has a version that this
/// release does not support. Or a power cut would lose acknowledged writes, and the options do not allow that.
pub fn open<'a>(options: &'a Options, spawner: &'a Spawner) -> StoreFuture<'a, Result<CassandraStore, Failed>> {
    Box::pin(async move {
        let tables = Arc::new(Tables::open(options).await?);
        let durability_risk = commit_log::check(&tables.session, options).await?;
        let store_incarnation = tables
            .store_incarnation(false)
            .await
            .map_err(|cause| Failed(format!("{options} cannot be read: {cause}")))?;
        spawner(Box::pin(sweep::run(Arc::downgrade(&tables))));
        Ok(CassandraStore {
            tables,
            store_incarnation: StoreIncarnation::from_number(store_incarnation),
            spawner: spawner.clone(),
            writers: Mutex::new(Some(BTreeMap::new())),
            durability_risk,
        })
    })
}

/// Open a keyspace to read it. Unlike [`open`], this does not record that it is a copy, does not sweep it, and starts no
/// writer. It may have the schema of an earlier release.
///
/// # Errors
///
/// The keyspace is unreachable, or its schema is missing, belongs to another application, or is too new.
pub fn open_read_only<'a>(
    options: &'a Options,
    spawner: &'a Spawner,
) -> StoreFuture<'a, Result<CassandraStore, Failed>> {
    Box::pin(async move {
        let tables = Arc::new(Tables::open_for_reading(options).await?);
        let number = shared::value(&tables.counters().await?, Counter::StoreIncarnation);
        let store_incarnation = StoreIncarnation::from_number(number);
        Ok(CassandraStore {
            tables,
            store_incarnation,
            spawner: spawner.clone(),
            writers: Mutex::new(None),
            durability_risk: None,
        })
    })
}

type Jobs = mpsc::Sender<Job<Never>>;

/// The store.
pub struct CassandraStore {
    tables: Arc<Tables>,
    store_incarnation: StoreIncarnation,
    spawner: Spawner,
    /// `None`: the store is closed.
    writers: Mutex<Option<BTreeMap<ShardId, Jobs>>>,
    durability_risk: Option<String>,
}

impl CassandraStore {
    /// Remove history that belongs to no run, and return the number of trees removed. The store also does this
    /// automatically twice a day.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn sweep(&self) -> Result<u64, Unavailable> {
        self.tables.sweep().await
    }

    fn writer(&self, shard: ShardId) -> Result<Jobs, Unavailable> {
        let mut writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        let jobs = writers.as_mut().ok_or_else(reads::closed)?.entry(shard).or_insert_with(|| {
            let (jobs, queue) = mpsc::channel(group::QUEUE_CAPACITY);
            (self.spawner)(Box::pin(Writer::new(self.tables.clone(), shard).run(Queue::new(queue, CommitCost::Low))));
            jobs
        });
        Ok(jobs.clone())
    }

    fn change<'a, T: Send + 'a>(
        &'a self,
        partition: &'a str,
        decide: impl Fn(&RecordMap, &mut Changes) -> T + Send + Sync + 'a,
    ) -> StoreFuture<'a, Result<T, Unavailable>> {
        Box::pin(async move { Ok(self.tables.change(partition, ENTRY, decide).await?) })
    }
}

impl Store for CassandraStore {
    fn durability_risk(&self) -> Option<String> {
        self.durability_risk.clone()
    }

    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        Box::pin(async move { reads::commit(&self.writer(transaction.shard)?, transaction).await })
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        let loaded = async move {
            match load {
                Load::AcquireShard { skip_ahead } => {
                    reads::acquire(&self.writer(shard)?, self.store_incarnation, shard, skip_ahead).await
                }
                load => self.tables.load(shard, load).await,
            }
        };
        Box::pin(async { loaded.await.unwrap_or_else(|cause| Loaded::Failed(cause.0)) })
    }

    fn read_history<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let mut tree = self.tables.nodes.tree(shard, keys::run(workflow, branch.tree));
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(async move { page::forward(&mut tree, branch, request).await })
    }

    fn read_history_reverse<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let mut tree = self.tables.nodes.tree(shard, keys::run(workflow, branch.tree));
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(async move { page::backward(&mut tree, branch, request).await })
    }

    fn list<'a>(
        &'a self,
        _: NamespaceId,
        _: &'a Query,
        _: usize,
        _: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Box::pin(ready(Err(visibility_unsupported())))
    }

    fn count<'a>(&'a self, _: NamespaceId, _: &'a Query) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(ready(Err(visibility_unsupported())))
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        let after = after.map(|(workflow, run)| (workflow.clone(), run));
        Box::pin(async move { self.tables.scan(self.tables.shards().await?, namespace, after, limit).await })
    }

    fn branches<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<crate::types::ids::BranchId>, Unavailable>> {
        Box::pin(self.tables.branches(shard, keys::run(workflow, tree)))
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        Box::pin(self.tables.namespaces())
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        Box::pin(async move {
            let found = self.tables.records.one(CLUSTER, ENTRY, id.as_bytes()).await?;
            Ok(found.map(|found| NamespaceRecord { id, record: found.value, notification: found.version }))
        })
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        Box::pin(self.tables.write_namespaces(expected, writes, publish))
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(async move {
            Ok(self.tables.change_counters(|counters, changes| shared::append(counters, changes, &messages)).await?)
        })
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        Box::pin(async move {
            let later = keys::next(&keys::number(after))..keys::all().end;
            let found = self.tables.records.read_range(CLUSTER, &[MESSAGE], later, limit).await?;
            Ok(found.into_iter().map(|(.., message)| (message.version, message.value)).collect())
        })
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(async { Ok(shared::value(&self.tables.counters().await?, Counter::LastMessage)) })
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        Box::pin(async {
            Ok(self.tables.all(ACKS, ENTRY).await?.iter().map(|(key, ack)| (name(key), ack.version)).collect())
        })
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        self.change(ACKS, move |acks, changes| match id {
            None => changes.delete(ENTRY, cluster),
            Some(id) if acks.get(cluster.as_bytes()).is_some_and(|ack| id <= ack.version) => {}
            Some(id) => changes.put(ENTRY, cluster, id, Bytes::new()),
        })
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        let earlier = keys::all().start..keys::next(&keys::number(id));
        Box::pin(async move {
            Ok(self.tables.change_counters(|_, changes| changes.cleared.push((MESSAGE, earlier.clone()))).await?)
        })
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        Box::pin(async {
            let all = self.tables.all(CLUSTERS, ENTRY).await?.into_iter();
            Ok(all
                .map(|(key, found)| ClusterRecord { name: name(&key), version: found.version, record: found.value })
                .collect())
        })
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(self.tables.compare_and_put(CLUSTERS, name.as_bytes(), expected, record))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        self.change(CLUSTERS, move |clusters, changes| {
            changes.delete(ENTRY, name);
            clusters.contains_key(name.as_bytes())
        })
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(async move {
            let found = self.tables.records.one(&format!("{DOCUMENT}{name}"), ENTRY, &SINGLETON).await?;
            Ok(found.map(|found| (found.version, found.value)))
        })
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(async move {
            self.tables.compare_and_put(&format!("{DOCUMENT}{name}"), &SINGLETON, expected, record).await
        })
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        Box::pin(self.tables.ranges())
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Box::pin(async {
            let members = self.tables.all(MEMBERS, ENTRY).await?.into_iter().map(|(id, found)| {
                Ok(MemberRecord {
                    id: Uuid::from_bytes(keys::fixed(&id)?),
                    heartbeat: Timestamp(found.version),
                    record: found.value,
                })
            });
            members.collect()
        })
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.change(MEMBERS, move |_, changes| {
            changes.put(ENTRY, member.id.as_bytes(), member.heartbeat.0, member.record.clone())
        })
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.change(MEMBERS, move |_, changes| ids.iter().for_each(|id| changes.delete(ENTRY, id.as_bytes())))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        Box::pin(ready(Ok(self.store_incarnation)))
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        let number = next.number().cast_signed();
        let set =
            self.tables.change_counters(move |_, changes| shared::set(changes, Counter::StoreIncarnation, number));
        Box::pin(async { Ok(set.await?) })
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        Box::pin(self.tables.begin_incarnation(fresh))
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        let writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner).take();
        Box::pin(async {
            for jobs in writers.unwrap_or_default().into_values() {
                let (done, closed) = oneshot::channel();
                if jobs.send(Job::Close(done)).await.is_ok() {
                    let _ = closed.await;
                }
            }
        })
    }
}

impl CopyableStore for CassandraStore {
    fn inventory(&self) -> StoreFuture<'_, Result<Inventory, Unavailable>> {
        Box::pin(async {
            let records = &self.tables.records;
            let identity = shared::identity(&self.tables.counters().await?);
            let mut inventory = Inventory { identity, ..Inventory::default() };
            for (partition, _) in records.partitions().await? {
                let head = records.linearizable_head(&partition).await?;
                inventory.writes += head.serial;
                inventory.documents.extend(partition.strip_prefix(DOCUMENT).map(str::to_owned));
                if let Some(shard) = keys::shard_of(&partition) {
                    let state = records.one(&partition, STATE, &SINGLETON).await?.unwrap_or_default().value;
                    inventory.shards.insert(shard, (RangeId(head.range), state));
                }
            }
            Ok(inventory)
        })
    }

    fn set_counters(&self, counters: Counters) -> StoreFuture<'_, Result<(), Unavailable>> {
        let set = self.tables.change_counters(move |_, changes| {
            counters.entries().for_each(|(counter, value)| shared::set(changes, counter, value))
        });
        Box::pin(async { Ok(set.await?) })
    }
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn visibility_unsupported() -> VisibilityError {
    VisibilityError::Unavailable(Unavailable(
        "Cassandra does not support visibility queries: configure a visibilityStore".into(),
    ))
}
