//! Resyncs to peers: a paged scan over the runs of a namespace.

use alloc::{collections::BTreeSet, vec::Vec};

use proto::meridian::replication::v1::Wanted as WantedWire;

use super::{
    Sender,
    resyncs::{RemovalProgress, ResyncScan},
};
use crate::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowId, shard_of},
    io::{Load, LoadId, Loaded, StreamKey},
    shard::{
        metadata::Metadata,
        storage::{ReadPurpose, Storage},
        timers::{RETRY_DELAY, Timer, Timers},
        tombstones::Tombstones,
    },
    stability::VersionVector,
    stream::resync::{ResyncProgress, ResyncRequest},
    time::Timestamp,
};

impl Sender {
    /// Handles a peer shard's resync requests.
    pub(in crate::shard) fn add_resync_requests(&mut self, key: StreamKey, requests: Vec<WantedWire>, meta: &Metadata) {
        let namespaces = requests.iter().filter_map(|request| NamespaceId::parse(&request.namespace_id).ok());
        // A request may come from a cluster that does not yet know that it has left. Its state at the time it left
        // still counts.
        for namespace in namespaces.filter(|id| meta.is_member(key.cluster, *id)).collect::<Vec<_>>() {
            self.memberships.on_resync_requested(key, namespace);
        }

        let session = self.resyncs.0.entry(key).or_default();
        if !requests.is_empty() && session.namespaces().next().is_none() {
            session.sent_runs = 0;
        }
        for request in requests {
            let Ok(namespace) = NamespaceId::parse(&request.namespace_id) else { continue };
            let after = RunId::parse(&request.run_id).ok().map(|run| (WorkflowId::from(request.workflow_id), run));
            // The peer repeats its request if the stream broke before the resync was complete.
            session.requests.insert(namespace, ResyncRequest { namespace, after, number: request.question });
            if request.is_restored {
                session.restored.insert(namespace);
            }
            if session.scan.as_ref().is_some_and(|scan| scan.namespace == namespace) {
                session.scan = None;
            }
            session.unreadable.retain(|run, _| run.workflow.namespace != namespace);
        }
    }

    pub(super) fn scan_mut(&mut self, key: StreamKey) -> Option<&mut ResyncScan> {
        self.resyncs.0.get_mut(&key)?.scan.as_mut()
    }

    /// The streams on which resyncs were requested.
    pub(in crate::shard) fn resync_streams(&self) -> Vec<StreamKey> {
        self.resyncs.0.keys().copied().collect()
    }

    /// Ends a stream's scan if all of it was sent. If none is then in progress, returns the namespace to scan next, and
    /// whether the peer is recovering it.
    pub(in crate::shard) fn next_scan(
        &mut self,
        key: StreamKey,
        is_recovering: &dyn Fn(NamespaceId) -> bool,
        meta: &Metadata,
    ) -> Option<(NamespaceId, bool)> {
        let source = self.sources.get(&key).filter(|source| source.is_open)?;
        let session = self.resyncs.0.get_mut(&key)?;
        if let Some(scan) =
            session.scan.take_if(|scan| scan.is_last_page && !scan.is_busy() && scan.is_page_sent(source.sent))
        {
            session.completed_watermark = session.completed_watermark.max(scan.watermark.unwrap_or_default());
        }
        if session.scan.is_some() {
            return None;
        }
        // A backup may hold runs that were removed since. Only a peer that is recovering, too, cannot wait for that.
        let mut requested = session.requests.keys().map(|id| (*id, session.restored.contains(id)));
        requested.find(|(id, is_restored)| (*is_restored || !is_recovering(*id)) && meta.is_member(key.cluster, *id))
    }

    /// Begins the scan that [`Self::next_scan`] has named.
    pub(in crate::shard) fn begin_scan(
        &mut self,
        key: StreamKey,
        id: NamespaceId,
        in_flight_runs: Vec<RunKey>,
        has_quarantined: bool,
    ) {
        let session = self.resyncs.0.get_mut(&key).expect("the peer has requested the scan");
        assert!(session.scan.is_none(), "a stream has one scan at a time");
        session.restored.remove(&id);
        // The request may have arrived before this cluster knew that the peer is a member.
        self.memberships.on_resync_requested(key, id);
        session.scan = session.requests.remove(&id).map(|request| ResyncScan::new(request, in_flight_runs));
        session.has_skipped_quarantined |= has_quarantined;
    }

    /// Begins the next page of a stream's scan, if the previous one has been sent.
    pub(in crate::shard) fn advance_scan(
        &mut self,
        key: StreamKey,
        tombstones: &Tombstones,
        meta: &Metadata,
        storage: &mut Storage,
    ) {
        let Some(source) = self.sources.get(&key).filter(|source| source.is_open) else { return };
        let Some(session) = self.resyncs.0.get_mut(&key) else { return };
        let is_due = |scan: &&mut ResyncScan| !scan.is_last_page && !scan.is_busy() && scan.is_page_sent(source.sent);
        let Some(scan) = session.scan.as_mut().filter(is_due) else { return };
        if let Some(RemovalProgress { cursor: after, .. }) = scan.removals.clone() {
            let namespace = scan.namespace;
            if self.send_removals(key, namespace, after, tombstones, meta, storage) {
                return;
            }
        }
        let Some(scan) = self.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut()) else { return };
        scan.removals = None;
        let (namespace, after) = (scan.namespace, scan.cursor.clone());
        let id = storage.begin_read(ReadPurpose::Runs(key), Load::Runs { namespace, after, limit: PAGE_SIZE });
        if let Some(scan) = self.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut()) {
            (scan.loading, scan.watermark) = (Some(id), None);
        }
    }

    /// Whether a resync to a cluster has left out quarantined tasks.
    pub(in crate::shard) fn has_skipped_quarantined(&self, to: ClusterId) -> bool {
        self.resyncs.0.iter().any(|(key, session)| key.cluster == to && session.has_skipped_quarantined)
    }

    /// The streams that carry a run.
    pub(in crate::shard) fn streams_for(&self, run: &RunKey, meta: &Metadata) -> Vec<StreamKey> {
        let carries =
            |key: &StreamKey| meta.is_member(key.cluster, run.workflow.namespace) && meta.is_on_stream(*key, run);
        self.sources.keys().copied().filter(carries).collect()
    }

    /// Handles a loaded page of a namespace's runs. Returns those to send, and whether the page is the last.
    pub(in crate::shard) fn on_runs_loaded(
        &mut self,
        now: Timestamp,
        key: StreamKey,
        id: LoadId,
        loaded: Loaded,
        meta: &Metadata,
        timers: &mut Timers,
    ) -> Option<(BTreeSet<RunKey>, bool)> {
        let topology = &meta.topology;
        let (local_shard_count, peer_shard_count) =
            (topology.shards_of(topology.current_id()), topology.shards_of(key.cluster));
        let here = meta.shard;
        let scan = self.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut());
        let scan = scan.filter(|scan| scan.loading == Some(id))?;
        scan.loading = None;
        let Loaded::Runs(runs) = loaded else {
            timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
            return None;
        };
        scan.is_last_page = runs.len() < PAGE_SIZE;
        scan.cursor = runs.last().map(|run| (run.workflow.workflow.clone(), run.run)).or(scan.cursor.take());
        let is_in_shard = |run: &RunKey, count: Option<u32>, shard: ShardId| {
            count.is_none_or(|count| shard_of(run.workflow.namespace, &run.workflow.workflow, count) == shard)
        };
        let relevant = runs
            .into_iter()
            .chain(scan.in_flight_runs.drain(..))
            .filter(|run| is_in_shard(run, local_shard_count, here) && is_in_shard(run, peer_shard_count, key.shard));
        scan.pending_runs = relevant.collect();
        Some((scan.pending_runs.clone(), scan.is_last_page))
    }

    /// Whether the announcements of a stream's pages can wait for its next scan.
    pub(in crate::shard) fn may_defer_announcements(&self, key: StreamKey) -> bool {
        self.resyncs
            .0
            .get(&key)
            .is_some_and(|it| !it.requests.is_empty() && it.unannounced_pages.len() < MAX_UNANNOUNCED_PAGES)
    }

    /// Whether a stream's scan is reading a page.
    pub(in crate::shard) fn is_scanning(&self, key: StreamKey) -> bool {
        self.resyncs.0.get(&key).and_then(|session| session.scan.as_ref()?.loading).is_some()
    }

    /// Records that the tasks of a run were written or were not needed. Returns whether the scan was waiting for that.
    pub(in crate::shard) fn on_run_resynced(&mut self, key: StreamKey, run: &RunKey, storage: &Storage) -> bool {
        if let Some(source) = self.sources.get_mut(&key) {
            source.last_resync = storage.next_task_id();
        }
        let Some(session) = self.resyncs.0.get_mut(&key) else { return false };
        session.unreadable.remove(run);
        session.sent_runs += 1;
        session.scan.as_mut().is_some_and(|scan| scan.pending_runs.remove(run))
    }

    /// Once a whole page is written, queues its announcement behind the tasks below `end`. Returns whether it did. The last
    /// page carries the `summary` of its namespace: since when this store has lost no run, and its version vector.
    pub(in crate::shard) fn announce_page(
        &mut self,
        key: StreamKey,
        end: TaskId,
        summary: impl FnOnce(NamespaceId) -> (Option<Timestamp>, VersionVector),
    ) -> bool {
        let Some(session) = self.resyncs.0.get_mut(&key) else { return false };
        let Some(scan) = session.scan.as_mut().filter(|scan| !scan.is_busy() && scan.watermark.is_none()) else {
            return false;
        };
        scan.watermark = Some(end);
        let (namespace, request_number, is_complete) = (scan.namespace, scan.request_number, scan.is_last_page);
        let (intact_since, vector) = if is_complete { summary(namespace) } else { Default::default() };
        let after = scan.cursor.clone();
        session
            .unannounced_pages
            .push((end, ResyncProgress { namespace, request_number, after, is_complete, intact_since, vector }));
        true
    }

    /// Handles a run that cannot be read. It is retried with exponential backoff for as long as the stream is open. The
    /// scan waits for a while, because the store's failure may be transient. Then it skips the run, and `true` is returned.
    pub(in crate::shard) fn on_unreadable(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        key: StreamKey,
        timers: &mut Timers,
    ) -> bool {
        let Some(session) = self.resyncs.0.get_mut(&key) else { return false };
        let unreadable = session.unreadable.entry(run.clone()).or_default();
        let retry_at = now + (RETRY_DELAY * (1 << unreadable.attempts.min(MAX_BACKOFF_DOUBLINGS)));
        unreadable.attempts += 1;
        unreadable.retry_at = Some(retry_at);
        let attempts = unreadable.attempts;
        timers.set_no_later_than(Timer::ResyncRetry, retry_at);
        if let Some(scan) = session.scan.as_mut().filter(|_| attempts == MAX_READ_ATTEMPTS) {
            scan.pending_runs.remove(run);
        }
        attempts == MAX_READ_ATTEMPTS
    }

    /// Takes the unreadable runs whose backoff is over.
    pub(in crate::shard) fn take_due_unreadable(
        &mut self,
        now: Timestamp,
        timers: &mut Timers,
    ) -> Vec<(RunKey, StreamKey)> {
        let mut due = Vec::new();
        for (key, session) in &mut self.resyncs.0 {
            for (run, unreadable) in &mut session.unreadable {
                if unreadable.retry_at.is_some_and(|retry_at| retry_at <= now) {
                    unreadable.retry_at = None;
                    due.push((run.clone(), *key));
                }
            }
        }
        let all = self.resyncs.0.values().flat_map(|session| session.unreadable.values());
        timers.replace(Timer::ResyncRetry, all.filter_map(|unreadable| unreadable.retry_at).min());
        due
    }
}

/// Runs per page. New writes are delayed by at most one page.
const PAGE_SIZE: usize = 64;
/// The announcements of empty namespaces that share a frame.
const MAX_UNANNOUNCED_PAGES: usize = 128;
/// How often a run is read before the scan skips it. These attempts take half a minute.
const MAX_READ_ATTEMPTS: u32 = 10;
/// How many times the backoff doubles.
const MAX_BACKOFF_DOUBLINGS: u32 = 6;
