//! Removes the open runs of a backup that have closed since and been removed from every cluster.
//!
//! A resync cannot name such a run: it was stable, and left no tombstone. So the shard asks for each of its open runs before it
//! resumes. That a peer lacks a run proves a removal only if the peer once had it. Its version vector shows that. Where there
//! is none, as with a store that has never passed a barrier, or where the run was started in a gap of the vector, both of these must hold:
//!
//! - The peer said at the end of its resync that it has a complete copy, and that it was not restored after the backup.
//! - The peer wrote the run's last event: any other may have closed and removed only a losing branch. If this cluster wrote
//!   it, the peer started the run; or this cluster did so before the backup, and the peer has applied every task in the backup.
//!
//! Without that proof the run is kept, because a run that is repeated does less harm than one that is lost.

use alloc::boxed::Box;

use super::{
    Recoveries,
    sweeps::{Check, Question, Sweep},
};
use crate::{
    ids::{NamespaceId, RunKey, TaskId, shard_of},
    io::{Load, LoadId, Loaded, StreamKey},
    namespace::Namespace,
    ndc::RunClock,
    shard::{
        metadata::Metadata,
        sender::Sender,
        storage::{ReadPurpose, Storage},
        timers::RETRY_DELAY,
        work::{InboundOrigin, InboundTask},
    },
    stability::{Backup, VersionVector},
    stream::{Incoming, incoming::IncomingKind, resync::ResyncProgress},
    task::Removal,
    time::Timestamp,
    workflow::{MutableState, state::mutable_state::FirstWrite},
};

impl Recoveries {
    /// Notes what a peer says of itself in the last page of its resync.
    pub(in crate::shard) fn on_resynced(
        &mut self,
        peer: StreamKey,
        page: ResyncProgress,
        own: Option<&VersionVector>,
        meta: &Metadata,
    ) {
        let Some(recovery) = self.running.get_mut(&page.namespace) else { return };
        if page.intact_since.zip(meta.restore).is_some_and(|(since, restore)| since <= restore.backup_time) {
            recovery.intact_peers.insert(peer);
        }
        // A peer that is recovering too responds only afterwards, so of two such clusters only one may ask the other. That is
        // the one with the older backup: the other has the close of every run that was erased before it.
        let empty = VersionVector::default();
        if page.vector.is_ahead_of(own.filter(|_| page.intact_since.is_none()).unwrap_or(&empty)) {
            recovery.peer_vectors.insert(peer, page.vector);
        }
    }

    /// Advances the sweep of a namespace whose resyncs are complete. Until `deadline`, it first waits for peers to
    /// apply the backup's tasks. Returns whether it is done, and when it must be advanced again.
    pub(super) fn advance_sweep(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        deadline: Timestamp,
        sender: &Sender,
        meta: &Metadata,
        storage: &mut Storage,
    ) -> (bool, Option<Timestamp>) {
        let (Some(recovery), Some(restore)) = (self.running.get(&id), meta.restore) else {
            return (true, None);
        };
        if meta.has_left(id) || meta.namespaces.get(&id).is_some_and(Namespace::is_removed) {
            return (true, None);
        }
        if recovery.sweep.is_none() {
            // Half the period allows for clock skew.
            let is_recent = meta.namespaces.get(&id).is_none_or(|it| now.since(restore.backup_time) < it.retention / 2);
            if (is_recent || recovery.intact_peers.is_empty()) && recovery.peer_vectors.is_empty() {
                return (true, None);
            }
            if now < deadline && !recovery.intact_peers.iter().all(|peer| has_applied_backup(sender, meta, *peer, id)) {
                return (false, Some(now + RETRY_DELAY));
            }
        }
        let Some(recovery) = self.running.get_mut(&id) else { return (true, None) };
        let sweep = recovery.sweep.get_or_insert_default();
        for (run, check) in sweep.checks.iter_mut().filter(|(_, check)| check.read.is_due(now)) {
            let purpose = ReadPurpose::Sweep(id, Some(Box::new(run.clone())));
            let load = match &check.asked {
                None => Load::Run(run.clone()),
                Some(Question { peer, versions, .. }) => Load::PeerHistory {
                    from: peer.cluster,
                    run: run.clone(),
                    after: Some(versions.last()),
                    before: None,
                },
            };
            check.read.begin(storage.begin_read(purpose, load));
        }
        if sweep.checks.is_empty() && !sweep.is_last_page && sweep.page.is_due(now) {
            let load = Load::Runs { namespace: id, after: sweep.cursor.clone(), limit: PAGE_SIZE };
            sweep.page.begin(storage.begin_read(ReadPurpose::Sweep(id, None), load));
        }
        (sweep.is_done(), sweep.next_due())
    }

    fn sweep_mut(&mut self, id: NamespaceId) -> Option<&mut Sweep> {
        self.running.get_mut(&id)?.sweep.as_mut()
    }

    pub(in crate::shard) fn on_sweep_page(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        read: LoadId,
        loaded: Loaded,
        meta: &Metadata,
    ) {
        let (here, count) = (meta.shard, meta.topology.shards_of(meta.topology.current_id()));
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

    /// Takes the next step in the check of a run. Returns its removal, if the peer has removed it.
    pub(in crate::shard) fn on_sweep_run(
        &mut self,
        now: Timestamp,
        run: &RunKey,
        read: LoadId,
        loaded: Loaded,
        sender: &Sender,
        meta: &Metadata,
    ) -> Option<InboundTask> {
        let id = run.workflow.namespace;
        let checks = &mut self.sweep_mut(id)?.checks;
        checks.get_mut(run)?.read.in_flight.take_if(|in_flight| *in_flight == read)?;
        let mut check = checks.remove(run)?;
        let (goes_on, removal) = match (check.asked.take(), loaded) {
            (None, Loaded::Run(stored)) => {
                let state = MutableState::read(stored?).ok().filter(MutableState::is_open)?;
                let (peer, versions) =
                    (self.peer_that_had(&state, sender, meta)?, state.histories.current().versions.clone());
                check.asked = Some(Question { peer, versions });
                (true, None)
            }
            // The run is read again until its removal is durable.
            (Some(question), Loaded::PeerNotFound) => {
                (check.read.retry(now), Some(removal_as_by_peer(now, run, question)))
            }
            (asked, Loaded::Failed(_)) => {
                let goes_on = check.read.retry(now);
                // Every later page would wait as long for this peer.
                if let Some(Question { peer, .. }) = asked.filter(|_| !goes_on) {
                    let recovery = self.running.get_mut(&id)?;
                    recovery.intact_peers.remove(&peer);
                    recovery.peer_vectors.remove(&peer);
                }
                (goes_on, None)
            }
            _ => (false, None),
        };
        self.sweep_mut(id)?.checks.extend(goes_on.then(|| (run.clone(), check)));
        removal
    }

    /// A connected peer shard that has certainly had the run, and has lost nothing.
    fn peer_that_had(&self, state: &MutableState, sender: &Sender, meta: &Metadata) -> Option<StreamKey> {
        let (workflow, starter) = (&state.run.workflow, meta.topology.owner(RunClock::at_start(state).version)?);
        let is_connected =
            |peer: &StreamKey| meta.topology.name_of(peer.cluster).is_some_and(|name| meta.topology.is_connected(name));
        let is_member = |peer: &StreamKey| is_connected(peer) && meta.is_member(peer.cluster, workflow.namespace);
        let vectors = self.running.get(&workflow.namespace)?.peer_vectors.iter();
        let backup =
            Backup { cluster: meta.topology.current_id(), incarnation: Some(meta.restore?.backup_incarnation) };
        let covering = vectors.filter(|(_, it)| it.covers(&meta.topology, workflow, state.start_clock(), backup));
        let is_owner = |peer: &StreamKey| meta.topology.is_stream_for(workflow, peer.cluster, peer.cluster, peer.shard);
        if let Some(peer) =
            covering.map(|(peer, _)| *peer).filter(is_owner).filter(is_connected).min_by_key(|peer| !is_member(peer))
        {
            return Some(peer);
        }
        // A run that this cluster started later came back from one peer, and the others may never have had it.
        let is_in_backup = match state.local.first_write {
            // A run that has won over another no longer records its first write.
            FirstWrite::Unknown => {
                state.lineage.reset_that_created(state.run.run).map_or(state.execution.start.time, |reset| reset.time)
                    < meta.restore?.backup_time
            }
            FirstWrite::At(first_write) => first_write < meta.restore?.backup_end,
        };
        let is_own = starter == meta.topology.current_id() && is_in_backup;
        let last_writer = meta.topology.owner(state.last_write_version())?;
        let has_had = |peer: &StreamKey| match last_writer == meta.topology.current_id() {
            true => {
                peer.cluster == starter
                    || is_own
                        && !sender.has_announced_gap(peer.cluster)
                        && has_applied_backup(sender, meta, *peer, workflow.namespace)
            }
            false => peer.cluster == last_writer,
        };
        let intact = self.running.get(&workflow.namespace)?.intact_peers.iter().copied();
        intact.filter(is_owner).filter(is_member).find(has_had)
    }
}

fn has_applied_backup(sender: &Sender, meta: &Metadata, peer: StreamKey, id: NamespaceId) -> bool {
    let name = meta.topology.name_of(peer.cluster);
    name.zip(meta.restore).is_some_and(|(name, restore)| sender.has_applied(name, id, restore.backup_end, meta))
}

/// The run is removed like one that the peer has deleted, so that later events of it would bring it back.
fn removal_as_by_peer(now: Timestamp, run: &RunKey, Question { peer, versions }: Question) -> InboundTask {
    let kind =
        IncomingKind::Deletion { removal: Some(Box::new(Removal::from_versions(versions))), events_missing: false };
    let incoming = Incoming { is_inferred: true, ..Incoming::new(TaskId(0), now, run.clone(), kind) };
    InboundTask { stream: peer, incoming, origin: InboundOrigin::Piggybacked }
}

/// Runs per page, which are checked concurrently.
const PAGE_SIZE: usize = 64;
