//! Resyncs to peers: a paged scan over the runs of a namespace.

use alloc::{string::String, vec::Vec};

use proto::meridian::replication::v1::Wanted as WantedWire;

use super::resyncs::{RemovalProgress, ResyncScan, ResyncSession};
use crate::{
    ids::{NamespaceId, RunId, RunKey, ShardId, StoreIncarnation, WorkflowId, shard_of},
    io::{Load, LoadId, Loaded, Report, StreamKey},
    shard::{
        Shard,
        storage::ReadPurpose,
        timers::{RETRY_DELAY, Timer},
        work::Work,
        workflows::Slot,
    },
    stream::resync::{ResyncProgress, ResyncRequest},
    task::Quarantined,
    time::Timestamp,
    workflow::transaction::draft::TaskIds,
};

impl Shard {
    /// Handles a peer shard's resync requests.
    pub(super) fn on_resync_requested(&mut self, now: Timestamp, key: StreamKey, requests: Vec<WantedWire>) {
        let namespaces = requests.iter().filter_map(|request| NamespaceId::parse(&request.namespace_id).ok());
        // A request may come from a cluster that does not yet know that it has left. Its state at the time it left
        // still counts.
        for namespace in namespaces.filter(|id| self.is_member(key.cluster, *id)).collect::<Vec<_>>() {
            self.sender.memberships.on_resync_requested(key, namespace);
        }
        if requests.iter().any(|request| request.is_restored) {
            self.on_peer_restored(now, key.cluster);
        }
        let session = self.sender.resyncs.0.entry(key).or_default();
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
                self.quarantine.reset_backoff(now, key.cluster, namespace);
            }
            if session.scan.as_ref().is_some_and(|scan| scan.namespace == namespace) {
                session.scan = None;
            }
            session.unreadable.retain(|run, _| run.workflow.namespace != namespace);
        }
        self.advance_resync(key);
    }

    /// Advances all resyncs.
    pub(in crate::shard) fn advance_resyncs(&mut self) {
        for key in self.sender.resyncs.0.keys().copied().collect::<Vec<_>>() {
            self.advance_resync(key);
        }
    }

    /// Advances the resyncs to one peer shard, if the previous page has been sent.
    pub(super) fn advance_resync(&mut self, key: StreamKey) {
        if !self.is_ready() {
            return;
        }
        let Some(peer) = self.topology.name_of(key.cluster) else { return };
        let Some(source) = self.sender.sources.get(&key).filter(|source| source.is_open) else { return };
        let Some(session) = self.sender.resyncs.0.get_mut(&key) else { return };
        if let Some(scan) =
            session.scan.take_if(|scan| scan.is_last_page && !scan.is_busy() && scan.is_page_sent(source.sent))
        {
            session.completed_watermark = session.completed_watermark.max(scan.watermark.unwrap_or_default());
        }
        if session.scan.is_none() {
            let namespaces = &self.namespaces;
            let is_shared = |id: &NamespaceId| namespaces.get(id).is_some_and(|known| known.is_on(peer));
            // A backup may hold runs that were removed since. Only a peer that is recovering, too, cannot wait for that.
            let is_ready = |id: &NamespaceId| !self.failover.is_recovering(*id) || session.restored.contains(id);
            let Some(next) = session.requests.keys().copied().filter(is_ready).find(is_shared) else { return };
            // A cluster that lost its store also gets its own writes back. So wait until everything that it has sent is
            // durable here.
            if self
                .receiver
                .targets()
                .any(|target| target.key.cluster == key.cluster && target.has_pending_from_earlier_stream())
            {
                return;
            }
            // Without its events that are quarantined here, the peer could write different ones under the same ids and
            // versions.
            if session.restored.contains(&next) && self.quarantine.may_release_soon(key.cluster, next) {
                return;
            }
            session.restored.remove(&next);
            // The request may have arrived before this cluster knew that the peer is a member.
            self.sender.memberships.on_resync_requested(key, next);
            let written = self.storage.writes_in_flight().filter_map(|in_flight| in_flight.workflow.as_ref());
            let slots = written.filter(|key| key.namespace == next).filter_map(|key| self.workflows.get(key));
            let in_flight_runs = slots.flat_map(Slot::runs).map(|run| run.state.run.clone()).collect();
            session.scan = session.requests.remove(&next).map(|request| ResyncScan::new(request, in_flight_runs));
            session.has_skipped_quarantined |= self.quarantine.contains_namespace(next);
        }
        let is_due = |scan: &&mut ResyncScan| !scan.is_last_page && !scan.is_busy() && scan.is_page_sent(source.sent);
        let Some(scan) = session.scan.as_mut().filter(is_due) else { return };
        if let Some(RemovalProgress { cursor: after, .. }) = scan.removals.clone() {
            let namespace = scan.namespace;
            if self.send_removals(key, namespace, after) {
                return;
            }
        }
        let Some(scan) = self.sender.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut()) else { return };
        scan.removals = None;
        let (namespace, after) = (scan.namespace, scan.cursor.clone());
        let id = self.storage.begin_read(ReadPurpose::Runs(key), Load::Runs { namespace, after, limit: PAGE_SIZE });
        if let Some(scan) = self.sender.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut()) {
            (scan.loading, scan.watermark) = (Some(id), None);
        }
    }

    /// Resyncs a run, if necessary, after its last task has left quarantine. If the cluster that sent the task was
    /// restored from a backup, it may have lost those events, and its resync did not include them. Then only this
    /// cluster has them, and sends the run to all peers. `is_inherited` means that a previous owner of the shard may
    /// have seen evidence of such a restore.
    pub(in crate::shard) fn resync_released_run(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        last: &Quarantined,
        is_inherited: bool,
    ) {
        let (from, task) = (last.cluster, last.source);
        // Only frames with tasks carry the store incarnation. But a restored store's task ids are far above all earlier
        // ones.
        let restore_distance = TaskIds::restore_distance();
        let has_skipped =
            self.sender.resyncs.0.iter().any(|(key, session)| key.cluster == from && session.has_skipped_quarantined);
        let is_restored = self.receiver.targets().filter(|target| target.key.cluster == from).any(|target| {
            target.store_incarnation.is_some_and(|store_incarnation| store_incarnation != StoreIncarnation::FIRST)
                || task.0 < target.low_watermark().0.saturating_sub(restore_distance)
        });
        if !is_inherited && !has_skipped && !is_restored {
            return;
        }
        let is_on_stream = |key: &StreamKey| {
            self.is_member(key.cluster, run.workflow.namespace)
                && self.topology.is_stream_for(&run.workflow, key.cluster, key.cluster, key.shard)
        };
        for key in self.sender.sources.keys().copied().filter(is_on_stream).collect::<Vec<_>>() {
            self.park_and_advance(now, run.workflow.clone(), Work::Resync(run.clone(), key));
        }
    }

    pub(super) fn scan_mut(&mut self, key: StreamKey) -> Option<&mut ResyncScan> {
        self.sender.resyncs.0.get_mut(&key)?.scan.as_mut()
    }

    /// Handles a loaded page of a namespace's runs.
    pub(in crate::shard) fn on_runs_loaded(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        let topology = &self.topology;
        let (local_shard_count, peer_shard_count) =
            (topology.shards_of(topology.current_id()), topology.shards_of(key.cluster));
        let here = self.id;
        let scan = self.sender.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut());
        let Some(scan) = scan.filter(|scan| scan.loading == Some(id)) else { return };
        scan.loading = None;
        let Loaded::Runs(runs) = loaded else {
            self.timers.set_if_unset(Timer::Send, now + RETRY_DELAY);
            return;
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
        let is_empty = scan.is_last_page && scan.pending_runs.is_empty();
        for run in scan.pending_runs.clone() {
            self.park_and_advance(now, run.workflow.clone(), Work::Resync(run, key));
        }
        if !self.finish_resync_page(key) {
            return;
        }
        if is_empty && self.begin_next_scan(key) {
            self.defer_send(now);
        } else {
            self.schedule_send(now);
        }
    }

    /// After a namespace without runs in this shard, begins the next one. Returns whether it did: the announcements of
    /// many such namespaces then share a frame.
    fn begin_next_scan(&mut self, key: StreamKey) -> bool {
        let may_wait = |session: &ResyncSession| {
            !session.requests.is_empty() && session.unannounced_pages.len() < MAX_UNANNOUNCED_PAGES
        };
        if !self.sender.resyncs.0.get(&key).is_some_and(may_wait) {
            return false;
        }
        self.advance_resync(key);
        self.scan_mut(key).is_some_and(|scan| scan.loading.is_some())
    }

    /// Records that the resync tasks of these runs were written or were not needed.
    pub(in crate::shard) fn on_runs_resynced(&mut self, now: Timestamp, resynced: &[(StreamKey, RunKey)]) {
        for (key, run) in resynced {
            if let Some(source) = self.sender.sources.get_mut(key) {
                source.last_resync = self.storage.next_task_id();
            }
            if let Some(session) = self.sender.resyncs.0.get_mut(key) {
                session.unreadable.remove(run);
                session.sent_runs += 1;
                self.finish_resync_run(now, *key, run);
            }
        }
    }

    /// Stops the scan from waiting for a run.
    fn finish_resync_run(&mut self, now: Timestamp, key: StreamKey, run: &RunKey) {
        let scan = self.sender.resyncs.0.get_mut(&key).and_then(|session| session.scan.as_mut());
        if scan.is_some_and(|scan| scan.pending_runs.remove(run)) && self.finish_resync_page(key) {
            self.schedule_send(now);
        }
    }

    /// Once the whole page is written, queues the announcement of its completion behind its tasks. Returns whether it
    /// did.
    fn finish_resync_page(&mut self, key: StreamKey) -> bool {
        if self.storage.range().is_none() {
            return false;
        }
        let end = self.storage.next_task_id();
        let Some(session) = self.sender.resyncs.0.get_mut(&key) else { return false };
        let Some(scan) = session.scan.as_mut().filter(|scan| !scan.is_busy() && scan.watermark.is_none()) else {
            return false;
        };
        scan.watermark = Some(end);
        let (namespace, request_number, is_complete) = (scan.namespace, scan.request_number, scan.is_last_page);
        let after = scan.cursor.clone();
        let has_all =
            self.receiver.resyncs().is_complete_for(namespace, key.cluster) && !self.failover.is_recovering(namespace);
        let intact_since = self.intact_since().filter(|_| is_complete && has_all);
        let vector = self.stability.vector(namespace).filter(|_| is_complete).cloned().unwrap_or_default();
        let progress = ResyncProgress { namespace, request_number, after, is_complete, intact_since, vector };
        self.sender.resyncs.0.entry(key).or_default().unannounced_pages.push((end, progress));
        true
    }

    /// Since when the store has lost no run; `None` if an earlier release restored it.
    fn intact_since(&self) -> Option<Timestamp> {
        let is_original = self.store_incarnation == Some(StoreIncarnation::FIRST);
        self.restore.map(|restore| restore.time).or(is_original.then_some(Timestamp::ZERO))
    }

    /// Handles a run that cannot be read. It is retried with exponential backoff for as long as the stream is open. The
    /// scan waits for a while, because the store's failure may be transient. Then it skips the run and reports that to
    /// operators.
    pub(in crate::shard) fn on_resync_run_unreadable(
        &mut self,
        now: Timestamp,
        run: RunKey,
        key: StreamKey,
        reason: String,
    ) {
        let Some(session) = self.sender.resyncs.0.get_mut(&key) else { return };
        let unreadable = session.unreadable.entry(run.clone()).or_default();
        let retry_at = now + (RETRY_DELAY * (1 << unreadable.attempts.min(MAX_BACKOFF_DOUBLINGS)));
        unreadable.attempts += 1;
        unreadable.retry_at = Some(retry_at);
        let attempts = unreadable.attempts;
        self.timers.set_no_later_than(Timer::ResyncRetry, retry_at);
        if attempts == MAX_READ_ATTEMPTS {
            self.finish_resync_run(now, key, &run);
            self.report(Report::UnreadableRun { run, to: key.cluster, reason });
        }
    }

    /// Retries the unreadable runs whose backoff is over.
    pub(in crate::shard) fn retry_unreadable_runs(&mut self, now: Timestamp) {
        let mut due = Vec::new();
        for (key, session) in &mut self.sender.resyncs.0 {
            for (run, unreadable) in &mut session.unreadable {
                if unreadable.retry_at.is_some_and(|retry_at| retry_at <= now) {
                    unreadable.retry_at = None;
                    due.push((run.clone(), *key));
                }
            }
        }
        let all = self.sender.resyncs.0.values().flat_map(|session| session.unreadable.values());
        self.timers.replace(Timer::ResyncRetry, all.filter_map(|unreadable| unreadable.retry_at).min());
        for (run, key) in due {
            self.park_and_advance(now, run.workflow.clone(), Work::Resync(run, key));
        }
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
