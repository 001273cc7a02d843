//! What a shard must wait for, and what it must announce, after a failover.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    ids::{ClusterId, NamespaceId},
    io::{StreamKey, TransactionId},
    time::Timestamp,
    version::FailoverVersion,
};

/// The namespaces of a shard that have just failed over.
#[derive(Debug, Default)]
pub(super) struct Gates {
    /// Namespaces that have become active here and whose decisions wait for the old active cluster.
    closed: BTreeMap<NamespaceId, Gate>,
    /// Namespaces that are active elsewhere and that this shard has not yet announced as quiesced.
    quiescing: BTreeMap<NamespaceId, FailoverVersion>,
    /// Clusters that were connected when a gate opened without them. If their streams close, they count as lost.
    pub(super) unanswered: BTreeSet<(NamespaceId, ClusterId)>,
    /// The announcements wait until this write or a later one has committed. A former owner of the shard does not know
    /// what the present one has written.
    pub(super) ownership_proof: Option<TransactionId>,
}

impl Gates {
    /// Holds the decisions of a namespace that has become active here.
    pub(super) fn close(&mut self, id: NamespaceId, gate: Gate) {
        self.quiescing.remove(&id);
        self.closed.insert(id, gate);
    }

    /// Stops holding the decisions of a namespace.
    pub(super) fn open(&mut self, id: NamespaceId) -> Option<Gate> {
        self.closed.remove(&id)
    }

    /// Whether the decisions of a namespace are held.
    pub(super) fn is_closed(&self, id: NamespaceId) -> bool {
        self.closed.contains_key(&id)
    }

    /// The earliest time at which a gate opens without the old active cluster.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.closed.values().map(|gate| gate.deadline).min()
    }

    /// The namespaces whose gates have timed out.
    pub(super) fn expired(&self, now: Timestamp) -> Vec<NamespaceId> {
        self.closed.iter().filter(|(_, gate)| gate.deadline <= now).map(|(id, _)| *id).collect()
    }

    /// Records that the old active cluster has announced the namespace as quiesced on one stream. Returns whether the
    /// gate has no stream left to wait for.
    pub(super) fn on_quiesced(&mut self, stream: StreamKey, id: NamespaceId, version: FailoverVersion) -> bool {
        let gate = self.closed.get_mut(&id).filter(|gate| version >= gate.version);
        gate.is_some_and(|gate| {
            gate.awaited_streams.remove(&stream);
            gate.awaited_streams.is_empty()
        })
    }

    /// Stops waiting for a closed stream. Returns the namespaces whose gates have no stream left to wait for.
    pub(super) fn on_stream_closed(&mut self, stream: StreamKey) -> Vec<NamespaceId> {
        let ready = self.closed.iter_mut().filter_map(|(id, gate)| {
            gate.awaited_streams.remove(&stream);
            gate.awaited_streams.is_empty().then_some(*id)
        });
        ready.collect()
    }

    /// Takes the namespaces whose failover a cluster has not answered.
    pub(super) fn take_unanswered(&mut self, cluster: ClusterId) -> Vec<NamespaceId> {
        self.unanswered.extract_if(.., |(_, peer)| *peer == cluster).map(|(id, _)| id).collect()
    }

    /// Marks a namespace that is active elsewhere, so that it is announced to peers once this shard has stopped writing
    /// for it.
    pub(super) fn begin_quiescing(&mut self, id: NamespaceId, version: FailoverVersion) {
        self.quiescing.insert(id, version);
    }

    /// The namespaces that are not announced as quiesced yet.
    pub(super) fn quiescing(&self) -> impl Iterator<Item = (NamespaceId, FailoverVersion)> + '_ {
        self.quiescing.iter().map(|(id, version)| (*id, *version))
    }

    /// Whether the namespace has yet to be announced as quiesced.
    pub(super) fn is_quiescing(&self, id: NamespaceId) -> bool {
        self.quiescing.contains_key(&id)
    }

    /// Records that this shard has stopped writing for the namespace.
    pub(super) fn finish_quiescing(&mut self, id: NamespaceId) {
        self.quiescing.remove(&id);
    }
}

/// Holds a namespace's decisions.
#[derive(Debug)]
pub(super) struct Gate {
    /// The failover version under which the namespace became active here.
    pub(super) version: FailoverVersion,
    /// The streams on which the old active cluster has not yet announced the namespace as quiesced.
    pub(super) awaited_streams: BTreeSet<StreamKey>,
    /// When the gate opens regardless.
    pub(super) deadline: Timestamp,
}
