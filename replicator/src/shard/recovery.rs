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

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use super::Shard;
use crate::{
    ids::{ClusterId, Life, NamespaceId},
    io::{Report, StreamKey, StreamRole},
    namespace::{Namespace, recovery},
    time::Timestamp,
};

/// Namespaces that wait because the store lost their latest state.
#[derive(Debug, Default)]
pub(super) struct Recoveries(BTreeMap<NamespaceId, Recovery>);

#[derive(Debug)]
struct Recovery {
    /// Clusters that were not asked yet, because it is not known how many shards they have.
    unasked: BTreeSet<ClusterId>,
    /// Until when it waits for tasks in quarantine.
    waits: Option<Timestamp>,
}

impl Recoveries {
    /// Read from the shard's record.
    pub(super) fn of(record: &ShardRecord) -> Self {
        let read = |row: &stored::Recovery| {
            let id = NamespaceId::from_bytes(row.namespace.as_ref().try_into().ok()?);
            Some((id, Recovery { unasked: row.unasked.iter().copied().map(ClusterId).collect(), waits: None }))
        };
        Self(record.recovering.iter().filter_map(read).collect())
    }

    /// Put them into the shard's record.
    pub(super) fn store(&self, record: &mut ShardRecord) {
        let write = |(id, recovery): (&NamespaceId, &Recovery)| stored::Recovery {
            namespace: Bytes::copy_from_slice(id.as_bytes()),
            unasked: recovery.unasked.iter().map(|cluster| cluster.0).collect(),
        };
        record.recovering = self.0.iter().map(write).collect();
    }

    /// These clusters got a namespace after the backup was made. They may have what no other one has.
    pub(super) fn ask_too(&mut self, namespace: NamespaceId, clusters: impl Iterator<Item = ClusterId>) {
        if let Some(recovery) = self.0.get_mut(&namespace) {
            recovery.unasked.extend(clusters);
        }
    }

    /// Whether nothing may be decided for a namespace.
    pub(super) fn hold(&self, namespace: NamespaceId) -> bool {
        self.0.contains_key(&namespace)
    }
}

/// The life of the store in which a record was written, if it says.
pub(super) fn life_of(record: &ShardRecord) -> Option<Life> {
    record.life.as_ref().try_into().ok().map(Life::from_bytes)
}

impl Shard {
    /// The store lives another life than the one in which the shard's record was written: ask for a full resend of
    /// every namespace that other clusters have.
    pub(super) fn recover(&mut self, now: Timestamp) {
        let known: Vec<NamespaceId> = self.namespaces.keys().copied().collect();
        known.into_iter().for_each(|id| self.recover_namespace(now, id));
        self.report(Report::Restored { namespaces: self.recoveries.0.len() });
    }

    /// A namespace has become known that is not in the backup.
    pub(super) fn recover_if_unknown(&mut self, now: Timestamp, id: NamespaceId) {
        let is_resting = |known: &Namespace| self.life.is_some_and(|life| recovery::is_wanted(known, life));
        if self.namespaces.get(&id).is_some_and(is_resting) && !self.seeds.is_known(id) {
            self.recover_namespace(now, id);
        }
    }

    fn recover_namespace(&mut self, now: Timestamp, id: NamespaceId) {
        let (me, here) = (self.topology.current(), self.topology.current_id());
        let Some(known) = self.namespaces.get(&id).filter(|known| known.is_global && known.is_on(me)) else {
            return;
        };
        let others = known.members().filter_map(|name| self.topology.id_of(name)).filter(|other| *other != here);
        let unasked: BTreeSet<ClusterId> = others.collect();
        // An operator may have removed the last peer before this was noted.
        if !unasked.is_empty() || self.life.is_some_and(|life| recovery::is_wanted(known, life)) {
            self.recoveries.0.insert(id, Recovery { unasked, waits: None });
            self.seeds.forget(id);
            self.chores.record = Some(now);
        }
    }

    /// Ask the clusters that could not be asked before.
    pub(super) fn ask_to_recover(&mut self, now: Timestamp) {
        for (id, recovery) in &mut self.recoveries.0 {
            let Some(namespace) = self.namespaces.get(id) else { continue };
            recovery.unasked.retain(|cluster| {
                if !self.topology.name_of(*cluster).is_some_and(|name| namespace.is_on(name)) {
                    return false;
                }
                let streams: Vec<StreamKey> = (self.topology.joined(self.id, *cluster))
                    .map(|shard| StreamKey { cluster: *cluster, shard, role: StreamRole::Target })
                    .collect();
                streams.iter().for_each(|stream| self.seeds.want(*stream, *id));
                if !streams.is_empty() {
                    self.chores.record = Some(now);
                }
                streams.is_empty()
            });
        }
        self.end_recoveries(now);
    }

    /// Stop waiting for clusters that have left a namespace or are not known any more.
    pub(super) fn forget_who_left(&mut self, now: Timestamp) {
        let is_there = |namespace: NamespaceId, cluster| {
            let known = self.namespaces.get(&namespace);
            self.topology.name_of(cluster).is_some_and(|name| known.is_none_or(|known| known.is_on(name)))
        };
        if self.seeds.retain(is_there) {
            self.chores.record = Some(now);
        }
    }

    /// The clusters whose full resend a namespace still waits for.
    fn awaited(&self, id: NamespaceId, recovery: &Recovery) -> BTreeSet<ClusterId> {
        let wanted = self.seeds.wanted_of(id).map(|stream| stream.cluster);
        let is_there = |cluster: &ClusterId| {
            let name = self.topology.name_of(*cluster).filter(|name| self.topology.is_connected(name));
            name.is_some_and(|name| self.namespaces.get(&id).is_none_or(|known| known.is_on(name)))
        };
        recovery.unasked.iter().copied().chain(wanted).filter(is_there).collect()
    }

    /// Namespaces that wait for a peer's full resend.
    pub(super) fn awaiting(&self, peer: ClusterId) -> impl Iterator<Item = NamespaceId> + '_ {
        let resting = self.recoveries.0.iter();
        resting.filter(move |(id, recovery)| self.awaited(**id, recovery).contains(&peer)).map(|(id, _)| *id)
    }

    /// Whether a namespace still waits because the store was restored.
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        !self.recoveries.0.is_empty()
    }

    /// Let namespaces go on whose full resends are complete.
    pub(super) fn end_recoveries(&mut self, now: Timestamp) {
        if self.recoveries.0.is_empty() || !self.is_ready() {
            return;
        }
        let me = self.topology.current();
        let is_complete = |(id, recovery): &(&NamespaceId, &Recovery)| self.awaited(**id, recovery).is_empty();
        let complete: BTreeSet<NamespaceId> = self.recoveries.0.iter().filter(is_complete).map(|(id, _)| *id).collect();
        // Tasks in quarantine that are applied later would be sent to no other cluster. So wait for them, but not for
        // long: most causes that pass do so soon.
        for (id, recovery) in &mut self.recoveries.0 {
            if complete.contains(id) {
                let due = *recovery.waits.get_or_insert(now + QUARANTINE_WAIT);
                recovery.waits = Some(if self.quarantine.holds_in(*id) { due } else { due.min(now) });
            }
        }
        self.chores.recover =
            self.recoveries.0.values().filter_map(|recovery| recovery.waits).filter(|due| *due > now).min();
        let is_over = |id: &NamespaceId, recovery: &Recovery, namespace: &Namespace| {
            let has_waited = recovery.waits.is_some_and(|due| due <= now);
            complete.contains(id) && has_waited && (!namespace.is_active_in(me) || namespace.resumed_in == self.life)
        };
        let over =
            self.recoveries.0.iter().filter(|(id, recovery)| {
                self.namespaces.get(id).is_some_and(|namespace| is_over(id, recovery, namespace))
            });
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.recoveries.0.remove(&id);
            self.chores.record = Some(now);
            self.report(Report::Recovered { namespace: id });
            self.offer_all(now, id);
            self.advance_all(now, id);
        }
        if self.recoveries.0.is_empty() {
            self.force_gaps();
        }
    }

    /// Only this cluster can send what it wrote before it was restored. Treat all older tasks as deleted: then every
    /// peer finds a gap, and asks for a full resend.
    fn force_gaps(&mut self) {
        let Some(ids) = self.storage.ids() else { return };
        self.replication.abandon(ids.next());
        self.pump_all();
    }
}

/// How long a namespace waits for tasks in quarantine.
const QUARANTINE_WAIT: Duration = Duration::from_secs(10);
