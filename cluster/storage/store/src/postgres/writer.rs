//! How groups are written to PostgreSQL.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator_types::{
    ids::{RangeId, ShardId, WorkflowKey},
    io::{CommitOutcome, Transaction},
};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, postgres::PgArguments};
use tokio::time::timeout;

use super::{
    errors::{self, timed_out, unwritten, write_failed},
    lock, look_up,
    options::Options,
    pooler::{self, IN_OWN_SESSION, TRANSACTION_MODE},
    primary, script, session,
    statement::Rows,
    value::{Kind, bind_column},
};
use crate::{
    Failed,
    group::{Member, Outcome, WriteError, WriteErrorKind},
    plan::{self, Numbers, Plan, View},
    server::{
        primary::Primary,
        writer::{self, Session, WriteBackend, acquired, range_increments},
    },
    table::{Columns as _, Value, bytes, column},
};

/// The PostgreSQL backend of the writer.
pub(crate) struct Writer {
    options: Options,
    primary: Primary,
    connection: Option<Session<PgConnection>>,
    numbers: Numbers,
    /// The number of allocated row numbers that are still unused.
    rows_left: i64,
    view: View,
}

/// The number of row numbers allocated at a time; the increment of the sequence.
const ROW_BLOCK_SIZE: i64 = 65_536;

/// Maximum attempts for a group whose shards change owner concurrently.
const MAX_ATTEMPTS: usize = 4;

impl Writer {
    pub(crate) fn new(options: Options, primary: Primary) -> Self {
        let numbers = Numbers { row: 0, seq: 0 };
        Self { options, primary, connection: None, numbers, rows_left: 0, view: View::default() }
    }

    /// Connect eagerly, so that opening the store fails if that is impossible.
    pub(crate) async fn open(&mut self) -> Result<(), Failed> {
        let options = self.options.clone();
        let opened = writer::connect(self, &options).await;
        opened.map_err(|error| Failed(format!("{} cannot be opened: {}", self.options, error.text)))
    }

    /// Check a group against the view, and write it if the view is still valid.
    async fn attempt(&mut self, group: &[Member], rows: Rows) -> Result<Option<Vec<Outcome>>, WriteError> {
        self.look_up_shards(group).await?;
        let assumed_new = if rows == Rows::New { self.assume_new(group) } else { BTreeSet::new() };
        self.look_up_entries(group).await?;
        let trees = group.iter().filter_map(Member::transaction).flat_map(|transaction| self.view.trees(transaction));
        let trees = trees.collect::<BTreeSet<_>>();
        let (response_timeout, connection) = self.connection().await?;
        let trees = read_with_timeout(response_timeout, look_up::trees(connection, trees)).await?;
        let mut plan = Plan { assumed_new, ..Plan::default() };
        let mut owned = BTreeMap::new();
        let mut outcomes = Vec::new();
        for transaction in group.iter().filter_map(Member::transaction) {
            let before = self.numbers.row;
            let outcome = plan.admit(&mut self.view, &trees, &mut self.numbers, transaction);
            self.rows_left -= self.numbers.row - before;
            if outcome != CommitOutcome::ShardOwnershipLost {
                owned.insert(transaction.shard, transaction.range);
            }
            outcomes.push(Outcome::Commit(outcome));
        }
        if owned.is_empty() {
            return Ok(Some(outcomes));
        }
        let (text, arguments) = script::batch(plan).statement(&owned, rows);
        let rows = self.execute(text, arguments).await?;
        let count = rows.first().map(|row| row.integer(0)).transpose().map_err(|error| write_failed(&error))?.flatten();
        let is_owned = count.is_some_and(|count| usize::try_from(count) == Ok(owned.len()));
        Ok(is_owned.then_some(outcomes))
    }

    /// Saves the look-up of the workflows that a group creates: the primary key checks that they are new.
    fn assume_new(&mut self, group: &[Member]) -> BTreeSet<WorkflowKey> {
        let mut only_write = BTreeMap::new();
        for transaction in group.iter().filter_map(Member::transaction) {
            if let Some(workflow) = plan::workflow(transaction).filter(|it| !self.view.workflows.contains_key(it)) {
                only_write.entry(workflow).and_modify(|write| *write = None).or_insert(Some(transaction));
            }
        }
        let assume = |(workflow, write): (&WorkflowKey, Option<&Transaction>)| {
            let run = plan::first_run(write.filter(|it| self.view.range(it.shard) == Some(it.range))?)?;
            self.view
                .workflows
                .insert(workflow.clone(), plan::Workflow { pointer: Some(None), entries: [(run, None)].into() });
            Some(workflow.clone())
        };
        only_write.into_iter().filter_map(assume).collect()
    }

    /// Read the range ids that a group needs and the view does not have.
    async fn look_up_shards(&mut self, group: &[Member]) -> Result<(), WriteError> {
        let mut shards = BTreeMap::new();

        for transaction in group.iter().filter_map(Member::transaction) {
            let known = self.view.shards.get(&transaction.shard);
            let range = known.and_then(|owner| owner.as_ref().map(|(range, _)| *range));
            if range != Some(transaction.range) {
                shards.insert(transaction.shard, range);
            }
        }
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        read_with_timeout(response_timeout, look_up::shards(connection, &mut self.view, shards)).await
    }

    /// Read the entries that the conditions of a group need and the view does not have.
    async fn look_up_entries(&mut self, group: &[Member]) -> Result<(), WriteError> {
        let (response_timeout, connection) = connect(&mut self.connection, &self.options, &self.primary).await?;
        let (mut missing, mut needed) = (Vec::new(), 0);
        for transaction in group.iter().filter_map(Member::transaction) {
            let Some(workflow) = plan::workflow(transaction) else { continue };
            let known = self.view.workflows.entry(workflow.clone()).or_default();
            for run in plan::needs(transaction) {
                needed += 1;
                let is_known = match run {
                    None => known.pointer.is_some(),
                    Some(run) => known.entries.contains_key(&run),
                };
                if !is_known {
                    missing.push((workflow.clone(), run));
                }
            }
        }
        read_with_timeout(response_timeout, look_up::entries(connection, &mut self.view, &missing)).await?;
        self.allocate_rows(needed).await
    }

    /// Make sure that at least `needed` row numbers are allocated.
    async fn allocate_rows(&mut self, needed: i64) -> Result<(), WriteError> {
        if needed <= self.rows_left {
            return Ok(());
        }
        if needed > ROW_BLOCK_SIZE {
            let text = format!("a group of writes needs too many rows: {needed}");
            return Err(WriteError { text, kind: WriteErrorKind::Environment, reconnect: false });
        }
        let (response_timeout, connection) = self.connection().await?;
        let next_block = sqlx::query("SELECT nextval('row_number')").fetch_one(connection);
        let row = read_with_timeout(response_timeout, next_block).await?;
        self.numbers.row = column::<i64>(&row, 0).map_err(|error| unwritten(&error))? - 1;
        self.rows_left = ROW_BLOCK_SIZE;
        Ok(())
    }

    /// Execute one autocommitted write.
    async fn execute(
        &mut self,
        text: String,
        arguments: PgArguments,
    ) -> Result<Vec<sqlx::postgres::PgRow>, WriteError> {
        let (response_timeout, connection) = self.connection().await?;
        // Fetch all rows: the commit follows the last one.
        let done = sqlx::query_with(AssertSqlSafe(text), arguments).fetch_all(connection);
        match timeout(response_timeout, done).await {
            Ok(done) => done.map_err(|error| write_failed(&error)),
            Err(_) => Err(timed_out(WriteErrorKind::Unknown)),
        }
    }

    async fn connection(&mut self) -> Result<(Duration, &mut PgConnection), WriteError> {
        connect(&mut self.connection, &self.options, &self.primary).await
    }
}

impl WriteBackend for Writer {
    async fn acquire(&mut self, group: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        let increments = range_increments(group);
        let ids: Vec<_> = increments.keys().map(|shard| Value::Integer(shard.0.into())).collect();
        let increments: Vec<_> = increments.values().copied().map(Value::Integer).collect();
        let mut arguments = PgArguments::default();
        bind_column(&mut arguments, Kind::Integer, ids.iter());
        bind_column(&mut arguments, Kind::Integer, increments.iter());
        let rows = self.execute(format!("{ACQUIRE}, {IN_OWN_SESSION}"), arguments).await?;
        self.view.workflows.clear();
        let mut taken = BTreeMap::new();
        for row in &rows {
            let read = || Ok((ShardId(column(row, 0)?), RangeId(column(row, 1)?), bytes(row, 2)?));
            let (shard, range, state) = read().map_err(|error| unwritten(&error))?;
            self.view.shards.insert(shard, Some((range, state.clone())));
            taken.insert(shard, (range, state));
        }
        Ok(acquired(group, &taken))
    }

    async fn commit(&mut self, group: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        let mut rows = Rows::New;
        for _ in 0..MAX_ATTEMPTS {
            match self.attempt(group, rows).await {
                Ok(Some(outcomes)) => return Ok(outcomes),
                // Another host acquired a shard: read the range ids again.
                Ok(None) => {}
                Err(error) if error.kind == WriteErrorKind::InvalidRow && rows == Rows::New => rows = Rows::Any,
                Err(error) => return Err(error),
            }
            self.view = View::default();
        }
        let text = "shards of the group keep changing owner".into();
        Err(WriteError { text, kind: WriteErrorKind::Environment, reconnect: false })
    }

    async fn heartbeat(&mut self) -> Result<(), WriteError> {
        let (response_timeout, connection) = self.connection().await?;
        let check = connection.execute(AssertSqlSafe(format!("SELECT {IN_OWN_SESSION}")));
        read_with_timeout(response_timeout, check).await.map(drop)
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

/// Returns the connection, reconnecting if there is none or it is too old.
async fn connect<'c>(
    slot: &'c mut Option<Session<PgConnection>>,
    options: &Options,
    primary: &Primary,
) -> Result<(Duration, &'c mut PgConnection), WriteError> {
    let session = match slot.take().and_then(|session| session.reuse(options)) {
        Some(session) => session,
        None => {
            let refused = |text| WriteError { text, kind: WriteErrorKind::Environment, reconnect: true };
            let failed = |text| refused(format!("the database request failed: {text}"));
            let target = options.connect_options().await.map_err(failed)?;
            let mut connection = errors::connect_to(&target).await.map_err(failed)?;
            let probe = pooler::shares_sessions(&mut connection, &target);
            let shares_sessions = read_with_timeout(options.response_timeout(), probe).await?;
            primary.set_refusal(shares_sessions.then_some(TRANSACTION_MODE));
            let settings = session::writer_settings(options);
            read_with_timeout(options.response_timeout(), session::prepare(&mut connection, settings)).await?;
            let found = read_with_timeout(options.response_timeout(), primary::identify(&mut connection)).await?;
            primary.admit(found).map_err(|why| refused(format!("the database cannot be used: {why}")))?;
            lock::join(&mut connection, options).await?;
            Session::new(connection)
        }
    };
    Ok((options.response_timeout(), &mut slot.insert(session).connection))
}

/// Await a read, with a timeout.
async fn read_with_timeout<T>(
    response_timeout: Duration,
    read: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, WriteError> {
    match timeout(response_timeout, read).await {
        Ok(read) => read.map_err(|error| unwritten(&error)),
        Err(_) => Err(timed_out(WriteErrorKind::Environment)),
    }
}

/// Rows are locked in shard order, so that two hosts that acquire many shards cannot deadlock.
const ACQUIRE: &str = "INSERT INTO shard AS s SELECT w.id, w.times, '' FROM unnest($1, $2) AS w (id, times) ORDER BY w.id \
    ON CONFLICT (id) DO UPDATE SET range = s.range + excluded.range RETURNING s.id, s.range, s.state";
