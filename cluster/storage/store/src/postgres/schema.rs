//! Schema inspection, setup and upgrade.
//!
//! A server never changes the schema: an operator does so before starting a new release. So hosts never race to migrate,
//! and a server needs no DDL privileges. One table identifies the schema as ours and holds its version.

use bytes::Bytes;
use sqlx::{Connection as _, Executor as _, PgConnection};

use super::{
    errors::{self, text},
    lock,
    options::Options,
    session,
    value::arguments,
};
pub(crate) use crate::server::administration::check_version;
pub use crate::server::{
    administration::{check_unused, inspect, restored, setup, update},
    schema::SchemaState,
};
use crate::{
    Failed, StoreFuture,
    release::Release,
    server::{administration::Driver, schema},
    table::{Columns as _, Record as _, Values, attribute, visibility},
    upgrade,
};

/// The version of release 0.1.
pub(super) const FIRST_RELEASED: i64 = 3;

/// From this version on, there is a table of documents.
pub(super) const WITH_DOCUMENTS: i64 = 5;

/// From this version on, search attributes have a table of their own.
const INDEXED: i64 = 4;

/// The schema version after the migrations below. Later versions are [steps](crate::release::Step).
pub const VERSION: i64 = MIGRATIONS.len() as i64;

/// The schema version of this binary.
#[must_use]
pub fn latest() -> i64 {
    Release::current().schema_version(VERSION)
}

/// The migration from each version to the next. Columns are documented in the module of their table.
const MIGRATIONS: [&str; 7] = [TABLES, MEMBERS, STORE_INCARNATIONS, ATTRIBUTES, DOCUMENTS, TASK_KINDS, LIST_INDEXES];

/// Rows of `shard` and `run` are updated in place; free space in their pages avoids index updates.
const TABLES: &str = "
CREATE TABLE meridian_schema (single BOOLEAN PRIMARY KEY DEFAULT true CHECK (single), version BIGINT NOT NULL);
CREATE TABLE shard (id BIGINT PRIMARY KEY, range BIGINT NOT NULL, state BYTEA NOT NULL) WITH (fillfactor = 20);
CREATE TABLE name (
    namespace BYTEA NOT NULL, workflow BYTEA NOT NULL, run BYTEA NOT NULL, row BIGINT NOT NULL,
    PRIMARY KEY (namespace, workflow, run));
CREATE SEQUENCE row_number INCREMENT BY 65536;
CREATE TABLE run (
    row BIGINT PRIMARY KEY, id BYTEA NOT NULL, record BIGINT NOT NULL, closed BIGINT, started BIGINT,
    state BYTEA NOT NULL) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.05);
CREATE TABLE start (row BIGINT PRIMARY KEY, key BYTEA NOT NULL, value BYTEA NOT NULL);
CREATE TABLE item (
    row BIGINT NOT NULL, kind BIGINT NOT NULL, key BYTEA NOT NULL, value BYTEA NOT NULL,
    PRIMARY KEY (row, kind, key)) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE TABLE node (
    tree BIGINT NOT NULL, branch BYTEA NOT NULL, node BIGINT NOT NULL, txn BIGINT NOT NULL,
    next BIGINT NOT NULL, previous BIGINT NOT NULL, events BYTEA NOT NULL,
    PRIMARY KEY (tree, branch, node, txn));
CREATE TABLE dropped (tree BIGINT NOT NULL, branch BYTEA NOT NULL, PRIMARY KEY (tree, branch));
CREATE TABLE task (
    shard BIGINT NOT NULL, category BIGINT NOT NULL, fire_time BIGINT NOT NULL, id BIGINT NOT NULL,
    body BYTEA NOT NULL, PRIMARY KEY (shard, category, fire_time, id)) WITH (autovacuum_vacuum_scale_factor = 0.05);
CREATE TABLE visibility (
    namespace BYTEA NOT NULL, closed BIGINT NOT NULL, started BIGINT NOT NULL, run BYTEA NOT NULL,
    workflow BYTEA NOT NULL, type BYTEA NOT NULL, queue BYTEA NOT NULL, status BIGINT NOT NULL,
    execution BIGINT NOT NULL, length BIGINT, size BIGINT, transitions BIGINT,
    parent_workflow BYTEA, parent_run BYTEA, root_workflow BYTEA, root_run BYTEA,
    memo BYTEA NOT NULL, search BYTEA NOT NULL,
    PRIMARY KEY (namespace, closed, started, run));
CREATE TABLE namespace (id BYTEA PRIMARY KEY, notification BIGINT NOT NULL, record BYTEA NOT NULL);
CREATE TABLE message (id BIGINT PRIMARY KEY, message BYTEA NOT NULL);
CREATE TABLE message_ack (cluster BYTEA PRIMARY KEY, id BIGINT NOT NULL);
CREATE TABLE cluster (name BYTEA PRIMARY KEY, version BIGINT NOT NULL, record BYTEA NOT NULL);
CREATE TABLE counter (counter BIGINT PRIMARY KEY, value BIGINT NOT NULL);
CREATE TABLE identity (single BOOLEAN PRIMARY KEY DEFAULT true CHECK (single), id BYTEA NOT NULL);
INSERT INTO counter VALUES (1, 0), (2, -1), (3, 0);
INSERT INTO meridian_schema (version) VALUES (1);
";

const MEMBERS: &str = "
CREATE TABLE member (id BYTEA PRIMARY KEY, heartbeat BIGINT NOT NULL, record BYTEA NOT NULL);
UPDATE meridian_schema SET version = 2;
";

const STORE_INCARNATIONS: &str = "
INSERT INTO counter VALUES (5, 1), (6, 0);
UPDATE meridian_schema SET version = 3;
";

const ATTRIBUTES: &str = "
CREATE TABLE attribute (
    namespace BYTEA NOT NULL, closed BIGINT NOT NULL, started BIGINT NOT NULL, run BYTEA NOT NULL,
    name BYTEA NOT NULL, value BYTEA NOT NULL, PRIMARY KEY (namespace, closed, started, run, name, value));
CREATE INDEX attribute_by_value ON attribute (namespace, name, value, closed, started, run);
UPDATE meridian_schema SET version = 4;
";

const DOCUMENTS: &str = "
CREATE TABLE document (name BYTEA PRIMARY KEY, version BIGINT NOT NULL, record BYTEA NOT NULL);
UPDATE meridian_schema SET version = 5;
";

/// No table changes. The version keeps release 0.2 from opening a database with tasks that it cannot read.
const TASK_KINDS: &str = "UPDATE meridian_schema SET version = 6;";

/// Building the indexes of a large table may take longer than any other statement.
const LIST_INDEXES: &str = "
SET LOCAL statement_timeout = 0;
CREATE INDEX IF NOT EXISTS visibility_by_status ON visibility (namespace, status, closed, started, run);
CREATE INDEX IF NOT EXISTS visibility_by_type ON visibility (namespace, type, closed, started, run, status);
CREATE INDEX IF NOT EXISTS visibility_by_start ON visibility (namespace, started, status);
CREATE INDEX IF NOT EXISTS visibility_of_system ON visibility (namespace, closed, started, run)
    WHERE workflow >= 'temporal-sys-' AND workflow < 'temporal-sys.';
UPDATE meridian_schema SET version = 7;
";

impl Driver for sqlx::postgres::PgConnectOptions {
    type Connection = PgConnection;

    fn latest() -> i64 {
        latest()
    }

    fn connect(options: &Options) -> StoreFuture<'_, Result<PgConnection, Failed>> {
        Box::pin(connect(options))
    }

    fn read_state<'a>(
        connection: &'a mut PgConnection,
        options: &'a Options,
    ) -> StoreFuture<'a, Result<SchemaState, Failed>> {
        Box::pin(read_state(connection, options))
    }

    fn lock_all(connection: &mut PgConnection) -> StoreFuture<'_, Result<bool, String>> {
        Box::pin(async { lock::lock_all(connection).await.map_err(|error| text(&error)) })
    }

    fn execute(connection: &mut PgConnection, statement: String) -> StoreFuture<'_, Result<Option<i64>, String>> {
        Box::pin(async {
            let row = sqlx::query(sqlx::AssertSqlSafe(statement)).fetch_optional(connection).await;
            row.and_then(|row| row.map_or(Ok(None), |row| row.integer(0))).map_err(|error| text(&error))
        })
    }

    fn migrate(
        options: &Options,
        from: fn(&Options, SchemaState) -> Result<i64, Failed>,
    ) -> StoreFuture<'_, Result<i64, Failed>> {
        Box::pin(migrate(options, move |found| from(options, found)))
    }
}

/// Run the migrations, starting at the version that `from` derives from the schema state.
async fn migrate(options: &Options, from: impl FnOnce(SchemaState) -> Result<i64, Failed>) -> Result<i64, Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{options} cannot be prepared: {}", text(&error)));
    let mut connection = connect(options).await?;
    let mut transaction = connection.begin().await.map_err(failed)?;
    // If two processes set up the database concurrently, the second waits here and then finds it set up.
    sqlx::query("SELECT pg_advisory_xact_lock($1)").bind(LOCK).execute(&mut *transaction).await.map_err(failed)?;
    let from = from(read_state(&mut transaction, options).await?)?;
    if (1..VERSION).contains(&from) && !lock::lock_all(&mut transaction).await.map_err(failed)? {
        return Err(schema::in_use(options, from));
    }
    for (_, step) in (0..).zip(MIGRATIONS).skip_while(|(version, _)| *version < from) {
        transaction.execute(step).await.map_err(failed)?;
    }
    if (1..INDEXED).contains(&from) {
        upgrade::index(&mut UpgradeConnection(&mut transaction), upgrade::RECORDS).await.map_err(failed)?;
    }
    for (version, step) in Release::current().steps_after(VERSION, from) {
        for statement in step.postgres {
            transaction.execute(*statement).await.map_err(failed)?;
        }
        transaction.execute(schema::insert_oldest(VERSION)).await.map_err(failed)?;
        let set_version = sqlx::query("UPDATE meridian_schema SET version = $1").bind(version);
        set_version.execute(&mut *transaction).await.map_err(failed)?;
    }
    transaction.commit().await.map_err(failed)?;
    let _ = connection.close().await;
    Ok(from.max(latest()))
}

/// Inspect a database on an open connection.
pub(crate) async fn read_state(connection: &mut PgConnection, options: &Options) -> Result<SchemaState, Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{options} cannot be read: {}", text(&error)));
    let sql = "SELECT CAST(to_regclass('meridian_schema') IS NOT NULL AS INT)::BIGINT, \
                (SELECT count(*) FROM pg_catalog.pg_class AS c WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S') \
                 AND c.relnamespace = to_regnamespace(current_schema()::text) \
                 AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS d \
                 WHERE d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e'))";
    let row = sqlx::query(sql).fetch_one(&mut *connection).await.map_err(failed)?;
    let (ours, tables) = (row.integer(0).map_err(failed)?, row.integer(1).map_err(failed)?);
    if ours != Some(1) {
        return Ok(if tables == Some(0) { SchemaState::Empty } else { SchemaState::Foreign });
    }
    let row =
        sqlx::query("SELECT version FROM meridian_schema").fetch_optional(&mut *connection).await.map_err(failed)?;
    let Some(version) = row.map(|row| row.integer(0)).transpose().map_err(failed)?.flatten() else {
        return Ok(SchemaState::Foreign);
    };
    if version <= latest() {
        return Ok(SchemaState::Ours(version));
    }
    let row = connection.fetch_optional(schema::select_oldest()).await.map_err(failed)?;
    Ok(SchemaState::of_version(version, row.map(|row| row.integer(0)).transpose().map_err(failed)?.flatten(), latest()))
}

async fn connect(options: &Options) -> Result<PgConnection, Failed> {
    let failed = |error: String| Failed(format!("{options} cannot be opened: {error}"));
    let mut connection = errors::connect(options).await.map_err(failed)?;
    if let Some(number) = connection.server_version_num() {
        schema::check_server(options, "PostgreSQL", &(number / 10_000).to_string(), "13")?;
    }
    let prepared = session::prepare(&mut connection, session::pool_settings(options)).await;
    prepared.map_err(|error| failed(text(&error)))?;
    Ok(connection)
}

/// The key of the lock for schema changes: "Mrdn" in ASCII.
const LOCK: i64 = 0x4d72_646e;

/// A database with the schema of an earlier release.
struct UpgradeConnection<'c>(&'c mut PgConnection);

impl upgrade::UpgradeTarget for UpgradeConnection<'_> {
    async fn records(
        &mut self,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<(visibility::Key, Bytes)>, sqlx::Error> {
        let rows = sqlx::query_with(text, arguments(values)).fetch_all(&mut *self.0).await?;
        rows.iter().map(upgrade::record).collect()
    }

    async fn add(&mut self, row: attribute::Row) -> Result<(), sqlx::Error> {
        let mut values = Values::default();
        row.bind(&mut values);
        let put = "INSERT INTO attribute VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING";
        sqlx::query_with(put, arguments(values)).execute(&mut *self.0).await.map(drop)
    }
}
