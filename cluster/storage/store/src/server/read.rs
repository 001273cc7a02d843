//! Reads of run data, on pooled connections separate from the writer's.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use replicator_types::{
    history::Branch,
    ids::{BranchId, NamespaceId, RecordVersion, RunId, RunKey, ShardId, TaskId, WorkflowId, WorkflowKey},
    io::{BacklogTask, Loaded, StoredRun},
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
};

use super::Database;
use crate::{
    HistoryError, HistoryPage, ScannedRun, Unavailable,
    page::{self, PageRequest},
    reads::Reads,
    select::{Dialect, Statement},
    stored_task,
    table::{self, Key as _, Malformed, Values, bytes, column, id_bytes, item, name, node::StoredNode},
};

/// Selects a run's record, start item and other items, and, when the current run is requested, whether the workflow has
/// any run. Rows are `part, run, record, kind, key, value`.
///
/// Unlike a join, a scalar subquery is an index lookup whatever the statistics of the tables are.
const RUN: &str = "WITH n AS (SELECT m.row FROM name AS m WHERE m.namespace = $1 AND m.workflow = $2 AND m.run = $3) \
    SELECT CAST(0 AS BIGINT) AS part, r.id, r.record, CAST(NULL AS BIGINT), CAST(NULL AS BYTEA), r.state \
    FROM run AS r WHERE r.row = (SELECT n.row FROM n) \
    UNION ALL SELECT 1, NULL, NULL, 1, s.key, s.value FROM start AS s WHERE s.row = (SELECT n.row FROM n) \
    UNION ALL SELECT 1, NULL, NULL, i.kind, i.key, i.value FROM item AS i WHERE i.row = (SELECT n.row FROM n) \
    UNION ALL (SELECT 2, NULL, NULL, NULL, NULL, NULL FROM name AS o \
    WHERE length($3) = 0 AND o.namespace = $1 AND o.workflow = $2 \
    AND o.run = (SELECT r.id FROM run AS r WHERE r.row = o.row) LIMIT 1)";

impl<D: Database> Reads for D {
    type Row = D::Row;

    const DIALECT: &'static Dialect = <D as Database>::DIALECT;

    fn current(&self, workflow: &WorkflowKey) -> impl Future<Output = Result<Loaded, Unavailable>> + Send {
        current(self, workflow)
    }

    fn run(&self, key: &RunKey) -> impl Future<Output = Result<Option<StoredRun>, Unavailable>> + Send {
        run(self, key)
    }

    fn runs(
        &self,
        namespace: NamespaceId,
        after: Option<(WorkflowId, RunId)>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<RunKey>, Unavailable>> + Send {
        runs(self, namespace, after, limit)
    }

    fn tasks(
        &self,
        shard: ShardId,
        category: Category,
        after: Option<TaskKey>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<HistoryTask>, Unavailable>> + Send {
        tasks(self, shard, category, after, limit)
    }

    fn backlog(
        &self,
        shard: ShardId,
        after: TaskId,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<BacklogTask>, Unavailable>> + Send {
        backlog(self, shard, after, limit)
    }

    fn history(
        &self,
        workflow: &WorkflowKey,
        branch: &Branch,
        request: PageRequest,
    ) -> impl Future<Output = Result<HistoryPage, HistoryError>> + Send {
        history(self, workflow, branch, request)
    }

    fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&D::Row) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Unavailable>> + Send {
        Database::filtered(self, statement, read)
    }
}

/// Read the current run of a workflow, or report that it has no runs at all.
pub(crate) async fn current<D: Database>(database: &D, workflow: &WorkflowKey) -> Result<Loaded, Unavailable> {
    let (found, has_runs) = find(database, workflow, None).await?;
    Ok(if found.is_some() || has_runs { Loaded::Current(found) } else { Loaded::NoRuns })
}

/// Read a run with its items.
pub(crate) async fn run<D: Database>(database: &D, run: &RunKey) -> Result<Option<StoredRun>, Unavailable> {
    find(database, &run.workflow, Some(run.run)).await.map(|(found, _)| found)
}

/// Read a run, or the current run. For the current run, also returns whether the workflow has any run.
async fn find<D: Database>(
    database: &D,
    workflow: &WorkflowKey,
    run: Option<RunId>,
) -> Result<(Option<StoredRun>, bool), Unavailable> {
    let mut values = Values::default();
    name::Key { workflow: workflow.clone(), run }.bind(&mut values);
    let (mut found, mut items, mut has_runs) = (None, Vec::new(), false);
    let rows = database.query(RUN, values, |row| {
        Ok(match column::<i64>(row, 0)? {
            0 => {
                let run = RunKey { workflow: workflow.clone(), run: RunId::from_bytes(id_bytes(row, 1)?) };
                let (record, state) = (RecordVersion(column(row, 2)?), bytes(row, 5)?);
                RunRow::Run(StoredRun { run, record, state, items: Vec::new() })
            }
            1 => item::read(row, 3).and_then(|key| Ok(RunRow::Item(key, bytes(row, 5)?))).unwrap_or(RunRow::Unreadable),
            _ => RunRow::HasRuns,
        })
    });
    for run_row in rows.await? {
        match run_row {
            RunRow::Run(run) => found = Some(run),
            RunRow::Item(key, value) => items.push((key, value)),
            RunRow::HasRuns => has_runs = true,
            RunRow::Unreadable => {}
        }
    }
    Ok((found.map(|found: StoredRun| StoredRun { items, ..found }), has_runs))
}

/// A row of [`RUN`].
enum RunRow {
    Run(StoredRun),
    Item(replicator_types::io::ItemKey, Bytes),
    HasRuns,
    /// The checksum in the run's record shows that this item is missing.
    Unreadable,
}

/// Selects entries that refer to a run: not the current-run pointer, and not a tree that outlived its run.
const RUNS: &str = "SELECT n.workflow, n.run FROM name AS n JOIN run AS r ON r.row = n.row AND r.id = n.run \
    WHERE n.namespace = $1 AND (n.workflow, n.run) > ($2, $3) ORDER BY n.workflow, n.run LIMIT $4";

/// Read the keys of a namespace's runs.
pub(crate) async fn runs<D: Database>(
    database: &D,
    namespace: NamespaceId,
    after: Option<(WorkflowId, RunId)>,
    limit: usize,
) -> Result<Vec<RunKey>, Unavailable> {
    let after = after.as_ref().map(|(workflow, run)| (workflow, *run));
    let runs = database.query(RUNS, page_values(namespace, after, limit), |row| {
        let workflow = WorkflowKey { namespace, workflow: WorkflowId::from(column::<String>(row, 0)?) };
        Ok(RunKey { workflow, run: RunId::from_bytes(id_bytes(row, 1)?) })
    });
    runs.await
}

/// An entry may belong to a tree whose run is gone. A workflow's current-run pointer is the entry with an empty run id.
const SCAN: &str = "SELECT n.workflow, n.run, r.record, r.state, \
    CASE WHEN c.row = n.row THEN CAST(1 AS BIGINT) ELSE CAST(0 AS BIGINT) END \
    FROM name AS n JOIN run AS r ON r.row = n.row \
    LEFT JOIN name AS c ON c.namespace = n.namespace AND c.workflow = n.workflow AND c.run = '' \
    WHERE n.namespace = $1 AND (n.workflow, n.run) > ($2, $3) AND n.run <> '' ORDER BY n.workflow, n.run LIMIT $4";

/// Read the stored runs of a namespace, ordered by workflow id and run id.
pub(crate) async fn scan<D: Database>(
    database: &D,
    namespace: NamespaceId,
    after: Option<(&WorkflowId, RunId)>,
    limit: usize,
) -> Result<Vec<ScannedRun>, Unavailable> {
    let runs = database.query(SCAN, page_values(namespace, after, limit), |row| {
        Ok(ScannedRun {
            workflow: WorkflowId::from(column::<String>(row, 0)?),
            run: RunId::from_bytes(id_bytes(row, 1)?),
            record: RecordVersion(column(row, 2)?),
            state: bytes(row, 3)?,
            is_current: column(row, 4)?,
        })
    });
    runs.await
}

const BRANCHES: &str = "SELECT DISTINCT n.branch FROM node AS n \
    WHERE n.tree = (SELECT t.row FROM name AS t WHERE t.namespace = $1 AND t.workflow = $2 AND t.run = $3)";

/// The branches that have batches in a tree.
pub(crate) async fn branches<D: Database>(database: &D, tree: name::Key) -> Result<Vec<BranchId>, Unavailable> {
    let mut values = Values::default();
    tree.bind(&mut values);
    database.query(BRANCHES, values, |row| Ok(BranchId::from_bytes(id_bytes(row, 0)?))).await
}

/// The bound values for a page of runs after `after`.
fn page_values(namespace: NamespaceId, after: Option<(&WorkflowId, RunId)>, limit: usize) -> Values {
    let (workflow, run) =
        after.map_or(("", Bytes::new()), |(workflow, run)| (workflow.as_str(), Bytes::copy_from_slice(run.as_bytes())));
    let mut values = Values::default();
    values.id(namespace.as_bytes()).add(workflow).add(run).add(number(limit));
    values
}

fn number(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

const TASKS: &str = "SELECT fire_time, id, body FROM task \
    WHERE shard = $1 AND category = $2 AND (fire_time, id) > ($3, $4) ORDER BY fire_time, id LIMIT $5";

/// Read tasks of a queue.
pub(crate) async fn tasks<D: Database>(
    database: &D,
    shard: ShardId,
    category: Category,
    after: Option<TaskKey>,
    limit: usize,
) -> Result<Vec<HistoryTask>, Unavailable> {
    let after = after.unwrap_or(TaskKey { fire_time: Timestamp(i64::MIN), id: TaskId(i64::MIN) });
    let mut values = Values::default();
    values.add(i64::from(shard.0)).add(table::task::number(category)).add(after.fire_time.0).add(after.id.0);
    values.add(number(limit));
    let tasks = database.query(TASKS, values, |row| {
        let (key, body) = table::task::read(row)?;
        stored_task::decode(category, key, body)
            .ok_or_else(|| table::malformed(2, "is not a task known to this release"))
    });
    tasks.await
}

/// Read replication tasks with their events.
pub(crate) async fn backlog<D: Database>(
    database: &D,
    shard: ShardId,
    after: TaskId,
    limit: usize,
) -> Result<Vec<BacklogTask>, Unavailable> {
    let after = TaskKey { fire_time: Timestamp::ZERO, id: after };
    let tasks = tasks(database, shard, Category::Replication, Some(after), limit).await?;
    let reads = Vec::from_iter(tasks.into_iter().map(|task| {
        let workflow = task.run.workflow.clone();
        let tree = move |tree| TreeReader { database, tree: name::Key { workflow: workflow.clone(), run: Some(tree) } };
        stored_task::with_events(task, tree)
    }));
    stream::iter(reads).buffered(CONCURRENT_BACKLOG_READS).try_collect().await
}

/// Each read takes a round trip to the database. They leave most of the pool to other shards.
const CONCURRENT_BACKLOG_READS: usize = 4;

const NODES: &str = "SELECT n.node, n.txn, n.next, n.previous, n.events FROM node AS n \
    WHERE n.tree = (SELECT t.row FROM name AS t WHERE t.namespace = $1 AND t.workflow = $2 AND t.run = $3) \
    AND n.branch = $4 AND (n.node, n.txn) > ($5, $6) AND n.node < $7 ORDER BY n.node, n.txn LIMIT $8";

const NODES_REVERSE: &str = "SELECT n.node, n.txn, n.next, n.previous, n.events FROM node AS n \
    WHERE n.tree = (SELECT t.row FROM name AS t WHERE t.namespace = $1 AND t.workflow = $2 AND t.run = $3) \
    AND n.branch = $4 AND n.node >= $5 AND (n.node, n.txn) < ($6, $7) ORDER BY n.node DESC, n.txn DESC LIMIT $8";

/// A tree, identified by its key in `name`.
struct TreeReader<'r, D> {
    database: &'r D,
    tree: name::Key,
}

impl<D> TreeReader<'_, D> {
    fn values(&self, branch: BranchId) -> Values {
        let mut values = Values::default();
        self.tree.bind(&mut values);
        values.id(branch.as_bytes());
        values
    }
}

impl<D: Database> page::Tree for TreeReader<'_, D> {
    async fn ascending(
        &mut self,
        branch: BranchId,
        after: (i64, i64),
        end: i64,
        limit: usize,
    ) -> Result<Vec<StoredNode>, Unavailable> {
        let mut values = self.values(branch);
        values.add(after.0).add(after.1).add(end).add(number(limit));
        self.database.query(NODES, values, StoredNode::read).await
    }

    async fn descending(
        &mut self,
        branch: BranchId,
        first: i64,
        before: (i64, i64),
        limit: usize,
    ) -> Result<Vec<StoredNode>, Unavailable> {
        let mut values = self.values(branch);
        values.add(first).add(before.0).add(before.1).add(number(limit));
        self.database.query(NODES_REVERSE, values, StoredNode::read).await
    }
}

/// Batches of a branch, oldest first.
pub(crate) async fn history<D: Database>(
    database: &D,
    workflow: &WorkflowKey,
    branch: &Branch,
    request: PageRequest,
) -> Result<HistoryPage, HistoryError> {
    let tree = name::Key { workflow: workflow.clone(), run: Some(branch.tree) };
    page::forward(&mut TreeReader { database, tree }, branch, request).await
}

/// Batches of a branch, newest first.
pub(crate) async fn history_reverse<D: Database>(
    database: &D,
    workflow: &WorkflowKey,
    branch: &Branch,
    request: PageRequest,
) -> Result<HistoryPage, HistoryError> {
    let tree = name::Key { workflow: workflow.clone(), run: Some(branch.tree) };
    page::backward(&mut TreeReader { database, tree }, branch, request).await
}
