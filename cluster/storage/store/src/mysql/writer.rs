//! How groups are written to MariaDB.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator_types::ids::{RangeId, ShardId};
use sqlx::{Connection as _, Executor as _, MySqlConnection};
use tokio::time::timeout;

use super::{
    errors::{self, before_commit, commit_failed, timed_out, unwritten},
    lock, look_up,
    options::Options,
    primary, script, session,
    value::arguments,
};
use crate::{
    Failed,
    group::{Member, Outcome, WriteError, WriteErrorKind},
    plan::{self, Numbers, Plan, View},
    server::{
        primary::{Primary, STANDBY},
        writer::{self, Session, WriteBackend, acquired, range_increments},
    },
    table::{Columns as _, Value, bytes, column},
};

/// The MariaDB backend of the writer.
pub(crate) struct Writer {
    options: Options,
    primary: Primary,
    connection: Option<Session<MySqlConnection>>,
    numbers: Numbers,
    /// The number of allocated row numbers that are still unused.
    rows_left: i64,
    view: View,
}

/// The number of row numbers allocated at a time.
const ROW_BLOCK_SIZE: i64 = 65_536;

impl Writer {
    pub(crate) fn new(options: Options, primary: Primary) -> Self {
        let numbers = Numbers { row: 0, seq: 0 };
        Self { options, primary, connection: None, numbers, rows_left: 0, view: View::default() }
    }

    /// Connect eagerly, so that opening the store fails if that is impossible.
    pub(crate) async fn open(&mut self) -> Result<(), Failed> {
        let options = self.options.clone();
        let failed = |text: &str| Failed(format!("{options} cannot be opened: {text}"));
        writer::connect(self, &options).await.map_err(|error| failed(&error.text))?;
        let (response_timeout, connection) =
            connect(&mut self.connection, &self.options, &self.primary).await.map_err(|error| failed(&error.text))?;
        let row = before_commit(response_timeout, sqlx::query(IS_NOT_DURABLE).fetch_one(connection)).await;
        let row = row.map_err(|error| failed(&error.text))?;
        match row.integer(0) {
            Ok(Some(0)) => Ok(()),
            Ok(_) => Err(failed(NOT_DURABLE_MESSAGE)),
            Err(error) => Err(failed(&errors::text(&error))),
        }
    }

    /// Acquire shards and return their rows.
    async fn acquire_shards(
        &mut self,
        increments: &BTreeMap<ShardId, i64>,
    ) -> Result<BTreeMap<ShardId, (RangeId, bytes::Bytes)>, WriteError> {
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        before_commit(response_timeout, connection.execute("START TRANSACTION")).await?;
        let mut taken = BTreeMap::new();
        for (shard, increments) in increments {
            let values = [Value::Integer(shard.0.into()), Value::Integer(*increments)];
            let put = sqlx::query_with(ACQUIRE, arguments(&values)).execute(&mut *connection);
            before_commit(response_timeout, put).await?;
            let read = sqlx::query_with(READ_SHARD, arguments(&values[..1])).fetch_one(&mut *connection);
            let row = before_commit(response_timeout, read).await?;
            let read = || Ok((RangeId(column(&row, 0)?), bytes(&row, 1)?));
            taken.insert(*shard, read().map_err(|error| unwritten(&error))?);
        }
        commit(response_timeout, connection).await?;
        Ok(taken)
    }

    /// Check a group's conditions and write the transactions that pass, in one database transaction.
    async fn write(&mut self, group: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        self.allocate_rows(group).await?;
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        before_commit(response_timeout, connection.execute("START TRANSACTION")).await?;
        let transactions = || group.iter().filter_map(Member::transaction);
        let shards: BTreeSet<_> = transactions().map(|transaction| transaction.shard).collect();
        before_commit(response_timeout, look_up::shards(connection, &mut self.view, &shards)).await?;
        let mut unknown = Vec::new();
        for transaction in transactions() {
            let Some(workflow) = plan::workflow(transaction) else { continue };
            let known = self.view.workflows.entry(workflow.clone()).or_default();
            for run in plan::needs(transaction) {
                let is_known = match run {
                    None => known.pointer.is_some(),
                    Some(run) => known.entries.contains_key(&run),
                };
                if !is_known {
                    unknown.push((workflow.clone(), run));
                }
            }
        }
        before_commit(response_timeout, look_up::entries(connection, &mut self.view, &unknown)).await?;
        let trees: BTreeSet<_> = transactions().flat_map(|transaction| self.view.trees(transaction)).collect();
        let trees = before_commit(response_timeout, look_up::trees(connection, &trees)).await?;
        let mut plan = Plan::default();
        let mut outcomes = Vec::new();
        for transaction in transactions() {
            let first_row = self.numbers.row;
            outcomes.push(Outcome::Commit(plan.admit(&mut self.view, &trees, &mut self.numbers, transaction)));
            self.rows_left -= self.numbers.row - first_row;
        }
        let batch = script::batch(plan);
        if batch.is_empty() {
            before_commit(response_timeout, connection.execute("ROLLBACK")).await?;
        } else {
            before_commit(response_timeout, batch.execute(connection)).await?;
            commit(response_timeout, connection).await?;
        }
        Ok(outcomes)
    }

    /// Make sure that enough row numbers are allocated for a group.
    async fn allocate_rows(&mut self, group: &[Member]) -> Result<(), WriteError> {
        let needed = group.iter().filter_map(Member::transaction).map(|transaction| plan::needs(transaction).len());
        let needed = i64::try_from(needed.sum::<usize>()).unwrap_or(i64::MAX);
        if needed <= self.rows_left {
            return Ok(());
        }
        if needed > ROW_BLOCK_SIZE {
            let text = format!("a group of writes needs too many rows: {needed}");
            return Err(WriteError { text, kind: WriteErrorKind::Environment, reconnect: false });
        }
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        let row = before_commit(response_timeout, sqlx::query(HIGHEST_STORED_ROW).fetch_one(&mut *connection)).await?;
        let highest = column::<i64>(&row, 0).map_err(|error| unwritten(&error))?;
        // The table `drawn` may have been emptied or put back. No block up to that of the highest row is free.
        let floor = highest + (-highest).rem_euclid(ROW_BLOCK_SIZE);
        let step = [floor + ROW_BLOCK_SIZE, floor, ROW_BLOCK_SIZE].map(Value::Integer);
        before_commit(response_timeout, sqlx::query_with(ALLOCATE_ROWS, arguments(&step)).execute(&mut *connection))
            .await?;
        let row = before_commit(response_timeout, sqlx::query(LAST_ALLOCATED_ROW).fetch_one(connection)).await?;
        self.numbers.row = column::<i64>(&row, 0).map_err(|error| unwritten(&error))? - ROW_BLOCK_SIZE;
        self.rows_left = ROW_BLOCK_SIZE;
        Ok(())
    }

    /// Roll back a failed transaction, so that it leaves no lock and nothing that the next transaction would commit.
    async fn roll_back(&mut self, mut error: WriteError) -> WriteError {
        let Some(session) = self.connection.as_mut().filter(|_| !error.reconnect) else { return error };
        error.reconnect =
            before_commit(self.options.response_timeout(), session.connection.execute("ROLLBACK")).await.is_err();
        error
    }
}

impl WriteBackend for Writer {
    async fn acquire(&mut self, group: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        let taken = match self.acquire_shards(&range_increments(group)).await {
            Ok(taken) => taken,
            Err(error) => return Err(self.roll_back(error).await),
        };
        self.view.workflows.clear();
        for (shard, (range, state)) in &taken {
            self.view.shards.insert(*shard, Some((*range, state.clone())));
        }
        Ok(acquired(group, &taken))
    }

    async fn commit(&mut self, group: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        match self.write(group).await {
            Ok(outcomes) => Ok(outcomes),
            Err(error) => Err(self.roll_back(error).await),
        }
    }

    async fn heartbeat(&mut self) -> Result<(), WriteError> {
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        if before_commit(response_timeout, primary::is_standby(connection)).await? {
            let text = format!("the database cannot be used: {STANDBY}");
            return Err(WriteError { text, kind: WriteErrorKind::Environment, reconnect: true });
        }
        Ok(())
    }

    fn invalidate(&mut self, reconnect: bool) {
        self.view = View::default();
        if reconnect {
            self.connection = None;
            self.primary.distrust_connections();
        }
    }

    fn trim(&mut self) {
        self.view.trim();
    }

    async fn close(mut self) {
        if let Some(session) = self.connection.take() {
            let _ = timeout(self.options.response_timeout(), session.connection.close()).await;
        }
    }
}

/// Commit. If the connection breaks from here on, the outcome is unknown.
async fn commit(response_timeout: Duration, connection: &mut MySqlConnection) -> Result<(), WriteError> {
    match timeout(response_timeout, connection.execute("COMMIT")).await {
        Ok(committed) => committed.map(drop).map_err(|error| commit_failed(&error)),
        Err(_) => Err(timed_out(WriteErrorKind::Unknown)),
    }
}

/// Returns the connection, reconnecting if there is none or it is too old.
async fn connect<'c>(
    slot: &'c mut Option<Session<MySqlConnection>>,
    options: &Options,
    primary: &Primary,
) -> Result<(Duration, &'c mut MySqlConnection), WriteError> {
    let session = match slot.take().and_then(|session| session.reuse(options)) {
        Some(session) => session,
        None => {
            let refused = |text| WriteError { text, kind: WriteErrorKind::Environment, reconnect: true };
            let failed = |text| refused(format!("the database request failed: {text}"));
            let mut connection = errors::connect(options).await.map_err(failed)?;
            before_commit(options.response_timeout(), session::prepare(&mut connection, session::settings(options)))
                .await?;
            let found = before_commit(options.response_timeout(), primary::identify(&mut connection)).await?;
            primary.admit(found).map_err(|why| refused(format!("the database cannot be used: {why}")))?;
            lock::join(&mut connection, options).await?;
            Session::new(connection)
        }
    };
    Ok((options.response_timeout(), &mut slot.insert(session).connection))
}

/// Whether the server may lose acknowledged commits.
const IS_NOT_DURABLE: &str =
    "SELECT CAST(@@innodb_flush_log_at_trx_commit <> 1 OR (@@log_bin AND @@sync_binlog <> 1) AS SIGNED)";

const NOT_DURABLE_MESSAGE: &str = "its server may lose committed transactions; set innodb_flush_log_at_trx_commit = 1, and sync_binlog = 1 if the \
     binary log is enabled";

const ACQUIRE: &str = "INSERT INTO shard VALUES (?, ?, '') ON DUPLICATE KEY UPDATE `range` = `range` + VALUES(`range`)";
const READ_SHARD: &str = "SELECT `range`, state FROM shard WHERE id = ?";

const HIGHEST_STORED_ROW: &str = "SELECT CAST(GREATEST(COALESCE((SELECT MAX(`row`) FROM run), 0), \
    COALESCE((SELECT MAX(tree) FROM node), 0)) AS SIGNED)";
const ALLOCATE_ROWS: &str = "INSERT INTO drawn VALUES (1, LAST_INSERT_ID(?)) \
    ON DUPLICATE KEY UPDATE last = LAST_INSERT_ID(GREATEST(last, ?) + ?)";
const LAST_ALLOCATED_ROW: &str = "SELECT CAST(LAST_INSERT_ID() AS SIGNED)";
