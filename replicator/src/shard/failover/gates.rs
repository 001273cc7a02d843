//! What a shard must wait for, and what it must announce, after a failover.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{ids::NamespaceId, io::StreamKey, time::Timestamp, version::FailoverVersion};

/// The namespaces of a shard that have just failed over.
#[derive(Debug, Default)]
pub(super) struct Gates {
    /// Namespaces that have become active here and whose decisions wait for the old active cluster.
    closed: BTreeMap<NamespaceId, Gate>,
    /// Namespaces that are active elsewhere and that this shard has not yet announced as quiesced.
    settling: BTreeMap<NamespaceId, FailoverVersion>,
}

impl Gates {
    /// Holds the decisions of a namespace that has become active here.
    pub(super) fn close(&mut self, id: NamespaceId, gate: Gate) {
        self.settling.remove(&id);
        self.closed.insert(id, gate);
    }

    /// Stops holding the decisions of a namespace.
    pub(super) fn open(&mut self, id: NamespaceId) -> Option<Gate> {
        self.closed.remove(&id)
    }

    /// Whether the decisions of a namespace are held.
    pub(super) fn hold(&self, id: NamespaceId) -> bool {
        self.closed.contains_key(&id)
    }

    /// The earliest time at which a gate opens without the old active cluster.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.closed.values().map(|gate| gate.until).min()
    }

    /// The namespaces whose gates have timed out.
    pub(super) fn overdue(&self, now: Timestamp) -> Vec<NamespaceId> {
        self.closed.iter().filter(|(_, gate)| gate.until <= now).map(|(id, _)| *id).collect()
    }

    /// Records that the old active cluster has announced the namespace as quiesced on one stream. Returns whether the
    /// gate has no stream left to wait for.
    pub(super) fn on_settled(&mut self, stream: StreamKey, id: NamespaceId, version: FailoverVersion) -> bool {
        let gate = self.closed.get_mut(&id).filter(|gate| version >= gate.version);
        gate.is_some_and(|gate| {
            gate.waiting.remove(&stream);
            gate.waiting.is_empty()
        })
    }

    /// Stops waiting for a closed stream. Returns the namespaces whose gates have no stream left to wait for.
    pub(super) fn on_stream_gone(&mut self, stream: StreamKey) -> Vec<NamespaceId> {
        let free = self.closed.iter_mut().filter_map(|(id, gate)| {
            gate.waiting.remove(&stream);
            gate.waiting.is_empty().then_some(*id)
        });
        free.collect()
    }

    /// Marks a namespace that is active elsewhere, so that it is announced to peers once this shard has stopped writing
    /// for it.
    pub(super) fn begin_to_settle(&mut self, id: NamespaceId, version: FailoverVersion) {
        self.settling.insert(id, version);
    }

    /// The namespaces that are not announced as quiesced yet.
    pub(super) fn settling(&self) -> impl Iterator<Item = (NamespaceId, FailoverVersion)> + '_ {
        self.settling.iter().map(|(id, version)| (*id, *version))
    }

    /// Whether the namespace has yet to be announced as quiesced.
    pub(super) fn is_settling(&self, id: NamespaceId) -> bool {
        self.settling.contains_key(&id)
    }

    /// Records that this shard has stopped writing for the namespace.
    pub(super) fn settle(&mut self, id: NamespaceId) {
        self.settling.remove(&id);
    }
}

/// Holds a namespace's decisions.
#[derive(Debug)]
pub(super) struct Gate {
    /// The failover version under which the namespace became active here.
    pub(super) version: FailoverVersion,
    /// The streams on which the old active cluster has not yet announced the namespace as quiesced.
    pub(super) waiting: BTreeSet<StreamKey>,
    /// When the gate opens regardless.
    pub(super) until: Timestamp,
}
