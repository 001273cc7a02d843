//! The single writer of a database. It writes queued transactions in groups and replies to their callers.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    fs::File,
    future::Future,
    pin::Pin,
    sync::Arc,
};

use futures_util::TryStreamExt as _;
use replicator_types::ids::{BranchId, RecordVersion, RunId, WorkflowKey};
use sqlx::{
    AssertSqlSafe, ConnectOptions as _, Connection as _, Executor as _, SqliteConnection, sqlite::SqliteConnectOptions,
};
use tokio::sync::Mutex;

use super::{
    numbers::reserve,
    runner::{Runner, unwritten},
    script::script,
    statement::{MAX_ROWS, tuples},
    value::arguments,
};
use crate::{
    group::{Member, Outcome, Queue, Turn, WriteError, WriteErrorKind},
    plan::{self, BranchNodes, Entry, Numbers, Plan, StoredRun, Tree, View},
    table::{self, Values, column, id_bytes, run::position},
};

/// A standalone job: reads on the connection, writes through the runner, and replies through a channel that it has captured.
pub(crate) type StandaloneJob = Box<
    dyn for<'c> FnOnce(
            &'c mut SqliteConnection,
            &'c mut Runner,
        ) -> Pin<Box<dyn Future<Output = JobFailure> + Send + 'c>>
        + Send,
>;

/// The error of a standalone job, if any, which says whether the connection is still usable.
pub(crate) type JobFailure = Option<WriteError>;

/// The writer.
pub(crate) struct Writer {
    /// For the reads that a write depends on. It is also locked during the write.
    pub(crate) connection: Arc<Mutex<SqliteConnection>>,
    /// Options for reconnecting; `None` for an in-memory database, which cannot be reconnected to.
    pub(crate) options: Option<SqliteConnectOptions>,
    pub(crate) queue: Queue<StandaloneJob>,
    pub(crate) numbers: Numbers,
    /// The database is known to have recorded that the numbers up to these may be in use.
    pub(crate) reserved: Numbers,
    pub(crate) view: View,
    pub(crate) runner: Runner,
    /// Held for as long as the database may be written, to lock out other Meridian processes.
    pub(crate) lock: Option<File>,
}

impl Writer {
    /// Write until the store is closed, or no caller is left.
    pub(crate) async fn run(mut self) {
        while let Some(turn) = self.queue.next().await {
            match turn {
                Turn::Group(group) => self.write(group).await,
                Turn::Standalone(job) => {
                    let connection = self.connection.clone();
                    let mut connection = connection.lock().await;
                    if let Some(write_error) = job(&mut connection, &mut self.runner).await {
                        self.recover(&mut connection, &write_error).await;
                    }
                }
            }
        }
        drop(self.runner);
        if let (Some(_), Ok(connection)) = (&self.options, Arc::try_unwrap(self.connection)) {
            let mut connection = connection.into_inner();
            checkpoint(&mut connection).await;
            let _ = connection.close().await;
        }
        drop(self.lock);
        self.queue.closed();
    }

    /// Write a group and reply. If a row is invalid, the members are retried one by one, so that only the one with that
    /// row fails.
    async fn write(&mut self, group: Vec<Member>) {
        let connection = self.connection.clone();
        let mut connection = connection.lock().await;
        let mut parts = VecDeque::from([group]);
        while let Some(group) = parts.pop_front() {
            match self.attempt(&mut connection, &group).await {
                Ok(outcomes) => {
                    for (member, outcome) in group.into_iter().zip(outcomes) {
                        member.reply(outcome);
                    }
                }
                Err(write_error) => {
                    self.recover(&mut connection, &write_error).await;
                    if write_error.kind == WriteErrorKind::InvalidRow && group.len() > 1 {
                        parts.extend(group.into_iter().map(|member| vec![member]));
                    } else {
                        tracing::warn!(error = write_error.text, members = group.len(), "a write failed");
                        group.into_iter().for_each(|member| member.fail(&write_error));
                    }
                }
            }
        }
        self.view.trim();
    }

    async fn attempt(
        &mut self,
        connection: &mut SqliteConnection,
        group: &[Member],
    ) -> Result<Vec<Outcome>, WriteError> {
        self.look_up(connection, group).await.map_err(|error| unwritten(&error))?;
        let trees = self.look_up_trees(connection, group).await.map_err(|error| unwritten(&error))?;
        let mut plan = Plan::default();
        let outcomes = group.iter().map(|member| match member {
            Member::Commit(transaction, _) => {
                Outcome::Commit(plan.admit(&mut self.view, &trees, &mut self.numbers, transaction))
            }
            Member::Acquire(shard, leaps, _) => Outcome::Acquired(plan.acquire(&mut self.view, *shard, *leaps)),
        });
        let outcomes = outcomes.collect();
        let mut statements = script(plan);
        let reserved = reserve(&mut statements, self.numbers, self.reserved);
        self.runner.write(statements).await?;
        self.reserved = reserved;
        Ok(outcomes)
    }

    /// Read the rows that the conditions of a group need and the view does not have.
    async fn look_up(&mut self, connection: &mut SqliteConnection, group: &[Member]) -> Result<(), sqlx::Error> {
        let mut shards = BTreeSet::new();
        let mut missing: Vec<(WorkflowKey, Option<RunId>)> = Vec::new();
        for member in group {
            let (shard, transaction) = match member {
                Member::Commit(transaction, _) => (transaction.shard, Some(transaction)),
                Member::Acquire(shard, ..) => (*shard, None),
            };
            if !self.view.shards.contains_key(&shard) {
                shards.insert(shard);
            }
            let Some((workflow, transaction)) = transaction.and_then(|t| Some((plan::workflow(t)?, t))) else {
                continue;
            };
            let known = self.view.workflows.entry(workflow.clone()).or_default();
            for run in plan::needs(transaction) {
                let is_known = match run {
                    None => known.pointer.is_some(),
                    Some(run) => known.entries.contains_key(&run),
                };
                if !is_known {
                    missing.push((workflow.clone(), run));
                }
            }
        }
        for shard in shards {
            let read = sqlx::query("SELECT id, range, state FROM shard WHERE id = ?").bind(i64::from(shard.0));
            let row = read.fetch_optional(&mut *connection).await?;
            let row = row.as_ref().map(table::shard::Row::read).transpose()?;
            self.view.shards.insert(shard, row.map(|row| (row.range, row.state)));
        }
        for some in missing.chunks(MAX_ROWS) {
            self.look_up_entries(connection, some).await?;
        }
        Ok(())
    }

    async fn look_up_entries(
        &mut self,
        connection: &mut SqliteConnection,
        missing: &[(WorkflowKey, Option<RunId>)],
    ) -> Result<(), sqlx::Error> {
        let mut values = Values::default();
        for (at, (workflow, run)) in missing.iter().enumerate() {
            let key = table::name::Key { workflow: workflow.clone(), run: *run };
            table::Key::bind(&key, values.add(at as i64));
            let known = self.view.workflows.get_mut(workflow).expect("inserted by the caller");
            match run {
                None => known.pointer = Some(None),
                Some(run) => {
                    known.entries.insert(*run, None);
                }
            }
        }
        let text = format!(
            "WITH want (at, namespace, workflow, run) AS (VALUES {}) \
             SELECT want.at, name.row, run.id, run.record, run.closed, run.started, \
             EXISTS (SELECT 1 FROM attribute AS a WHERE a.namespace = want.namespace AND a.closed = run.closed \
             AND a.started = run.started AND a.run = run.id) FROM want \
             CROSS JOIN name ON name.namespace = want.namespace AND name.workflow = want.workflow AND name.run = want.run \
             LEFT JOIN run ON run.row = name.row",
            tuples(4, missing.len())
        );
        let query = sqlx::query_with(AssertSqlSafe(text), arguments(values.into_iter()));
        let mut rows = query.fetch(&mut *connection);
        while let Some(row) = rows.try_next().await? {
            let at = column::<i64>(&row, 0)?;
            let (workflow, run) =
                usize::try_from(at).ok().and_then(|at| missing.get(at)).expect("an index that was bound");
            let known = self.view.workflows.get_mut(workflow).expect("inserted by the caller");
            let stored = match column::<Option<i64>>(&row, 3)? {
                Some(record) => Some(StoredRun {
                    record: RecordVersion(record),
                    position: position(&row, 4)?,
                    is_indexed: column(&row, 6)?,
                }),
                None => None,
            };
            match run {
                // A pointer to a record that is lost counts as none, as it does for readers.
                None => known.pointer = Some(stored.map(|_| id_bytes(&row, 2)).transpose()?.map(RunId::from_bytes)),
                Some(run) => {
                    known.entries.insert(*run, Some(Entry { row: column(&row, 1)?, run: stored }));
                }
            }
        }
        Ok(())
    }

    /// Read the branches of the trees that a group deletes from.
    async fn look_up_trees(
        &mut self,
        connection: &mut SqliteConnection,
        group: &[Member],
    ) -> Result<HashMap<i64, Tree>, sqlx::Error> {
        let mut trees: HashMap<i64, Tree> = HashMap::new();
        for member in group {
            let Member::Commit(transaction, _) = member else { continue };
            for row in self.view.trees(transaction) {
                let mut tree = Tree::default();
                let query =
                    sqlx::query("SELECT branch, min(node) FROM node_at WHERE tree = ? GROUP BY branch").bind(row);
                for branch in query.fetch_all(&mut *connection).await? {
                    let line = BranchNodes { first: column(&branch, 1)?, ends: BTreeSet::new() };
                    tree.branches.insert(BranchId::from_bytes(id_bytes(&branch, 0)?), line);
                }
                if tree.branches.len() > 1 {
                    let ends = "SELECT at.branch, node.next FROM node_at AS at CROSS JOIN node ON node.seq = at.seq \
                                WHERE at.tree = ?";
                    for node in sqlx::query(ends).bind(row).fetch_all(&mut *connection).await? {
                        let line = tree.branches.get_mut(&BranchId::from_bytes(id_bytes(&node, 0)?));
                        line.expect("read above").ends.insert(column(&node, 1)?);
                    }
                    let query = sqlx::query("SELECT branch FROM dropped WHERE tree = ?").bind(row);
                    for branch in query.fetch_all(&mut *connection).await? {
                        tree.dropped.insert(BranchId::from_bytes(id_bytes(&branch, 0)?));
                    }
                }
                trees.insert(row, tree);
            }
        }
        Ok(trees)
    }

    /// Drop the cache, and reconnect if necessary.
    async fn recover(&mut self, connection: &mut SqliteConnection, write_error: &WriteError) {
        self.view = View::default();
        if write_error.reconnect
            && let Some(options) = &self.options
        {
            match options.connect().await {
                Ok(fresh) => *connection = fresh,
                Err(error) => tracing::warn!(%error, "the database could not be opened again"),
            }
        }
    }
}

/// Checkpoint the WAL, so that the file is complete without it and the next start is faster. SQLite does so when the
/// last connection closes, but another process may have the file open.
async fn checkpoint(connection: &mut SqliteConnection) {
    let emptied = connection.fetch_one("PRAGMA wal_checkpoint(TRUNCATE)").await;
    match emptied.and_then(|row| column::<i64>(&row, 0)) {
        Ok(0) => {}
        Ok(_) => tracing::warn!("another program is reading the database: the latest writes remain in its WAL file"),
        Err(error) => {
            tracing::warn!(%error, "the final checkpoint failed: the latest writes remain in the database's WAL file")
        }
    }
}
