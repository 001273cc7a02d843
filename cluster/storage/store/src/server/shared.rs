//! Data shared by all shards: namespaces, their replication queue, clusters, and the identity. Any host may write it,
//! and each write locks the counter which orders it. Only documents are written often.

use std::collections::BTreeMap;

use bytes::Bytes;
use replicator_types::ids::{NamespaceId, RangeId, ShardId, StoreIncarnation};
use uuid::Uuid;

use super::{
    Connection, Database,
    primary::{self, Opening, Primary},
};
use crate::{
    ClusterRecord, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite, NamespacesWritten,
    Unavailable,
    group::{WriteError, WriteErrorKind},
    switchover,
    table::{self, Columns as _, Record as _, Values, column, counter::Counter, id_bytes, message},
};

/// Read a counter and lock it until the end of the transaction.
async fn counter<C: Connection>(connection: &mut C, counter: Counter) -> Result<i64, WriteError> {
    let mut values = Values::default();
    values.add(counter.number());
    let text = "SELECT value FROM counter WHERE counter = $1 FOR UPDATE";
    let found = connection.query(text, values, |row| column(row, 0)).await?;
    let missing =
        || WriteError { text: "a counter is missing".into(), kind: WriteErrorKind::Environment, reconnect: false };
    found.first().copied().ok_or_else(missing)
}

pub(super) async fn set_counter<C: Connection>(
    connection: &mut C,
    counter: Counter,
    value: i64,
) -> Result<(), WriteError> {
    let mut values = Values::default();
    values.add(value).add(counter.number());
    connection.execute("UPDATE counter SET value = $1 WHERE counter = $2", values).await.map(drop)
}

/// Append messages. Returns the id of the last message in the queue.
async fn append<C: Connection>(connection: &mut C, messages: Vec<Bytes>) -> Result<i64, WriteError> {
    let before = counter(connection, Counter::LastMessage).await?;
    let mut last = before;
    for message in messages {
        last += 1;
        let mut values = Values::default();
        values.add(last).add(message);
        connection.execute("INSERT INTO message VALUES ($1, $2)", values).await?;
    }
    if last != before {
        set_counter(connection, Counter::LastMessage, last).await?;
    }
    Ok(last)
}

/// Execute one idempotent write. An unknown outcome is reported as unavailable, so that the caller retries.
async fn execute_idempotent<D: Database>(database: &D, text: &'static str, values: Values) -> Result<u64, Unavailable> {
    let mut connection = database.begin().await?;
    let changed = connection.execute(text, values).await?;
    connection.commit().await?;
    Ok(changed)
}

/// All namespaces and the notification version. The version is selected with every row, or alone if there is none.
pub(crate) async fn namespaces<D: Database>(database: &D) -> Result<NamespaceTable, Unavailable> {
    let text = "SELECT c.value, n.id, n.notification, n.record FROM counter AS c LEFT JOIN namespace AS n ON true \
                WHERE c.counter = 1 ORDER BY n.id";
    let rows = database.query(text, Values::default(), |row| {
        let record = row.blob(1)?.is_some().then(|| table::namespace::read(row, 1)).transpose()?;
        Ok((column::<i64>(row, 0)?, record))
    });
    let rows = rows.await?;
    let notification = rows.first().map_or(0, |(notification, _)| *notification);
    Ok(NamespaceTable { notification, namespaces: rows.into_iter().filter_map(|(_, record)| record).collect() })
}

/// One namespace.
pub(crate) async fn namespace<D: Database>(
    database: &D,
    id: NamespaceId,
) -> Result<Option<NamespaceRecord>, Unavailable> {
    let mut values = Values::default();
    values.id(id.as_bytes());
    let text = "SELECT id, notification, record FROM namespace WHERE id = $1";
    Ok(database.query(text, values, |row| table::namespace::read(row, 0)).await?.into_iter().next())
}

/// Change namespaces if the notification version is still `expected`, and append to the replication queue.
pub(crate) async fn write_namespaces<D: Database>(
    database: &D,
    expected: i64,
    writes: Vec<NamespaceWrite>,
    publish: Vec<Bytes>,
) -> Result<NamespacesWritten, Unavailable> {
    let mut connection = database.begin().await?;
    if counter(&mut connection, Counter::Notification).await? != expected {
        connection.roll_back().await;
        return Ok(NamespacesWritten::Conflict);
    }
    let notification = expected + 1;
    set_counter(&mut connection, Counter::Notification, notification).await?;
    for write in writes {
        let id = match &write {
            NamespaceWrite::Put(id, _) | NamespaceWrite::Delete(id) => *id,
        };
        let mut values = Values::default();
        values.id(id.as_bytes());
        connection.execute("DELETE FROM namespace WHERE id = $1", values).await?;
        if let NamespaceWrite::Put(id, record) = write {
            let mut values = Values::default();
            NamespaceRecord { id, record, notification }.bind(&mut values);
            connection.execute("INSERT INTO namespace VALUES ($1, $2, $3)", values).await?;
        }
    }
    append(&mut connection, publish).await?;
    match connection.commit().await {
        Ok(()) => Ok(NamespacesWritten::Committed { notification }),
        Err(error) if error.kind == WriteErrorKind::Unknown => Ok(NamespacesWritten::Unknown),
        Err(error) => Err(error.into()),
    }
}

/// Append to the namespace replication queue.
pub(crate) async fn publish<D: Database>(database: &D, messages: Vec<Bytes>) -> Result<i64, Unavailable> {
    let mut connection = database.begin().await?;
    let last = append(&mut connection, messages).await?;
    connection.commit().await?;
    Ok(last)
}

/// Messages of the namespace replication queue.
pub(crate) async fn published<D: Database>(
    database: &D,
    after: i64,
    limit: usize,
) -> Result<Vec<(i64, Bytes)>, Unavailable> {
    let mut values = Values::default();
    values.add(after).add(i64::try_from(limit).unwrap_or(i64::MAX));
    let text = "SELECT id, message FROM message WHERE id > $1 ORDER BY id LIMIT $2";
    let rows = database.query(text, values, message::Row::read).await?;
    Ok(rows.into_iter().map(|row| (row.id, row.message)).collect())
}

/// Id of the last message that was ever appended.
pub(crate) async fn last_published<D: Database>(database: &D) -> Result<i64, Unavailable> {
    let text = "SELECT value FROM counter WHERE counter = 2";
    Ok(database.query(text, Values::default(), |row| column(row, 0)).await?.first().copied().unwrap_or(-1))
}

/// Each cluster's acknowledged position in the queue.
pub(crate) async fn published_acks<D: Database>(database: &D) -> Result<BTreeMap<String, i64>, Unavailable> {
    let acks = database.query("SELECT cluster, id FROM message_ack", Values::default(), message::Ack::read).await?;
    Ok(acks.into_iter().map(|ack| (ack.cluster, ack.id)).collect())
}

/// Record a cluster's acknowledged position in the queue; `None`: the cluster was removed.
pub(crate) async fn ack_published<D: Database>(
    database: &D,
    cluster: &str,
    id: Option<i64>,
) -> Result<(), Unavailable> {
    let mut connection = database.begin().await?;
    // This lock prevents concurrent changes.
    counter(&mut connection, Counter::LastMessage).await?;
    let mut values = Values::default();
    values.add(cluster);
    let known = connection.query(ACK, values.clone(), message::Ack::read).await?;
    let id = id.map(|id| known.first().map_or(id, |ack| ack.id.max(id)));
    connection.execute("DELETE FROM message_ack WHERE cluster = $1", values).await?;
    if let Some(id) = id {
        let mut values = Values::default();
        message::Ack { cluster: cluster.to_owned(), id }.bind(&mut values);
        connection.execute("INSERT INTO message_ack VALUES ($1, $2)", values).await?;
    }
    Ok(connection.commit().await?)
}

const ACK: &str = "SELECT cluster, id FROM message_ack WHERE cluster = $1";

/// Delete messages up to and including `id`.
pub(crate) async fn forget_published<D: Database>(database: &D, id: i64) -> Result<(), Unavailable> {
    let mut values = Values::default();
    values.add(id);
    execute_idempotent(database, "DELETE FROM message WHERE id <= $1", values).await.map(drop)
}

/// All cluster records.
pub(crate) async fn clusters<D: Database>(database: &D) -> Result<Vec<ClusterRecord>, Unavailable> {
    let text = "SELECT name, version, record FROM cluster ORDER BY name";
    database.query(text, Values::default(), table::cluster::read).await
}

/// Statements on a table of versioned rows that are keyed by name.
struct Versioned {
    version: &'static str,
    delete: &'static str,
    insert: &'static str,
}

const CLUSTER: Versioned = Versioned {
    version: "SELECT version FROM cluster WHERE name = $1",
    delete: "DELETE FROM cluster WHERE name = $1",
    insert: "INSERT INTO cluster VALUES ($1, $2, $3)",
};

const DOCUMENT: Versioned = Versioned {
    version: "SELECT version FROM document WHERE name = $1",
    delete: "DELETE FROM document WHERE name = $1",
    insert: "INSERT INTO document VALUES ($1, $2, $3)",
};

/// Write a row if its version is the expected one.
async fn compare_and_put<D: Database>(
    database: &D,
    of: &Versioned,
    name: &str,
    expected: Option<i64>,
    record: Bytes,
) -> Result<Option<i64>, Unavailable> {
    let mut connection = database.begin().await?;
    // This lock prevents concurrent writes.
    counter(&mut connection, Counter::Notification).await?;
    let mut values = Values::default();
    values.add(name);
    let known: Vec<i64> = connection.query(of.version, values.clone(), |row| column(row, 0)).await?;
    if known.first().copied() != expected {
        connection.roll_back().await;
        return Ok(None);
    }
    connection.execute(of.delete, values).await?;
    let version = expected.unwrap_or(0) + 1;
    let mut values = Values::default();
    values.add(name).add(version).add(record);
    connection.execute(of.insert, values).await?;
    connection.commit().await?;
    Ok(Some(version))
}

/// Write a cluster record if its version is the expected one.
pub(crate) async fn put_cluster<D: Database>(
    database: &D,
    name: &str,
    expected: Option<i64>,
    record: Bytes,
) -> Result<Option<i64>, Unavailable> {
    compare_and_put(database, &CLUSTER, name, expected, record).await
}

/// The size of the database, in bytes.
pub(crate) async fn size<D: Database>(database: &D) -> Result<Option<i64>, Unavailable> {
    Ok(database.query(D::SIZE, Values::default(), |row| column(row, 0)).await?.pop())
}

/// One document.
pub(crate) async fn document<D: Database>(database: &D, name: &str) -> Result<Option<(i64, Bytes)>, Unavailable> {
    if !database.has_documents() {
        return Ok(None);
    }
    let mut values = Values::default();
    values.add(name);
    let text = "SELECT name, version, record FROM document WHERE name = $1";
    let found = database.query(text, values, table::document::read).await?;
    Ok(found.into_iter().next().map(|document| (document.version, document.record)))
}

/// Write a document if its version is the expected one. Heartbeats and checkpoints are frequent, so a replacement is one
/// statement: a host that freezes within a transaction would block all others.
pub(crate) async fn put_document<D: Database>(
    database: &D,
    name: &str,
    expected: Option<i64>,
    record: Bytes,
) -> Result<Option<i64>, Unavailable> {
    let Some(expected) = expected else { return compare_and_put(database, &DOCUMENT, name, None, record).await };
    let mut values = Values::default();
    values.add(record).add(name).add(expected);
    let text = "UPDATE document SET version = version + 1, record = $1 WHERE name = $2 AND version = $3";
    Ok((database.execute(text, values).await? == 1).then(|| expected + 1))
}

/// Remove a cluster record.
pub(crate) async fn delete_cluster<D: Database>(database: &D, name: &str) -> Result<bool, Unavailable> {
    let mut values = Values::default();
    values.add(name);
    Ok(execute_idempotent(database, "DELETE FROM cluster WHERE name = $1", values).await? > 0)
}

/// The range ids of all shards.
pub(crate) async fn ranges<D: Database>(database: &D) -> Result<BTreeMap<ShardId, RangeId>, Unavailable> {
    Ok(database.query(table::shard::RANGES, Values::default(), table::shard::read_range).await?.into_iter().collect())
}

/// The processes of this cluster.
pub(crate) async fn members<D: Database>(database: &D) -> Result<Vec<MemberRecord>, Unavailable> {
    let text = "SELECT id, heartbeat, record FROM member ORDER BY id";
    database.query(text, Values::default(), table::member::read).await
}

/// Insert or replace the record of a process.
pub(crate) async fn put_member<D: Database>(database: &D, member: MemberRecord) -> Result<(), Unavailable> {
    let mut connection = database.begin().await?;
    let mut values = Values::default();
    values.id(member.id.as_bytes());
    connection.execute(DELETE_MEMBER, values).await?;
    let mut values = Values::default();
    member.bind(&mut values);
    connection.execute("INSERT INTO member VALUES ($1, $2, $3)", values).await?;
    Ok(connection.commit().await?)
}

/// Remove the records of these processes.
pub(crate) async fn remove_members<D: Database>(database: &D, ids: Vec<Uuid>) -> Result<(), Unavailable> {
    let mut connection = database.begin().await?;
    for id in ids {
        let mut values = Values::default();
        values.id(id.as_bytes());
        connection.execute(DELETE_MEMBER, values).await?;
    }
    Ok(connection.commit().await?)
}

const DELETE_MEMBER: &str = "DELETE FROM member WHERE id = $1";

/// Count a process start and return the identity of this cluster.
pub(crate) async fn begin_incarnation<D: Database>(database: &D, fresh: Uuid) -> Result<Identity, Unavailable> {
    let mut connection = database.begin().await?;
    let incarnation = counter(&mut connection, Counter::Incarnation).await? + 1;
    set_counter(&mut connection, Counter::Incarnation, incarnation).await?;
    let known = connection.query("SELECT id FROM identity", Values::default(), |row| id_bytes(row, 0)).await?;
    let id = known.first().copied().map_or(fresh, Uuid::from_bytes);
    if known.is_empty() {
        let mut values = Values::default();
        values.id(id.as_bytes());
        connection.execute("INSERT INTO identity (id) VALUES ($1)", values).await?;
    }
    connection.commit().await?;
    Ok(Identity { id, incarnation })
}

/// Determine the store incarnation. If the database's fingerprints have changed, it is a copy, and is marked as restored
/// or as unverified.
pub(crate) async fn store_incarnation<D: Database>(
    database: &D,
    primary: &Primary,
) -> Result<StoreIncarnation, Unavailable> {
    let mut connection = database.begin().await?;
    let fingerprints = primary.fingerprints();
    // This lock serializes processes that start concurrently.
    counter(&mut connection, Counter::Fingerprint).await?;
    let before = counter(&mut connection, Counter::StoreIncarnation).await?;
    let text = "SELECT value FROM counter WHERE counter = $1";
    let mut stored = BTreeMap::new();
    for fingerprint in &fingerprints {
        let mut values = Values::default();
        values.add(fingerprint.counter.number());
        let found = connection.query(text, values, |row| column::<i64>(row, 0)).await?;
        stored.extend(found.first().map(|value| (fingerprint.counter.number(), *value)));
    }
    let stored = |counter: Counter| stored.get(&counter.number()).copied();
    let opening = primary.judge(before, primary::is_copy(&fingerprints, stored));
    let store_incarnation = match opening {
        Opening::Restored { after } => crate::incarnation::after_restore(after),
        Opening::Unchanged | Opening::Unverified => {
            crate::incarnation::identified(before, counter(&mut connection, Counter::Incarnation).await?)
        }
    };
    if opening == Opening::Unverified {
        mark_switchover(&mut connection, StoreIncarnation::from_number(store_incarnation)).await?;
    }
    if store_incarnation != before {
        set_counter(&mut connection, Counter::StoreIncarnation, store_incarnation).await?;
    }
    if matches!(opening, Opening::Restored { .. }) {
        tracing::warn!(
            life = store_incarnation,
            "the database is a copy of the one last opened: treating it as restored from a backup"
        );
    }
    for (counter, value) in
        fingerprints.iter().filter_map(|fingerprint| Some((fingerprint.counter, fingerprint.value?)))
    {
        // Another starting process may be waiting for this row and must find it afterwards, so it is never deleted.
        match stored(counter) {
            before if before.unwrap_or(0) == value => {}
            Some(_) => set_counter(&mut connection, counter, value).await?,
            None => {
                let mut values = Values::default();
                values.add(counter.number()).add(value);
                connection.execute("INSERT INTO counter VALUES ($1, $2)", values).await?;
            }
        }
    }
    connection.commit().await?;
    Ok(StoreIncarnation::from_number(store_incarnation))
}

/// The transaction that replaces the fingerprints writes the mark, so no crash leaves a copy without either.
async fn mark_switchover(connection: &mut impl Connection, incarnation: StoreIncarnation) -> Result<(), Unavailable> {
    let values = || {
        let mut values = Values::default();
        values.add(switchover::mark(incarnation)).add(switchover::DOCUMENT);
        values
    };
    if connection.execute("UPDATE document SET version = version + 1, record = $1 WHERE name = $2", values()).await?
        == 0
    {
        connection.execute("INSERT INTO document (record, name, version) VALUES ($1, $2, 1)", values()).await?;
    }
    Ok(())
}

pub(crate) async fn set_store_incarnation<D: Database>(
    database: &D,
    next: StoreIncarnation,
) -> Result<(), Unavailable> {
    let mut connection = database.begin().await?;
    set_counter(&mut connection, Counter::StoreIncarnation, next.number().cast_signed()).await?;
    Ok(connection.commit().await?)
}
