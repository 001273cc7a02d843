//! An in-memory store of namespaces and clusters, with fault injection.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use store::{
    ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite,
    NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use uuid::Uuid;

/// An in-memory store that fails on demand.
#[derive(Default)]
pub struct MemoryStore {
    state: Mutex<State>,
}

/// The fault injected into a write of namespaces.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// Nothing is written, and the error is reported.
    Unavailable,
    /// Nothing is written, and the outcome is unknown.
    Lost,
    /// The write succeeds, but the outcome is unknown.
    Unanswered,
    /// The write succeeds, and the response is delayed.
    Late,
}

#[derive(Default)]
struct State {
    notification: i64,
    namespaces: BTreeMap<NamespaceId, (Bytes, i64)>,
    queue: BTreeMap<i64, Bytes>,
    last: Option<i64>,
    acks: BTreeMap<String, i64>,
    clusters: BTreeMap<String, (i64, Bytes)>,
    documents: BTreeMap<String, (i64, Bytes)>,
    faults: VecDeque<Fault>,
    is_unavailable: bool,
    /// How often it was restored from a backup.
    restored: i64,
}

impl MemoryStore {
    /// Injects these faults into the next writes of namespaces.
    pub fn fail(&self, faults: impl IntoIterator<Item = Fault>) {
        self.state().faults.extend(faults);
    }

    /// Makes the store unavailable, or available again.
    pub fn set_unavailable(&self, is_unavailable: bool) {
        self.state().is_unavailable = is_unavailable;
    }

    /// Simulates a restore from a backup.
    pub fn restore(&self) {
        self.state().restored += 1;
    }

    /// Writes a record as another process would.
    pub fn write_behind(&self, id: NamespaceId, record: Bytes) {
        let mut state = self.state();
        state.notification += 1;
        let notification = state.notification;
        state.namespaces.insert(id, (record, notification));
    }

    /// Ids in the queue.
    pub fn queue(&self) -> Vec<i64> {
        self.state().queue.keys().copied().collect()
    }

    pub fn acks(&self) -> BTreeMap<String, i64> {
        self.state().acks.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn respond<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> T,
    ) -> StoreFuture<'static, Result<T, Unavailable>> {
        let mut state = self.state();
        let answer = if state.is_unavailable { Err(Unavailable("away".into())) } else { Ok(work(&mut state)) };
        Box::pin(std::future::ready(answer))
    }
}

impl State {
    fn publish(&mut self, messages: Vec<Bytes>) -> i64 {
        for message in messages {
            let id = self.last.map_or(0, |last| last + 1);
            self.queue.insert(id, message);
            self.last = Some(id);
        }
        self.last.unwrap_or(-1)
    }
}

impl Store for MemoryStore {
    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        self.respond(|state| NamespaceTable {
            notification: state.notification,
            namespaces: state
                .namespaces
                .iter()
                .map(|(id, (record, n))| NamespaceRecord { id: *id, record: record.clone(), notification: *n })
                .collect(),
        })
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        self.respond(move |state| {
            let row = state.namespaces.get(&id).cloned();
            row.map(|(record, notification)| NamespaceRecord { id, record, notification })
        })
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        let fault = self.state().faults.pop_front();
        match fault {
            Some(Fault::Unavailable) => return Box::pin(async { Err(Unavailable("a fault".into())) }),
            Some(Fault::Lost) => return Box::pin(async { Ok(NamespacesWritten::Unknown) }),
            Some(Fault::Unanswered | Fault::Late) | None => {}
        }
        let answer = self.respond(move |state| {
            if state.notification != expected {
                return NamespacesWritten::Conflict;
            }
            state.notification += 1;
            let notification = state.notification;
            for write in writes {
                match write {
                    NamespaceWrite::Put(id, record) => drop(state.namespaces.insert(id, (record, notification))),
                    NamespaceWrite::Delete(id) => drop(state.namespaces.remove(&id)),
                }
            }
            state.publish(publish);
            match fault {
                Some(Fault::Unanswered) => NamespacesWritten::Unknown,
                _ => NamespacesWritten::Committed { notification },
            }
        });
        Box::pin(async move {
            if fault == Some(Fault::Late) {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            answer.await
        })
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.respond(|state| state.publish(messages))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        self.respond(|state| {
            state
                .queue
                .range((Bound::Excluded(after), Bound::Unbounded))
                .take(limit)
                .map(|(id, m)| (*id, m.clone()))
                .collect()
        })
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.respond(|state| state.last.unwrap_or(-1))
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        self.respond(|state| state.acks.clone())
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        self.respond(|state| match id {
            Some(id) => {
                let ack = state.acks.entry(cluster.to_owned()).or_insert(id);
                *ack = id.max(*ack);
            }
            None => drop(state.acks.remove(cluster)),
        })
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.respond(|state| state.queue.retain(|known, _| *known > id))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        self.respond(|state| {
            let row = |(name, (version, record)): (&String, &(i64, Bytes))| ClusterRecord {
                name: name.clone(),
                version: *version,
                record: record.clone(),
            };
            state.clusters.iter().map(row).collect()
        })
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        self.respond(|state| {
            if state.clusters.get(name).map(|(version, _)| *version) != expected {
                return None;
            }
            let version = expected.unwrap_or(0) + 1;
            state.clusters.insert(name.to_owned(), (version, record));
            Some(version)
        })
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(async move { Ok(self.state.lock().unwrap().documents.get(name).cloned()) })
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        Box::pin(async move {
            let documents = &mut self.state.lock().unwrap().documents;
            let next = (documents.get(name).map(|it| it.0) == expected).then(|| expected.unwrap_or(0) + 1);
            documents.extend(next.map(|version| (name.to_owned(), (version, record))));
            Ok(next)
        })
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        self.respond(|state| state.clusters.remove(name).is_some())
    }

    fn commit(&self, _: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        panic!("{RUNS}")
    }

    fn load(&self, _: ShardId, _: Load) -> StoreFuture<'_, Loaded> {
        panic!("{RUNS}")
    }

    fn read_history<'a>(
        &'a self,
        _: ShardId,
        _: &'a WorkflowKey,
        _: &'a Branch,
        _: EventId,
        _: EventId,
        _: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        panic!("{RUNS}")
    }

    fn read_history_reverse<'a>(
        &'a self,
        _: ShardId,
        _: &'a WorkflowKey,
        _: &'a Branch,
        _: EventId,
        _: EventId,
        _: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        panic!("{RUNS}")
    }

    fn list<'a>(
        &'a self,
        _: NamespaceId,
        _: &'a Query,
        _: usize,
        _: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        panic!("{RUNS}")
    }

    fn count<'a>(&'a self, _: NamespaceId, _: &'a Query) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        panic!("{RUNS}")
    }

    fn scan<'a>(
        &'a self,
        _: NamespaceId,
        _: Option<(&'a WorkflowId, RunId)>,
        _: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        panic!("{RUNS}")
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        panic!("{PROCESSES}")
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        panic!("{PROCESSES}")
    }

    fn put_member(&self, _: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        panic!("{PROCESSES}")
    }

    fn remove_members(&self, _: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        panic!("{PROCESSES}")
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        Box::pin(std::future::ready(Ok(StoreIncarnation::from_number(1 + self.state().restored))))
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.state().restored = next.number().cast_signed() - 1;
        Box::pin(std::future::ready(Ok(())))
    }

    fn begin_incarnation(&self, _: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        panic!("{RUNS}")
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
}

const RUNS: &str = "this crate knows no runs";

const PROCESSES: &str = "this crate knows no processes";
