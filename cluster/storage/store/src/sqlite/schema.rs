//! Schema inspection and migration.
//!
//! SQLite reserves two numbers for applications in the header of every file: `application_id` identifies the
//! application that owns the file, and `user_version` is its schema version. A file is written only after both have
//! been checked.

use std::path::Path;

use bytes::Bytes;
use sqlx::{Connection as _, Executor as _, Row as _, SqliteConnection};

use super::value::arguments;
use crate::{
    Failed,
    release::Release,
    server,
    table::{Record as _, Values, attribute, visibility},
    upgrade,
};

/// Our application id: "Mrdn" in ASCII.
pub(crate) const APPLICATION: i32 = 0x4d72_646e;

/// From this version on, search attributes have a table of their own.
const INDEXED: i64 = 3;

/// The schema version after the migrations below. Later versions are [steps](crate::release::Step).
pub(crate) const VERSION: i64 = MIGRATIONS.len() as i64;

/// The schema version of this binary.
fn latest() -> i64 {
    Release::current().schema_version(VERSION)
}

/// The migration from each version to the next. Columns are documented in the module of their table.
pub(crate) const MIGRATIONS: [&str; 6] = [TABLES, MEMBERS, ATTRIBUTES, DOCUMENTS, TASK_KINDS, LIST_INDEXES];

const TABLES: &str = "
CREATE TABLE shard (id INTEGER PRIMARY KEY, range INTEGER NOT NULL, state BLOB NOT NULL);
CREATE TABLE name (
    namespace BLOB NOT NULL, workflow TEXT NOT NULL, run BLOB NOT NULL, row INTEGER NOT NULL,
    PRIMARY KEY (namespace, workflow, run)) WITHOUT ROWID;
CREATE TABLE run (
    row INTEGER PRIMARY KEY, id BLOB NOT NULL, record INTEGER NOT NULL, closed INTEGER, started INTEGER,
    state BLOB NOT NULL);
CREATE TABLE start (row INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB NOT NULL);
CREATE TABLE item (
    row INTEGER NOT NULL, kind INTEGER NOT NULL, key BLOB NOT NULL, value BLOB NOT NULL,
    PRIMARY KEY (row, kind, key)) WITHOUT ROWID;
CREATE TABLE node (seq INTEGER PRIMARY KEY, next INTEGER NOT NULL, previous INTEGER NOT NULL, events BLOB NOT NULL);
CREATE TABLE node_at (
    tree INTEGER NOT NULL, branch BLOB NOT NULL, node INTEGER NOT NULL, txn INTEGER NOT NULL, seq INTEGER NOT NULL,
    PRIMARY KEY (tree, branch, node, txn)) WITHOUT ROWID;
CREATE TABLE dropped (
    tree INTEGER NOT NULL, branch BLOB NOT NULL, PRIMARY KEY (tree, branch)) WITHOUT ROWID;
CREATE TABLE task (
    shard INTEGER NOT NULL, category INTEGER NOT NULL, fire_time INTEGER NOT NULL, id INTEGER NOT NULL,
    body BLOB NOT NULL, PRIMARY KEY (shard, category, fire_time, id)) WITHOUT ROWID;
CREATE TABLE visibility (
    namespace BLOB NOT NULL, closed INTEGER NOT NULL, started INTEGER NOT NULL, run BLOB NOT NULL,
    workflow TEXT NOT NULL, type TEXT NOT NULL, queue TEXT NOT NULL, status INTEGER NOT NULL,
    execution INTEGER NOT NULL, length INTEGER, size INTEGER, transitions INTEGER,
    parent_workflow TEXT, parent_run TEXT, root_workflow TEXT, root_run TEXT,
    memo BLOB NOT NULL, search BLOB NOT NULL,
    PRIMARY KEY (namespace, closed, started, run)) WITHOUT ROWID;
CREATE TABLE namespace (id BLOB PRIMARY KEY, notification INTEGER NOT NULL, record BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE message (id INTEGER PRIMARY KEY, message BLOB NOT NULL);
CREATE TABLE message_ack (cluster TEXT PRIMARY KEY, id INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE cluster (name TEXT PRIMARY KEY, version INTEGER NOT NULL, record BLOB NOT NULL) WITHOUT ROWID;
CREATE TABLE counter (counter INTEGER PRIMARY KEY, value ANY NOT NULL);
";

const MEMBERS: &str = "
CREATE TABLE member (id BLOB PRIMARY KEY, heartbeat INTEGER NOT NULL, record BLOB NOT NULL) WITHOUT ROWID;
";

const ATTRIBUTES: &str = "
CREATE TABLE attribute (
    namespace BLOB NOT NULL, closed INTEGER NOT NULL, started INTEGER NOT NULL, run BLOB NOT NULL,
    name TEXT NOT NULL, value BLOB NOT NULL,
    PRIMARY KEY (namespace, closed, started, run, name, value)) WITHOUT ROWID;
CREATE INDEX attribute_by_value ON attribute (namespace, name, value, closed, started, run);
";

const DOCUMENTS: &str = "
CREATE TABLE document (name TEXT PRIMARY KEY, version INTEGER NOT NULL, record BLOB NOT NULL) WITHOUT ROWID;
";

/// No table changes. The version keeps release 0.2 from opening a file with tasks that it cannot read.
const TASK_KINDS: &str = "SELECT 0";

/// The status in `visibility_by_start` also keeps SQLite from choosing that index for a lookup by primary key.
///
/// From this version on, large values may also be [compressed](super::compression).
const LIST_INDEXES: &str = "
CREATE INDEX IF NOT EXISTS visibility_by_status ON visibility (namespace, status, closed, started, run);
CREATE INDEX IF NOT EXISTS visibility_by_type ON visibility (namespace, type, closed, started, run, status);
CREATE INDEX IF NOT EXISTS visibility_by_start ON visibility (namespace, started, status);
CREATE INDEX IF NOT EXISTS visibility_of_system ON visibility (namespace, closed, started, run)
    WHERE workflow >= 'temporal-sys-' AND workflow < 'temporal-sys.';
";

/// The state of a file's schema.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SchemaState {
    /// No tables: the schema can be set up.
    Empty,
    /// Our schema, at this supported version.
    Ours(i64),
}

/// Inspect a file without changing it.
pub(crate) async fn inspect(connection: &mut SqliteConnection, path: &Path) -> Result<SchemaState, Failed> {
    let path = path.display();
    let sql = "SELECT (SELECT application_id FROM pragma_application_id()), \
                (SELECT user_version FROM pragma_user_version()), (SELECT count(*) FROM sqlite_schema)";
    let row = connection.fetch_one(sql).await.map_err(|error| match &error {
        sqlx::Error::Database(cause) if cause.code().as_deref() == Some("26") => {
            Failed(format!("{path} is not a database: it holds something else"))
        }
        _ => Failed(format!("{path} cannot be read: {error}")),
    })?;
    let numbers = (row.try_get::<i32, _>(0), row.try_get::<i64, _>(1), row.try_get::<i64, _>(2));
    let (Ok(application), Ok(version), Ok(tables)) = numbers else {
        return Err(Failed(format!("{path} cannot be read: its header holds no numbers")));
    };
    let latest = latest();
    // A later release that has only added tables says so.
    let oldest = if latest < version { connection.fetch_one(server::schema::select_oldest()).await.ok() } else { None };
    let is_usable =
        version <= latest || oldest.and_then(|row| row.try_get(0).ok()).is_some_and(|oldest: i64| oldest <= latest);
    match (application, version, tables) {
        (0, 0, 0) => Ok(SchemaState::Empty),
        (APPLICATION, version, _) if !is_usable => Err(Failed(format!(
            "{path} has schema version {version} and this binary supports versions up to {latest}: it was \
                 written by a newer release, use that release or a later one"
        ))),
        (APPLICATION, version, _) if version >= 1 => Ok(SchemaState::Ours(version)),
        _ => Err(Failed(format!("{path} is a database of another program (its application id is {application})"))),
    }
}

/// Upgrade the schema to [`latest`], with all migrations in one transaction.
pub(crate) async fn migrate(connection: &mut SqliteConnection, found: SchemaState, path: &Path) -> Result<(), Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{} cannot be prepared: {error}", path.display()));
    // Inspection has already rejected the newer versions that this binary cannot use.
    let from = match found {
        SchemaState::Ours(version) if latest() <= version => return Ok(()),
        SchemaState::Ours(older) => older,
        SchemaState::Empty => 0,
    };
    let mut transaction = connection.begin().await.map_err(failed)?;
    for (_, step) in (0..).zip(MIGRATIONS).skip_while(|(version, _)| *version < from) {
        transaction.execute(step).await.map_err(failed)?;
    }
    if (1..INDEXED).contains(&from) {
        upgrade::index(&mut UpgradeConnection(&mut transaction), RECORDS).await.map_err(failed)?;
    }
    for (_, step) in Release::current().steps_after(VERSION, from) {
        for statement in step.sqlite {
            transaction.execute(*statement).await.map_err(failed)?;
        }
        transaction.execute(server::schema::insert_oldest(VERSION)).await.map_err(failed)?;
    }
    let pragmas = format!("PRAGMA application_id = {APPLICATION}; PRAGMA user_version = {}", latest());
    transaction.execute(sqlx::AssertSqlSafe(pragmas)).await.map_err(failed)?;
    transaction.commit().await.map_err(failed)
}

/// A file of an earlier release.
struct UpgradeConnection<'c>(&'c mut SqliteConnection);

impl upgrade::UpgradeTarget for UpgradeConnection<'_> {
    async fn records(
        &mut self,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<(visibility::Key, Bytes)>, sqlx::Error> {
        let rows = sqlx::query_with(text, arguments(values.into_iter())).fetch_all(&mut *self.0).await?;
        rows.iter().map(upgrade::record).collect()
    }

    async fn add(&mut self, row: attribute::Row) -> Result<(), sqlx::Error> {
        let mut values = Values::default();
        row.bind(&mut values);
        let put = "INSERT OR REPLACE INTO attribute VALUES (?, ?, ?, ?, ?, ?)";
        sqlx::query_with(put, arguments(values.into_iter())).execute(&mut *self.0).await.map(drop)
    }
}

const RECORDS: &str = "SELECT namespace, closed, started, run, search FROM visibility \
    WHERE (namespace, closed, started, run) > (?, ?, ?, ?) AND length(search) > 0 \
    ORDER BY namespace, closed, started, run LIMIT 1000";
