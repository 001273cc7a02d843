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
pub(super) enum Process {
    /// It polls one cluster.
    Local(usize),
    /// It polls every cluster.
    Shared,
}

impl Process {
    /// The name of its sticky queue.
    pub(super) fn queue(self) -> String {
        match self {
            Self::Local(cluster) => format!("sticky-{}", name(cluster)),
            Self::Shared => SHARED_QUEUE.into(),
        }
    }

    /// The process that polls a sticky queue of a cluster.
    pub(super) fn of_queue(cluster: usize, queue: &str) -> Self {
        if queue == SHARED_QUEUE { Self::Shared } else { Self::Local(cluster) }
    }
}

/// The caches of all worker processes.
#[derive(Default)]
pub(super) struct Caches(BTreeMap<(Process, RunId), Entry>);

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
pub(super) struct CachedTask {
    pub(super) process: Process,
    /// The first event in which the worker's state differs from the task's history.
    pub(super) differs_at: Option<EventId>,
    /// Whether the state includes a task that came after one of a higher version.
    pub(super) has_gone_back: bool,
}

impl Caches {
    /// Applies the events that a worker has not seen. `None` if it is busy with another task of the run.
    pub(super) fn begin(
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
    pub(super) fn keep(&mut self, process: Process, run: RunId, reset_to: Option<EventId>) {
        let entry = self.0.entry((process, run)).or_default();
        entry.is_busy = false;
        if let Some(last) = reset_to {
            entry.versions.truncate(last.0 as usize);
        }
    }

    /// A worker drops a run, and with it the task that it is processing.
    pub(super) fn evict(&mut self, process: Process, run: RunId) {
        let entry = self.0.entry((process, run)).or_default();
        *entry = Entry { highest: entry.highest, ..Entry::default() };
    }
}

const SHARED_QUEUE: &str = "sticky-shared";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_skips_the_events_that_it_has_seen_until_it_evicts_the_run() {
        let mut caches = Caches::default();
        assert_eq!(complete(&mut caches, &[1, 1, 1]), (None, false));
        assert_eq!(complete(&mut caches, &[1, 1, 1, 1, 1]), (None, false));
        assert_eq!(complete(&mut caches, &[1, 1, 1, 2, 2, 2]), (Some(EventId(4)), false));
        caches.evict(Process::Shared, run());
        assert_eq!(complete(&mut caches, &[1, 1, 1, 2, 2, 2]), (None, false));
        assert_eq!(complete(&mut caches, &[1; 7]), (Some(EventId(4)), true));
    }

    #[test]
    fn a_discarded_task_leaves_nothing_in_the_cache() {
        let mut caches = Caches::default();
        complete(&mut caches, &[1; 6]);
        caches.keep(Process::Shared, run(), Some(EventId(3)));
        assert_eq!(complete(&mut caches, &[1, 1, 1, 1, 2, 2, 2]), (None, false));
    }

    fn run() -> RunId {
        RunId::from_bytes([1; 16])
    }

    fn complete(caches: &mut Caches, versions: &[i64]) -> (Option<EventId>, bool) {
        let events = Vec::from_iter(versions.iter().map(|&version| HistoryEvent { version, ..Default::default() }));
        let version = FailoverVersion(*versions.last().unwrap());
        let task = caches.begin(Process::Shared, run(), version, &Vec::from_iter(&events)).unwrap();
        caches.keep(Process::Shared, run(), None);
        (task.differs_at, task.has_gone_back)
    }
}
