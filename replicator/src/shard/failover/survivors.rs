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

use super::quiescence::InboundStreams;
use crate::{
    ids::{ClusterId, NamespaceId},
    namespace::Namespace,
    placement::VersionMap,
    shard::{
        metadata::Metadata,
        timers::{Timer, Timers},
    },
    time::Timestamp,
    version::{FailoverVersion, Topology},
};

/// How far a shard has the writes of third clusters, for the namespaces that have any.
#[derive(Debug, Default)]
pub(crate) struct EarlierWrites {
    /// The writes under lower versions are here, or will be when the pending resyncs end.
    complete: BTreeMap<NamespaceId, VersionMap>,
    /// Since when an announcement has been missing.
    missing_since: BTreeMap<NamespaceId, Timestamp>,
    /// The namespaces that have failed over, and may lack such writes.
    unchecked: BTreeSet<NamespaceId>,
}

impl EarlierWrites {
    /// The record has the pending resyncs too, so a restart neither forgets nor repeats one. Of several versions it has
    /// the lowest, so a split namespace may repeat one.
    pub(crate) fn save(&self, record: &mut ShardRecord) {
        record.complete_versions =
            self.complete.iter().map(|(id, versions)| (id.to_string(), versions.lowest().0)).collect();
    }

    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        let stored = record.complete_versions.iter();
        self.complete = stored
            .filter_map(|(id, it)| Some((NamespaceId::parse(id).ok()?, VersionMap::uniform(FailoverVersion(*it)))))
            .collect();
    }

    /// Whether the namespace has third clusters, and has been checked.
    pub(crate) fn is_tracked(&self, id: NamespaceId) -> bool {
        self.complete.contains_key(&id)
    }

    /// Whether the next check of a namespace depends on the time.
    pub(crate) fn awaits_announcement(&self, id: NamespaceId) -> bool {
        self.missing_since.contains_key(&id)
    }

    /// Schedules the check of a namespace that has just failed over.
    pub(crate) fn schedule(&mut self, now: Timestamp, namespace: &Namespace, timers: &mut Timers) {
        if 2 < namespace.clusters.len() {
            self.missing_since.remove(&namespace.id);
            self.retry(now, namespace.id, timers);
        }
    }

    /// Schedules another check of a namespace.
    pub(crate) fn retry(&mut self, now: Timestamp, id: NamespaceId, timers: &mut Timers) {
        self.unchecked.insert(id);
        timers.set_if_unset(Timer::EarlierWrites, now + ANNOUNCEMENT_TIMEOUT);
    }

    /// Returns the scheduled namespaces of which a third cluster has not quiesced, with their versions. Only the quorum knows
    /// whether a synchronous replica has all writes already, so it polls such namespaces itself.
    pub(crate) fn take_due(&mut self, streams: &InboundStreams<'_>, meta: &Metadata) -> Vec<(NamespaceId, VersionMap)> {
        let mut due = Vec::new();
        for id in core::mem::take(&mut self.unchecked) {
            let Some(namespace) = meta.namespaces.get(&id).filter(|it| !streams.unquiesced_peers(it).is_empty()) else {
                self.missing_since.remove(&id);
                continue;
            };
            if namespace.is_on(meta.topology.current()) && namespace.sync_replica.is_none() {
                due.push((id, namespace.placement.versions()));
            }
        }
        due
    }

    /// Checks how far the writes of third clusters are here. `in_sync_at`: the versions of the workflow IDs of which this
    /// cluster is the synchronous replica.
    pub(crate) fn check(
        &mut self,
        now: Timestamp,
        namespace: &Namespace,
        in_sync_at: Option<&VersionMap>,
        peers: &InboundStreams<'_>,
        topology: &Topology,
    ) -> Completeness {
        let (id, versions) = (namespace.id, namespace.placement.versions());
        if namespace.clusters.len() < 3 || namespace.is_removed() {
            self.complete.remove(&id);
            return Completeness::Unchanged(Some(versions));
        }
        let complete = self.complete.get(&id).cloned();
        if complete.as_ref() == Some(&versions) {
            return Completeness::Unchanged(complete);
        }
        let active = topology.id_of(&namespace.home().cluster).filter(|_| !namespace.placement.is_split());
        let is_present = |peer: &ClusterId| Some(*peer) == active || peers.is_quiesced(*peer, namespace);
        let (present, absent): (Vec<_>, Vec<_>) = namespace.peers(topology).partition(is_present);
        let may_lack_writes = in_sync_at != Some(&versions)
            && absent
                .iter()
                .any(|peer| may_have_written(topology, *peer, namespace, complete.as_ref().map(|it| *it.lowest())));
        if may_lack_writes {
            let since = *self.missing_since.entry(id).or_insert(now);
            if now.since(since) < ANNOUNCEMENT_TIMEOUT || present.is_empty() {
                return Completeness::Unchanged(complete);
            }
        }
        self.missing_since.remove(&id);
        self.complete.insert(id, versions);
        Completeness::AfterResyncs(if may_lack_writes { present } else { Vec::new() })
    }
}

/// What a check of the earlier writes has found.
pub(crate) enum Completeness {
    /// The writes under versions below these are here.
    Unchanged(Option<VersionMap>),
    /// The writes before the present version are here once these peers have resynced the namespace. The record must be written.
    AfterResyncs(Vec<ClusterId>),
}

/// Whether a cluster owns a version between `since` and the present one.
fn may_have_written(
    topology: &Topology,
    peer: ClusterId,
    namespace: &Namespace,
    since: Option<FailoverVersion>,
) -> bool {
    let first = topology.name_of(peer).and_then(|name| topology.next_version(name, since.unwrap_or_default()));
    !namespace.failover_history.is_empty() && first.is_none_or(|first| first < namespace.placement.highest().version)
}

/// A connected cluster announces within this time that it has quiesced.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);
