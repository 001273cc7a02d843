//! Replication from peers: the streams that receive, their acknowledgements, and the full resends that this shard needs.

mod acknowledged;
mod receiving;
mod resyncing;
mod unknown_namespaces;

use alloc::{collections::BTreeMap, vec::Vec};

use proto::meridian::persistence::v1::ShardRecord;

use self::{acknowledged::Acknowledged, unknown_namespaces::UnknownNamespaces};
use crate::{
    ids::{NamespaceId, TaskId},
    io::StreamKey,
    shard::work::{Arrival, How},
    stream::{Target, seeds::Seeds},
    version::Topology,
};

/// The receiving side of a shard.
#[derive(Debug, Default)]
pub(crate) struct Receiver {
    /// The streams on which we receive.
    targets: BTreeMap<StreamKey, Target>,
    /// How far peers' tasks were acknowledged.
    acknowledged: Acknowledged,
    /// The full resends that this shard needs. Until its record is read, those that an earlier host noted are missing.
    seeds: Seeds,
    /// Watermarks of peers that have deleted tasks that we lack. They count once the request for a full resend is
    /// stored.
    gaps: Vec<(StreamKey, TaskId)>,
    /// Peers' tasks of namespaces that are not known here yet.
    unknown: UnknownNamespaces,
}

impl Receiver {
    /// A stream on which we receive.
    pub(crate) fn target(&self, key: StreamKey) -> Option<&Target> {
        self.targets.get(&key)
    }

    /// All of them.
    pub(crate) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.targets.values()
    }

    /// The full resends that this shard needs or has had.
    pub(crate) fn seeds(&self) -> &Seeds {
        &self.seeds
    }

    /// Ask on a stream for a full resend of a namespace.
    pub(crate) fn want_resync(&mut self, stream: StreamKey, namespace: NamespaceId) {
        self.seeds.want(stream, namespace);
    }

    /// What this shard has had of a namespace counts no more. Answers whether it knew anything of it.
    pub(crate) fn forget_resync(&mut self, namespace: NamespaceId) -> bool {
        self.seeds.forget(namespace)
    }

    /// Whether a peer sends a task again that was acknowledged before.
    pub(crate) fn is_repeated(&self, arrival: &Arrival) -> bool {
        let life = self.target(arrival.stream).and_then(|target| target.life);
        matches!(arrival.how, How::Streamed(_)) && self.acknowledged.has(arrival.stream, life, arrival.incoming.task)
    }

    /// The shard's record was read for the first time.
    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        self.seeds.restore(record);
        self.acknowledged.restore(record);
    }

    /// Put its state into the shard's record.
    pub(crate) fn store(&self, record: &mut ShardRecord) {
        self.seeds.store(record);
        self.acknowledged.store(record);
    }

    /// The store was restored from a backup, so it lacks some of what was received.
    pub(crate) fn forget_stored(&mut self) {
        (self.seeds, self.acknowledged) = Default::default();
    }

    /// The gaps that count once the record that is written now is durable.
    pub(crate) fn take_gaps(&mut self) -> Vec<(StreamKey, TaskId)> {
        core::mem::take(&mut self.gaps)
    }

    /// That record is durable.
    pub(crate) fn on_gaps_stored(&mut self, gaps: Vec<(StreamKey, TaskId)>) {
        for (key, high) in gaps {
            if let Some(target) = self.targets.get_mut(&key) {
                target.on_watermark(high);
            }
        }
    }

    /// Its write failed: the gaps wait for the next one.
    pub(crate) fn keep_gaps(&mut self, gaps: Vec<(StreamKey, TaskId)>) {
        self.gaps.extend(gaps);
    }

    /// Forget the clusters that were removed.
    pub(crate) fn retain(&mut self, topology: &Topology) {
        self.targets.retain(|key, _| topology.name_of(key.cluster).is_some());
    }
}
