//! Writes the visibility queues of this process to one index. The pump is the only writer of their runs in that index,
//! and writes one round at a time.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::future::join_all;
use prost::Message as _;
use proto::meridian::visibility::v1::Change;
use replicator::{
    io::{Load, Loaded},
    task::{Category, TaskKind},
    time::Timestamp,
};
use store::Unavailable;

use crate::{
    change,
    index::{Entry, Index, Version},
    queue::{self, Queues},
    sql::load_error,
};

/// The health of an index.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// When the oldest change that the index still lacks was written.
    pub behind_since: Option<Timestamp>,
    /// Number of failed rounds.
    pub failures: u64,
    /// Number of entries written.
    pub written: u64,
}

pub(crate) struct Pump {
    /// The name of the datastore.
    pub(crate) name: String,
    pub(crate) index: Arc<dyn Index>,
    pub(crate) queues: Arc<Queues>,
    /// The pump's number among the readers of the queues; `None` if transactions write the index directly.
    pub(crate) reader: Option<usize>,
    pub(crate) health: Mutex<Health>,
}

/// Tasks that were read from one queue.
struct TaskBatch {
    version: Version,
    /// Each entry with its task id and the time when it was written.
    entries: Vec<(i64, Timestamp, Entry)>,
    /// The entries are all that the reader lacks below this id.
    end: i64,
    has_more: bool,
}

impl Pump {
    /// Runs one round. Returns whether more tasks are waiting.
    pub(crate) async fn push(&self) -> Result<bool, Unavailable> {
        let Some(reader) = self.reader else { return Ok(false) };
        let unread = self.queues.unread(reader);
        let limit = (TASKS_PER_ROUND / unread.len().max(1)).max(4);
        let (mut reads, mut read_error) = (Vec::new(), None);
        for read in join_all(unread.into_iter().map(|(version, ids)| self.read(version, ids, limit))).await {
            // A shard that cannot be read does not block the others.
            reads.extend(read.map_err(|cause| read_error = Some(cause)));
        }
        let all: Vec<_> = reads.iter().flat_map(|read| &read.entries).collect();
        self.health().behind_since = all.iter().map(|(_, written, _)| *written).min();
        let newest: BTreeMap<_, _> = all.into_iter().map(|(.., entry)| (&entry.run, entry)).collect();
        self.write(newest.into_values().cloned().collect()).await?;
        let has_more = reads.iter().any(|read| read.has_more);
        for TaskBatch { version, entries, end, .. } in reads {
            self.queues.advance(reader, version, entries.into_iter().map(|(id, ..)| id).collect(), end);
        }
        read_error.filter(|_| !has_more).map_or(Ok(has_more), Err)
    }

    async fn read(&self, version: Version, ids: Range<i64>, limit: usize) -> Result<TaskBatch, Unavailable> {
        let load = Load::Tasks { category: Category::Visibility, after: Some(queue::key(ids.start - 1)), limit };
        let tasks = match self.queues.recent(version, ids.clone(), limit) {
            Some(tasks) => tasks,
            None => match self.queues.store.load(version.shard, load).await {
                Loaded::Tasks(tasks) => tasks,
                other => return Err(load_error(other)),
            },
        };
        let end = tasks.get(limit - 1).map_or(ids.end, |last| ids.end.min(last.key.id.0 + 1));
        let mut entries = Vec::new();
        for task in tasks.into_iter().filter(|task| task.key.id.0 < end) {
            let TaskKind::Visibility(bytes) = task.kind else { continue };
            let change =
                Change::decode(bytes).map_err(|error| Unavailable(format!("task {}: {error}", task.key.id)))?;
            let record = change.record.map(|record| change::from_wire(task.run.clone(), record));
            entries.push((task.key.id.0, Timestamp(change.written), Entry { run: task.run, record, version }));
        }
        Ok(TaskBatch { version, entries, end, has_more: end < ids.end })
    }

    pub(crate) async fn write(&self, entries: Vec<Entry>) -> Result<(), Unavailable> {
        if entries.is_empty() {
            return Ok(());
        }
        let written = self.index.write(&entries).await;
        if written.is_ok() {
            self.health().written += entries.len() as u64;
        } else {
            // Another process may have acquired a shard and written newer entries.
            let shards: BTreeMap<_, _> = entries.iter().map(|entry| (entry.version.shard, entry.version)).collect();
            self.queues.confirm_ownership(shards.into_values().collect()).await;
        }
        written
    }

    pub(crate) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of tasks per round.
const TASKS_PER_ROUND: usize = 1000;
