//! Routes what makes this shard request a resync, and the steps of a recovery.

use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};

use super::failover::{Completeness, InboundStreams};
use crate::{
    ids::{ClusterId, NamespaceId, RunKey, StoreIncarnation, TaskId, WorkflowKey},
    io::{LoadId, Loaded, Output, Report, StreamKey, StreamRole},
    namespace::Namespace,
    placement::{IdSet, VersionMap},
    shard::{Shard, sender::MembershipChange, timers::Timer, work::Work},
    stream::{relay::Relay, resync::ResyncProgress},
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

impl Shard {
    /// Adds what a namespace's initial members imply to what the shard record says, which was written by `store`.
    ///
    /// The result is the state of a shard that had resynced the namespace while it was empty, and has been down since. So no other
    /// rule needs to know of initial members.
    pub(super) fn adopt(&mut self, namespace: &Namespace, store: StoreIncarnation) {
        let is_initial_member = namespace.initial_members.has_store(self.meta.topology.current_id(), store);
        self.receiver.adopt(namespace.id, is_initial_member);
        if is_initial_member {
            self.sender.adopt(namespace, &self.meta.topology);
        }
    }

    /// Requests the resyncs that a change of a namespace's members makes necessary.
    pub(super) fn update_memberships(&mut self, now: Timestamp, id: NamespaceId) {
        for (cluster, change) in self.sender.record_members(now, id, &self.meta, &self.storage, &mut self.timers) {
            match change {
                MembershipChange::Joined => self.recoveries.add_source(id, cluster),
                MembershipChange::Rejoined => {
                    self.receiver.resync_after_rejoin(now, id, cluster, &self.meta, &mut self.timers);
                    self.recoveries.add_source(id, cluster);
                }
                MembershipChange::Left => self.on_member_left(now, id, cluster),
            }
        }
    }

    pub(super) fn on_member_left(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        if self.meta.namespaces.get(&id).is_some_and(|namespace| !self.inbound().is_quiesced(cluster, namespace)) {
            self.receiver.resync_writes_of_departed(now, id, cluster, &self.meta, &mut self.timers);
        }
    }

    /// Requests a resync of each namespace that this shard has never had in full, according to its record.
    pub(super) fn request_resyncs(&mut self, now: Timestamp) {
        let pending = self.receiver.resyncs().pending().map(|(id, _)| id);
        let ids: BTreeSet<NamespaceId> = self.meta.namespaces.keys().copied().chain(pending).collect();
        self.request_resyncs_of(now, &Vec::from_iter(ids));
    }

    /// The same for some namespaces.
    pub(super) fn request_resyncs_of(&mut self, now: Timestamp, ids: &[NamespaceId]) {
        if !self.meta.is_record_loaded {
            return;
        }
        for &id in ids {
            if self.recoveries.awaits_former_members_until(now, id, &self.receiver, &self.meta).is_none() {
                self.give_up_former_members(now, id);
            }
        }
        for id in self.recoveries.restart_interrupted(now, &mut self.receiver, &self.meta, &mut self.timers) {
            self.flush_buffers(now, id, &IdSet::ALL);
        }
        self.recoveries.request_sources(now, &mut self.receiver, &self.meta, &mut self.timers);
        self.finish_recoveries(now);
        self.receiver.start_resyncs(now, ids, &|id| self.recoveries.is_recovering(id), &self.meta, &mut self.timers);
    }

    fn give_up_former_members(&mut self, now: Timestamp, id: NamespaceId) {
        if self.recoveries.is_recovering(id) && self.meta.is_member(self.meta.topology.current_id(), id) {
            let pending = BTreeSet::from_iter(self.receiver.resyncs().pending_streams(id).map(|stream| stream.cluster));
            for cluster in pending.into_iter().filter(|cluster| !self.meta.is_member(*cluster, id)) {
                self.storage.report(Report::FormerMemberSilent { namespace: id, cluster });
            }
        }
        self.receiver.cancel_resyncs_from_departed(now, id, &self.meta, &mut self.timers);
    }

    /// Handles a peer's announcement that it has deleted tasks below `high` that it had not sent here.
    pub(super) fn on_gap(&mut self, now: Timestamp, key: StreamKey, high: TaskId) {
        let was_member = |id| self.sender.known_members(id).any(|member| member == key.cluster);
        for namespace in
            self.receiver.record_gap(now, (key, high), was_member, &self.meta, &mut self.storage, &mut self.timers)
        {
            // A restored peer announces a gap when it has recovered. More runs may be waiting for it by then.
            if TaskIds::restore_distance() <= high.0 {
                self.lost_targets.schedule(now, namespace, &mut self.timers);
            }
        }
        self.request_resyncs(now);
    }

    /// Records that a peer was restored from a backup, and looks for the children and handlers that it may have lost.
    pub(super) fn on_peer_restored(&mut self, now: Timestamp, key: StreamKey, recovering: &[NamespaceId]) {
        let (peer, stream) = (key.cluster, StreamKey { role: StreamRole::Target, ..key });
        self.receiver.record_restore(now, peer);
        for &id in recovering {
            if self.recoveries.on_peer_restored(id, stream) {
                self.receiver.request_resync(stream, id);
                self.timers.set_if_unset(Timer::Ack, now);
            }
        }
        if !self.recoveries.is_empty() {
            self.timers.set_no_later_than(Timer::Recovery, now);
        }
        self.timers.set(Timer::Record, now);
        let shared = self.meta.namespaces.keys().filter(|namespace| self.meta.is_member(peer, **namespace));
        for namespace in shared.copied().collect::<Vec<_>>() {
            self.lost_targets.schedule(now, namespace, &mut self.timers);
        }
    }

    /// Handles resync pages that are durable here.
    pub(super) fn on_pages_received(&mut self, now: Timestamp, key: StreamKey, pages: Vec<ResyncProgress>) {
        for page in pages {
            let namespace = page.namespace;
            if self.receiver.on_page(now, key, page.clone(), &self.meta, &mut self.timers) {
                self.recoveries.on_resynced(key, page, self.stability.vector(namespace), &self.meta);
                self.on_resync_complete(now, key, namespace);
                if self.receiver.losses().restored(key.cluster).is_some() {
                    self.lost_targets.schedule(now, namespace, &mut self.timers);
                }
            }
            if !self.receiver.resyncs().is_resyncing(namespace) && self.reapplications.on_resync_complete(namespace) {
                self.timers.set(Timer::Reapply, now);
            }
        }
        self.finish_recoveries(now);
    }

    /// Looks for events that a lost store of this cluster wrote after a failover which the namespace's record lacks.
    pub(super) fn check_lost_failover(&mut self, key: &WorkflowKey) {
        let Some(slot) = self.meta.restore.and_then(|_| self.workflows.get(key)) else { return };
        let Some(known) = self
            .meta
            .namespaces
            .get(&key.namespace)
            .filter(|it| it.is_global)
            .map(|it| it.assignment(&key.workflow).version)
        else {
            return;
        };
        let versions = slot.runs().map(|run| run.state.newest_version());
        if let Some(version) = versions.filter(|it| known < *it && self.meta.topology.is_mine(*it)).max() {
            self.storage.emit(Output::ReinstateFailover(key.clone(), version));
        }
    }

    /// Whether this shard has had a complete copy of the namespace.
    #[must_use]
    pub fn is_synced(&self, namespace: NamespaceId) -> bool {
        self.receiver.resyncs().is_complete(namespace) && !self.recoveries.is_recovering(namespace)
    }

    /// The resyncs that this shard is waiting for, by namespace and stream.
    pub fn pending_resyncs(&self) -> impl Iterator<Item = (NamespaceId, StreamKey)> + '_ {
        self.receiver.resyncs().pending()
    }

    /// Whether any namespace is still recovering from a restore of the store.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        !self.recoveries.is_empty()
    }

    /// Resumes the namespaces that have recovered.
    pub(super) fn finish_recoveries(&mut self, now: Timestamp) {
        if self.recoveries.is_empty() || !self.is_ready() {
            return;
        }
        let (mut finished, mut next_due) = (Vec::new(), None);
        for id in self.recoveries.namespaces() {
            if let Some(due) = self.recoveries.awaits_former_members_until(now, id, &self.receiver, &self.meta) {
                next_due = next_due.into_iter().chain([due]).min();
                continue;
            }
            self.give_up_former_members(now, id);
            if self.recoveries.awaited_clusters(id, &self.receiver, &self.meta).is_empty() {
                let (is_finished, due) = self.recoveries.advance_recovery(
                    now,
                    id,
                    self.quarantine.contains_namespace(id),
                    &self.sender,
                    &self.meta,
                    &mut self.storage,
                );
                finished.extend(is_finished.then_some(id));
                next_due = next_due.into_iter().chain(due).min();
            }
        }
        self.timers.replace(Timer::Recovery, next_due);
        for &id in &finished {
            // Without them, the stale copy of another restored cluster would look new here.
            let vectors = self.recoveries.end_recovery(id, &self.meta);
            vectors
                .iter()
                .filter(|_| !self.quarantine.contains_namespace(id))
                .for_each(|it| self.stability.adopt(id, it));
        }
        // Before any run expires: its removal must know that peers may lack its close.
        if self.recoveries.is_empty() {
            self.force_gaps(now);
        }
        if !finished.is_empty() {
            self.advance_resyncs();
        }
        for id in finished {
            self.receiver.start_resyncs(now, &[id], &|_| false, &self.meta, &mut self.timers);
            self.timers.set(Timer::Record, now);
            self.storage.report(Report::Recovered { namespace: id });
            self.reprocess_tasks(now, [id]);
            self.advance_namespace(now, id);
        }
    }

    /// Only this cluster can replicate what it wrote before the restore. Treats all older tasks as deleted, so that
    /// every peer detects a gap and requests a resync.
    fn force_gaps(&mut self, now: Timestamp) {
        let Some(ids) = self.storage.task_ids() else { return };
        self.sender.abandon_queue(ids.next());
        self.announce_quiesced();
        self.send_to_all_peers(now);
    }

    /// Handles the result of a sweep's read: of a run, or else of a page.
    pub(super) fn on_sweep_read(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        read: LoadId,
        run: Option<&RunKey>,
        loaded: Loaded,
    ) {
        match run {
            None => self.recoveries.on_sweep_page(now, id, read, loaded, &self.meta),
            Some(run) => {
                if let Some(removal) = self.recoveries.on_sweep_run(now, run, read, loaded, &self.sender, &self.meta) {
                    self.park_and_advance(now, run.workflow.clone(), Work::Incoming(Box::new(removal)));
                }
            }
        }
        self.finish_recoveries(now);
    }

    /// Asks the survivors of recent failovers for the writes of a lost cluster.
    pub(super) fn check_earlier_writes(&mut self, now: Timestamp) {
        for (id, versions) in self.earlier_writes.take_due(&InboundStreams::new(&self.meta, &self.receiver), &self.meta)
        {
            if self.poll_earlier_writes(now, id, None) != Some(versions) {
                self.earlier_writes.retry(now, id, &mut self.timers);
            }
        }
    }

    /// Returns the failover versions before which this shard has the writes of third clusters, and requests those that
    /// no stream will deliver. `in_sync_at`: the versions of the workflow IDs of which this cluster is the synchronous
    /// replica.
    pub fn poll_earlier_writes(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        in_sync_at: Option<&VersionMap>,
    ) -> Option<VersionMap> {
        let namespace = self.meta.namespaces.get(&id).filter(|_| self.is_ready() && self.is_synced(id))?;
        let streams = InboundStreams::new(&self.meta, &self.receiver);
        match self.earlier_writes.check(now, namespace, in_sync_at, &streams, &self.meta.topology) {
            Completeness::Unchanged(versions) => versions,
            Completeness::AfterResyncs(peers) => {
                for peer in peers {
                    self.receiver.request_resync_from(now, id, peer, &self.meta, &mut self.timers);
                }
                self.timers.set(Timer::Record, now);
                self.is_synced(id).then(|| namespace.placement.versions())
            }
        }
    }

    /// Which of its peers' writes of a workflow this cluster passes on to the other peers.
    pub(super) fn relay(&self, key: &WorkflowKey) -> Relay {
        let id = key.namespace;
        if self.recoveries.is_recovering(id) {
            Relay::None
        } else if self.earlier_writes.is_tracked(id) && self.meta.is_active(key) {
            Relay::All
        } else if self.receiver.resyncs().has_completed(id) {
            Relay::Indirect
        } else {
            Relay::None
        }
    }
}
