//! How far third clusters have applied the writes of each peer shard, as that shard has announced
//! (`sender/frontier.rs`). Temporal announces nothing.

use alloc::collections::BTreeMap;

use proto::meridian::{
    persistence::v1::{ShardRecord, SourceFrontier},
    replication::v1::Frontier,
};

use crate::{
    ids::{ClusterId, ShardId, TaskId},
    version::Topology,
};

/// The latest frontier of each peer shard.
#[derive(Debug, Default)]
pub(crate) struct Frontiers(BTreeMap<(ClusterId, ShardId), Frontier>);

impl Frontiers {
    /// Whether `cluster` may have a run open that `writer` closed with the event of task id `closed`. `started` is the
    /// task id of the run's first event, if no other cluster has written to the run.
    pub(crate) fn may_have_open(
        &self,
        writer: (ClusterId, ShardId),
        cluster: ClusterId,
        started: Option<TaskId>,
        closed: TaskId,
    ) -> bool {
        let Some(frontier) = self.0.get(&writer) else { return false };
        let Some(peer) = frontier.peers.iter().find(|peer| peer.cluster_id == cluster.0) else { return false };
        let was_never_sent = peer.sent_below != 0
            && closed.0 < frontier.written_below
            && started.is_some_and(|started| peer.sent_below <= started.0);
        peer.applied_below <= closed.0 && !was_never_sent
    }

    /// Takes an announcement. A shard that has restarted knows less of a disconnected peer than it has announced before.
    pub(super) fn update(&mut self, writer: (ClusterId, ShardId), mut frontier: Frontier) {
        for before in self.0.get(&writer).iter().flat_map(|before| &before.peers) {
            for peer in frontier.peers.iter_mut().filter(|peer| peer.cluster_id == before.cluster_id) {
                peer.applied_below = peer.applied_below.max(before.applied_below);
            }
        }
        self.0.insert(writer, frontier);
    }

    /// Restores from the shard record the frontiers that are not known yet.
    pub(super) fn restore(&mut self, record: &ShardRecord) {
        for stored in &record.source_frontiers {
            let writer = (ClusterId(stored.cluster_id), ShardId(stored.shard_id));
            let stored = stored.frontier.clone().unwrap_or_default();
            if let Some(newer) = self.0.insert(writer, stored) {
                self.update(writer, newer);
            }
        }
    }

    /// Saves the frontiers to the shard record.
    pub(super) fn save(&self, record: &mut ShardRecord) {
        let stored = self.0.iter().map(|((cluster, shard), frontier)| SourceFrontier {
            cluster_id: cluster.0,
            shard_id: shard.0,
            frontier: Some(frontier.clone()),
        });
        record.source_frontiers = stored.collect();
    }

    /// Forgets the clusters that were removed.
    pub(super) fn retain(&mut self, topology: &Topology) {
        self.0.retain(|(cluster, _), _| topology.name_of(*cluster).is_some());
    }
}

#[cfg(test)]
mod tests {
    use proto::meridian::replication::v1::PeerProgress;

    use super::*;

    const WRITER: (ClusterId, ShardId) = (ClusterId(1), ShardId(1));
    const THIRD: ClusterId = ClusterId(3);

    fn frontier(applied_below: i64, sent_below: i64) -> Frontier {
        Frontier { written_below: 90, peers: [PeerProgress { cluster_id: THIRD.0, applied_below, sent_below }].into() }
    }

    #[test]
    fn a_cluster_may_have_a_run_open_if_it_may_have_the_start_and_lacks_the_close() {
        for (sent_below, started, closed, expected) in [
            (0, Some(10), 19, false),
            (0, Some(10), 20, true),
            (0, Some(40), 50, true),
            (30, Some(29), 50, true),
            (30, Some(30), 50, false),
            // Another writer may have sent it.
            (30, None, 50, true),
            // The writer may have sent it since.
            (30, Some(40), 90, true),
        ] {
            let mut frontiers = Frontiers::default();
            assert!(!frontiers.may_have_open(WRITER, THIRD, started.map(TaskId), TaskId(closed)));
            frontiers.update(WRITER, frontier(20, sent_below));
            let may_have_open = frontiers.may_have_open(WRITER, THIRD, started.map(TaskId), TaskId(closed));
            assert_eq!(may_have_open, expected, "{sent_below} {started:?} {closed}");
        }
    }

    #[test]
    fn the_frontier_survives_a_restart_of_either_side() {
        let (mut before, mut record) = (Frontiers::default(), ShardRecord::default());
        before.update(WRITER, frontier(20, 0));
        before.save(&mut record);
        let mut after = Frontiers::default();
        after.update(WRITER, frontier(0, 30));
        after.restore(&record);
        assert_eq!(after.0[&WRITER], frontier(20, 30));
    }
}
