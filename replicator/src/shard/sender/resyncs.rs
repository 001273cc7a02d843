//! The resyncs that peers have requested, and their progress.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::ToString,
    vec::Vec,
};

use proto::meridian::replication::v1::Seeded;

use crate::{
    ids::{ClusterId, NamespaceId, RunKey, TaskId},
    io::{LoadId, StreamKey},
    stream::seeds::{Place, Progress, Question},
    time::Timestamp,
};

/// The resync session of each peer shard.
#[derive(Debug, Default)]
pub(super) struct Seeders(pub(super) BTreeMap<StreamKey, Seeder>);

impl Seeders {
    /// Drops a stream's session. On a new stream the peer repeats its requests.
    pub(super) fn forget(&mut self, key: StreamKey) {
        self.0.remove(&key);
    }

    /// Drops the sessions of clusters that were removed.
    pub(super) fn retain(&mut self, is_known: impl Fn(ClusterId) -> bool) {
        self.0.retain(|key, _| is_known(key.cluster));
    }

    /// The namespaces that are being resynced to a cluster.
    pub(super) fn namespaces_to(&self, cluster: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        self.0.iter().filter(move |(key, _)| key.cluster == cluster).flat_map(|(_, seeder)| seeder.namespaces())
    }

    /// Whether a restored cluster is waiting for a resync of the namespace that has not started.
    pub(super) fn is_awaited_by_restored(&self, cluster: ClusterId, namespace: NamespaceId) -> bool {
        self.0.iter().any(|(key, seeder)| key.cluster == cluster && seeder.restored.contains(&namespace))
    }

    /// Whether the peer has everything that it requested, given that it has acknowledged up to `acked`.
    pub(super) fn are_through(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|seeder| seeder.is_through(acked))
    }

    /// Whether the peer has the pages of all completed scans, given that it has acknowledged up to `acked`.
    pub(super) fn are_heard(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|seeder| seeder.completed <= acked.next())
    }

    /// Takes the pages that can be announced as complete, given that every task up to `sent` has been sent.
    pub(super) fn take_told(&mut self, key: StreamKey, sent: TaskId) -> Vec<Seeded> {
        let Some(seeder) = self.0.get_mut(&key) else { return Vec::new() };
        seeder.owes.extract_if(.., |(mark, _)| mark.0 <= sent.0 + 1).map(|(_, progress)| seeded(progress)).collect()
    }

    /// Abandons the reads in flight, whose results will not be delivered.
    pub(super) fn forget_reads(&mut self) {
        self.0.values_mut().for_each(Seeder::forget_read);
    }
}

/// The resyncs that one peer shard has requested on its current stream.
#[derive(Debug, Default)]
pub(super) struct Seeder {
    /// The latest request for each namespace.
    pub(super) asked: BTreeMap<NamespaceId, Question>,
    /// The requested namespaces that are suspended at the peer because it was restored from a backup.
    pub(super) restored: BTreeSet<NamespaceId>,
    /// The scan in progress.
    pub(super) walk: Option<Walk>,
    /// Pages to announce as complete, each as soon as every task below its watermark has been sent.
    pub(super) owes: Vec<(TaskId, Progress)>,
    /// Runs that could not be read. They are retried independently of what else is sent.
    pub(super) unread: BTreeMap<RunKey, Unread>,
    /// All tasks of completed scans have lower ids.
    pub(super) completed: TaskId,
    /// Whether a scan has skipped quarantined tasks.
    pub(super) has_passed_over: bool,
}

impl Seeder {
    /// The namespaces whose resync is not complete.
    fn namespaces(&self) -> impl Iterator<Item = NamespaceId> + '_ {
        let owed = self.owes.iter().map(|(_, progress)| progress.namespace);
        self.asked.keys().copied().chain(self.walk.as_ref().map(|walk| walk.namespace)).chain(owed)
    }

    /// Whether the peer has everything that it requested, given that it has acknowledged up to `acked`.
    fn is_through(&self, acked: TaskId) -> bool {
        self.namespaces().next().is_none() && self.completed <= acked.next()
    }

    /// Abandons the read in flight after the shard was lost.
    fn forget_read(&mut self) {
        if let Some(walk) = &mut self.walk {
            walk.loading = None;
        }
    }
}

/// A run that cannot be read.
#[derive(Debug, Default)]
pub(super) struct Unread {
    /// The number of failed reads.
    pub(super) tries: u32,
    /// When the run is retried; `None` if the retry is already parked at its workflow.
    pub(super) again: Option<Timestamp>,
}

/// A paged scan over the runs of a namespace.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) namespace: NamespaceId,
    /// The number of the request that the scan serves.
    pub(super) question: u64,
    /// The last run of the current page.
    pub(super) after: Option<Place>,
    /// Progress through the removed runs, which are sent first. `None` once all have been sent.
    pub(super) removed: Option<Removed>,
    /// Whether the current page is the last.
    pub(super) is_last: bool,
    /// The read of the next page, while it is in flight.
    pub(super) loading: Option<LoadId>,
    /// Runs of the page whose tasks are not written yet.
    pub(super) writing: BTreeSet<RunKey>,
    /// Runs that were being written when the scan started. They may appear on no page, and their writes may have no
    /// tasks for the peer.
    pub(super) unlisted: Vec<RunKey>,
    /// The page has been sent once all tasks with lower ids have.
    pub(super) mark: Option<TaskId>,
}

impl Walk {
    pub(super) fn new(question: Question, unlisted: Vec<RunKey>) -> Self {
        Self {
            namespace: question.namespace,
            question: question.number,
            // A peer that resumes from an earlier position already has the removals.
            removed: question.after.is_none().then(Removed::default),
            after: question.after,
            is_last: false,
            loading: None,
            writing: BTreeSet::new(),
            unlisted,
            mark: None,
        }
    }

    /// Whether a page is being read or written.
    pub(super) fn is_busy(&self) -> bool {
        let is_writing_removed = self.removed.as_ref().is_some_and(|removed| removed.is_writing);
        self.loading.is_some() || !self.writing.is_empty() || is_writing_removed
    }

    /// Whether the current page has been sent in full.
    pub(super) fn is_told(&self, sent: TaskId) -> bool {
        self.mark.is_none_or(|mark| mark.0 <= sent.0.saturating_add(1))
    }
}

/// A scan's progress through the removed runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removed {
    pub(super) after: Option<Place>,
    /// Whether the next page of removals is being written.
    pub(super) is_writing: bool,
}

/// Converts a completed page to its wire form.
fn seeded(progress: Progress) -> Seeded {
    Seeded {
        namespace_id: progress.namespace.to_string(),
        workflow_id: progress.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: progress.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        is_complete: progress.is_complete,
        question: progress.question,
    }
}
