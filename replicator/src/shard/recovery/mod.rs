//! The namespaces that are recovering because the store was restored from a backup.

mod recovering;
mod sweeping;
mod sweeps;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use self::sweeps::Sweep;
use crate::{
    ids::{ClusterId, NamespaceId, ShardId},
    io::{StreamKey, StreamRole},
    stability::VersionVector,
    time::Timestamp,
};

/// The namespaces that are suspended because the store lost their latest state.
#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    running: BTreeMap<NamespaceId, Recovery>,
    /// Namespaces that this cluster left before it had recovered them. Their recovery starts again if it rejoins.
    interrupted: BTreeSet<NamespaceId>,
}

impl Recoveries {
    /// Replaces the recoveries with those in the shard record. It may lack the latest intact peers.
    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        let read = |row: &stored::Recovery| {
            let id = NamespaceId::from_bytes(row.namespace.as_ref().try_into().ok()?);
            let stream = |peer: &stored::PeerShard| StreamKey {
                cluster: ClusterId(peer.cluster_id),
                shard: ShardId(peer.shard_id),
                role: StreamRole::Target,
            };
            let known = self.running.get(&id).into_iter().flat_map(|recovery| recovery.intact_peers.iter().copied());
            let vectors = row
                .peer_vectors
                .iter()
                .filter_map(|it| Some((stream(it.peer.as_ref()?), VersionVector::from_wire(&it.vector))));
            let recovery = Recovery {
                peer_vectors: vectors
                    .chain(self.running.get(&id).into_iter().flat_map(|it| it.peer_vectors.clone()))
                    .collect(),
                unrequested: row.unasked.iter().copied().map(ClusterId).collect(),
                intact_peers: row.intact_peers.iter().map(stream).chain(known).collect(),
                ..Recovery::default()
            };
            Some((id, recovery))
        };
        self.running = record.recovering.iter().filter_map(read).collect();
        let ids = record.interrupted_recoveries.iter().filter_map(|id| id.as_ref().try_into().ok());
        self.interrupted = ids.map(NamespaceId::from_bytes).collect();
    }

    /// Saves the recoveries to the shard record.
    pub(crate) fn save(&self, record: &mut ShardRecord) {
        let shard = |peer: &StreamKey| stored::PeerShard { cluster_id: peer.cluster.0, shard_id: peer.shard.0 };
        let vector = |(peer, it): (&StreamKey, &VersionVector)| stored::PeerVector {
            peer: Some(shard(peer)),
            vector: it.to_wire(),
        };
        let write = |(id, recovery): (&NamespaceId, &Recovery)| stored::Recovery {
            namespace: Bytes::copy_from_slice(id.as_bytes()),
            unasked: recovery.unrequested.iter().map(|cluster| cluster.0).collect(),
            intact_peers: recovery.intact_peers.iter().map(shard).collect(),
            peer_vectors: recovery.peer_vectors.iter().map(vector).collect(),
        };
        record.recovering = self.running.iter().map(write).collect();
        record.interrupted_recoveries =
            self.interrupted.iter().map(|id| Bytes::copy_from_slice(id.as_bytes())).collect();
    }

    /// Adds a cluster that joined the namespace after the backup was taken. It may have data that no other cluster has.
    pub(crate) fn add_source(&mut self, namespace: NamespaceId, cluster: ClusterId) {
        if let Some(recovery) = self.running.get_mut(&namespace) {
            recovery.unrequested.insert(cluster);
            recovery.sweep = None;
        }
    }

    /// The namespaces that are recovering.
    pub(crate) fn namespaces(&self) -> Vec<NamespaceId> {
        self.running.keys().copied().collect()
    }

    /// Whether none is.
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether peers may have events of this cluster that a restore has erased here.
    pub(crate) fn may_lack_own_events(&self, namespace: NamespaceId) -> bool {
        self.is_recovering(namespace) || self.interrupted.contains(&namespace)
    }

    /// Forgets what a peer's shard has said that it had: it may lack a run now without having removed it. Returns whether it must
    /// be asked again. Of two recovering shards at most one holds the other's vector, so their requests do not alternate forever.
    pub(crate) fn on_peer_restored(&mut self, id: NamespaceId, peer: StreamKey) -> bool {
        let Some(recovery) = self.running.get_mut(&id) else { return false };
        // The answer to a question in flight may come from the restored store.
        recovery.sweep = None;
        recovery.intact_peers.remove(&peer) | recovery.peer_vectors.remove(&peer).is_some()
    }

    /// Whether the namespace's decisions are suspended.
    pub(crate) fn is_recovering(&self, namespace: NamespaceId) -> bool {
        self.running.contains_key(&namespace)
    }
}

#[derive(Debug, Default)]
struct Recovery {
    /// Clusters from which no resync has been requested yet, because their shard count is not known.
    unrequested: BTreeSet<ClusterId>,
    /// Until when the recovery waits for quarantined tasks, here and at peers.
    quarantine_deadline: Option<Timestamp>,
    /// The peer shards that have completed their resync, and have lost no run since the backup.
    intact_peers: BTreeSet<StreamKey>,
    /// The writes that peer shards have had.
    peer_vectors: BTreeMap<StreamKey, VersionVector>,
    /// The search for runs that were removed since the backup, once it has begun.
    sweep: Option<Sweep>,
}
