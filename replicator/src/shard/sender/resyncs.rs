//! The full resends that peers asked for, and how far each has come.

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

/// What the shards of peers asked for.
#[derive(Debug, Default)]
pub(super) struct Seeders(pub(super) BTreeMap<StreamKey, Seeder>);

impl Seeders {
    /// The peer asks again for what it needs, because its stream is new.
    pub(super) fn forget(&mut self, key: StreamKey) {
        self.0.remove(&key);
    }

    /// Some clusters are not known any more.
    pub(super) fn retain(&mut self, is_known: impl Fn(ClusterId) -> bool) {
        self.0.retain(|key, _| is_known(key.cluster));
    }

    /// Namespaces of which a cluster is getting a full resend.
    pub(super) fn namespaces_to(&self, cluster: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        self.0.iter().filter(move |(key, _)| key.cluster == cluster).flat_map(|(_, seeder)| seeder.namespaces())
    }

    /// Whether a restored cluster waits for a full resend of a namespace that has not begun.
    pub(super) fn is_awaited_by_restored(&self, cluster: ClusterId, namespace: NamespaceId) -> bool {
        self.0.iter().any(|(key, seeder)| key.cluster == cluster && seeder.restored.contains(&namespace))
    }

    /// Whether the peer has everything that it asked for, if it has acknowledged up to `acked`.
    pub(super) fn are_through(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|seeder| seeder.is_through(acked))
    }

    /// Whether the peer has the pages of completed walks, if it has acknowledged up to `acked`.
    pub(super) fn are_heard(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|seeder| seeder.completed <= acked.next())
    }

    /// Pages of which the peer is to be told that they are complete, because everything up to `sent` was sent.
    pub(super) fn take_told(&mut self, key: StreamKey, sent: TaskId) -> Vec<Seeded> {
        let Some(seeder) = self.0.get_mut(&key) else { return Vec::new() };
        seeder.owes.extract_if(.., |(mark, _)| mark.0 <= sent.0 + 1).map(|(_, progress)| seeded(progress)).collect()
    }

    /// Reads that were under way will not be answered.
    pub(super) fn forget_reads(&mut self) {
        self.0.values_mut().for_each(Seeder::forget_read);
    }
}

/// What one shard of a peer asked for on the stream that is open.
#[derive(Debug, Default)]
pub(super) struct Seeder {
    /// The latest request for each namespace.
    pub(super) asked: BTreeMap<NamespaceId, Question>,
    /// Those of these namespaces that wait at the peer, because it was restored from a backup.
    pub(super) restored: BTreeSet<NamespaceId>,
    /// The walk that is under way.
    pub(super) walk: Option<Walk>,
    /// Pages of which the peer is told that they are complete, each as soon as everything below its mark was sent.
    pub(super) owes: Vec<(TaskId, Progress)>,
    /// Runs that could not be read. They are tried again whatever else is sent meanwhile.
    pub(super) unread: BTreeMap<RunKey, Unread>,
    /// Tasks of completed walks have lower ids.
    pub(super) completed: TaskId,
    /// Whether a walk has passed over tasks in quarantine.
    pub(super) has_passed_over: bool,
}

impl Seeder {
    /// Namespaces whose resend is not complete.
    fn namespaces(&self) -> impl Iterator<Item = NamespaceId> + '_ {
        let owed = self.owes.iter().map(|(_, progress)| progress.namespace);
        self.asked.keys().copied().chain(self.walk.as_ref().map(|walk| walk.namespace)).chain(owed)
    }

    /// Whether the peer has everything that it asked for, if it has acknowledged up to `acked`.
    fn is_through(&self, acked: TaskId) -> bool {
        self.namespaces().next().is_none() && self.completed <= acked.next()
    }

    /// The shard was lost: reads that were under way will not be answered.
    fn forget_read(&mut self) {
        if let Some(walk) = &mut self.walk {
            walk.loading = None;
        }
    }
}

/// A run that cannot be read.
#[derive(Debug, Default)]
pub(super) struct Unread {
    /// How often it was tried.
    pub(super) tries: u32,
    /// When it is tried again, unless it waits at its workflow already.
    pub(super) again: Option<Timestamp>,
}

/// A walk over the runs of a namespace.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) namespace: NamespaceId,
    /// The number of the request that it answers.
    pub(super) question: u64,
    /// The last run of the page.
    pub(super) after: Option<Place>,
    /// Removed runs go first: how far the walk is with them, until all were sent.
    pub(super) removed: Option<Removed>,
    /// Whether there are no more after the page.
    pub(super) is_last: bool,
    /// The read of the next page that is under way.
    pub(super) loading: Option<LoadId>,
    /// Runs of the page whose tasks are not written yet.
    pub(super) writing: BTreeSet<RunKey>,
    /// Runs that were being written when the walk began. No page may show them, and their writes may have no tasks for the peer.
    pub(super) unlisted: Vec<RunKey>,
    /// The page was sent when all tasks with lower ids were.
    pub(super) mark: Option<TaskId>,
}

impl Walk {
    pub(super) fn new(question: Question, unlisted: Vec<RunKey>) -> Self {
        Self {
            namespace: question.namespace,
            question: question.number,
            // A peer that goes on from an earlier place has had them already.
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

    /// Whether all of the last page was sent.
    pub(super) fn is_told(&self, sent: TaskId) -> bool {
        self.mark.is_none_or(|mark| mark.0 <= sent.0.saturating_add(1))
    }
}

/// How far the removed runs were sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removed {
    pub(super) after: Option<Place>,
    /// Whether the next of them are being written.
    pub(super) is_writing: bool,
}

/// A completed page, as it is sent to a peer.
fn seeded(progress: Progress) -> Seeded {
    Seeded {
        namespace_id: progress.namespace.to_string(),
        workflow_id: progress.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: progress.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        is_complete: progress.is_complete,
        question: progress.question,
    }
}
