//! The table `records`: partitions of ordered records, changed only by conditional batches.
//!
//! Each partition has a [`Head`]. A batch is conditional on the expected head and sets a new one. So one condition
//! covers any number of records, and the head later shows whether a batch was applied.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use scylla::{
    client::session::Session,
    errors::{DbError, ExecutionError, RequestAttemptError},
    policies::retry::FallthroughRetryPolicy,
    response::query_result::QueryResult,
    serialize::row::SerializeRow,
    statement::{
        Consistency, SerialConsistency,
        batch::{Batch, BatchType},
        prepared::PreparedStatement,
    },
    value::{CqlValue, Row},
};

use super::{
    keys::{self, Key, Kind},
    session::{self, limit, prepare, unavailable},
};
use crate::{
    Unavailable,
    group::{WriteError, WriteErrorKind},
};

/// The version of a partition, changed by every write. Both fields are 0 before the first write.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Head {
    /// The range id of a shard.
    pub(super) range: i64,
    /// Identifies the last write under that range id.
    pub(super) serial: i64,
}

impl Head {
    /// A write timestamp for history that increases with every write of the shard, independent of clocks.
    pub(super) fn stamp(self) -> i64 {
        (self.range << 32) + self.serial
    }

    fn of((range, serial): (Option<i64>, Option<i64>)) -> Self {
        Self { range: range.unwrap_or(0), serial: serial.unwrap_or(0) }
    }
}

/// The value to expect in a head column: null if the head was never written.
fn expected(head: Head, column: i64) -> Option<i64> {
    (head != Head::default()).then_some(column)
}

/// The value at a key. The meaning of the fields depends on the record's kind.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Record {
    pub(super) version: i64,
    pub(super) value: Bytes,
}

/// The changes of a batch. They share one timestamp, so a range delete also removes what the batch puts in that range.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// `None` deletes.
    pub(super) records: BTreeMap<(Kind, Key), Option<Record>>,
    pub(super) cleared: Vec<(Kind, Range<Key>)>,
}

impl Changes {
    pub(super) fn put(&mut self, kind: Kind, key: impl Into<Key>, version: i64, value: Bytes) {
        self.records.insert((kind, key.into()), Some(Record { version, value }));
    }

    pub(super) fn delete(&mut self, kind: Kind, key: impl Into<Key>) {
        self.records.insert((kind, key.into()), None);
    }
}

/// The table.
pub(super) struct Records {
    session: Arc<Session>,
    partitions: PreparedStatement,
    head: PreparedStatement,
    linearizable_head: PreparedStatement,
    get: PreparedStatement,
    read_range: PreparedStatement,
    keys: PreparedStatement,
    last_key: PreparedStatement,
    acquire: PreparedStatement,
    advance: PreparedStatement,
    put: PreparedStatement,
    delete: PreparedStatement,
    clear: PreparedStatement,
}

impl Records {
    pub(super) async fn prepare(session: Arc<Session>, serial: SerialConsistency) -> Result<Self, Unavailable> {
        const KEY_RANGE: &str = "FROM records WHERE part = ? AND kind = ? AND key >= ? AND key < ?";
        const SET: &str = "UPDATE records SET range_id = ?, serial = ? WHERE part = ? IF range_id = ?";
        let head = prepare(&session, "SELECT DISTINCT range_id, serial FROM records WHERE part = ?").await?;
        let mut linearizable_head = head.clone();
        linearizable_head.set_consistency(match serial {
            SerialConsistency::Serial => Consistency::Serial,
            SerialConsistency::LocalSerial => Consistency::LocalSerial,
        });
        let read_range = "SELECT kind, key, version, value FROM records WHERE part = ? AND kind IN ? AND key >= ? AND key < ? LIMIT ?";
        Ok(Self {
            partitions: prepare(&session, "SELECT DISTINCT part, range_id FROM records").await?,
            get: prepare(&session, "SELECT key, version, value FROM records WHERE part = ? AND kind = ? AND key IN ?")
                .await?,
            read_range: prepare(&session, read_range).await?,
            keys: prepare(&session, &format!("SELECT key {KEY_RANGE} LIMIT ?")).await?,
            last_key: prepare(&session, &format!("SELECT key {KEY_RANGE} ORDER BY kind DESC, key DESC LIMIT 1"))
                .await?,
            acquire: prepare(&session, SET).await?,
            advance: prepare(&session, &format!("{SET} AND serial = ?")).await?,
            put: prepare(&session, "INSERT INTO records (part, kind, key, version, value) VALUES (?, ?, ?, ?, ?)")
                .await?,
            delete: prepare(&session, "DELETE FROM records WHERE part = ? AND kind = ? AND key = ?").await?,
            clear: prepare(&session, &format!("DELETE {KEY_RANGE}")).await?,
            head,
            linearizable_head,
            session,
        })
    }

    /// The names of all partitions, with their range ids. Only their static columns are read.
    pub(super) async fn partitions(&self) -> Result<Vec<(String, Option<i64>)>, Unavailable> {
        session::rows(&self.session, &self.partitions, ()).await
    }

    /// Read the head for use in a condition. The condition may fail if a write is in flight.
    pub(super) async fn head(&self, partition: &str) -> Result<Head, Unavailable> {
        Ok(Head::of(session::rows(&self.session, &self.head, (partition,)).await?.pop().unwrap_or_default()))
    }

    /// Read the head at serial consistency, so that every later read sees its write. This completes a partially applied
    /// write.
    pub(super) async fn linearizable_head(&self, partition: &str) -> Result<Head, Unavailable> {
        Ok(Head::of(
            session::rows(&self.session, &self.linearizable_head, (partition,)).await?.pop().unwrap_or_default(),
        ))
    }

    /// The records that exist at these keys.
    pub(super) async fn get(
        &self,
        partition: &str,
        kind: Kind,
        keys: &[Key],
    ) -> Result<Vec<(Key, Record)>, Unavailable> {
        let mut found = Vec::new();
        for keys in keys.chunks(MAX_IN_KEYS) {
            let rows = session::rows(&self.session, &self.get, (partition, kind, keys)).await?;
            found.extend(rows.into_iter().map(|(key, version, value)| (key, record(version, value))));
        }
        Ok(found)
    }

    /// One record.
    pub(super) async fn one(&self, partition: &str, kind: Kind, key: &[u8]) -> Result<Option<Record>, Unavailable> {
        Ok(self.get(partition, kind, &[key.to_vec()]).await?.pop().map(|(_, record)| record))
    }

    /// The first records of the given kinds in a key range. Each page of the result is a consistent snapshot.
    pub(super) async fn read_range(
        &self,
        partition: &str,
        kinds: &[Kind],
        keys: Range<Key>,
        max_rows: usize,
    ) -> Result<Vec<(Kind, Key, Record)>, Unavailable> {
        let rows =
            session::rows(&self.session, &self.read_range, (partition, kinds, keys.start, keys.end, limit(max_rows)))
                .await?;
        Ok(rows
            .into_iter()
            .take(max_rows)
            .map(|(kind, key, version, value)| (kind, key, record(version, value)))
            .collect())
    }

    /// The first keys in a key range.
    pub(super) async fn keys(
        &self,
        partition: &str,
        kind: Kind,
        keys: Range<Key>,
        max_rows: usize,
    ) -> Result<Vec<Key>, Unavailable> {
        let rows =
            session::rows(&self.session, &self.keys, (partition, kind, keys.start, keys.end, limit(max_rows))).await?;
        Ok(rows.into_iter().map(|(key,)| key).collect())
    }

    /// The keys immediately before and after `key`, where they exist.
    pub(super) async fn neighbours(&self, partition: &str, kind: Kind, key: &[u8]) -> Result<Vec<Key>, Unavailable> {
        let all = keys::all();
        let before = session::rows(&self.session, &self.last_key, (partition, kind, all.start, key)).await?;
        let after = self.keys(partition, kind, keys::next(key)..all.end, 1).await?;
        Ok(before.into_iter().map(|(key,)| key).chain(after).collect())
    }

    /// Set a new range id, regardless of concurrent writes under the current one. Returns whether this call set it.
    pub(super) async fn acquire(&self, partition: &str, from: Head, to: Head) -> Result<bool, Unavailable> {
        let values = (to.range, to.serial, partition, expected(from, from.range));
        let response = self.session.execute_unpaged(&self.acquire, values).await.map_err(unavailable)?;
        Ok(conflicting_head(response)?.is_none())
    }

    /// Change a partition if its head is `from`. Otherwise returns the actual head.
    pub(super) async fn write(
        &self,
        partition: &str,
        from: Head,
        to: Head,
        changes: &Changes,
    ) -> Result<Option<Head>, WriteError> {
        // A single-partition batch is atomic without the batch log.
        let mut batch = Batch::new(BatchType::Unlogged);
        batch.set_retry_policy(Some(Arc::new(FallthroughRetryPolicy)));
        batch.append_statement(self.advance.clone());
        let condition = (to.range, to.serial, partition, expected(from, from.range), expected(from, from.serial));
        let mut values: Vec<Box<dyn SerializeRow + Send + Sync + '_>> = vec![Box::new(condition)];
        for ((kind, key), record) in &changes.records {
            batch.append_statement(if record.is_some() { &self.put } else { &self.delete }.clone());
            values.push(match record {
                Some(record) => Box::new((partition, kind, key, record.version, &record.value[..])),
                None => Box::new((partition, kind, key)),
            });
        }
        for (kind, keys) in &changes.cleared {
            batch.append_statement(self.clear.clone());
            values.push(Box::new((partition, kind, &keys.start, &keys.end)));
        }
        let write_error = |kind, cause: Unavailable| WriteError { text: cause.0, kind, reconnect: false };
        let response = self
            .session
            .batch(&batch, values)
            .await
            .map_err(|error| write_error(error_kind(&error), unavailable(error)))?;
        conflicting_head(response).map_err(|cause| write_error(WriteErrorKind::Unknown, cause))
    }
}

/// The value is copied, so that a small one does not keep a whole page in memory.
fn record(version: i64, value: Vec<u8>) -> Record {
    Record { version, value: value.into() }
}

/// Classify the error of a failed batch. Even "not enough replicas" may be reported after the replicas have accepted
/// it.
fn error_kind(error: &ExecutionError) -> WriteErrorKind {
    match error {
        // A batch that is too large is invalid.
        ExecutionError::BadQuery(_)
        | ExecutionError::LastAttemptError(RequestAttemptError::DbError(DbError::Invalid, _)) => {
            WriteErrorKind::InvalidRow
        }
        ExecutionError::ConnectionPoolError(_)
        | ExecutionError::EmptyPlan
        | ExecutionError::LastAttemptError(RequestAttemptError::DbError(DbError::Unauthorized, _)) => {
            WriteErrorKind::Environment
        }
        _ => WriteErrorKind::Unknown,
    }
}

/// The head that made a conditional write fail, if it failed. Cassandra and ScyllaDB return different columns.
fn conflicting_head(response: QueryResult) -> Result<Option<Head>, Unavailable> {
    let response = response.into_rows_result().map_err(unavailable)?;
    let row: Row = response.first_row().map_err(unavailable)?;
    let column = |name| row.columns.get(response.column_specs().get_by_name(name)?.0)?.as_ref();
    let number = |name| column(name).and_then(CqlValue::as_bigint);
    let is_applied = column("[applied]").and_then(CqlValue::as_boolean).ok_or_else(|| unavailable("no outcome"))?;
    Ok((!is_applied).then(|| Head::of((number("range_id"), number("serial")))))
}

/// ScyllaDB's limit for one `IN` clause.
const MAX_IN_KEYS: usize = 100;
