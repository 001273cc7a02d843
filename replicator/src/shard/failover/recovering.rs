//! Recovery after the store was restored from a backup.
//!
//! Everything written after the backup is lost here, but peers have most of it. That creates two hazards. The shard
//! could continue writing as if nothing had happened: its next event would reuse the id and version of a lost one, and
//! two clusters would hold different events under the same identity. Or it could continue as a standby with a gap:
//! peers remember what they have sent, and send only what is new.
//!
//! The shard record names the store incarnation in which it was written. When it is read in another incarnation, the
//! shard
//!
//! 1. acquires a range far above any that was ever assigned, so that no task id is reused;
//! 2. requests a resync from every cluster of each namespace, like a cluster that joins late;
//! 3. decides nothing for a namespace until these resyncs are complete, and the runs that were removed since the backup
//!    are gone (`sweeping.rs`). If the namespace is active here, the shard also waits until the cluster has resumed it in
//!    this incarnation under a new version ([`crate::namespace::recovery`]), so that new events never reuse a lost
//!    event's id and version;
//! 4. then makes every peer request a resync, because some peers may have more of this cluster's writes than others.
//!
//! A cluster that is permanently gone sends nothing. The shard does not wait for a cluster that an operator has removed
//! from the namespace or disconnected. If this cluster itself is removed, or was no member at the time of the backup, it
//! writes no events until it has rejoined and recovered.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::recoveries::Recovery;
use crate::{
    ids::{ClusterId, FailoverVersion, NamespaceId},
    io::{Report, StreamKey, StreamRole},
    namespace::{Namespace, recovery},
    shard::{Shard, timers::Timer},
    time::Timestamp,
};

impl Shard {
    /// Requests a resync of every namespace that other clusters have, because the shard record was written in another
    /// store incarnation.
    pub(in crate::shard) fn begin_recovery(&mut self, now: Timestamp) {
        let known: Vec<NamespaceId> = self.namespaces.keys().copied().collect();
        known.into_iter().for_each(|id| self.recover_namespace(now, id));
        self.report(Report::Restored { namespaces: self.failover.recoveries.running.len() });
    }

    /// Starts the recovery of a namespace that this cluster has joined since the backup, or has rejoined while recovering.
    pub(super) fn recover_if_unknown(&mut self, now: Timestamp, id: NamespaceId) {
        let needs_recovery = |known: &Namespace| {
            self.store_incarnation
                .is_some_and(|store_incarnation| recovery::needs_shard_recovery(known, store_incarnation))
        };
        // Leaving a namespace cancels the resyncs of its recovery.
        let is_due = self.failover.is_recovering(id) || self.namespaces.get(&id).is_some_and(needs_recovery);
        if is_due && !self.receiver.resyncs().is_started(id) {
            self.recover_namespace(now, id);
        }
    }

    pub(super) fn recover_namespace(&mut self, now: Timestamp, id: NamespaceId) {
        // The cluster may have rejoined after the backup, and peers count on what it received then.
        if self.has_left(id) && self.failover.recoveries.interrupted.insert(id) {
            self.timers.set(Timer::Record, now);
        }
        let me = self.topology.current();
        let Some(known) = self.namespaces.get(&id).filter(|known| known.is_global && known.is_on(me)) else {
            return;
        };
        let unrequested: BTreeSet<ClusterId> = known.peers(&self.topology).collect();
        // An operator may have removed the last peer before the recovery was recorded.
        if !unrequested.is_empty()
            || self
                .store_incarnation
                .is_some_and(|store_incarnation| recovery::needs_shard_recovery(known, store_incarnation))
        {
            self.failover.recoveries.running.insert(id, Recovery { unrequested, ..Recovery::default() });
            self.receiver.reset_resync(id);
            self.timers.set(Timer::Record, now);
        }
    }

    /// Recovers the namespaces that this cluster left before their recovery ended, and has rejoined. Forgets removed ones.
    fn restart_interrupted_recoveries(&mut self, now: Timestamp) {
        let is_due = |id: &NamespaceId| self.namespaces.contains_key(id) && !self.has_left(*id);
        for id in self.failover.recoveries.interrupted.iter().copied().filter(is_due).collect::<Vec<_>>() {
            self.failover.recoveries.interrupted.remove(&id);
            self.timers.set(Timer::Record, now);
            if !self.namespaces[&id].is_removed() {
                self.recover_namespace(now, id);
                self.flush_buffers(now, id);
            }
        }
    }

    /// The lowest version under which this store may write, if that is known.
    pub(in crate::shard) fn version_floor(&self, namespace: &Namespace) -> Option<FailoverVersion> {
        let is_resumed = !self.store_incarnation.is_some_and(|it| recovery::needs_shard_recovery(namespace, it));
        (is_resumed && !self.failover.may_lack_own_events(namespace.id)).then_some(namespace.version_floor)
    }

    /// Whether the namespace goes on without this cluster.
    fn has_left(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|known| !known.is_on(self.topology.current()) && !known.is_removed())
    }

    /// Requests resyncs from the clusters whose shard count was not known earlier.
    pub(in crate::shard) fn request_recovery_resyncs(&mut self, now: Timestamp) {
        self.restart_interrupted_recoveries(now);
        for (id, recovery) in &mut self.failover.recoveries.running {
            let Some(namespace) = self.namespaces.get(id) else { continue };
            recovery.unrequested.retain(|cluster| {
                let is_member = self.topology.name_of(*cluster).is_some_and(|name| namespace.is_on(name));
                if !is_member || self.topology.is_temporal(*cluster) {
                    return false;
                }
                let streams: Vec<StreamKey> = (self.topology.overlapping_shards(self.id, *cluster))
                    .map(|shard| StreamKey { cluster: *cluster, shard, role: StreamRole::Target })
                    .collect();
                streams.iter().for_each(|stream| self.receiver.request_resync(*stream, *id));
                if !streams.is_empty() {
                    self.timers.set(Timer::Record, now);
                }
                streams.is_empty()
            });
        }
        self.finish_recoveries(now);
    }

    /// The clusters whose resync the namespace is still waiting for.
    fn awaited_clusters(&self, id: NamespaceId, recovery: &Recovery) -> BTreeSet<ClusterId> {
        let pending = self.receiver.resyncs().pending_streams(id).map(|stream| stream.cluster);
        let is_connected_member = |cluster: &ClusterId| {
            let name = self.topology.name_of(*cluster).filter(|name| self.topology.is_connected(name));
            name.is_some_and(|name| self.namespaces.get(&id).is_none_or(|known| known.is_on(name)))
        };
        recovery.unrequested.iter().copied().chain(pending).filter(is_connected_member).collect()
    }

    /// The namespaces that are waiting for a resync from the peer.
    pub(in crate::shard) fn namespaces_awaiting(&self, peer: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        let recovering = self.failover.recoveries.running.iter();
        recovering
            .filter(move |(id, recovery)| self.awaited_clusters(**id, recovery).contains(&peer))
            .map(|(id, _)| *id)
    }

    /// Whether any namespace is still recovering from a restore of the store.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        !self.failover.recoveries.running.is_empty()
    }

    /// Resumes the namespaces whose resyncs are complete.
    pub(in crate::shard) fn finish_recoveries(&mut self, now: Timestamp) {
        if self.failover.recoveries.running.is_empty() || !self.is_ready() {
            return;
        }
        let (mut finished, mut next_due) = (Vec::new(), None);
        for id in self.failover.recoveries.running.keys().copied().collect::<Vec<_>>() {
            let (is_finished, due) = self.advance_recovery(now, id);
            finished.extend(is_finished.then_some(id));
            next_due = next_due.into_iter().chain(due).min();
        }
        self.timers.replace(Timer::Recovery, next_due);
        self.failover.recoveries.running.retain(|id, _| !finished.contains(id));
        // Before any run expires: its removal must know that peers may lack its close.
        if self.failover.recoveries.running.is_empty() {
            self.force_gaps(now);
        }
        if !finished.is_empty() {
            self.advance_resyncs();
        }
        for id in finished {
            self.timers.set(Timer::Record, now);
            if self.has_left(id) {
                self.failover.recoveries.interrupted.insert(id);
            }
            self.report(Report::Recovered { namespace: id });
            self.reprocess_tasks(now, [id]);
            self.advance_namespace(now, id);
        }
    }

    /// Returns whether the namespace can resume, and when that must be checked again.
    fn advance_recovery(&mut self, now: Timestamp, id: NamespaceId) -> (bool, Option<Timestamp>) {
        let is_resynced =
            self.failover.recoveries.running.get(&id).is_some_and(|it| self.awaited_clusters(id, it).is_empty());
        let Some(recovery) = self.failover.recoveries.running.get_mut(&id).filter(|_| is_resynced) else {
            return (false, None);
        };
        // A quarantined task that is applied later would not be replicated to any other cluster. So wait for such
        // tasks, but not for long: most transient causes clear quickly.
        let deadline = *recovery.quarantine_deadline.get_or_insert(now + QUARANTINE_TIMEOUT);
        if now < deadline && self.quarantine.contains_namespace(id) {
            return (false, Some(deadline));
        }
        let (is_swept, due) = self.advance_sweep(now, id, deadline);
        // Until then, the record may lack members.
        let is_resumed = |it: &Namespace| !it.is_on(self.topology.current()) || it.resumed_in == self.store_incarnation;
        (is_swept && self.namespaces.get(&id).is_some_and(is_resumed), due)
    }

    /// Only this cluster can replicate what it wrote before the restore. Treats all older tasks as deleted, so that
    /// every peer detects a gap and requests a resync.
    fn force_gaps(&mut self, now: Timestamp) {
        let Some(ids) = self.storage.task_ids() else { return };
        self.sender.abandon_queue(ids.next());
        self.send_to_all_peers(now);
    }
}

/// How long a recovering namespace waits for quarantined tasks.
const QUARANTINE_TIMEOUT: Duration = Duration::from_secs(10);
