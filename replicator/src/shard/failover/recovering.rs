//! A store that was restored from a backup.
//!
//! What was written after the backup is gone here, but peers have most of it. This brings two dangers. The shard could
//! go on writing as if nothing had happened: its next event would have the id and the version of a lost one, and two
//! clusters would hold different events under one name. Or it could go on as a standby that lacks the middle: peers
//! remember what they sent, and send only what is new.
//!
//! A shard's record names the life of the store in which it was written. When it is read in another life, the shard
//!
//! 1. takes a range far above any that was ever given, so that no task id is used twice;
//! 2. asks every cluster of a namespace for a full resend, as a cluster does that joins late;
//! 3. decides nothing for a namespace until these resends are complete. If the namespace is active here, it also waits
//!    until the cluster has resumed it in this life under a new version ([`crate::namespace::recovery`]), so that new
//!    events never reuse a lost event's id and version;
//! 4. then has every peer ask for a full resend, because some peers may have more than others of what this cluster
//!    wrote.
//!
//! A cluster that is gone for good sends nothing. The shard does not wait for a cluster that an operator has removed
//! from the namespace or disconnected.

use alloc::{collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::recoveries::Recovery;
use crate::{
    ids::{ClusterId, NamespaceId},
    io::{Report, StreamKey, StreamRole},
    namespace::{Namespace, recovery},
    shard::{Shard, timers::Timer},
    time::Timestamp,
};

impl Shard {
    /// The store lives another life than the one in which the shard's record was written: ask for a full resend of
    /// every namespace that other clusters have.
    pub(in crate::shard) fn recover(&mut self, now: Timestamp) {
        let known: Vec<NamespaceId> = self.namespaces.keys().copied().collect();
        known.into_iter().for_each(|id| self.recover_namespace(now, id));
        self.report(Report::Restored { namespaces: self.failover.recoveries.0.len() });
    }

    /// A namespace has become known that is not in the backup.
    pub(super) fn recover_if_unknown(&mut self, now: Timestamp, id: NamespaceId) {
        let is_resting = |known: &Namespace| self.life.is_some_and(|life| recovery::is_wanted(known, life));
        if self.namespaces.get(&id).is_some_and(is_resting) && !self.receiver.seeds().is_known(id) {
            self.recover_namespace(now, id);
        }
    }

    fn recover_namespace(&mut self, now: Timestamp, id: NamespaceId) {
        let me = self.topology.current();
        let Some(known) = self.namespaces.get(&id).filter(|known| known.is_global && known.is_on(me)) else {
            return;
        };
        let unasked: BTreeSet<ClusterId> = known.peers(&self.topology).collect();
        // An operator may have removed the last peer before this was noted.
        if !unasked.is_empty() || self.life.is_some_and(|life| recovery::is_wanted(known, life)) {
            self.failover.recoveries.0.insert(id, Recovery { unasked, waits: None });
            self.receiver.forget_resync(id);
            self.timers.set(Timer::Record, now);
        }
    }

    /// Ask the clusters that could not be asked before.
    pub(in crate::shard) fn ask_to_recover(&mut self, now: Timestamp) {
        for (id, recovery) in &mut self.failover.recoveries.0 {
            let Some(namespace) = self.namespaces.get(id) else { continue };
            recovery.unasked.retain(|cluster| {
                if !self.topology.name_of(*cluster).is_some_and(|name| namespace.is_on(name)) {
                    return false;
                }
                let streams: Vec<StreamKey> = (self.topology.joined(self.id, *cluster))
                    .map(|shard| StreamKey { cluster: *cluster, shard, role: StreamRole::Target })
                    .collect();
                streams.iter().for_each(|stream| self.receiver.want_resync(*stream, *id));
                if !streams.is_empty() {
                    self.timers.set(Timer::Record, now);
                }
                streams.is_empty()
            });
        }
        self.end_recoveries(now);
    }

    /// The clusters whose full resend a namespace still waits for.
    fn awaited(&self, id: NamespaceId, recovery: &Recovery) -> BTreeSet<ClusterId> {
        let wanted = self.receiver.seeds().wanted_of(id).map(|stream| stream.cluster);
        let is_there = |cluster: &ClusterId| {
            let name = self.topology.name_of(*cluster).filter(|name| self.topology.is_connected(name));
            name.is_some_and(|name| self.namespaces.get(&id).is_none_or(|known| known.is_on(name)))
        };
        recovery.unasked.iter().copied().chain(wanted).filter(is_there).collect()
    }

    /// Namespaces that wait for a peer's full resend.
    pub(in crate::shard) fn awaiting(&self, peer: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        let resting = self.failover.recoveries.0.iter();
        resting.filter(move |(id, recovery)| self.awaited(**id, recovery).contains(&peer)).map(|(id, _)| *id)
    }

    /// Whether a namespace still waits because the store was restored.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        !self.failover.recoveries.0.is_empty()
    }

    /// Let namespaces go on whose full resends are complete.
    pub(in crate::shard) fn end_recoveries(&mut self, now: Timestamp) {
        if self.failover.recoveries.0.is_empty() || !self.is_ready() {
            return;
        }
        let me = self.topology.current();
        let is_complete = |(id, recovery): &(&NamespaceId, &Recovery)| self.awaited(**id, recovery).is_empty();
        let complete: BTreeSet<NamespaceId> =
            self.failover.recoveries.0.iter().filter(is_complete).map(|(id, _)| *id).collect();
        // Tasks in quarantine that are applied later would be sent to no other cluster. So wait for them, but not for
        // long: most causes that pass do so soon.
        for (id, recovery) in &mut self.failover.recoveries.0 {
            if complete.contains(id) {
                let due = *recovery.waits.get_or_insert(now + QUARANTINE_WAIT);
                recovery.waits = Some(if self.quarantine.holds_in(*id) { due } else { due.min(now) });
            }
        }
        let waits = self.failover.recoveries.0.values().filter_map(|recovery| recovery.waits);
        self.timers.replace(Timer::Recovery, waits.filter(|due| *due > now).min());
        let is_over = |id: &NamespaceId, recovery: &Recovery, namespace: &Namespace| {
            let has_waited = recovery.waits.is_some_and(|due| due <= now);
            complete.contains(id) && has_waited && (!namespace.is_active_in(me) || namespace.resumed_in == self.life)
        };
        let over =
            self.failover.recoveries.0.iter().filter(|(id, recovery)| {
                self.namespaces.get(id).is_some_and(|namespace| is_over(id, recovery, namespace))
            });
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.failover.recoveries.0.remove(&id);
            self.timers.set(Timer::Record, now);
            self.report(Report::Recovered { namespace: id });
            self.offer_all(now, id);
            self.advance_all(now, id);
        }
        if self.failover.recoveries.0.is_empty() {
            self.force_gaps();
        }
    }

    /// Only this cluster can send what it wrote before it was restored. Treat all older tasks as deleted: then every
    /// peer finds a gap, and asks for a full resend.
    fn force_gaps(&mut self) {
        let Some(ids) = self.storage.ids() else { return };
        self.sender.abandon_queue(ids.next());
        self.pump_all();
    }
}

/// How long a namespace waits for tasks in quarantine.
const QUARANTINE_WAIT: Duration = Duration::from_secs(10);
