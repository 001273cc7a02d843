//! Data shared by all shards. Any process may write it: it reads a partition, then writes on condition that the head is
//! unchanged.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use replicator_types::ids::NamespaceId;
use uuid::Uuid;

use super::{
    keys,
    keys::{Key, Kind, SINGLETON},
    records::{Changes, Head, Record},
};
use crate::{
    Identity, NamespaceRecord, NamespaceTable, NamespaceWrite, NamespacesWritten, Unavailable,
    cassandra::tables::Tables,
    group::{WriteError, WriteErrorKind},
    table::counter::Counter,
};

/// Partition keys. The first partition holds the namespaces, their replication queue, and all counters.
pub(super) const CLUSTER: &str = "cluster";
pub(super) const ACKS: &str = "acknowledgements";
pub(super) const CLUSTERS: &str = "clusters";
pub(super) const MEMBERS: &str = "members";
const SWEEPS: &str = "sweeps";
/// The prefix of a document's partition key.
pub(super) const DOCUMENT: &str = "document ";

/// Record kinds: counters, the partition's main entries, and messages.
const COUNTER: Kind = 0;
pub(super) const ENTRY: Kind = 1;
pub(super) const MESSAGE: Kind = 2;

/// The records of one kind.
pub(super) type RecordMap = BTreeMap<Key, Record>;

impl Tables {
    pub(super) async fn all(&self, partition: &str, kind: Kind) -> Result<RecordMap, Unavailable> {
        let records = self.records.read_range(partition, &[kind], keys::all(), usize::MAX).await?;
        Ok(records.into_iter().map(|(_, key, record)| (key, record)).collect())
    }

    /// Read-modify-write a partition, given its records of one kind. `decide` is called again after a concurrent write.
    pub(super) async fn change<T>(
        &self,
        partition: &str,
        kind: Kind,
        decide: impl Fn(&RecordMap, &mut Changes) -> T,
    ) -> Result<T, WriteError> {
        let read_error =
            |cause: Unavailable| WriteError { text: cause.0, kind: WriteErrorKind::Environment, reconnect: false };
        // Contending conditional writes slow each other down, so each process serializes its own.
        let lock = self.partition_lock(partition);
        let _guard = lock.lock().await;
        for attempt in 0..MAX_ATTEMPTS {
            let head = self.records.head(partition).await.map_err(read_error)?;
            let mut changes = Changes::default();
            let result = decide(&self.all(partition, kind).await.map_err(read_error)?, &mut changes);
            if changes.records.is_empty() && changes.cleared.is_empty() {
                return Ok(result);
            }
            match self.records.write(partition, head, Head { serial: head.serial + 1, ..head }, &changes).await {
                Ok(None) => return Ok(result),
                Ok(Some(_)) => tokio::time::sleep(BACKOFF_STEP * attempt).await,
                Err(error) => {
                    // Complete a pending write, so that a later read sees its outcome.
                    let _ = self.records.linearizable_head(partition).await;
                    return Err(error);
                }
            }
        }
        Err(read_error(Unavailable(format!("other processes keep changing the partition {partition:?}"))))
    }

    pub(super) async fn counters(&self) -> Result<RecordMap, Unavailable> {
        self.all(CLUSTER, COUNTER).await
    }

    /// Change counters, and the records whose writes they order.
    pub(super) async fn change_counters<T>(
        &self,
        decide: impl Fn(&RecordMap, &mut Changes) -> T,
    ) -> Result<T, WriteError> {
        self.change(CLUSTER, COUNTER, decide).await
    }

    pub(super) async fn namespaces(&self) -> Result<NamespaceTable, Unavailable> {
        // Read the counter first. If a namespace is newer, the next write conflicts and its caller reads again.
        let notification = value(&self.counters().await?, Counter::Notification);
        let namespaces = self.all(CLUSTER, ENTRY).await?.into_iter().map(|(id, record)| {
            Ok(NamespaceRecord {
                id: NamespaceId::from_bytes(keys::fixed(&id)?),
                record: record.value,
                notification: record.version,
            })
        });
        Ok(NamespaceTable { notification, namespaces: namespaces.collect::<Result<_, Unavailable>>()? })
    }

    pub(super) async fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> Result<NamespacesWritten, Unavailable> {
        let written = self.change_counters(|counters, changes| {
            if value(counters, Counter::Notification) != expected {
                return NamespacesWritten::Conflict;
            }
            let notification = expected + 1;
            set(changes, Counter::Notification, notification);
            for write in &writes {
                match write {
                    NamespaceWrite::Put(id, record) => changes.put(ENTRY, id.as_bytes(), notification, record.clone()),
                    NamespaceWrite::Delete(id) => changes.delete(ENTRY, id.as_bytes()),
                }
            }
            append(counters, changes, &publish);
            NamespacesWritten::Committed { notification }
        });
        match written.await {
            Err(error) if error.kind == WriteErrorKind::Unknown => Ok(NamespacesWritten::Unknown),
            written => Ok(written?),
        }
    }

    /// Write an entry if it has the expected version. Returns the new version.
    pub(super) async fn compare_and_put(
        &self,
        partition: &str,
        key: &[u8],
        expected: Option<i64>,
        record: Bytes,
    ) -> Result<Option<i64>, Unavailable> {
        let written = self.change(partition, ENTRY, |found, changes| {
            let version = (found.get(key).map(|found| found.version) == expected).then(|| expected.unwrap_or(0) + 1)?;
            changes.put(ENTRY, key, version, record.clone());
            Some(version)
        });
        Ok(written.await?)
    }

    pub(super) async fn begin_incarnation(&self, fresh: Uuid) -> Result<Identity, Unavailable> {
        let begun = self.change_counters(|counters, changes| {
            let id = identity(counters).map_or(fresh, |identity| identity.id);
            let incarnation = value(counters, Counter::Incarnation) + 1;
            changes.put(COUNTER, key(Counter::Cluster), 0, Bytes::copy_from_slice(id.as_bytes()));
            set(changes, Counter::Incarnation, incarnation);
            Identity { id, incarnation }
        });
        Ok(begun.await?)
    }

    /// The store incarnation number. It is incremented if the table id has changed, which means that the rows are a
    /// copy.
    pub(super) async fn store_incarnation(&self, is_restored: bool) -> Result<i64, Unavailable> {
        let store_incarnation = self.change_counters(|counters, changes| {
            let before = value(counters, Counter::Fingerprint);
            let recorded = value(counters, Counter::StoreIncarnation);
            let mut store_incarnation = crate::incarnation::identified(recorded, value(counters, Counter::Incarnation));
            if is_restored || ![0, self.fingerprint].contains(&before) {
                store_incarnation = crate::incarnation::after_restore(store_incarnation);
            }
            if store_incarnation != recorded || before != self.fingerprint {
                set(changes, Counter::StoreIncarnation, store_incarnation);
                set(changes, Counter::Fingerprint, self.fingerprint);
            }
            store_incarnation
        });
        Ok(store_incarnation.await?)
    }

    /// Whether this process should sweep: true if no process has started a sweep since its last check.
    pub(super) async fn claim_sweep(&self, seen: &mut Option<i64>) -> Result<bool, Unavailable> {
        let before = *seen;
        let claim = self.change(SWEEPS, ENTRY, |found, changes| {
            let sweeps = found.get(&SINGLETON[..]).map_or(0, |found| found.version);
            let is_ours = before == Some(sweeps);
            if is_ours {
                changes.put(ENTRY, SINGLETON, sweeps + 1, Bytes::new());
            }
            (sweeps + i64::from(is_ours), is_ours)
        });
        let (sweeps, is_ours) = claim.await?;
        *seen = Some(sweeps);
        Ok(is_ours)
    }
}

fn key(counter: Counter) -> Key {
    keys::number(counter.number())
}

pub(super) fn value(counters: &RecordMap, counter: Counter) -> i64 {
    let fresh = match counter {
        Counter::LastMessage => -1,
        Counter::StoreIncarnation => 1,
        _ => 0,
    };
    counters.get(&key(counter)).map_or(fresh, |found| found.version)
}

pub(super) fn set(changes: &mut Changes, counter: Counter, value: i64) {
    changes.put(COUNTER, key(counter), value, Bytes::new());
}

pub(super) fn identity(counters: &RecordMap) -> Option<Identity> {
    let id = Uuid::from_slice(&counters.get(&key(Counter::Cluster))?.value).ok()?;
    Some(Identity { id, incarnation: value(counters, Counter::Incarnation) })
}

/// Append messages. Returns the id of the last message in the queue.
pub(super) fn append(counters: &RecordMap, changes: &mut Changes, messages: &[Bytes]) -> i64 {
    let mut last = value(counters, Counter::LastMessage);
    for message in messages {
        last += 1;
        changes.put(MESSAGE, keys::number(last), last, message.clone());
        set(changes, Counter::LastMessage, last);
    }
    last
}

const MAX_ATTEMPTS: u32 = 20;
const BACKOFF_STEP: Duration = Duration::from_millis(5);
