//! The tables of a keyspace. No server makes or changes them.

use std::collections::BTreeMap;

use scylla::client::session::Session;
use uuid::Uuid;

use super::{Options, Tables, session};
pub use crate::server::schema::Found;
use crate::{Failed, Unavailable, server};

/// The version of the tables that this program makes and works with.
pub const VERSION: i64 = 1;

/// Records are replaced all the time and read one by one: levels keep each in few files. Nodes are written once.
/// Cassandra copies the range tombstones of a partition with each write, so they do not stay in memory for long.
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

/// How the comment of our tables begins. The version follows.
const MARK: &str = "meridian schema ";

/// What a keyspace holds.
///
/// # Errors
///
/// It cannot be reached.
pub async fn inspect(options: &Options) -> Result<Found, Failed> {
    Ok(look(&session::connect(options).await?, options).await?.0)
}

/// Make the tables, unless they are there. With `replicas` the keyspace is made, too. Answers their version.
///
/// # Errors
///
/// The keyspace cannot be reached, is missing, or holds other tables.
pub async fn setup(options: &Options, replicas: Option<u32>) -> Result<i64, Failed> {
    let session = session::connect(options).await?;
    match look(&session, options).await?.0 {
        Found::Empty => {}
        found => return server::schema::known(options, found, VERSION),
    }
    let keyspace = format!("\"{}\"", options.keyspace.replace('"', "\"\""));
    let datacenter = options.datacenter.as_deref().unwrap_or("replication_factor").replace('\'', "''");
    let first = replicas.map(|replicas| {
        format!(
            "CREATE KEYSPACE IF NOT EXISTS {keyspace} \
             WITH replication = {{'class': 'NetworkTopologyStrategy', '{datacenter}': {replicas}}}"
        )
    });
    let tables = TABLES.map(|(name, rest)| {
        format!("CREATE TABLE IF NOT EXISTS {keyspace}.{name} {rest} AND comment = '{MARK}{VERSION}'")
    });
    for statement in first.into_iter().chain(tables) {
        let done = session.query_unpaged(statement, ()).await;
        let hint = if replicas.is_none() { "; --replicas makes a keyspace that is missing" } else { "" };
        done.map_err(|error| Failed(format!("{options} cannot be prepared: {error}{hint}")))?;
    }
    Ok(VERSION)
}

/// Bring the tables to [`VERSION`]. There is no earlier one yet.
///
/// # Errors
///
/// The keyspace cannot be reached, or has no tables that this program knows.
pub async fn update(options: &Options) -> Result<i64, Failed> {
    server::schema::known(options, inspect(options).await?, VERSION)
}

/// The keyspace was restored from a backup: begin another life. Returns its number.
///
/// # Errors
///
/// It cannot be reached, or is not ours.
pub async fn restored(options: &Options) -> Result<i64, Failed> {
    Tables::open(options)
        .await?
        .life(true)
        .await
        .map_err(|cause| Failed(format!("{options} cannot be changed: {cause}")))
}

/// What a keyspace holds, and a number that is different for a copy of it.
pub(super) async fn look(session: &Session, options: &Options) -> Result<(Found, i64), Failed> {
    let failed = |cause: Unavailable| Failed(format!("{options} cannot be read: {cause}"));
    let text = "SELECT table_name, comment, id FROM system_schema.tables WHERE keyspace_name = ?";
    let statement = session::prepare(session, text).await.map_err(failed)?;
    let rows: Vec<(String, String, Uuid)> =
        session::rows(session, &statement, (&options.keyspace,)).await.map_err(failed)?;
    // ScyllaDB may keep tables of its own beside ours.
    let tables = rows.into_iter().filter(|(name, ..)| !name.contains('$'));
    let ours = tables.map(|(name, comment, id)| Some((name, (comment.strip_prefix(MARK)?.parse().ok()?, id))));
    let Some(tables) = ours.collect::<Option<BTreeMap<_, _>>>() else { return Ok((Found::Foreign, 0)) };
    // This one is made last.
    Ok(tables.get("records").map_or((Found::Empty, 0), |(version, id)| {
        (Found::Ours(*version), farmhash::fingerprint64(id.as_bytes()).cast_signed() | 1)
    }))
}
