//! Code common to the stores that use a SQL database server.
//!
//! Several hosts may use one database. Each has a few writers, and a writer's queued jobs share its next write (`writer`). How
//! that is written differs between the databases. Reads use separate connections (`read`), as do changes to data shared
//! by all shards (`shared`). Their statements are the same for every database, except for what [`Database`] translates:
//! `$1` placeholders, the types `BIGINT` and `BYTEA`, and row-value comparisons.

mod address;
pub(crate) mod administration;
pub(crate) mod authorities;
pub(crate) mod connections;

mod options;
pub(crate) mod primary;
mod read;
pub(crate) mod read_only;
mod run_reads;
pub(crate) mod schema;
pub(crate) mod shared;
pub(crate) mod snapshot;
pub(crate) mod writer;

use std::{collections::BTreeMap, fmt, future::Future};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use uuid::Uuid;

use self::writer::Writers;
pub(crate) use self::{address::CONNECT_TIMEOUT, options::Options};
pub use self::{
    address::{Address, Tls},
    primary::Fence,
};
pub use crate::server::options::PasswordSource;
use crate::{
    ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite,
    NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    group::WriteError,
    page::{MAX_HISTORY_PAGE_BYTES, PageRequest},
    reads,
    select::{Dialect, Statement},
    table::{Columns, Malformed, Values},
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// The connection pool, separate from the writer's connection.
pub(crate) trait Database: Clone + Send + Sync + 'static {
    /// A row that was read.
    type Row: Columns;

    /// A connection with an open transaction.
    type Connection: Connection;

    /// The SQL dialect for filters.
    const DIALECT: &'static Dialect;
    /// The statement that reads the size of the database, in bytes.
    const SIZE: &'static str;

    /// Whether it has the table of documents. A backup of release 0.1 does not.
    fn has_documents(&self) -> bool {
        true
    }

    /// Read rows with one statement, which sees a consistent snapshot.
    fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Unavailable>> + Send;

    /// The same for a statement built from a filter. Filters come from callers, so these statements are not cached.
    fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Unavailable>> + Send;

    /// Execute one autocommitted statement. Returns the number of affected rows.
    fn execute(&self, text: &'static str, values: Values) -> impl Future<Output = Result<u64, WriteError>> + Send;

    /// Begin a transaction.
    fn begin(&self) -> impl Future<Output = Result<Self::Connection, WriteError>> + Send;

    /// Close all connections.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// A transaction. It is rolled back when it is dropped.
pub(crate) trait Connection: Send {
    /// A row that was read.
    type Row: Columns;

    /// Read rows.
    fn query<T: Send>(
        &mut self,
        text: &'static str,
        values: Values,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, WriteError>> + Send;

    /// Execute a statement. Returns the number of affected rows.
    fn execute(&mut self, text: &'static str, values: Values) -> impl Future<Output = Result<u64, WriteError>> + Send;

    /// Send a statement as text, because it cannot be prepared.
    fn command(&mut self, text: &'static str) -> impl Future<Output = Result<(), WriteError>> + Send;

    /// Commit the transaction.
    fn commit(self) -> impl Future<Output = Result<(), WriteError>> + Send;

    /// Roll the transaction back.
    fn roll_back(self) -> impl Future<Output = ()> + Send;
}

/// A store backed by a database server.
#[derive(Clone)]
pub struct ServerStore<D> {
    writers: Writers,
    database: D,
    runs: run_reads::RunReads<D>,
    store_incarnation: StoreIncarnation,
}

impl<D: Clone> ServerStore<D> {
    pub(crate) fn new(writers: Writers, database: D, connections: u32, store_incarnation: StoreIncarnation) -> Self {
        Self { writers, runs: run_reads::RunReads::new(database.clone(), connections), database, store_incarnation }
    }
}

impl<D> fmt::Debug for ServerStore<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerStore").finish_non_exhaustive()
    }
}

impl<D: Database> Store for ServerStore<D> {
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        Box::pin(reads::commit(self.writers.of(transaction.shard), transaction))
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        Box::pin(reads::load(&self.runs, self.writers.acquiring(), self.store_incarnation, shard, load))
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
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(read::history(&self.runs, workflow, branch, request))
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
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(read::history_reverse(&self.runs, workflow, branch, request))
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Box::pin(reads::list(&self.runs, namespace, query, page_size, token))
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(reads::count(&self.runs, namespace, query))
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        Box::pin(read::scan(&self.runs, namespace, after, limit))
    }

    fn branches<'a>(
        &'a self,
        _: ShardId,
        workflow: &'a WorkflowKey,
        tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<crate::types::ids::BranchId>, Unavailable>> {
        Box::pin(read::branches(&self.runs, crate::table::name::Key { workflow: workflow.clone(), run: Some(tree) }))
    }

    fn compare_visibility<'a>(
        &'a self,
        record: &'a crate::types::io::VisibilityRecord,
    ) -> StoreFuture<'a, Result<crate::Listed, Unavailable>> {
        Box::pin(reads::compare_visibility(&self.runs, record))
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        Box::pin(shared::namespaces(&self.database))
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        Box::pin(shared::namespace(&self.database, id))
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        Box::pin(shared::write_namespaces(&self.database, expected, writes, publish))
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(shared::publish(&self.database, messages))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        Box::pin(shared::published(&self.database, after, limit))
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(shared::last_published(&self.database))
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        Box::pin(shared::published_acks(&self.database))
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(shared::ack_published(&self.database, cluster, id))
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(shared::forget_published(&self.database, id))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        Box::pin(shared::clusters(&self.database))
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(shared::put_cluster(&self.database, name, expected, record))
    }

    fn size(&self) -> StoreFuture<'_, Result<Option<i64>, Unavailable>> {
        Box::pin(shared::size(&self.database))
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(shared::document(&self.database, name))
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(shared::put_document(&self.database, name, expected, record))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        Box::pin(shared::delete_cluster(&self.database, name))
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        Box::pin(shared::ranges(&self.database))
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Box::pin(shared::members(&self.database))
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(shared::put_member(&self.database, member))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(shared::remove_members(&self.database, ids))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        Box::pin(std::future::ready(Ok(self.store_incarnation)))
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(shared::set_store_incarnation(&self.database, next))
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        Box::pin(shared::begin_incarnation(&self.database, fresh))
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            self.writers.close().await;
            self.database.close().await;
        })
    }
}
