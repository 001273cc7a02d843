//! Code common to the stores that use a SQL database server.
//!
//! Several hosts may use one database. Each has one writer, and all queued jobs share its next write (`writer`). How
//! that is written differs between the databases. Reads use separate connections (`read`), as do changes to data shared
//! by all shards (`shared`). Their statements are the same for every database, except for what [`Database`] translates:
//! `$1` placeholders, the types `BIGINT` and `BYTEA`, and row-value comparisons.

use std::{collections::BTreeMap, fmt, future::Future};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{EventId, Life, NamespaceId, RunId, ShardId, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

mod address;
pub(crate) mod authorities;
mod options;
pub(crate) mod primary;
mod read;
pub(crate) mod schema;
pub(crate) mod shared;
pub(crate) mod whole;
pub(crate) mod writer;

use self::writer::Never;
pub(crate) use self::{address::CONNECT_TIMEOUT, options::Options};
pub use self::{
    address::{Address, Tls},
    primary::Fence,
};
use crate::{
    Answer, ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable,
    NamespaceWrite, NamespacesWritten, ScannedRun, Store, Unavailable,
    group::{Job, Trouble},
    page::{HISTORY_BYTES, Wanted},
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

    /// Read rows with one statement, which sees a consistent snapshot.
    fn ask<T: Send>(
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

    /// Begin a transaction.
    fn begin(&self) -> impl Future<Output = Result<Self::Connection, Trouble>> + Send;

    /// Close all connections.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// A transaction. It is rolled back when it is dropped.
pub(crate) trait Connection: Send {
    /// A row that was read.
    type Row: Columns;

    /// Read rows.
    fn ask<T: Send>(
        &mut self,
        text: &'static str,
        values: Values,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Trouble>> + Send;

    /// Execute a statement. Returns the number of affected rows.
    fn execute(&mut self, text: &'static str, values: Values) -> impl Future<Output = Result<u64, Trouble>> + Send;

    /// Send a statement as text, because it cannot be prepared.
    fn command(&mut self, text: &'static str) -> impl Future<Output = Result<(), Trouble>> + Send;

    /// Commit the transaction.
    fn commit(self) -> impl Future<Output = Result<(), Trouble>> + Send;

    /// Roll the transaction back.
    fn roll_back(self) -> impl Future<Output = ()> + Send;
}

/// A store backed by a database server.
#[derive(Clone)]
pub struct ServerStore<D> {
    jobs: mpsc::Sender<Job<Never>>,
    database: D,
    life: Life,
}

impl<D> ServerStore<D> {
    pub(crate) fn new(jobs: mpsc::Sender<Job<Never>>, database: D, life: Life) -> Self {
        Self { jobs, database, life }
    }
}

impl<D> fmt::Debug for ServerStore<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerStore").finish_non_exhaustive()
    }
}

impl<D: Database> Store for ServerStore<D> {
    fn commit(&self, transaction: Transaction) -> Answer<'_, Result<CommitOutcome, Unavailable>> {
        Box::pin(reads::commit(&self.jobs, transaction))
    }

    fn load(&self, shard: ShardId, load: Load) -> Answer<'_, Loaded> {
        Box::pin(reads::load(&self.database, &self.jobs, self.life, shard, load))
    }

    fn read_history<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> Answer<'a, Result<HistoryPage, HistoryError>> {
        let wanted = Wanted { first, end, max_events, max_bytes: HISTORY_BYTES };
        Box::pin(read::history(&self.database, workflow, branch, wanted))
    }

    fn read_history_reverse<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> Answer<'a, Result<HistoryPage, HistoryError>> {
        let wanted = Wanted { first, end, max_events, max_bytes: HISTORY_BYTES };
        Box::pin(read::history_reverse(&self.database, workflow, branch, wanted))
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> Answer<'a, Result<Page, VisibilityError>> {
        Box::pin(reads::list(&self.database, namespace, query, page_size, token))
    }

    fn count<'a>(&'a self, namespace: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>> {
        Box::pin(reads::count(&self.database, namespace, query))
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> Answer<'a, Result<Vec<ScannedRun>, Unavailable>> {
        Box::pin(read::scan(&self.database, namespace, after, limit))
    }

    fn namespaces(&self) -> Answer<'_, Result<NamespaceTable, Unavailable>> {
        Box::pin(shared::namespaces(&self.database))
    }

    fn namespace(&self, id: NamespaceId) -> Answer<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        Box::pin(shared::namespace(&self.database, id))
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> Answer<'_, Result<NamespacesWritten, Unavailable>> {
        Box::pin(shared::write_namespaces(&self.database, expected, writes, publish))
    }

    fn publish(&self, messages: Vec<Bytes>) -> Answer<'_, Result<i64, Unavailable>> {
        Box::pin(shared::publish(&self.database, messages))
    }

    fn published(&self, after: i64, limit: usize) -> Answer<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        Box::pin(shared::published(&self.database, after, limit))
    }

    fn last_published(&self) -> Answer<'_, Result<i64, Unavailable>> {
        Box::pin(shared::last_published(&self.database))
    }

    fn published_acks(&self) -> Answer<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        Box::pin(shared::published_acks(&self.database))
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> Answer<'a, Result<(), Unavailable>> {
        Box::pin(shared::ack_published(&self.database, cluster, id))
    }

    fn forget_published(&self, id: i64) -> Answer<'_, Result<(), Unavailable>> {
        Box::pin(shared::forget_published(&self.database, id))
    }

    fn clusters(&self) -> Answer<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        Box::pin(shared::clusters(&self.database))
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> Answer<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(shared::put_cluster(&self.database, name, expected, record))
    }

    fn document<'a>(&'a self, name: &'a str) -> Answer<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(shared::document(&self.database, name))
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> Answer<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(shared::put_document(&self.database, name, expected, record))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> Answer<'a, Result<bool, Unavailable>> {
        Box::pin(shared::delete_cluster(&self.database, name))
    }

    fn members(&self) -> Answer<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Box::pin(shared::members(&self.database))
    }

    fn put_member(&self, member: MemberRecord) -> Answer<'_, Result<(), Unavailable>> {
        Box::pin(shared::put_member(&self.database, member))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> Answer<'_, Result<(), Unavailable>> {
        Box::pin(shared::remove_members(&self.database, ids))
    }

    fn life(&self) -> Answer<'_, Result<Life, Unavailable>> {
        Box::pin(std::future::ready(Ok(self.life)))
    }

    fn begin_incarnation(&self, fresh: Uuid) -> Answer<'_, Result<Identity, Unavailable>> {
        Box::pin(shared::begin_incarnation(&self.database, fresh))
    }

    fn close(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            let (done, closed) = oneshot::channel();
            if self.jobs.send(Job::Close(done)).await.is_ok() {
                let _ = closed.await;
            }
            self.database.close().await;
        })
    }
}
