//! A store that is slow or full on demand.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use store::{
    ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite,
    NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use tokio::time::sleep;
use uuid::Uuid;

use crate::member::Injected;

/// Delays or refuses the writes to a store.
pub struct FaultyStore {
    /// The real store.
    pub store: Arc<dyn Store>,
    /// The faults in effect.
    pub injected: Injected,
}

impl FaultyStore {
    fn write<'a, T: 'a>(
        &self,
        begin: impl FnOnce() -> StoreFuture<'a, Result<T, Unavailable>> + Send + 'a,
    ) -> StoreFuture<'a, Result<T, Unavailable>> {
        match self.injected.get() {
            faults if faults.is_full => {
                Box::pin(async { Err(Unavailable("the database is full (an injected fault)".into())) })
            }
            faults if faults.write_delay.is_zero() => begin(),
            faults => Box::pin(async move {
                sleep(faults.write_delay).await;
                begin().await
            }),
        }
    }
}

impl Store for FaultyStore {
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        self.write(move || self.store.commit(transaction))
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        self.store.load(shard, load)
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
        self.store.read_history(shard, workflow, branch, first, end, max_events)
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
        self.store.read_history_reverse(shard, workflow, branch, first, end, max_events)
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.store.list(namespace, query, page_size, token)
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.store.count(namespace, query)
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        self.store.scan(namespace, after, limit)
    }

    fn branches<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<replicator_types::ids::BranchId>, Unavailable>> {
        self.store.branches(shard, workflow, tree)
    }

    fn compare_visibility<'a>(
        &'a self,
        record: &'a replicator_types::io::VisibilityRecord,
    ) -> StoreFuture<'a, Result<store::Listed, Unavailable>> {
        self.store.compare_visibility(record)
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        self.store.namespaces()
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        self.store.namespace(id)
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        self.write(move || self.store.write_namespaces(expected, writes, publish))
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.write(move || self.store.publish(messages))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        self.store.published(after, limit)
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.store.last_published()
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        self.store.published_acks()
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        self.write(move || self.store.ack_published(cluster, id))
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.write(move || self.store.forget_published(id))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        self.store.clusters()
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        self.write(move || self.store.put_cluster(name, expected, record))
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        self.store.document(name)
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        self.write(move || self.store.put_document(name, expected, record))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        self.write(move || self.store.delete_cluster(name))
    }

    fn size(&self) -> StoreFuture<'_, Result<Option<i64>, Unavailable>> {
        self.store.size()
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        self.store.ranges()
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        self.store.members()
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.write(move || self.store.put_member(member))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.write(move || self.store.remove_members(ids))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        self.store.store_incarnation()
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.store.set_store_incarnation(next)
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        self.store.begin_incarnation(fresh)
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.store.close()
    }
}
