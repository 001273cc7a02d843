//! Removes the open runs of a backup that have closed since and been removed from every cluster.
//!
//! A resync cannot name such a run: it was stable, and left no tombstone. So the shard asks for each of its open runs before it
//! resumes. That a peer lacks a run proves a removal only if the peer once had it. Its version vector shows that. Where there
//! is none, as with an earlier release, both of these must hold:
//!
//! - The peer said at the end of its resync that it has a complete copy, and that it was not restored after the backup.
//! - The peer wrote the run's last event: any other may have closed and removed only a losing branch. If this cluster wrote
//!   it, the peer started the run; or this cluster did so before the backup, and the peer has applied every task in the backup.
//!
//! Without that proof the run is kept, because a run that is repeated does less harm than one that is lost.

use alloc::boxed::Box;

use super::sweeps::{Check, Sweep};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunKey, TaskId, shard_of},
    io::{Load, LoadId, Loaded, StreamKey},
    namespace::Namespace,
    ndc::RunClock,
    shard::{
        Shard,
        storage::ReadPurpose,
        timers::RETRY_DELAY,
        work::{InboundOrigin, InboundTask, Work},
    },
    stream::{Incoming, incoming::IncomingKind},
    task::Removal,
    time::Timestamp,
    version::VersionHistory,
    workflow::MutableState,
};

impl Shard {
    /// Notes the end of a peer's resync, if that peer has lost no run since the backup.
    pub(in crate::shard) fn note_intact_peer(&mut self, stream: StreamKey, id: NamespaceId, since: Option<Timestamp>) {
        let is_intact = since.zip(self.restore).is_some_and(|(since, restore)| since <= restore.backup_time);
        if let Some(recovery) = self.failover.recoveries.running.get_mut(&id).filter(|_| is_intact) {
            recovery.intact_peers.insert(stream);
        }
    }

    /// Advances the sweep of a namespace whose resyncs are complete. Until `deadline`, it first waits for peers to
    /// apply the backup's tasks. Returns whether it is done, and when it must be advanced again.
    pub(super) fn advance_sweep(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        deadline: Timestamp,
    ) -> (bool, Option<Timestamp>) {
        let (Some(recovery), Some(restore)) = (self.failover.recoveries.running.get(&id), self.restore) else {
            return (true, None);
        };
        if self.namespaces.get(&id).is_some_and(Namespace::is_removed) {
            return (true, None);
        }
        if recovery.sweep.is_none() {
            // Half the period allows for clock skew.
            let is_recent = self.namespaces.get(&id).is_none_or(|it| now.since(restore.backup_time) < it.retention / 2);
            if (is_recent || recovery.intact_peers.is_empty()) && recovery.peer_vectors.is_empty()
                || planted(Defect::BackupReopensRuns)
            {
                return (true, None);
            }
            if now < deadline && !recovery.intact_peers.iter().all(|peer| self.has_applied_backup(*peer, id)) {
                return (false, Some(now + RETRY_DELAY));
            }
        }
        let Some(recovery) = self.failover.recoveries.running.get_mut(&id) else { return (true, None) };
        let sweep = recovery.sweep.get_or_insert_default();
        for (run, check) in sweep.checks.iter_mut().filter(|(_, check)| check.read.is_due(now)) {
            let purpose = ReadPurpose::Sweep(id, Some(Box::new(run.clone())));
            check.read.begin(self.storage.begin_read(purpose, Load::Run(run.clone())));
        }
        if sweep.checks.is_empty() && !sweep.is_last_page && sweep.page.is_due(now) {
            let load = Load::Runs { namespace: id, after: sweep.cursor.clone(), limit: PAGE_SIZE };
            sweep.page.begin(self.storage.begin_read(ReadPurpose::Sweep(id, None), load));
        }
        (sweep.is_done(), sweep.next_due())
    }

    /// Handles the result of a sweep's read: of a run, or else of a page.
    pub(in crate::shard) fn on_sweep_read(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        read: LoadId,
        run: Option<&RunKey>,
        loaded: Loaded,
    ) {
        match run {
            None => self.on_sweep_page(now, id, read, loaded),
            Some(run) => {
                let checks = self.sweep_mut(id).map(|sweep| &mut sweep.checks);
                let checks = checks.filter(|all| all.get(run).is_some_and(|it| it.read.in_flight == Some(read)));
                let Some(check) = checks.and_then(|checks| checks.remove(run)) else { return };
                let undecided = self.check_run(now, run, check, loaded);
                if let Some((sweep, check)) = self.sweep_mut(id).zip(undecided) {
                    sweep.checks.insert(run.clone(), check);
                }
            }
        }
        self.finish_recoveries(now);
    }

    fn sweep_mut(&mut self, id: NamespaceId) -> Option<&mut Sweep> {
        self.failover.recoveries.running.get_mut(&id)?.sweep.as_mut()
    }

    fn on_sweep_page(&mut self, now: Timestamp, id: NamespaceId, read: LoadId, loaded: Loaded) {
        let (here, count) = (self.id, self.topology.shards_of(self.topology.current_id()));
        let Some(sweep) = self.sweep_mut(id).filter(|sweep| sweep.page.in_flight == Some(read)) else { return };
        let Loaded::Runs(runs) = loaded else {
            sweep.page.retry(now);
            return;
        };
        (sweep.page, sweep.is_last_page) = (Default::default(), runs.len() < PAGE_SIZE);
        sweep.cursor = runs.last().map(|run| (run.workflow.workflow.clone(), run.run));
        let is_here = |run: &RunKey| count.is_none_or(|count| shard_of(id, &run.workflow.workflow, count) == here);
        sweep.checks = runs.into_iter().filter(is_here).map(|run| (run, Check::default())).collect();
    }

    /// Takes the next step in the check of a run. Returns the check if it goes on.
    fn check_run(&mut self, now: Timestamp, run: &RunKey, mut check: Check, loaded: Loaded) -> Option<Check> {
        match (check.asked.take(), loaded) {
            (None, Loaded::Run(stored)) => {
                let state = MutableState::decode(stored?).ok().filter(MutableState::is_open)?;
                let (peer, versions) = (self.peer_that_had(&state)?, state.histories.current().versions.clone());
                let (from, after) = (peer.cluster, Some(versions.last()));
                let load = Load::PeerHistory { from, run: run.clone(), after, before: None };
                let purpose = ReadPurpose::Sweep(run.workflow.namespace, Some(Box::new(run.clone())));
                check.read.begin(self.storage.begin_read(purpose, load));
                Some(Check { asked: Some((peer, versions)), ..check })
            }
            // The run is read again until its removal is durable.
            (Some((peer, versions)), Loaded::PeerNotFound) => {
                self.remove_as_peer_did(now, peer, run, versions);
                check.read.retry(now).then_some(check)
            }
            (asked, Loaded::Failed(_)) => {
                if check.read.retry(now) {
                    return Some(check);
                }
                // Every later page would wait as long for this peer.
                let recovery = self.failover.recoveries.running.get_mut(&run.workflow.namespace)?;
                let (peer, _) = asked?;
                recovery.intact_peers.remove(&peer);
                recovery.peer_vectors.remove(&peer);
                None
            }
            _ => None,
        }
    }

    /// A connected peer shard that has certainly had the run, and has lost nothing.
    fn peer_that_had(&self, state: &MutableState) -> Option<StreamKey> {
        let (workflow, starter) = (&state.run.workflow, self.topology.owner(RunClock::at_start(state).version)?);
        let is_member = |peer: &StreamKey| {
            self.topology.name_of(peer.cluster).is_some_and(|name| self.topology.is_connected(name))
                && self.is_member(peer.cluster, workflow.namespace)
        };
        let vectors = self.failover.recoveries.running.get(&workflow.namespace)?.peer_vectors.iter();
        let covering = vectors.filter(|(_, vector)| vector.covers(&self.topology, workflow, state.start_clock()));
        let is_owner = |peer: &StreamKey| self.topology.is_stream_for(workflow, peer.cluster, peer.cluster, peer.shard);
        if let Some(peer) = covering.map(|(peer, _)| *peer).filter(is_owner).find(is_member) {
            return Some(peer);
        }
        // A run that this cluster started later came back from one peer, and the others may never have had it.
        let is_in_backup = match state.local.first_write_task_id {
            // A run that has won over another no longer records its first write.
            TaskId(0) => state.execution.start.time < self.restore?.backup_time,
            first_write => first_write < self.restore?.backup_end,
        };
        let is_own = starter == self.topology.current_id() && is_in_backup;
        let last_writer = self.topology.owner(state.last_write_version())?;
        let has_had = |peer: &StreamKey| match last_writer == self.topology.current_id() {
            true => peer.cluster == starter || is_own && self.has_applied_backup(*peer, workflow.namespace),
            false => peer.cluster == last_writer,
        };
        let intact = self.failover.recoveries.running.get(&workflow.namespace)?.intact_peers.iter().copied();
        intact.filter(is_owner).filter(is_member).find(has_had)
    }

    fn has_applied_backup(&self, peer: StreamKey, id: NamespaceId) -> bool {
        let name = self.topology.name_of(peer.cluster);
        name.zip(self.restore).is_some_and(|(name, restore)| self.has_applied(name, id, restore.backup_end))
    }

    /// Removes a run like one that the peer has deleted, so that later events of it would bring it back.
    fn remove_as_peer_did(&mut self, now: Timestamp, stream: StreamKey, run: &RunKey, versions: VersionHistory) {
        let removal = Some(Box::new(Removal::from_versions(versions)));
        let kind = IncomingKind::Deletion { removal, events_missing: false };
        let incoming = Incoming::new(TaskId(0), now, run.clone(), kind);
        let inbound = InboundTask { stream, incoming, origin: InboundOrigin::Piggybacked };
        self.park_and_advance(now, run.workflow.clone(), Work::Incoming(Box::new(inbound)));
    }
}

/// Runs per page, which are checked concurrently.
const PAGE_SIZE: usize = 64;
