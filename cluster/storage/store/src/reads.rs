//! Logic common to all stores, whatever the database: dispatching a shard's reads, starting lists and counts, and
//! sending changes to the writer.

use std::{collections::BTreeSet, future::Future};

use replicator_types::{
    history::Branch,
    ids::{NamespaceId, RunId, RunKey, ShardId, StoreIncarnation, TaskId, WorkflowId, WorkflowKey},
    io::{BacklogTask, CommitOutcome, Load, Loaded, StoredRun, Transaction, VisibilityRecord},
    task::{Category, HistoryTask, TaskKey},
};
use tokio::sync::{mpsc, oneshot};

use crate::{
    HistoryError, HistoryPage, Listed, Unavailable,
    group::{Job, Member},
    listing::{Counting, Listing},
    page::{self, MAX_HISTORY_PAGE_BYTES, PageRequest},
    plan,
    select::{self, Dialect, Payloads, Purpose, Statement},
    table::{self, Columns, Malformed, Values, bytes, column},
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Read access to a database.
pub(crate) trait Reads: Send + Sync {
    /// A row that was read.
    type Row: Columns;

    /// The SQL dialect for filters.
    const DIALECT: &'static Dialect;

    /// The current run of a workflow.
    fn current(&self, workflow: &WorkflowKey) -> impl Future<Output = Result<Loaded, Unavailable>> + Send;

    /// A run.
    fn run(&self, run: &RunKey) -> impl Future<Output = Result<Option<StoredRun>, Unavailable>> + Send;

    /// Runs of a namespace in order, after `after`.
    fn runs(
        &self,
        namespace: NamespaceId,
        after: Option<(WorkflowId, RunId)>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<RunKey>, Unavailable>> + Send;

    /// Tasks of a shard in order, after `after`.
    fn tasks(
        &self,
        shard: ShardId,
        category: Category,
        after: Option<TaskKey>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<HistoryTask>, Unavailable>> + Send;

    /// Replication tasks of a shard with their events, after `after`.
    fn backlog(
        &self,
        shard: ShardId,
        after: TaskId,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<BacklogTask>, Unavailable>> + Send;

    /// Part of a history, oldest first.
    fn history(
        &self,
        workflow: &WorkflowKey,
        branch: &Branch,
        request: PageRequest,
    ) -> impl Future<Output = Result<HistoryPage, HistoryError>> + Send;

    /// Run a statement built from a filter. Filters come from callers, so these statements are not cached.
    fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Unavailable>> + Send;
}

/// Serve a shard's read request.
pub(crate) async fn load<C: Send>(
    reads: &impl Reads,
    jobs: &mpsc::Sender<Job<C>>,
    store_incarnation: StoreIncarnation,
    shard: ShardId,
    load: Load,
) -> Loaded {
    let loaded = match load {
        Load::AcquireShard { skip_ahead } => acquire(jobs, store_incarnation, shard, skip_ahead).await,
        Load::Current(workflow) => reads.current(&workflow).await,
        Load::Run(run) => reads.run(&run).await.map(Loaded::Run),
        Load::Tasks { category, after, limit } => reads.tasks(shard, category, after, limit).await.map(Loaded::Tasks),
        Load::Backlog { after, limit } => reads.backlog(shard, after, limit).await.map(Loaded::Backlog),
        Load::Runs { namespace, after, limit } => reads.runs(namespace, after, limit).await.map(Loaded::Runs),
        Load::Branch { workflow, branch, first, end } => {
            let request = PageRequest { first, end, max_events: usize::MAX, max_bytes: MAX_HISTORY_PAGE_BYTES };
            page::loaded(reads.history(&workflow, &branch, request).await)
        }
        Load::PeerHistory { .. } => Err(Unavailable("a store has no peers".into())),
    };
    loaded.unwrap_or_else(|cause| Loaded::Failed(cause.0))
}

/// Acquire a shard in the current store incarnation.
pub(crate) async fn acquire<C: Send>(
    jobs: &mpsc::Sender<Job<C>>,
    store_incarnation: StoreIncarnation,
    shard: ShardId,
    leaps: bool,
) -> Result<Loaded, Unavailable> {
    let (reply, response) = oneshot::channel();
    jobs.send(Job::Member(Member::Acquire(shard, leaps, reply))).await.map_err(|_| closed())?;
    let (range, state) = response.await.map_err(|_| closed())??;
    Ok(Loaded::Shard { range, state, store_incarnation })
}

/// Send a transaction to the writer and wait for the outcome.
pub(crate) async fn commit<C: Send>(
    jobs: &mpsc::Sender<Job<C>>,
    transaction: Transaction,
) -> Result<CommitOutcome, Unavailable> {
    plan::validate(&transaction);
    let (reply, response) = oneshot::channel();
    jobs.send(Job::Member(Member::Commit(Box::new(transaction), reply))).await.map_err(|_| closed())?;
    // If the writer died, the outcome is unknown.
    response.await.unwrap_or(Ok(CommitOutcome::Unknown))
}

/// A page of a list.
pub(crate) async fn list<R: Reads>(
    reads: &R,
    namespace: NamespaceId,
    query: &Query,
    page_size: usize,
    token: &[u8],
) -> Result<Page, VisibilityError> {
    let first = most_selective(reads, namespace, query, Purpose::List).await?;
    let prepare = |size, payloads| Listing::new(R::DIALECT, namespace, query, size, token, first, payloads);
    // A full page of large memos would take gigabytes. So the first statement leaves them out, and tells how many of them fit.
    let (listing, statement) = prepare(page_size, Payloads::Small)?;
    let rows = reads.filtered(statement, Listing::read_small).await.map_err(VisibilityError::Unavailable)?;
    let (sizes, rows): (Vec<usize>, Vec<_>) = rows.into_iter().unzip();
    if let Some(rows) = rows.into_iter().collect() {
        return Ok(listing.page(rows));
    }
    let size = crate::visibility::fitting(sizes).min(crate::visibility::page_size(page_size));
    let (listing, statement) = prepare(size, Payloads::All)?;
    let rows = reads.filtered(statement, table::visibility::Row::read).await;
    Ok(listing.page(rows.map_err(VisibilityError::Unavailable)?))
}

/// Compares the rows of `visibility` and `attribute` with those that a write of the record would leave.
pub(crate) async fn compare_visibility<R: Reads>(reads: &R, record: &VisibilityRecord) -> Result<Listed, Unavailable> {
    let (namespace, run) = (record.run.workflow.namespace, record.run.run);
    let key = table::visibility::Key { namespace, position: table::visibility::position(record), run };
    let select = |columns: &str, table: &str| {
        let mut values = Values::default();
        table::Key::bind(&key, &mut values);
        let [a, b, c, d] = if R::DIALECT.numbered { ["$1", "$2", "$3", "$4"] } else { ["?"; 4] };
        let at_key = format!("namespace = {a} AND closed = {b} AND started = {c} AND run = {d}");
        Statement { text: format!("SELECT {columns} FROM {table} WHERE {at_key}"), values }
    };
    let read = |row: &R::Row| Ok(table::visibility::Row::read(row).ok());
    let Some(stored) = reads.filtered(select(table::visibility::COLUMNS, "visibility"), read).await?.pop() else {
        return Ok(Listed::Missing);
    };
    let is_equal = stored.is_some_and(|table::visibility::Row(stored)| {
        VisibilityRecord { state_transitions: record.state_transitions, ..*stored } == *record
    });
    let read = |row: &R::Row| Ok(column::<String>(row, 0).and_then(|name| Ok((name, bytes(row, 1)?))).ok());
    let attributes = BTreeSet::from_iter(reads.filtered(select("name, value", "attribute"), read).await?);
    let expected =
        table::attribute::rows(key, &record.search_attributes).into_iter().map(|it| Some((it.name, it.value)));
    Ok(if is_equal && attributes == expected.collect() { Listed::Equal } else { Listed::Different })
}

/// A count.
pub(crate) async fn count<R: Reads>(
    reads: &R,
    namespace: NamespaceId,
    query: &Query,
) -> Result<Count, VisibilityError> {
    let first = most_selective(reads, namespace, query, Purpose::Count).await?;
    let (counting, statement) = Counting::new(R::DIALECT, namespace, query, first)?;
    let rows = reads.filtered(statement, Counting::read).await;
    Ok(counting.count(rows.map_err(VisibilityError::Unavailable)?))
}

/// The most selective condition, which drives a list or count, if there is a choice.
async fn most_selective<R: Reads>(
    reads: &R,
    namespace: NamespaceId,
    query: &Query,
    purpose: Purpose,
) -> Result<Option<usize>, VisibilityError> {
    let Some(counts) = select::selectivity_query(R::DIALECT, namespace, query, purpose) else { return Ok(None) };
    let counts = reads.filtered(counts, Counting::read).await.map_err(VisibilityError::Unavailable)?;
    Ok(select::most_selective(&counts))
}

pub(crate) fn closed() -> Unavailable {
    Unavailable("the store is closed".into())
}
