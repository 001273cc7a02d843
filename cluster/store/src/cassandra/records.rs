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
    group::{Trouble, TroubleKind},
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
    parts: PreparedStatement,
    head: PreparedStatement,
    settled_head: PreparedStatement,
    get: PreparedStatement,
    stretch: PreparedStatement,
    keys: PreparedStatement,
    last_key: PreparedStatement,
    take: PreparedStatement,
    advance: PreparedStatement,
    put: PreparedStatement,
    delete: PreparedStatement,
    clear: PreparedStatement,
}

impl Records {
    pub(super) async fn prepare(session: Arc<Session>, serial: SerialConsistency) -> Result<Self, Unavailable> {
        const STRETCH: &str = "FROM records WHERE part = ? AND kind = ? AND key >= ? AND key < ?";
        const SET: &str = "UPDATE records SET range_id = ?, serial = ? WHERE part = ? IF range_id = ?";
        let head = prepare(&session, "SELECT DISTINCT range_id, serial FROM records WHERE part = ?").await?;
        let mut settled_head = head.clone();
        settled_head.set_consistency(match serial {
            SerialConsistency::Serial => Consistency::Serial,
            SerialConsistency::LocalSerial => Consistency::LocalSerial,
        });
        let stretch = "SELECT kind, key, version, value FROM records WHERE part = ? AND kind IN ? AND key >= ? AND key < ? LIMIT ?";
        Ok(Self {
            parts: prepare(&session, "SELECT DISTINCT part FROM records").await?,
            get: prepare(&session, "SELECT key, version, value FROM records WHERE part = ? AND kind = ? AND key IN ?")
                .await?,
            stretch: prepare(&session, stretch).await?,
            keys: prepare(&session, &format!("SELECT key {STRETCH} LIMIT ?")).await?,
            last_key: prepare(&session, &format!("SELECT key {STRETCH} ORDER BY kind DESC, key DESC LIMIT 1")).await?,
            take: prepare(&session, SET).await?,
            advance: prepare(&session, &format!("{SET} AND serial = ?")).await?,
            put: prepare(&session, "INSERT INTO records (part, kind, key, version, value) VALUES (?, ?, ?, ?, ?)")
                .await?,
            delete: prepare(&session, "DELETE FROM records WHERE part = ? AND kind = ? AND key = ?").await?,
            clear: prepare(&session, &format!("DELETE {STRETCH}")).await?,
            head,
            settled_head,
            session,
        })
    }

    /// The names of all partitions.
    pub(super) async fn parts(&self) -> Result<Vec<String>, Unavailable> {
        Ok(session::rows(&self.session, &self.parts, ()).await?.into_iter().map(|(part,)| part).collect())
    }

    /// Read the head for use in a condition. The condition may fail if a write is in flight.
    pub(super) async fn head(&self, part: &str) -> Result<Head, Unavailable> {
        Ok(Head::of(session::rows(&self.session, &self.head, (part,)).await?.pop().unwrap_or_default()))
    }

    /// Read the head at serial consistency, so that every later read sees its write. This completes a partially applied
    /// write.
    pub(super) async fn settled_head(&self, part: &str) -> Result<Head, Unavailable> {
        Ok(Head::of(session::rows(&self.session, &self.settled_head, (part,)).await?.pop().unwrap_or_default()))
    }

    /// The records that exist at these keys.
    pub(super) async fn get(&self, part: &str, kind: Kind, keys: &[Key]) -> Result<Vec<(Key, Record)>, Unavailable> {
        let mut found = Vec::new();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let rows = session::rows(&self.session, &self.get, (part, kind, keys)).await?;
            found.extend(rows.into_iter().map(|(key, version, value)| (key, record(version, value))));
        }
        Ok(found)
    }

    /// One record.
    pub(super) async fn one(&self, part: &str, kind: Kind, key: &[u8]) -> Result<Option<Record>, Unavailable> {
        Ok(self.get(part, kind, &[key.to_vec()]).await?.pop().map(|(_, record)| record))
    }

    /// The first records of the given kinds in a key range. Each page of the result is a consistent snapshot.
    pub(super) async fn stretch(
        &self,
        part: &str,
        kinds: &[Kind],
        keys: Range<Key>,
        most: usize,
    ) -> Result<Vec<(Kind, Key, Record)>, Unavailable> {
        let rows =
            session::rows(&self.session, &self.stretch, (part, kinds, keys.start, keys.end, limit(most))).await?;
        Ok(rows.into_iter().take(most).map(|(kind, key, version, value)| (kind, key, record(version, value))).collect())
    }

    /// The first keys in a key range.
    pub(super) async fn keys(
        &self,
        part: &str,
        kind: Kind,
        keys: Range<Key>,
        most: usize,
    ) -> Result<Vec<Key>, Unavailable> {
        let rows = session::rows(&self.session, &self.keys, (part, kind, keys.start, keys.end, limit(most))).await?;
        Ok(rows.into_iter().map(|(key,)| key).collect())
    }

    /// The keys immediately before and after `key`, where they exist.
    pub(super) async fn neighbours(&self, part: &str, kind: Kind, key: &[u8]) -> Result<Vec<Key>, Unavailable> {
        let all = keys::all();
        let before = session::rows(&self.session, &self.last_key, (part, kind, all.start, key)).await?;
        let after = self.keys(part, kind, keys::next(key)..all.end, 1).await?;
        Ok(before.into_iter().map(|(key,)| key).chain(after).collect())
    }

    /// Set a new range id, regardless of concurrent writes under the current one. Returns whether this call set it.
    pub(super) async fn take(&self, part: &str, from: Head, to: Head) -> Result<bool, Unavailable> {
        let values = (to.range, to.serial, part, expected(from, from.range));
        let answer = self.session.execute_unpaged(&self.take, values).await.map_err(unavailable)?;
        Ok(refusal(answer)?.is_none())
    }

    /// Change a partition if its head is `from`. Otherwise returns the actual head.
    pub(super) async fn write(
        &self,
        part: &str,
        from: Head,
        to: Head,
        changes: &Changes,
    ) -> Result<Option<Head>, Trouble> {
        // A single-partition batch is atomic without the batch log.
        let mut batch = Batch::new(BatchType::Unlogged);
        batch.set_retry_policy(Some(Arc::new(FallthroughRetryPolicy)));
        batch.append_statement(self.advance.clone());
        let condition = (to.range, to.serial, part, expected(from, from.range), expected(from, from.serial));
        let mut values: Vec<Box<dyn SerializeRow + Send + Sync + '_>> = vec![Box::new(condition)];
        for ((kind, key), record) in &changes.records {
            batch.append_statement(if record.is_some() { &self.put } else { &self.delete }.clone());
            values.push(match record {
                Some(record) => Box::new((part, kind, key, record.version, &record.value[..])),
                None => Box::new((part, kind, key)),
            });
        }
        for (kind, keys) in &changes.cleared {
            batch.append_statement(self.clear.clone());
            values.push(Box::new((part, kind, &keys.start, &keys.end)));
        }
        let trouble = |kind, cause: Unavailable| Trouble { text: cause.0, kind, reconnect: false };
        let answer =
            self.session.batch(&batch, values).await.map_err(|error| trouble(certainty(&error), unavailable(error)))?;
        refusal(answer).map_err(|cause| trouble(TroubleKind::Unknown, cause))
    }
}

/// The value is copied, so that a small one does not keep a whole page in memory.
fn record(version: i64, value: Vec<u8>) -> Record {
    Record { version, value: value.into() }
}

/// Classify the error of a failed batch. Even "not enough replicas" may be reported after the replicas have accepted
/// it.
fn certainty(error: &ExecutionError) -> TroubleKind {
    match error {
        // A batch that is too large is invalid.
        ExecutionError::BadQuery(_)
        | ExecutionError::LastAttemptError(RequestAttemptError::DbError(DbError::Invalid, _)) => TroubleKind::Rows,
        ExecutionError::ConnectionPoolError(_)
        | ExecutionError::EmptyPlan
        | ExecutionError::LastAttemptError(RequestAttemptError::DbError(DbError::Unauthorized, _)) => {
            TroubleKind::World
        }
        _ => TroubleKind::Unknown,
    }
}

/// The head that made a conditional write fail, if it failed. Cassandra and ScyllaDB return different columns.
fn refusal(answer: QueryResult) -> Result<Option<Head>, Unavailable> {
    let answer = answer.into_rows_result().map_err(unavailable)?;
    let row: Row = answer.first_row().map_err(unavailable)?;
    let column = |name| row.columns.get(answer.column_specs().get_by_name(name)?.0)?.as_ref();
    let number = |name| column(name).and_then(CqlValue::as_bigint);
    let is_applied = column("[applied]").and_then(CqlValue::as_boolean).ok_or_else(|| unavailable("no outcome"))?;
    Ok((!is_applied).then(|| Head::of((number("range_id"), number("serial")))))
}

/// ScyllaDB's limit for one `IN` clause.
const KEYS_AT_ONCE: usize = 100;
