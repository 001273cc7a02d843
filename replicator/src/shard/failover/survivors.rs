//! After a failover among three or more clusters, the survivors exchange what a lost cluster wrote.
//!
//! Only its writer replicates a write. If `a` is lost, `b` and `c` may each have writes of `a` that the other lacks. A
//! cluster has all writes of `a` once `a` has announced that it has quiesced. Without that announcement, it requests a
//! resync from the clusters that are left.
//!
//! When `a` returns, it may reach only the active cluster with its last writes. That cluster therefore relays them.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::ToString,
    vec::Vec,
};
use core::time::Duration;

use proto::meridian::persistence::v1::ShardRecord;

use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId},
    namespace::Namespace,
    shard::{Shard, timers::Timer},
    stream::relay::Relay,
    time::Timestamp,
    version::FailoverVersion,
};

/// How far a shard has the writes of third clusters, for the namespaces that have any.
#[derive(Debug, Default)]
pub(super) struct EarlierWrites {
    /// The writes under lower versions are here, or will be when the pending resyncs end.
    complete: BTreeMap<NamespaceId, FailoverVersion>,
    /// Since when an announcement has been missing.
    missing_since: BTreeMap<NamespaceId, Timestamp>,
    /// The namespaces that have failed over, and may lack such writes.
    unchecked: BTreeSet<NamespaceId>,
}

impl EarlierWrites {
    /// The record has the pending resyncs too, so a restart neither forgets nor repeats one.
    pub(super) fn save(&self, record: &mut ShardRecord) {
        record.complete_versions = self.complete.iter().map(|(id, version)| (id.to_string(), version.0)).collect();
    }

    pub(super) fn restore(&mut self, record: &ShardRecord) {
        let stored = record.complete_versions.iter();
        self.complete =
            stored.filter_map(|(id, it)| Some((NamespaceId::parse(id).ok()?, FailoverVersion(*it)))).collect();
    }
}

impl Shard {
    /// Schedules the check of a namespace that has just failed over.
    pub(super) fn schedule_earlier_writes(&mut self, now: Timestamp, namespace: &Namespace) {
        if 2 < namespace.clusters.len() {
            self.failover.earlier_writes.missing_since.remove(&namespace.id);
            self.failover.earlier_writes.unchecked.insert(namespace.id);
            self.timers.set_if_unset(Timer::EarlierWrites, now + ANNOUNCEMENT_TIMEOUT);
        }
    }

    /// Checks those namespaces while a third cluster has not quiesced. Only the quorum knows whether a synchronous replica
    /// has all writes already, so it polls such namespaces itself.
    pub(in crate::shard) fn check_earlier_writes(&mut self, now: Timestamp) {
        for id in core::mem::take(&mut self.failover.earlier_writes.unchecked) {
            if self.unquiesced_peers(id).is_empty() {
                self.failover.earlier_writes.missing_since.remove(&id);
                continue;
            }
            let is_due = |it: &&Namespace| it.is_on(self.meta.topology.current()) && it.sync_replica.is_none();
            let Some(version) = self.meta.namespaces.get(&id).filter(is_due).map(|it| it.failover_version) else {
                continue;
            };
            if self.poll_earlier_writes(now, id, None) != Some(version) {
                self.failover.earlier_writes.unchecked.insert(id);
                self.timers.set(Timer::EarlierWrites, now + ANNOUNCEMENT_TIMEOUT);
            }
        }
    }

    /// Returns a failover version before which this shard has the writes of third clusters, and requests those that
    /// no stream will deliver. `in_sync_at`: the version under which this cluster is the synchronous replica.
    pub fn poll_earlier_writes(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        in_sync_at: Option<FailoverVersion>,
    ) -> Option<FailoverVersion> {
        let namespace = self.meta.namespaces.get(&id).filter(|_| self.is_ready() && self.is_synced(id))?;
        let (version, complete) = (namespace.failover_version, self.failover.earlier_writes.complete.get(&id).copied());
        if namespace.clusters.len() < 3 || namespace.is_removed() || planted(Defect::ReplicaLacksEarlierWrites) {
            self.failover.earlier_writes.complete.remove(&id);
            return Some(version);
        }
        if complete == Some(version) {
            return complete;
        }
        let active = self.meta.topology.id_of(&namespace.active);
        let is_present = |peer: &ClusterId| Some(*peer) == active || self.has_quiesced(*peer, namespace);
        let (present, absent): (Vec<_>, Vec<_>) = namespace.peers(&self.meta.topology).partition(is_present);
        if in_sync_at != Some(version) && absent.iter().any(|peer| self.may_have_written(*peer, namespace, complete)) {
            let since = *self.failover.earlier_writes.missing_since.entry(id).or_insert(now);
            if now.since(since) < ANNOUNCEMENT_TIMEOUT || present.is_empty() {
                return complete;
            }
            present
                .into_iter()
                .for_each(|peer| self.receiver.request_resync_from(now, id, peer, &self.meta, &mut self.timers));
        }
        self.failover.earlier_writes.missing_since.remove(&id);
        self.failover.earlier_writes.complete.insert(id, version);
        self.timers.set(Timer::Record, now);
        self.is_synced(id).then_some(version)
    }

    /// Which of its peers' writes of a namespace this cluster passes on to the other peers.
    pub(in crate::shard) fn relay(&self, id: NamespaceId) -> Relay {
        if self.recoveries.is_recovering(id) {
            Relay::None
        } else if self.failover.earlier_writes.complete.contains_key(&id) && self.meta.is_active(id) {
            Relay::All
        } else if self.receiver.resyncs().has_completed(id) {
            Relay::Indirect
        } else {
            Relay::None
        }
    }

    /// Whether a cluster owns a version between `since` and the present one.
    fn may_have_written(&self, peer: ClusterId, namespace: &Namespace, since: Option<FailoverVersion>) -> bool {
        let first = self
            .meta
            .topology
            .name_of(peer)
            .and_then(|name| self.meta.topology.next_version(name, since.unwrap_or_default()));
        !namespace.failover_history.is_empty() && first.is_none_or(|first| first < namespace.failover_version)
    }
}

/// A connected cluster announces within this time that it has quiesced.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);
