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
    stream::resync::{RemovalCursor, ResyncCursor, ResyncProgress, ResyncRequest},
    time::Timestamp,
};

/// The resync session of each peer shard.
#[derive(Debug, Default)]
pub(super) struct ResyncSessions(pub(super) BTreeMap<StreamKey, ResyncSession>);

impl ResyncSessions {
    /// Drops a stream's session. On a new stream the peer repeats its requests.
    pub(super) fn remove(&mut self, key: StreamKey) {
        self.0.remove(&key);
    }

    /// Drops the sessions of clusters that were removed.
    pub(super) fn retain(&mut self, is_known: impl Fn(ClusterId) -> bool) {
        self.0.retain(|key, _| is_known(key.cluster));
    }

    /// The namespaces that are being resynced to a cluster.
    pub(super) fn namespaces_to(&self, cluster: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        self.0.iter().filter(move |(key, _)| key.cluster == cluster).flat_map(|(_, session)| session.namespaces())
    }

    /// The namespaces with runs that a resync to a cluster has not been able to read so far.
    pub(super) fn omitted_to(&self, cluster: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        let sessions = self.0.iter().filter(move |(key, _)| key.cluster == cluster);
        sessions.flat_map(|(_, session)| session.unreadable.keys()).map(|run| run.workflow.namespace)
    }

    /// The runs that the current or last resyncs have sent to a cluster.
    pub(super) fn runs_sent_to(&self, cluster: ClusterId) -> u64 {
        self.0.iter().filter(|(key, _)| key.cluster == cluster).map(|(_, session)| session.sent_runs).sum()
    }

    /// Whether a restored cluster is waiting for a resync of the namespace that has not started.
    pub(super) fn is_restored_peer_waiting(&self, cluster: ClusterId, namespace: NamespaceId) -> bool {
        self.0.iter().any(|(key, session)| key.cluster == cluster && session.restored.contains(&namespace))
    }

    /// Whether the peer has everything that it requested, given that it has acknowledged up to `acked`.
    pub(super) fn is_complete(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|session| session.is_complete(acked))
    }

    /// Whether the peer has the pages of all completed scans, given that it has acknowledged up to `acked`.
    pub(super) fn are_completed_scans_acked(&self, key: StreamKey, acked: TaskId) -> bool {
        self.0.get(&key).is_none_or(|session| session.completed_watermark <= acked.next())
    }

    /// Takes the pages that can be announced as complete, given that every task up to `sent` has been sent.
    pub(super) fn take_sent_pages(&mut self, key: StreamKey, sent: TaskId) -> Vec<Seeded> {
        let Some(session) = self.0.get_mut(&key) else { return Vec::new() };
        let due = session.unannounced_pages.extract_if(.., |(watermark, _)| watermark.0 <= sent.0 + 1);
        let pages = due.map(|(_, progress)| progress_to_wire(progress)).collect();
        session.unannounced_pages.shrink_to_fit();
        pages
    }

    /// Abandons the reads in flight, whose results will not be delivered.
    pub(super) fn abandon_reads(&mut self) {
        self.0.values_mut().for_each(ResyncSession::abandon_read);
    }
}

/// The resyncs that one peer shard has requested on its current stream.
#[derive(Debug, Default)]
pub(super) struct ResyncSession {
    /// The latest request for each namespace.
    pub(super) requests: BTreeMap<NamespaceId, ResyncRequest>,
    /// The requested namespaces that are suspended at the peer because it was restored from a backup.
    pub(super) restored: BTreeSet<NamespaceId>,
    /// The scan in progress.
    pub(super) scan: Option<ResyncScan>,
    /// Pages to announce as complete, each as soon as every task below its watermark has been sent.
    pub(super) unannounced_pages: Vec<(TaskId, ResyncProgress)>,
    /// Runs that could not be read. They are retried independently of what else is sent.
    pub(super) unreadable: BTreeMap<RunKey, UnreadableRun>,
    /// All tasks of completed scans have lower ids.
    pub(super) completed_watermark: TaskId,
    /// The runs that were sent since the session was last idle.
    pub(super) sent_runs: u64,
    /// Whether a scan has skipped quarantined tasks.
    pub(super) has_skipped_quarantined: bool,
}

impl ResyncSession {
    /// The namespaces whose resync is not complete.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = NamespaceId> + '_ {
        let unannounced = self.unannounced_pages.iter().map(|(_, progress)| progress.namespace);
        self.requests.keys().copied().chain(self.scan.as_ref().map(|scan| scan.namespace)).chain(unannounced)
    }

    /// Whether the peer has everything that it requested, given that it has acknowledged up to `acked`.
    fn is_complete(&self, acked: TaskId) -> bool {
        self.namespaces().next().is_none() && self.completed_watermark <= acked.next()
    }

    /// Abandons the read in flight after the shard was lost.
    fn abandon_read(&mut self) {
        if let Some(scan) = &mut self.scan {
            scan.loading = None;
        }
    }
}

/// A run that cannot be read.
#[derive(Debug, Default)]
pub(super) struct UnreadableRun {
    /// The number of failed reads.
    pub(super) attempts: u32,
    /// When the run is retried; `None` if the retry is already parked at its workflow.
    pub(super) retry_at: Option<Timestamp>,
}

/// A paged scan over the runs of a namespace.
#[derive(Debug)]
pub(super) struct ResyncScan {
    pub(super) namespace: NamespaceId,
    /// The number of the request that the scan serves.
    pub(super) request_number: u64,
    /// The last run of the current page.
    pub(super) cursor: Option<ResyncCursor>,
    /// Progress through the removed runs, which are sent first. `None` once all have been sent.
    pub(super) removals: Option<RemovalProgress>,
    /// Whether the current page is the last.
    pub(super) is_last_page: bool,
    /// The read of the next page, while it is in flight.
    pub(super) loading: Option<LoadId>,
    /// Runs of the page whose tasks are not written yet.
    pub(super) pending_runs: BTreeSet<RunKey>,
    /// Runs that were being written when the scan started. They may appear on no page, and their writes may have no
    /// tasks for the peer.
    pub(super) in_flight_runs: Vec<RunKey>,
    /// The page has been sent once all tasks with lower ids have.
    pub(super) watermark: Option<TaskId>,
}

impl ResyncScan {
    pub(super) fn new(request: ResyncRequest, in_flight_runs: Vec<RunKey>) -> Self {
        Self {
            namespace: request.namespace,
            request_number: request.number,
            // A peer that resumes from an earlier position already has the removals.
            removals: request.after.is_none().then(RemovalProgress::default),
            cursor: request.after,
            is_last_page: false,
            loading: None,
            pending_runs: BTreeSet::new(),
            in_flight_runs,
            watermark: None,
        }
    }

    /// Whether a page is being read or written.
    pub(super) fn is_busy(&self) -> bool {
        let is_writing_removed = self.removals.as_ref().is_some_and(|removed| removed.is_writing);
        self.loading.is_some() || !self.pending_runs.is_empty() || is_writing_removed
    }

    /// Whether the current page has been sent in full.
    pub(super) fn is_page_sent(&self, sent: TaskId) -> bool {
        self.watermark.is_none_or(|watermark| watermark.0 <= sent.0.saturating_add(1))
    }
}

/// A scan's progress through the removed runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemovalProgress {
    pub(super) cursor: Option<RemovalCursor>,
    /// Whether the next page of removals is being written.
    pub(super) is_writing: bool,
}

/// Converts a completed page to its wire form.
fn progress_to_wire(progress: ResyncProgress) -> Seeded {
    Seeded {
        namespace_id: progress.namespace.to_string(),
        workflow_id: progress.after.as_ref().map(|(workflow, _)| workflow.as_str().into()).unwrap_or_default(),
        run_id: progress.after.map(|(_, run)| run.to_string()).unwrap_or_default(),
        is_complete: progress.is_complete,
        question: progress.request_number,
        stable_vector: progress.vector.to_wire(),
        intact_since: progress.intact_since.map(|since| since.0),
    }
}
