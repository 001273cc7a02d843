//! Schema inspection, setup and upgrade.
//!
//! A server never changes the schema: an operator does so before starting a new release. These databases cannot create tables in a
//! transaction, so the version table is created first and holds version 0 until the other tables exist. An interrupted
//! setup can be rerun.

use bytes::Bytes;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection};

use super::{
    digest,
    errors::{self, text},
    lock,
    options::Options,
    primary,
    text::translate,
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

/// The schema version after the migrations below. Later versions are [steps](crate::release::Step).
pub const VERSION: i64 = MIGRATIONS.len() as i64;

/// The schema version of this binary.
#[must_use]
pub fn latest() -> i64 {
    Release::current().schema_version(VERSION)
}

/// The version of release 0.1.
pub(super) const FIRST_RELEASED: i64 = 2;

/// From this version on, there is a table of documents.
pub(super) const WITH_DOCUMENTS: i64 = 4;

/// From this version on, search attributes have a table of their own.
const INDEXED: i64 = 3;

/// The migration from each version to the next, starting at 0. Each is idempotent. Columns are documented in the module
/// of their table.
const MIGRATIONS: [&str; 5] = [TABLES, STORE_INCARNATIONS, ATTRIBUTES, DOCUMENTS, TASK_KINDS];

/// Workflow ids are at most 1,000 bytes.
const TABLES: &str = "
CREATE TABLE IF NOT EXISTS shard (id BIGINT PRIMARY KEY, `range` BIGINT NOT NULL, state LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS name (
    namespace BINARY(16) NOT NULL, workflow VARBINARY(1024) NOT NULL, run VARBINARY(16) NOT NULL, `row` BIGINT NOT NULL,
    PRIMARY KEY (namespace, workflow, run)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS drawn (single BOOLEAN PRIMARY KEY, last BIGINT NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS run (
    `row` BIGINT PRIMARY KEY, id BINARY(16) NOT NULL, record BIGINT NOT NULL, closed BIGINT, started BIGINT,
    state LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS start (
    `row` BIGINT PRIMARY KEY, `key` VARBINARY(2048) NOT NULL, value LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS item (
    `row` BIGINT NOT NULL, kind BIGINT NOT NULL, `key` VARBINARY(2048) NOT NULL, value LONGBLOB NOT NULL,
    PRIMARY KEY (`row`, kind, `key`)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS node (
    tree BIGINT NOT NULL, branch BINARY(16) NOT NULL, node BIGINT NOT NULL, txn BIGINT NOT NULL,
    next BIGINT NOT NULL, previous BIGINT NOT NULL, events LONGBLOB NOT NULL,
    PRIMARY KEY (tree, branch, node, txn)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS dropped (
    tree BIGINT NOT NULL, branch BINARY(16) NOT NULL, PRIMARY KEY (tree, branch)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS task (
    shard BIGINT NOT NULL, category BIGINT NOT NULL, fire_time BIGINT NOT NULL, id BIGINT NOT NULL,
    body LONGBLOB NOT NULL, PRIMARY KEY (shard, category, fire_time, id)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS visibility (
    namespace BINARY(16) NOT NULL, closed BIGINT NOT NULL, started BIGINT NOT NULL, run BINARY(16) NOT NULL,
    workflow VARBINARY(1024) NOT NULL, type VARBINARY(1024) NOT NULL, queue VARBINARY(1024) NOT NULL,
    status BIGINT NOT NULL, execution BIGINT NOT NULL, length BIGINT, size BIGINT, transitions BIGINT,
    parent_workflow VARBINARY(1024), parent_run VARBINARY(1024), root_workflow VARBINARY(1024),
    root_run VARBINARY(1024), memo LONGBLOB NOT NULL, search LONGBLOB NOT NULL,
    PRIMARY KEY (namespace, closed, started, run)) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS namespace (
    id BINARY(16) PRIMARY KEY, notification BIGINT NOT NULL, record LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS message (id BIGINT PRIMARY KEY, message LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS message_ack (cluster VARBINARY(1024) PRIMARY KEY, id BIGINT NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS cluster (
    name VARBINARY(1024) PRIMARY KEY, version BIGINT NOT NULL, record LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS member (
    id BINARY(16) PRIMARY KEY, heartbeat BIGINT NOT NULL, record LONGBLOB NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS counter (counter BIGINT PRIMARY KEY, value BIGINT NOT NULL) ENGINE = InnoDB;
CREATE TABLE IF NOT EXISTS identity (id BINARY(16) PRIMARY KEY) ENGINE = InnoDB;
INSERT IGNORE INTO counter VALUES (1, 0), (2, -1), (3, 0);
INSERT IGNORE INTO drawn VALUES (1, 0);
UPDATE meridian_schema SET version = 1;
";

const STORE_INCARNATIONS: &str = "
INSERT IGNORE INTO counter VALUES (5, 1), (6, 0);
UPDATE meridian_schema SET version = 2;
";

/// The version is written once the table has been backfilled ([`SET_FINAL_VERSION`]).
const ATTRIBUTES: &str = "
CREATE TABLE IF NOT EXISTS attribute (
    namespace BINARY(16) NOT NULL, closed BIGINT NOT NULL, started BIGINT NOT NULL, run BINARY(16) NOT NULL,
    name VARBINARY(255) NOT NULL, value VARBINARY(2049) NOT NULL,
    PRIMARY KEY (namespace, closed, started, run, name, value),
    KEY attribute_by_value (namespace, name, value, closed, started, run)) ENGINE = InnoDB;
";

const DOCUMENTS: &str = "
CREATE TABLE IF NOT EXISTS document (
    name VARBINARY(255) PRIMARY KEY, version BIGINT NOT NULL, record LONGBLOB NOT NULL) ENGINE = InnoDB;
";

/// No table changes. The version keeps release 0.2 from opening a database with tasks that it cannot read.
const TASK_KINDS: &str = "DO 0";

const SET_FINAL_VERSION: &str = "UPDATE meridian_schema SET version = 5";

/// Objects that are never written, so their times are those of the database. They are recreated with all tables when a backup is
/// restored, and are unaffected when tables are optimized. MySQL has no sequences.
const FINGERPRINT_SEQUENCES: [&str; 2] =
    ["CREATE SEQUENCE IF NOT EXISTS meridian_sign", "CREATE SEQUENCE IF NOT EXISTS meridian_fingerprint ENGINE = Aria"];

const VERSION_TABLE: &str = "
CREATE TABLE IF NOT EXISTS meridian_schema (single BOOLEAN PRIMARY KEY, version BIGINT NOT NULL) ENGINE = InnoDB;
INSERT IGNORE INTO meridian_schema VALUES (1, 0);
";

impl Driver for sqlx::mysql::MySqlConnectOptions {
    type Connection = MySqlConnection;

    fn latest() -> i64 {
        latest()
    }

    fn connect(options: &Options) -> StoreFuture<'_, Result<MySqlConnection, Failed>> {
        Box::pin(connect(options))
    }

    fn read_state<'a>(
        connection: &'a mut MySqlConnection,
        options: &'a Options,
    ) -> StoreFuture<'a, Result<SchemaState, Failed>> {
        Box::pin(read_state(connection, options))
    }

    fn lock_all(connection: &mut MySqlConnection) -> StoreFuture<'_, Result<bool, String>> {
        Box::pin(async { lock::lock_all(connection).await.map_err(|error| text(&error)) })
    }

    fn execute(connection: &mut MySqlConnection, statement: String) -> StoreFuture<'_, Result<Option<i64>, String>> {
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

/// Create the sequences in a database that was set up without them.
pub(crate) async fn add_fingerprint_sequences(options: &Options) {
    let Ok(mut connection) = connect(options).await else { return };
    // A privileged user could write even to a standby.
    if let Ok(false) = primary::is_standby(&mut connection).await {
        create_fingerprint_sequences(&mut connection).await;
    }
    let _ = connection.close().await;
}

/// If the server or the user cannot create one, another fingerprint is used.
async fn create_fingerprint_sequences(connection: &mut MySqlConnection) {
    for statement in FINGERPRINT_SEQUENCES {
        let _ = connection.execute(statement).await;
    }
}

/// Run the migrations, starting at the version that `from` derives from the schema state.
async fn migrate(options: &Options, from: impl FnOnce(SchemaState) -> Result<i64, Failed>) -> Result<i64, Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{options} cannot be prepared: {}", text(&error)));
    let mut connection = connect(options).await?;
    // If two processes set up the database concurrently, the second waits here and then finds it set up. The lock is
    // released with the connection.
    let database = digest::of_database(&mut connection).await.map_err(failed)?;
    let lock = sqlx::query(AssertSqlSafe(format!("SELECT CAST(GET_LOCK('meridian schema {database}', 60) AS SIGNED)")));
    let locked = lock.fetch_one(&mut connection).await.and_then(|row| row.integer(0)).map_err(failed)?;
    if locked != Some(1) {
        return Err(Failed(format!(
            "{options} cannot be prepared: another process has held the schema lock for a minute"
        )));
    }
    let from = from(read_state(&mut connection, options).await?)?;
    if (1..VERSION).contains(&from) && !lock::lock_all(&mut connection).await.map_err(failed)? {
        return Err(schema::in_use(options, from));
    }
    let steps: Vec<&str> =
        (0..).zip(MIGRATIONS).skip_while(|(version, _)| *version < from).map(|(_, step)| step).collect();
    if from == 0 {
        connection.execute(VERSION_TABLE).await.map_err(failed)?;
    }
    for step in steps {
        connection.execute(step).await.map_err(failed)?;
    }
    if from < VERSION {
        if from < INDEXED {
            upgrade::index(&mut UpgradeConnection(&mut connection), upgrade::RECORDS).await.map_err(failed)?;
        }
        connection.execute(SET_FINAL_VERSION).await.map_err(failed)?;
    }
    for (version, step) in Release::current().steps_after(VERSION, from) {
        for statement in step.mysql {
            connection.execute(*statement).await.map_err(failed)?;
        }
        connection.execute(schema::insert_oldest(VERSION)).await.map_err(failed)?;
        let set_version = sqlx::query("UPDATE meridian_schema SET version = ?").bind(version);
        set_version.execute(&mut connection).await.map_err(failed)?;
    }
    create_fingerprint_sequences(&mut connection).await;
    let _ = connection.close().await;
    Ok(from.max(latest()))
}

/// Inspect a database on an open connection.
pub(crate) async fn read_state(connection: &mut MySqlConnection, options: &Options) -> Result<SchemaState, Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{options} cannot be read: {}", text(&error)));
    let sql = "SELECT count(*), count(CASE WHEN table_name = 'meridian_schema' THEN 1 END) \
                FROM information_schema.tables WHERE table_schema = DATABASE()";
    let row = sqlx::query(sql).fetch_one(&mut *connection).await.map_err(failed)?;
    let (tables, ours) = (row.integer(0).map_err(failed)?, row.integer(1).map_err(failed)?);
    if ours != Some(1) {
        return Ok(if tables == Some(0) { SchemaState::Empty } else { SchemaState::Foreign });
    }
    let row =
        sqlx::query("SELECT version FROM meridian_schema").fetch_optional(&mut *connection).await.map_err(failed)?;
    let Some(version) = row.map(|row| row.integer(0)).transpose().map_err(failed)?.flatten() else {
        return Ok(SchemaState::Ours(0));
    };
    if version <= latest() {
        return Ok(SchemaState::Ours(version));
    }
    let row = connection.fetch_optional(schema::select_oldest()).await.map_err(failed)?;
    Ok(SchemaState::of_version(version, row.map(|row| row.integer(0)).transpose().map_err(failed)?.flatten(), latest()))
}

async fn connect(options: &Options) -> Result<MySqlConnection, Failed> {
    let failed = |error: String| Failed(format!("{options} cannot be opened: {error}"));
    let mut connection = errors::connect(options).await.map_err(failed)?;
    let row = connection.fetch_one("SELECT VERSION()").await;
    let found: String =
        row.and_then(|row| sqlx::Row::try_get_unchecked(&row, 0)).map_err(|error| failed(errors::text(&error)))?;
    let (product, oldest) = if found.contains("MariaDB") { ("MariaDB", "10.3") } else { ("MySQL", "8.0") };
    schema::check_server(options, product, &found, oldest).map(|()| connection)
}

/// A database with the schema of an earlier release.
struct UpgradeConnection<'c>(&'c mut MySqlConnection);

impl upgrade::UpgradeTarget for UpgradeConnection<'_> {
    async fn records(
        &mut self,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<(visibility::Key, Bytes)>, sqlx::Error> {
        let (text, values) = translate(text, values);
        let read = sqlx::query_with(AssertSqlSafe(text), arguments(&values));
        read.fetch_all(&mut *self.0).await?.iter().map(upgrade::record).collect()
    }

    async fn add(&mut self, row: attribute::Row) -> Result<(), sqlx::Error> {
        let mut values = Values::default();
        row.bind(&mut values);
        let values: Vec<_> = values.into_iter().collect();
        let put = "INSERT IGNORE INTO attribute VALUES (?, ?, ?, ?, ?, ?)";
        sqlx::query_with(put, arguments(&values)).execute(&mut *self.0).await.map(drop)
    }
}
