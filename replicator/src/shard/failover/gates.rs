//! What a shard must wait for, and what it must announce, after a failover.
//!
//! A forced failover does not depend on the old active cluster. But if that cluster is reachable, a short wait avoids a
//! conflict. The old active cluster learns of the failover, flushes the events that were buffered behind started
//! workflow tasks, and then announces on every stream that the namespace is quiesced: it has stopped writing for it.
//! Until then, and until any resync of the namespace from that cluster is complete, the new active cluster holds its
//! decisions. It holds them only briefly, and not at all if no stream is open.
//!
//! All of this concerns only the workflow IDs that have moved.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::quiescence::InboundStreams;
use crate::{
    ids::{ClusterId, NamespaceId, WorkflowKey},
    io::{Report, StreamKey, TransactionId},
    namespace::Namespace,
    placement::{IdSet, VersionMap},
    time::Timestamp,
};

/// The namespaces of a shard that have just failed over.
#[derive(Debug, Default)]
pub(crate) struct Gates {
    /// Namespaces that have become active here and whose decisions wait for the old active cluster.
    closed: BTreeMap<NamespaceId, Gate>,
    /// Namespaces that are active elsewhere and that this shard has not yet announced as quiesced.
    quiescing: BTreeMap<NamespaceId, Quiescing>,
    /// Clusters that were connected when a gate opened without them. If their streams close, they count as lost.
    unanswered: BTreeSet<(NamespaceId, ClusterId)>,
    /// The announcements wait until this write or a later one has committed. A former owner of the shard does not know
    /// what the present one has written.
    ownership_proof: Option<TransactionId>,
}

impl Gates {
    /// Holds the decisions of workflows that have become active here, until these streams have announced them as quiesced.
    /// Returns whether there is any to wait for.
    pub(crate) fn close(
        &mut self,
        now: Timestamp,
        namespace: &Namespace,
        ids: &IdSet,
        mut awaited_streams: BTreeSet<StreamKey>,
    ) -> bool {
        if let Some(quiescing) = self.quiescing.remove(&namespace.id) {
            let rest =
                Quiescing { ids: quiescing.ids.without(ids), versions: quiescing.versions.only(&ids.complement()) };
            self.quiescing.extend((rest.versions != VersionMap::default()).then_some((namespace.id, rest)));
        }
        let ids = ids.union(&self.closed_ids(namespace.id));
        awaited_streams.extend(self.closed.get(&namespace.id).into_iter().flat_map(|gate| &gate.awaited_streams));
        let must_wait = !awaited_streams.is_empty();
        let gate = Gate {
            versions: namespace.placement.versions().only(&ids),
            ids,
            awaited_streams,
            deadline: now + GATE_TIMEOUT,
        };
        self.closed.insert(namespace.id, gate);
        must_wait
    }

    /// Stops holding the decisions of a namespace. If they were held, returns the report of its promotion.
    pub(crate) fn open(&mut self, id: NamespaceId) -> Option<Report> {
        let gate = self.closed.remove(&id)?;
        Some(Report::Promoted { namespace: id, version: *gate.versions.highest(), unheard: gate.awaited_streams.len() })
    }

    /// Stops holding the decisions of workflows that are active elsewhere. Returns whether the gate was closed.
    pub(crate) fn release(&mut self, id: NamespaceId, ids: &IdSet) -> bool {
        let Some(gate) = self.closed.remove(&id) else { return false };
        let ids = gate.ids.without(ids);
        self.closed.extend((!ids.is_empty()).then(|| (id, Gate { versions: gate.versions.only(&ids), ids, ..gate })));
        true
    }

    /// Whether the decisions of a workflow are held.
    pub(crate) fn is_closed(&self, key: &WorkflowKey) -> bool {
        self.closed_ids(key.namespace).contains(&key.workflow)
    }

    /// The workflows whose decisions are held.
    pub(crate) fn closed_ids(&self, id: NamespaceId) -> IdSet {
        self.closed.get(&id).map(|gate| gate.ids.clone()).unwrap_or_default()
    }

    /// The earliest time at which a gate opens without the old active cluster.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.closed.values().map(|gate| gate.deadline).min()
    }

    /// The namespaces whose gates have timed out.
    pub(crate) fn expired(&self, now: Timestamp) -> Vec<NamespaceId> {
        self.closed.iter().filter(|(_, gate)| gate.deadline <= now).map(|(id, _)| *id).collect()
    }

    /// Records that the old active cluster has announced the namespace as quiesced on one stream. Returns whether the
    /// gate has no stream left to wait for.
    pub(crate) fn on_quiesced(&mut self, stream: StreamKey, id: NamespaceId, versions: &VersionMap) -> bool {
        let gate = self.closed.get_mut(&id).filter(|gate| versions.covers(&gate.versions));
        gate.is_some_and(|gate| {
            gate.awaited_streams.remove(&stream);
            gate.awaited_streams.is_empty()
        })
    }

    /// Stops waiting for a closed stream. Returns the namespaces whose gates have no stream left to wait for.
    pub(crate) fn on_stream_closed(&mut self, stream: StreamKey) -> Vec<NamespaceId> {
        let ready = self.closed.iter_mut().filter_map(|(id, gate)| {
            gate.awaited_streams.remove(&stream);
            gate.awaited_streams.is_empty().then_some(*id)
        });
        ready.collect()
    }

    /// Takes the namespaces whose failover a cluster has not answered.
    pub(crate) fn take_unanswered(&mut self, cluster: ClusterId) -> Vec<NamespaceId> {
        self.unanswered.extract_if(.., |(_, peer)| *peer == cluster).map(|(id, _)| id).collect()
    }

    /// Has these versions announced to peers once this shard has stopped writing for the workflows that have moved.
    pub(crate) fn begin_quiescing(&mut self, id: NamespaceId, moved: &IdSet, versions: VersionMap) {
        self.quiescing.insert(id, Quiescing { ids: self.quiescing_ids(id).union(moved), versions });
    }

    /// The workflows for which an announcement waits.
    pub(crate) fn quiescing_ids(&self, id: NamespaceId) -> IdSet {
        self.quiescing.get(&id).map(|it| it.ids.clone()).unwrap_or_default()
    }

    /// Whether the namespace has yet to be announced as quiesced.
    pub(crate) fn is_quiescing(&self, id: NamespaceId) -> bool {
        self.quiescing.contains_key(&id)
    }

    /// Takes the namespaces for which this shard has stopped writing, unless it has yet to prove its ownership.
    pub(crate) fn take_quiesced(
        &mut self,
        is_quiescent: impl Fn(NamespaceId, &IdSet) -> bool,
    ) -> Vec<(NamespaceId, VersionMap)> {
        if self.ownership_proof.is_some() {
            return Vec::new();
        }
        self.quiescing.extract_if(.., |id, it| is_quiescent(*id, &it.ids)).map(|(id, it)| (id, it.versions)).collect()
    }

    /// Holds the announcements until this write or a later one has committed. Returns whether they were held already.
    pub(crate) fn require_proof(&mut self, write: TransactionId) -> bool {
        self.ownership_proof.replace(write).is_some()
    }

    /// Whether the announcements are held.
    pub(crate) fn awaits_proof(&self) -> bool {
        self.ownership_proof.is_some()
    }

    /// Stops holding the announcements if such a write has committed.
    pub(crate) fn check_proof(&mut self, has_committed_since: impl FnOnce(TransactionId) -> bool) {
        self.ownership_proof.take_if(|write| has_committed_since(*write));
    }

    /// Checks the peers that have not reacted to the failover of a namespace that is active here, and returns whether any is
    /// lost. A connected one is not: the results of its tasks may still arrive, and a retry would conflict with them.
    pub(crate) fn check_peers(&mut self, namespace: &Namespace, streams: &InboundStreams<'_>) -> bool {
        let (connected, lost): (Vec<_>, Vec<_>) =
            streams.unanswered_peers(namespace).partition(|peer| streams.is_any_open(*peer));
        self.unanswered.extend(connected.into_iter().map(|peer| (namespace.id, peer)));
        !lost.is_empty()
    }

    /// Records that a cluster has reacted to the namespace's failover. Returns whether it was waited for.
    pub(crate) fn on_answered(&mut self, id: NamespaceId, cluster: ClusterId) -> bool {
        self.unanswered.remove(&(id, cluster))
    }

    /// Whether a connected cluster has yet to react to the namespace's failover.
    pub(crate) fn is_unanswered(&self, namespace: NamespaceId) -> bool {
        self.unanswered.range((namespace, ClusterId(0))..).next().is_some_and(|(id, _)| *id == namespace)
    }
}

/// An announcement that waits.
#[derive(Debug)]
struct Quiescing {
    /// The workflows that may still be written. Those of other shares are written all the time, by replication.
    ids: IdSet,
    versions: VersionMap,
}

/// Holds the decisions of some workflows.
#[derive(Debug)]
struct Gate {
    ids: IdSet,
    /// The failover versions under which they became active here.
    versions: VersionMap,
    /// The streams on which the old active cluster has not yet announced the namespace as quiesced.
    awaited_streams: BTreeSet<StreamKey>,
    /// When the gate opens regardless.
    deadline: Timestamp,
}

/// The maximum time for which a promoted namespace waits for the old active cluster. It covers a round trip between
/// distant regions plus a group commit, and is too short for users to notice.
const GATE_TIMEOUT: Duration = Duration::from_millis(250);
