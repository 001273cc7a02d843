//! Which writes a shard has had, whether or not it still stores them.

use alloc::{collections::BTreeMap, vec::Vec};

use proto::meridian::replication::v1::VectorEntry;

use crate::{
    ids::{ClusterId, FailoverVersion, ShardId, TaskId, WorkflowKey, shard_of},
    version::Topology,
};

/// For each writing shard, a bound on the events of one namespace. An event names its writer by its failover version,
/// and its position by its task id.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct VersionVector(BTreeMap<(ClusterId, ShardId), Bound>);

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
struct Bound {
    /// The writer's number of shards at that time. Task ids do not decrease when it changes.
    shard_count: u32,
    /// A rebuilt cluster counts its task ids from the start, but under a higher version.
    version: FailoverVersion,
    below: TaskId,
}

impl VersionVector {
    /// Whether the shard has had the event of a workflow that has this version and task id.
    #[must_use]
    pub fn covers(
        &self,
        topology: &Topology,
        workflow: &WorkflowKey,
        (version, task): (FailoverVersion, TaskId),
    ) -> bool {
        self.0.iter().any(|((cluster, shard), bound)| {
            topology.owner(version) == Some(*cluster)
                && shard_of(workflow.namespace, &workflow.workflow, bound.shard_count) == *shard
                && version <= bound.version
                // Imported events have no position.
                && (TaskId(1)..bound.below).contains(&task)
        })
    }

    /// Whether this vector comes from a later round than another. Of two vectors, at most one is ahead.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let common = self.0.iter().filter_map(|(writer, own)| Some(own.below.cmp(&other.0.get(writer)?.below)));
        match (common.clone().min(), common.max()) {
            (Some(least), Some(most)) => least.is_ge() && most.is_gt(),
            _ => other.0.is_empty() && !self.0.is_empty(),
        }
    }

    /// Records that the shard has had a writer's events up to a version and below a task id.
    pub fn advance(
        &mut self,
        topology: &Topology,
        writer: (ClusterId, ShardId),
        version: FailoverVersion,
        below: TaskId,
    ) {
        let shard_count = topology.shards_of(writer.0).unwrap_or(1);
        self.0.retain(|(cluster, _), bound| *cluster != writer.0 || bound.shard_count == shard_count);
        self.0.insert(writer, Bound { shard_count, version, below });
    }

    /// Takes the later bound of each writer. A barrier passes when all shards of all members have a writer's tasks, so a bound
    /// holds for every shard.
    pub fn merge(&mut self, other: &Self) {
        for (writer, bound) in &other.0 {
            if self.0.get(writer).is_none_or(|own| own.below < bound.below) {
                self.0.insert(*writer, *bound);
            }
        }
    }

    /// The form in which it is sent and stored.
    #[must_use]
    pub fn to_wire(&self) -> Vec<VectorEntry> {
        let entries = self.0.iter().map(|((cluster, shard), bound)| VectorEntry {
            cluster_id: cluster.0,
            shard_id: shard.0,
            shard_count: bound.shard_count,
            version: bound.version.0,
            below_task_id: bound.below.0,
        });
        entries.collect()
    }

    /// Reads that form. A malformed entry covers nothing.
    #[must_use]
    pub fn from_wire(entries: &[VectorEntry]) -> Self {
        let entries = entries.iter().filter(|it| (1..=it.shard_count).contains(&it.shard_id)).map(|it| {
            let (version, below) = (FailoverVersion(it.version), TaskId(it.below_task_id));
            ((ClusterId(it.cluster_id), ShardId(it.shard_id)), Bound { shard_count: it.shard_count, version, below })
        });
        Self(entries.collect())
    }
}
