//! After a failover among three or more clusters, the survivors exchange what a lost cluster wrote.
//!
//! Only its writer replicates a write. If `a` is lost, `b` and `c` may each have writes of `a` that the other lacks. A
//! cluster has all writes of `a` once `a` has announced that it has quiesced. Without that announcement, it requests a
//! resync from the clusters that are left.
//!
//! When `a` returns, it may reach only the active cluster with its last writes. That cluster therefore relays them.

use alloc::{collections::BTreeMap, string::ToString, vec::Vec};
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
    /// Returns a failover version before which this shard has the writes of third clusters, and requests those that
    /// no stream will deliver. `in_sync_at`: the version under which this cluster is the synchronous replica.
    pub fn poll_earlier_writes(
        &mut self,
        now: Timestamp,
        id: NamespaceId,
        in_sync_at: Option<FailoverVersion>,
    ) -> Option<FailoverVersion> {
        let namespace = self.namespaces.get(&id).filter(|_| self.is_ready() && self.is_synced(id))?;
        let (version, complete) = (namespace.failover_version, self.failover.earlier_writes.complete.get(&id).copied());
        if namespace.clusters.len() < 3 || namespace.is_removed() || planted(Defect::ReplicaLacksEarlierWrites) {
            self.failover.earlier_writes.complete.remove(&id);
            return Some(version);
        }
        if complete == Some(version) {
            return complete;
        }
        let active = self.topology.id_of(&namespace.active);
        let is_present = |peer: &ClusterId| Some(*peer) == active || self.has_quiesced(*peer, namespace);
        let (present, absent): (Vec<_>, Vec<_>) = namespace.peers(&self.topology).partition(is_present);
        if in_sync_at != Some(version) && absent.iter().any(|peer| self.may_have_written(*peer, namespace, complete)) {
            let since = *self.failover.earlier_writes.missing_since.entry(id).or_insert(now);
            if now.since(since) < ANNOUNCEMENT_TIMEOUT || present.is_empty() {
                return complete;
            }
            present.into_iter().for_each(|peer| self.request_resync_from(now, id, peer));
        }
        self.failover.earlier_writes.missing_since.remove(&id);
        self.failover.earlier_writes.complete.insert(id, version);
        self.timers.set(Timer::Record, now);
        self.is_synced(id).then_some(version)
    }

    /// Which of its peers' writes of a namespace this cluster passes on to the other peers.
    pub(in crate::shard) fn relay(&self, id: NamespaceId) -> Relay {
        if self.failover.is_recovering(id) {
            Relay::None
        } else if self.failover.earlier_writes.complete.contains_key(&id) && self.is_active(id) {
            Relay::All
        } else if self.receiver.resyncs().has_completed(id) {
            Relay::Indirect
        } else {
            Relay::None
        }
    }

    /// Whether a cluster owns a version between `since` and the present one.
    fn may_have_written(&self, peer: ClusterId, namespace: &Namespace, since: Option<FailoverVersion>) -> bool {
        let first =
            self.topology.name_of(peer).and_then(|name| self.topology.next_version(name, since.unwrap_or_default()));
        !namespace.failover_history.is_empty() && first.is_none_or(|first| first < namespace.failover_version)
    }
}

/// A connected cluster announces within this time that it has quiesced.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);
