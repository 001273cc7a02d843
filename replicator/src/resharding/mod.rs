//! Changes of a cluster's number of shards.
//!
//! A stopped cluster is copied to a store with another count ([`Resharding`]). Each new shard takes over from its
//! *parents*, the old shards that had some of its workflows. With one parent it is a clone: it keeps the task ids, so
//! everything that peers have acknowledged still holds. The id spaces of several parents are placed one after another,
//! so an id never decreases, and no unacknowledged task falls below a watermark.
//!
//! A peer converts each shard record when it loads it with the new count ([`follow_topology`]). On both sides a new
//! stream starts from the least progress of the old streams that carried its workflows.

mod plan;
mod record;
mod streams;

#[cfg(test)]
mod tests;

use alloc::vec::Vec;

use proto::meridian::persistence::v1::{ShardCount, ShardRecord};

pub use self::plan::{OldShard, Refusal, Resharding};
use self::streams::{Parent, Peer, Slice};
use crate::{
    ids::{ClusterId, ShardId, shard_of},
    task::{HistoryTask, TaskKind},
    version::Topology,
};

/// The shard counts of the peers, as a shard record has them.
#[must_use]
pub fn peer_shard_counts(topology: &Topology) -> Vec<ShardCount> {
    let peers = topology.clusters().map(|(_, id)| id).filter(|id| *id != topology.current_id());
    peers.filter_map(|id| Some(ShardCount { cluster_id: id.0, count: topology.shards_of(id)? })).collect()
}

/// Converts a shard's record to the present shard counts of its peers, and drops what it has of retired clusters.
pub fn follow_topology(record: &mut ShardRecord, shard: ShardId, topology: &Topology) {
    // The record of a new shard stays empty, which tells it from that of an earlier release.
    if *record == ShardRecord::default() {
        return;
    }
    for cluster in topology.retired() {
        streams::remove_peer(record, *cluster);
        record.memberships.retain(|row| row.cluster_id != cluster.0);
        record.peer_losses.retain(|row| row.cluster_id != cluster.0);
    }
    let Some(count) = topology.shards_of(topology.current_id()) else { return };
    for stored in core::mem::replace(&mut record.peer_shard_counts, peer_shard_counts(topology)) {
        let (id, before) = (ClusterId(stored.cluster_id), stored.count);
        let Some(now) = topology.shards_of(id).filter(|now| *now != before && before != 0) else { continue };
        let (old, slice) = (record.clone(), Slice { shard, count });
        streams::remove_peer(record, id);
        streams::inherit(record, slice, &[Parent { slice, offset: 0, record: &old }], Peer { id, before, now });
    }
}

/// Makes a quarantined task count for the stream that carries its workflow now.
pub fn follow_source_shard(task: &mut HistoryTask, topology: &Topology) {
    if let TaskKind::Quarantined(quarantined) = &mut task.kind
        && let Some(count) = topology.shards_of(quarantined.cluster)
    {
        quarantined.shard = shard_of(task.run.workflow.namespace, &task.run.workflow.workflow, count);
    }
}
