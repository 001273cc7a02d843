//! Routes the events of outbound streams, and the runs that a resync sends.

use alloc::{string::String, vec::Vec};

use proto::meridian::replication::v1::Wanted as WantedWire;

use crate::{
    ids::{ClusterId, NamespaceId, RunId, RunKey},
    io::{Frame, Lag, LoadId, Loaded, Report, StreamEvent, StreamKey},
    placement::VersionMap,
    shard::{
        Shard,
        rollback::Suspicion,
        sender::{FrameFlags, next_tick, schedule_frontier},
        status::PeerReplicationStatus,
        timers::{Timer, is_wide},
        work::Work,
        workflows::Slot,
    },
    stream::{PeerContact, Target, pacing::Pacing, source::Priorities},
    task::Quarantined,
    time::Timestamp,
};

impl Shard {
    /// Handles an event of an outbound stream.
    pub(super) fn on_source_event(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        schedule_frontier(&mut self.timers, &self.meta, now);
        match event {
            StreamEvent::Opened => {
                let active_elsewhere: Vec<(NamespaceId, VersionMap)> = self
                    .meta
                    .namespaces
                    .values()
                    // Includes namespaces that this cluster has left: it may rejoin before the next failover.
                    .filter(|namespace| !namespace.is_active_in(self.meta.topology.current()))
                    .filter(|namespace| !self.gates.is_quiescing(namespace.id))
                    // Only a ready shard knows whether its store was restored.
                    .filter(|namespace| self.is_ready() || namespace.clusters.len() < 3)
                    .map(|namespace| (namespace.id, self.meta.standby_versions(namespace)))
                    .collect();
                self.sender.open_source(now, key, active_elsewhere, &self.meta, &mut self.storage);
                self.schedule_keep_alive(now, key);
            }
            StreamEvent::Closed => {
                return self.sender.close_source(now, key, &self.meta, &self.storage, &mut self.timers);
            }
            StreamEvent::Frame(frame) => {
                let Frame::Ack(state) = *frame else { return };
                if let Some(newest) = state.meridian.as_ref().and_then(|it| it.mismatch) {
                    return self.suspect_rollback(now, Suspicion::PeerHas(key.cluster, newest.into()));
                }
                if let Some(extension) =
                    self.sender.on_ack(now, key, state, &self.meta, &self.storage, &mut self.timers)
                {
                    self.confirmations.on_peer_versions(&extension.failover_versions, &self.meta);
                    self.on_used_task_ids(now, &extension.incarnation_watermarks);
                    self.on_resync_requested(now, key, extension.wanted);
                    self.sender.check_resync_acked(now, key, &self.meta, &mut self.timers);
                }
            }
        }
        self.send_to_peer(now, key);
        self.check_handovers();
    }

    /// Sends the readable tasks to every peer: immediately after an idle period, otherwise at the next tick of an
    /// interval that all shards share, so that writes are batched. While a failover or handover is waiting for a peer,
    /// tasks are always sent immediately.
    pub(super) fn schedule_send(&mut self, now: Timestamp) {
        if self.sender.claim_tick(now, self.is_urgent(), &mut self.timers) {
            self.send_to_all_peers(now);
        }
    }

    /// The same after a commit. A shard of a wide cluster is idle before nearly every write, so it always waits for the tick.
    pub(super) fn schedule_send_of_write(&mut self, now: Timestamp, has_tasks: bool) {
        if has_tasks && is_wide(&self.meta) {
            self.sender.skip_tick(now, &self.timers);
        }
        self.schedule_send(now);
    }

    /// Sends the readable tasks to every peer.
    pub(super) fn send_to_all_peers(&mut self, now: Timestamp) {
        for key in self.sender.open_streams() {
            self.send_to_peer(now, key);
        }
        self.check_handovers();
    }

    /// Lets the shard ask for [permits](crate::stream::pacing). The driver must then answer [`Self::poll_pacing`].
    #[must_use]
    pub fn with_pacing(mut self) -> Self {
        self.is_paced = true;
        self
    }

    /// What an outbound stream needs from the driver. Poll it after the outputs.
    pub fn poll_pacing(&mut self) -> Option<(StreamKey, Pacing)> {
        self.sender.poll_pacing()
    }

    /// Handles the permit that an outbound stream has requested since it was last opened.
    pub fn handle_permit(&mut self, now: Timestamp, key: StreamKey) {
        self.confirmations.set_time(now);
        self.sender.on_permit(key);
        self.send_to_peer(now, key);
        self.check_handovers();
    }

    /// Whether a handover or an output waits for a peer's acknowledgement.
    fn is_urgent(&self) -> bool {
        self.handovers.is_urgent() || self.confirmations.is_urgent()
    }

    fn send_to_peer(&mut self, now: Timestamp, key: StreamKey) {
        let is_recovering = |id| self.recoveries.may_lack_own_events(id);
        let is_awaited = |id| self.confirmations.has_replicas(id) || self.handovers.concerns(id);
        let is_paced = self.is_paced && (self.confirmations.may_be_needed() || self.handovers.is_any_running());
        let priorities = Priorities { is_awaited: &is_awaited, is_any_awaited: self.is_urgent(), is_paced };
        let flags = FrameFlags::new(priorities, &is_recovering);
        if self.sender.send(now, key, (&flags, &mut self.tombstones), &self.meta, &mut self.storage, &mut self.timers) {
            self.advance_resync(key);
        }
        if self.sender.awaits_proof(&self.storage) && self.timers.get(Timer::OwnershipProof).is_none() {
            self.prove_ownership(now);
        }
    }

    /// Sends older tasks that were read from the store.
    pub(super) fn send_backlog(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        if self.sender.on_backlog_loaded(now, key, (id, loaded), &self.meta, &self.storage, &mut self.timers) {
            self.send_to_peer(now, key);
            self.check_handovers();
        }
    }

    /// The lag of each peer shard.
    pub fn lags(&self) -> impl Iterator<Item = Lag> + '_ {
        self.sender.stream_lags(&self.meta, &self.storage).into_iter()
    }

    /// The replication status of each peer, as far as it is known from memory.
    pub fn peer_statuses(&self) -> impl Iterator<Item = PeerReplicationStatus> + '_ {
        let peers = self.meta.topology.clusters().map(|(_, id)| id).filter(|id| *id != self.meta.topology.current_id());
        peers.map(|peer| self.peer_status(peer))
    }

    fn peer_status(&self, peer: ClusterId) -> PeerReplicationStatus {
        let mut status = self.sender.outbound_status(peer, &self.storage);
        // Events that are buffered behind a started workflow task were also acknowledged to callers, and are replicated
        // only when that task ends.
        for (key, slot) in self.workflows.iter().filter(|(key, _)| self.meta.is_active(key)) {
            for event in slot.runs().flat_map(|run| &run.state.local.buffered) {
                let entry = status.unreplicated.entry(key.namespace).or_default();
                entry.events += 1;
                entry.bytes += prost::Message::encoded_len(event) as u64;
                entry.workflows.insert(key.clone());
            }
        }
        PeerReplicationStatus {
            received: self
                .receiver
                .targets()
                .filter(|target| target.key.cluster == peer)
                .map(Target::contact)
                .reduce(PeerContact::merge),
            recovering: self.recoveries.namespaces_awaiting(peer, &self.receiver, &self.meta),
            ..status
        }
    }

    /// Handles a peer shard's resync requests.
    fn on_resync_requested(&mut self, now: Timestamp, key: StreamKey, requests: Vec<WantedWire>) {
        let recovering = Vec::from_iter(
            requests.iter().filter(|it| it.is_restored).filter_map(|it| NamespaceId::parse(&it.namespace_id).ok()),
        );
        if !recovering.is_empty() {
            self.on_peer_restored(now, key, &recovering);
        }
        for id in recovering {
            self.quarantine.reset_backoff(now, key.cluster, id);
        }
        self.sender.add_resync_requests(key, requests, &self.meta);
        self.advance_resync(key);
    }

    /// Advances the resyncs to all peers.
    pub(super) fn advance_resyncs(&mut self) {
        for key in self.sender.resync_streams() {
            self.advance_resync(key);
        }
    }

    pub(super) fn advance_resync(&mut self, key: StreamKey) {
        if !self.is_ready() {
            return;
        }
        if let Some((next, is_restored)) =
            self.sender.next_scan(key, &|id| self.recoveries.may_lack_own_events(id), &self.meta)
        {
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
            if is_restored && self.quarantine.may_release_soon(key.cluster, next) {
                return;
            }
            let written = self.storage.writes_in_flight().filter_map(|in_flight| in_flight.workflow.as_ref());
            let slots = written.filter(|key| key.namespace == next).filter_map(|key| self.workflows.get(key));
            let in_flight_runs = slots.flat_map(Slot::runs).map(|run| run.state.run.clone()).collect();
            self.sender.begin_scan(key, next, in_flight_runs, self.quarantine.contains_namespace(next));
        }
        self.sender.advance_scan(key, &self.tombstones, &self.meta, &mut self.storage);
    }

    /// Resyncs a run, if necessary, after its last task has left quarantine. If the cluster that sent the task was
    /// restored from a backup, it may have lost those events, and its resync did not include them. Then only this
    /// cluster has them, and sends the run to all peers. `is_inherited` means that a previous owner of the shard may
    /// have seen evidence of such a restore.
    pub(super) fn resync_released_run(&mut self, now: Timestamp, run: &RunKey, last: &Quarantined, is_inherited: bool) {
        if is_inherited
            || self.sender.has_skipped_quarantined(last.cluster)
            || self.receiver.is_restored_since(last.cluster, last.source)
        {
            // The task may have started another run.
            let cached = self.workflows.get(&run.workflow).into_iter().flat_map(Slot::runs).map(|it| &it.state);
            let successors = cached.filter(|it| {
                RunId::parse(&it.execution.start.attributes.continued_execution_run_id).is_ok_and(|id| id == run.run)
            });
            for run in Vec::from_iter([run].into_iter().chain(successors.map(|it| &it.run)).cloned()) {
                for key in self.sender.streams_for(&run, &self.meta) {
                    self.park_and_advance(now, run.workflow.clone(), Work::Resync(run.clone(), key));
                }
            }
        }
    }

    /// Has the removed runs of a loaded page sent.
    pub(super) fn resync_removals(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        if self.sender.on_removals_loaded(now, key, (id, loaded), &self.meta, &mut self.storage, &mut self.timers) {
            self.advance_resync(key);
        }
    }

    /// Has the runs of a loaded page sent.
    pub(super) fn resync_page(&mut self, now: Timestamp, key: StreamKey, id: LoadId, loaded: Loaded) {
        let Some((runs, is_last)) = self.sender.on_runs_loaded(now, key, id, loaded, &self.meta, &mut self.timers)
        else {
            return;
        };
        let is_empty = is_last && runs.is_empty();
        for run in runs {
            self.park_and_advance(now, run.workflow.clone(), Work::Resync(run, key));
        }
        if !self.finish_resync_page(key) {
            return;
        }
        // The announcements of many namespaces without runs share a frame.
        if is_empty && self.sender.may_defer_announcements(key) {
            self.advance_resync(key);
            if self.sender.is_scanning(key) {
                return self.timers.set_if_unset(Timer::Send, next_tick(now));
            }
        }
        self.schedule_send(now);
    }

    /// Records that the resync tasks of these runs were written or were not needed.
    pub(super) fn on_runs_resynced(&mut self, now: Timestamp, resynced: &[(StreamKey, RunKey)]) {
        for (key, run) in resynced {
            if self.sender.on_run_resynced(*key, run, &self.storage) && self.finish_resync_page(*key) {
                self.schedule_send(now);
            }
        }
    }

    fn finish_resync_page(&mut self, key: StreamKey) -> bool {
        let summary = |id| {
            let has_all = self.receiver.resyncs().is_complete_for(id, key.cluster)
                && !self.recoveries.is_recovering(id)
                && !self.quarantine.contains_namespace(id);
            (self.meta.intact_since().filter(|_| has_all), self.stability.vector(id).cloned().unwrap_or_default())
        };
        self.storage.range().is_some() && self.sender.announce_page(key, self.storage.next_task_id(), summary)
    }

    /// Handles a run that cannot be read for a resync.
    pub(super) fn on_resync_run_unreadable(&mut self, now: Timestamp, run: RunKey, key: StreamKey, reason: String) {
        if self.sender.on_unreadable(now, &run, key, &mut self.timers) {
            if self.finish_resync_page(key) {
                self.schedule_send(now);
            }
            self.storage.report(Report::UnreadableRun { run, to: key.cluster, reason });
        }
    }

    pub(super) fn retry_unreadable_runs(&mut self, now: Timestamp) {
        for (run, key) in self.sender.take_due_unreadable(now, &mut self.timers) {
            self.park_and_advance(now, run.workflow.clone(), Work::Resync(run, key));
        }
    }
}
