//! When this shard last learned that a peer had lost data. The conflict report cannot list what that was.

use alloc::collections::BTreeMap;

use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{ids::ClusterId, time::Timestamp, version::Topology};

/// The last losses of each peer.
#[derive(Debug, Default)]
pub(crate) struct PeerLosses(BTreeMap<ClusterId, PeerLoss>);

/// The last losses of one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerLoss {
    /// It had deleted replication tasks that it had not sent here.
    pub(super) backlog_dropped: Option<Timestamp>,
    /// It was restored from a backup.
    pub(super) restored: Option<Timestamp>,
}

impl PeerLosses {
    /// When the peer last announced that it had dropped its backlog.
    pub(crate) fn backlog_dropped(&self, peer: ClusterId) -> Option<Timestamp> {
        self.0.get(&peer)?.backlog_dropped
    }

    /// When the peer last returned from a restore.
    pub(crate) fn restored(&self, peer: ClusterId) -> Option<Timestamp> {
        self.0.get(&peer)?.restored
    }

    pub(super) fn of_mut(&mut self, peer: ClusterId) -> &mut PeerLoss {
        self.0.entry(peer).or_default()
    }

    pub(super) fn has_restore(&self) -> bool {
        self.0.values().any(|loss| loss.restored.is_some())
    }

    /// Adds the losses in the shard record to those that are known already.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        let time = |nanos| (nanos != 0).then_some(Timestamp(nanos));
        for stored in &record.peer_losses {
            let loss = self.of_mut(ClusterId(stored.cluster_id));
            loss.backlog_dropped = loss.backlog_dropped.max(time(stored.backlog_dropped_at));
            loss.restored = loss.restored.max(time(stored.restored_at));
        }
    }

    pub(super) fn save(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().map(|(cluster, loss)| stored::PeerLoss {
            cluster_id: cluster.0,
            backlog_dropped_at: loss.backlog_dropped.unwrap_or_default().0,
            restored_at: loss.restored.unwrap_or_default().0,
        });
        record.peer_losses = stored.collect();
    }

    /// Forgets the clusters that were removed.
    pub(super) fn retain(&mut self, topology: &Topology) {
        self.0.retain(|cluster, _| topology.name_of(*cluster).is_some());
    }
}
