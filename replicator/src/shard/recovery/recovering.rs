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
//! A cluster that is permanently gone sends nothing. The shard waits only briefly for one that an operator has removed from
//! the namespace, and not at all for a disconnected one. If this cluster itself is removed, or was no member at the time of
//! the backup, it writes no events until it has rejoined and recovered.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::{Recoveries, Recovery};
use crate::{
    ids::{ClusterId, NamespaceId},
    io::{Report, StreamKey, StreamRole},
    namespace::{Namespace, recovery},
    shard::{
        metadata::Metadata,
        receiver::Receiver,
        sender::Sender,
        storage::Storage,
        timers::{Timer, Timers},
    },
    stability::VersionVector,
    time::Timestamp,
    workflow::transaction::surroundings::VersionFloor,
};

impl Recoveries {
    /// Requests a resync of every namespace that other clusters have, because the shard record was written in another
    /// store incarnation.
    pub(in crate::shard) fn begin_recovery(
        &mut self,
        now: Timestamp,
        sender: &Sender,
        receiver: &mut Receiver,
        meta: &Metadata,
        storage: &mut Storage,
        timers: &mut Timers,
    ) {
        for namespace in meta.namespaces.values() {
            let id = namespace.id;
            self.recover_namespace(now, id, receiver, meta, timers);
            // The members of the backup may have left since, with writes that no other cluster has.
            for cluster in sender.recorded_members(id).filter(|_| namespace.is_on(meta.topology.current())) {
                self.running.entry(id).or_default().unrequested.insert(cluster);
                receiver.reset_resync(id);
            }
        }
        storage.report(Report::Restored { namespaces: self.running.len() });
    }

    /// Starts the recovery of a namespace that this cluster has joined since the backup, or has rejoined while recovering.
    pub(in crate::shard) fn recover_if_unknown(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        receiver: &mut Receiver,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        let needs_recovery = |known: &Namespace| {
            meta.store_incarnation
                .is_some_and(|store_incarnation| recovery::needs_shard_recovery(known, store_incarnation))
        };
        // Leaving a namespace cancels the resyncs of its recovery.
        let is_due = self.is_recovering(id) || meta.namespaces.get(&id).is_some_and(needs_recovery);
        if is_due && !receiver.resyncs().is_started(id) {
            self.recover_namespace(now, id, receiver, meta, timers);
        }
    }

    pub(in crate::shard) fn recover_namespace(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        receiver: &mut Receiver,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        // The cluster may have rejoined after the backup, and peers count on what it received then.
        if meta.has_left(id) && self.interrupted.insert(id) {
            timers.set(Timer::Record, now);
        }
        let me = meta.topology.current();
        let Some(known) = meta.namespaces.get(&id).filter(|known| known.is_global && known.is_on(me)) else {
            return;
        };
        let unrequested: BTreeSet<ClusterId> = known.peers(&meta.topology).collect();
        // An operator may have removed the last peer before the recovery was recorded.
        if !unrequested.is_empty()
            || meta
                .store_incarnation
                .is_some_and(|store_incarnation| recovery::needs_shard_recovery(known, store_incarnation))
        {
            self.running.insert(id, Recovery { unrequested, ..Recovery::default() });
            receiver.reset_resync(id);
            timers.set(Timer::Record, now);
        }
    }

    /// Recovers the namespaces that this cluster left before their recovery ended, and has rejoined. Forgets removed ones.
    /// Returns the former.
    pub(in crate::shard) fn restart_interrupted(
        &mut self,
        now: Timestamp,
        receiver: &mut Receiver,
        meta: &Metadata,
        timers: &mut Timers,
    ) -> Vec<NamespaceId> {
        let mut restarted = Vec::new();
        let is_due = |id: &NamespaceId| meta.namespaces.contains_key(id) && !meta.has_left(*id);
        for id in self.interrupted.iter().copied().filter(is_due).collect::<Vec<_>>() {
            self.interrupted.remove(&id);
            timers.set(Timer::Record, now);
            if !meta.namespaces[&id].is_removed() {
                self.recover_namespace(now, id, receiver, meta, timers);
                restarted.push(id);
            }
        }
        restarted
    }

    /// The lowest version under which this store may write, if that is known.
    pub(in crate::shard) fn version_floor(&self, namespace: &Namespace, meta: &Metadata) -> VersionFloor {
        if self.may_lack_own_events(namespace.id) {
            return VersionFloor::Recovering;
        }
        let is_resumed = !meta.store_incarnation.is_some_and(|it| recovery::needs_shard_recovery(namespace, it));
        if is_resumed { VersionFloor::At(namespace.version_floor) } else { VersionFloor::Undecided }
    }

    /// Requests resyncs from the clusters whose shard count was not known earlier.
    pub(in crate::shard) fn request_sources(
        &mut self,
        now: Timestamp,
        receiver: &mut Receiver,
        meta: &Metadata,
        timers: &mut Timers,
    ) {
        for (id, recovery) in &mut self.running {
            let Some(namespace) = meta.namespaces.get(id) else { continue };
            recovery.unrequested.retain(|cluster| {
                let is_member = meta.topology.name_of(*cluster).is_some_and(|name| namespace.is_on(name));
                if !is_member && former_members_deadline(now, meta).is_none() || meta.topology.is_temporal(*cluster) {
                    return false;
                }
                let streams: Vec<StreamKey> = (meta.topology.overlapping_shards(meta.shard, *cluster))
                    .map(|shard| StreamKey { cluster: *cluster, shard, role: StreamRole::Target })
                    .collect();
                streams.iter().for_each(|stream| receiver.request_resync(*stream, *id));
                if !streams.is_empty() {
                    timers.set(Timer::Record, now);
                }
                streams.is_empty()
            });
        }
    }

    /// The clusters whose resync the namespace is still waiting for.
    pub(in crate::shard) fn awaited_clusters(
        &self,
        id: NamespaceId,
        receiver: &Receiver,
        meta: &Metadata,
    ) -> BTreeSet<ClusterId> {
        let recovery = &self.running[&id];
        let pending = receiver.resyncs().pending_streams(id).map(|stream| stream.cluster);
        let is_connected_member = |cluster: &ClusterId| {
            let name = meta.topology.name_of(*cluster).filter(|name| meta.topology.is_connected(name));
            name.is_some_and(|name| meta.namespaces.get(&id).is_none_or(|known| known.is_on(name)))
        };
        recovery.unrequested.iter().copied().chain(pending).filter(is_connected_member).collect()
    }

    /// Until when the recovery of a namespace still waits for a cluster that has left it.
    pub(in crate::shard) fn awaits_former_members_until(
        &self,
        now: Timestamp,
        id: NamespaceId,
        receiver: &Receiver,
        meta: &Metadata,
    ) -> Option<Timestamp> {
        let is_awaited = |stream: StreamKey| {
            !meta.is_member(stream.cluster, id)
                && meta.topology.name_of(stream.cluster).is_some_and(|name| meta.topology.is_connected(name))
        };
        let deadline = former_members_deadline(now, meta).filter(|_| self.is_recovering(id) && !meta.has_left(id))?;
        receiver.resyncs().pending_streams(id).any(is_awaited).then_some(deadline)
    }

    /// The namespaces that are waiting for a resync from the peer.
    pub(in crate::shard) fn namespaces_awaiting(
        &self,
        peer: ClusterId,
        receiver: &Receiver,
        meta: &Metadata,
    ) -> BTreeSet<NamespaceId> {
        let recovering = self.running.iter();
        recovering
            .filter(move |(id, _)| self.awaited_clusters(**id, receiver, meta).contains(&peer))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns whether the namespace can resume, and when that must be checked again.
    /// Its resyncs must be complete.
    pub(in crate::shard) fn advance_recovery(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        has_quarantined: bool,
        sender: &Sender,
        meta: &Metadata,
        storage: &mut Storage,
    ) -> (bool, Option<Timestamp>) {
        let recovery = self.running.get_mut(&id).expect("the namespace is recovering");
        // A quarantined task that is applied later would not be replicated to any other cluster. So wait for such
        // tasks, but not for long: most transient causes clear quickly.
        let deadline = *recovery.quarantine_deadline.get_or_insert(now + QUARANTINE_TIMEOUT);
        if now < deadline && has_quarantined {
            return (false, Some(deadline));
        }
        let (is_swept, due) = self.advance_sweep(now, id, deadline, sender, meta, storage);
        // Until it is resumed, the record may lack a new version for this cluster, or members that have joined since the backup.
        let (topology, me) = (&meta.topology, meta.topology.current());
        let may_lack_members = |it: &Namespace| {
            it.is_on(me) && topology.clusters().any(|(name, _)| !it.is_on(name) && topology.is_connected(name))
        };
        let is_resumed =
            |it: &Namespace| it.resumed_in == meta.store_incarnation || !it.has_share_in(me) && !may_lack_members(it);
        (is_swept && meta.namespaces.get(&id).is_some_and(is_resumed), due)
    }

    /// Ends the recovery of a namespace, or interrupts it if this cluster has left. Returns the vectors of the peers with which
    /// it has caught up.
    pub(in crate::shard) fn end_recovery(&mut self, id: NamespaceId, meta: &Metadata) -> Vec<VersionVector> {
        let recovery = self.running.remove(&id).expect("the namespace is recovering");
        if meta.has_left(id) {
            self.interrupted.insert(id);
            return Vec::new();
        }
        recovery.peer_vectors.into_values().collect()
    }
}

fn former_members_deadline(now: Timestamp, meta: &Metadata) -> Option<Timestamp> {
    Some(meta.restore?.time + FORMER_MEMBER_TIMEOUT).filter(|deadline| now < *deadline)
}

/// How long after its start a restored shard waits for clusters that have left a namespace. They may be gone permanently.
const FORMER_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a recovering namespace waits for quarantined tasks.
const QUARANTINE_TIMEOUT: Duration = Duration::from_secs(10);
