//! Workers keep runs in a cache, as sdk-core does. A worker skips the event ids that it has seen, even if it gets the
//! whole history, and evicts a run when it fails a task or when its completion is not accepted.
//!
//! A worker's commands always follow from the history of its task. The cache only shows whether its state would.

use std::collections::BTreeMap;

use proto::temporal::api::history::v1::HistoryEvent;
use replicator::{
    ids::{EventId, RunId},
    version::FailoverVersion,
};

use crate::trace::name;

/// A worker process with a cache.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Process {
    /// It polls one cluster.
    Local(usize),
    /// It polls every cluster.
    Shared,
}

impl Process {
    /// The name of its sticky queue.
    pub fn queue(self) -> String {
        match self {
            Self::Local(cluster) => format!("sticky-{}", name(cluster)),
            Self::Shared => SHARED_QUEUE.into(),
        }
    }

    /// The process that polls a sticky queue of a cluster.
    pub fn of_queue(cluster: usize, queue: &str) -> Self {
        if queue == SHARED_QUEUE { Self::Shared } else { Self::Local(cluster) }
    }
}

/// The caches of all worker processes.
#[derive(Default)]
pub struct Caches(BTreeMap<(Process, RunId), Entry>);

#[derive(Default)]
struct Entry {
    /// The version of each event that the worker has applied. Empty if the run is not cached.
    versions: Vec<i64>,
    /// Whether the worker is processing a task of the run.
    is_busy: bool,
    /// The highest version of any task of the run that the worker has had.
    highest: FailoverVersion,
    /// Whether one of the cached tasks came after a task of a higher version.
    has_gone_back: bool,
}

/// A task that a worker processes with its cache.
#[derive(Clone, Copy, Debug)]
pub struct CachedTask {
    /// The worker.
    pub process: Process,
    /// The first event in which the worker's state differs from the task's history.
    pub differs_at: Option<EventId>,
    /// Whether the state includes a task that came after one of a higher version.
    pub has_gone_back: bool,
}

impl Caches {
    /// Applies the events that a worker has not seen. `None` if it is busy with another task of the run.
    pub fn begin(
        &mut self,
        process: Process,
        run: RunId,
        version: FailoverVersion,
        history: &[&HistoryEvent],
    ) -> Option<CachedTask> {
        let entry = self.0.entry((process, run)).or_default();
        if std::mem::replace(&mut entry.is_busy, true) {
            return None;
        }
        entry.has_gone_back |= version < entry.highest;
        entry.highest = entry.highest.max(version);
        entry.versions.extend(history.iter().skip(entry.versions.len()).map(|event| event.version));
        let differs = |(index, version): (usize, &i64)| history.get(index).is_none_or(|it| it.version != *version);
        let differs_at = entry.versions.iter().enumerate().position(differs).map(|index| EventId(index as i64 + 1));
        Some(CachedTask { process, differs_at, has_gone_back: entry.has_gone_back })
    }

    /// A completion was accepted. If the server discarded its task, the worker goes back to `reset_to`.
    pub fn keep(&mut self, process: Process, run: RunId, reset_to: Option<EventId>) {
        let entry = self.0.entry((process, run)).or_default();
        entry.is_busy = false;
        if let Some(last) = reset_to {
            entry.versions.truncate(last.0 as usize);
        }
    }

    /// A worker drops a run, and with it the task that it is processing.
    pub fn evict(&mut self, process: Process, run: RunId) {
        let entry = self.0.entry((process, run)).or_default();
        *entry = Entry { highest: entry.highest, ..Entry::default() };
    }
}

const SHARED_QUEUE: &str = "sticky-shared";
