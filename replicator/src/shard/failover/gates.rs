//! What a failover leaves a shard to wait for, and what it leaves it to say.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{ids::NamespaceId, io::StreamKey, time::Timestamp, version::FailoverVersion};

/// The namespaces of a shard that have just moved.
#[derive(Debug, Default)]
pub(super) struct Gates {
    /// Namespaces that have become active here. Their decisions wait for the old active cluster.
    closed: BTreeMap<NamespaceId, Gate>,
    /// Namespaces that are active elsewhere, and of which peers are not told yet that this shard writes no more.
    settling: BTreeMap<NamespaceId, FailoverVersion>,
}

impl Gates {
    /// A namespace has become active here: hold its decisions.
    pub(super) fn close(&mut self, id: NamespaceId, gate: Gate) {
        self.settling.remove(&id);
        self.closed.insert(id, gate);
    }

    /// Stop holding the decisions of a namespace.
    pub(super) fn open(&mut self, id: NamespaceId) -> Option<Gate> {
        self.closed.remove(&id)
    }

    /// Whether the decisions of a namespace are held.
    pub(super) fn hold(&self, id: NamespaceId) -> bool {
        self.closed.contains_key(&id)
    }

    /// When to go on without the old active cluster.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.closed.values().map(|gate| gate.until).min()
    }

    /// Namespaces that have waited for long enough.
    pub(super) fn overdue(&self, now: Timestamp) -> Vec<NamespaceId> {
        self.closed.iter().filter(|(_, gate)| gate.until <= now).map(|(id, _)| *id).collect()
    }

    /// The old active cluster has said on one stream that it writes no more. Answers whether nothing is left to wait for.
    pub(super) fn on_settled(&mut self, stream: StreamKey, id: NamespaceId, version: FailoverVersion) -> bool {
        let gate = self.closed.get_mut(&id).filter(|gate| version >= gate.version);
        gate.is_some_and(|gate| {
            gate.waiting.remove(&stream);
            gate.waiting.is_empty()
        })
    }

    /// A stream is gone: nothing more will come on it. Answers the namespaces that have nothing left to wait for.
    pub(super) fn on_stream_gone(&mut self, stream: StreamKey) -> Vec<NamespaceId> {
        let free = self.closed.iter_mut().filter_map(|(id, gate)| {
            gate.waiting.remove(&stream);
            gate.waiting.is_empty().then_some(*id)
        });
        free.collect()
    }

    /// A namespace is active elsewhere: peers are to be told when this shard writes no more for it.
    pub(super) fn begin_to_settle(&mut self, id: NamespaceId, version: FailoverVersion) {
        self.settling.insert(id, version);
    }

    /// Namespaces of which peers are not told yet.
    pub(super) fn settling(&self) -> impl Iterator<Item = (NamespaceId, FailoverVersion)> + '_ {
        self.settling.iter().map(|(id, version)| (*id, *version))
    }

    /// Whether peers are not told yet of a namespace.
    pub(super) fn is_settling(&self, id: NamespaceId) -> bool {
        self.settling.contains_key(&id)
    }

    /// This shard writes no more for a namespace.
    pub(super) fn settle(&mut self, id: NamespaceId) {
        self.settling.remove(&id);
    }
}

/// Holds a namespace's decisions.
#[derive(Debug)]
pub(super) struct Gate {
    /// Version under which the namespace became active here.
    pub(super) version: FailoverVersion,
    /// Streams on which the old active cluster has not yet said that the namespace is settled.
    pub(super) waiting: BTreeSet<StreamKey>,
    /// When to go on without them.
    pub(super) until: Timestamp,
}
