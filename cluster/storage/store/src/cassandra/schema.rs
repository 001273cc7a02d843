//! The schema of a keyspace. A server never creates or changes it.

use std::collections::BTreeMap;

use scylla::client::session::Session;
use uuid::Uuid;

use super::{Options, commit_log, session};
pub use crate::server::schema::SchemaState;
use crate::{Failed, StoreFuture, Unavailable, cassandra::tables::Tables, release::Release, server};

/// The schema version of the tables below. Later versions are [steps](crate::release::Step). Version 1 has the same
/// tables; version 2 keeps release 0.2 from opening a keyspace with tasks that it cannot read.
pub const VERSION: i64 = 2;

/// The schema version of this binary.
#[must_use]
pub fn latest() -> i64 {
    Release::current().schema_version(VERSION)
}

/// Records are overwritten constantly and read individually, so leveled compaction keeps each in few files. Nodes are
/// written once. Cassandra copies a partition's range tombstones on every write, so the memtable is flushed
/// periodically.
const TABLES: [(&str, &str); 2] = [
    (
        "nodes",
        "(shard int, tree blob, branch uuid, node bigint, txn bigint, next bigint, previous bigint, events blob, \
         PRIMARY KEY ((shard, tree), branch, node, txn)) WITH compaction = {'class': 'SizeTieredCompactionStrategy'}",
    ),
    (
        "records",
        "(part text, kind tinyint, key blob, version bigint, value blob, range_id bigint STATIC, serial bigint STATIC, \
         PRIMARY KEY (part, kind, key)) WITH compaction = {'class': 'LeveledCompactionStrategy'} \
         AND memtable_flush_period_in_ms = 300000",
    ),
];

/// The prefix of our tables' comment. A schema version follows it: that of the keyspace for `records`, and for `nodes` the
/// oldest one whose programs can use the keyspace.
const COMMENT_PREFIX: &str = "meridian schema ";

/// Inspect the schema of a keyspace.
///
/// # Errors
///
/// The keyspace is unreachable.
pub fn inspect(options: &Options) -> StoreFuture<'_, Result<SchemaState, Failed>> {
    Box::pin(async move { Ok(read_state(&session::connect(options).await?, options).await?.0) })
}

/// Create the tables unless they exist. With `replicas`, also create the keyspace. Returns the schema version.
///
/// # Errors
///
/// The keyspace is unreachable, is missing, or holds other tables.
pub fn setup(options: &Options, replicas: Option<u32>) -> StoreFuture<'_, Result<i64, Failed>> {
    Box::pin(async move {
        let session = session::connect(options).await?;
        match read_state(&session, options).await?.0 {
            SchemaState::Empty => {}
            found => return server::schema::check_version(options, found, latest()),
        }
        let keyspace = quoted(options);
        let datacenter = options.datacenter.as_deref().unwrap_or("replication_factor").replace('\'', "''");
        let first = replicas.map(|replicas| {
            format!(
                "CREATE KEYSPACE IF NOT EXISTS {keyspace} \
             WITH replication = {{'class': 'NetworkTopologyStrategy', '{datacenter}': {replicas}}}"
            )
        });
        let tables = TABLES.map(|(name, rest)| {
            format!("CREATE TABLE IF NOT EXISTS {keyspace}.{name} {rest} AND comment = '{COMMENT_PREFIX}{VERSION}'")
        });
        for statement in first.into_iter().chain(tables) {
            let done = session.query_unpaged(statement, ()).await;
            let hint = if replicas.is_none() { "; use --replicas to create a missing keyspace" } else { "" };
            done.map_err(|error| Failed(format!("{options} cannot be prepared: {error}{hint}")))?;
        }
        migrate(&session, options, VERSION).await
    })
}

/// Upgrade the schema to [`latest`]. From [`VERSION`] on, servers may be running. Returns the resulting version.
///
/// # Errors
///
/// The keyspace is unreachable, or has no schema that this binary supports.
pub fn update(options: &Options) -> StoreFuture<'_, Result<i64, Failed>> {
    Box::pin(async move {
        let session = session::connect(options).await?;
        let state = read_state(&session, options).await?.0;
        // An upgrade begins with this step, so the operator learns of the refusal while the old servers still run.
        if matches!(state, SchemaState::Ours(_)) {
            commit_log::check(&session, options).await?;
        }
        match state {
            SchemaState::Ours(version) if (1..latest()).contains(&version) => migrate(&session, options, version).await,
            found => server::schema::check_version(options, found, latest()),
        }
    })
}

/// The version is raised last, so an interrupted migration can be run again.
async fn migrate(session: &Session, options: &Options, from: i64) -> Result<i64, Failed> {
    let keyspace = quoted(options);
    let comment = |version: i64| format!("comment = '{COMMENT_PREFIX}{version}'");
    let set = |table: &str, version| format!("ALTER TABLE {keyspace}.{table} WITH {}", comment(version));
    let mut statements = if from < VERSION { vec![set("nodes", VERSION), set("records", VERSION)] } else { Vec::new() };
    for (version, step) in Release::current().steps_after(VERSION, from) {
        for (name, rest) in step.cassandra {
            statements.push(format!("CREATE TABLE IF NOT EXISTS {keyspace}.{name} {rest} AND {}", comment(version)));
        }
        statements.push(set("records", version));
    }
    for statement in statements {
        let done = session.query_unpaged(statement, ()).await;
        done.map_err(|error| Failed(format!("{options} cannot be prepared: {error}")))?;
    }
    Ok(latest())
}

fn quoted(options: &Options) -> String {
    format!("\"{}\"", options.keyspace.replace('"', "\"\""))
}

/// Start a new store incarnation after the keyspace was restored from a backup. Returns its number.
///
/// # Errors
///
/// The keyspace is unreachable, or is not ours.
pub fn restored(options: &Options) -> StoreFuture<'_, Result<i64, Failed>> {
    Box::pin(async move {
        Tables::open(options)
            .await?
            .store_incarnation(true)
            .await
            .map_err(|cause| Failed(format!("{options} cannot be changed: {cause}")))
    })
}

/// The schema state of a keyspace, and a fingerprint that differs in a copy of it.
pub(super) async fn read_state(session: &Session, options: &Options) -> Result<(SchemaState, i64), Failed> {
    let failed = |cause: Unavailable| Failed(format!("{options} cannot be read: {cause}"));
    let statement = session::prepare(session, "SELECT release_version FROM system.local").await.map_err(failed)?;
    for (found,) in session::rows::<(String,)>(session, &statement, ()).await.map_err(failed)? {
        server::schema::check_server(options, "Cassandra", &found, "3.0")?;
    }
    let text = "SELECT table_name, comment, id FROM system_schema.tables WHERE keyspace_name = ?";
    let statement = session::prepare(session, text).await.map_err(failed)?;
    let rows: Vec<(String, String, Uuid)> =
        session::rows(session, &statement, (&options.keyspace,)).await.map_err(failed)?;
    // ScyllaDB may keep tables of its own beside ours.
    let tables = rows.into_iter().filter(|(name, ..)| !name.contains('$'));
    let ours =
        tables.map(|(name, comment, id)| Some((name, (comment.strip_prefix(COMMENT_PREFIX)?.parse().ok()?, id))));
    let Some(tables) = ours.collect::<Option<BTreeMap<_, _>>>() else { return Ok((SchemaState::Foreign, 0)) };
    let oldest = tables.get("nodes").map(|(version, _)| *version);
    // Of the first tables, this one is created last.
    Ok(tables.get("records").map_or((SchemaState::Empty, 0), |(version, id)| {
        (SchemaState::of_version(*version, oldest, latest()), farmhash::fingerprint64(id.as_bytes()).cast_signed() | 1)
    }))
}
