//! Which writes a shard has had, whether or not it still stores them.

use alloc::{collections::BTreeMap, vec::Vec};

use proto::meridian::replication::v1::{TaskGap, VectorEntry};

use super::gaps::Gaps;
use crate::{
    ids::{ClusterId, FailoverVersion, ShardId, StoreIncarnation, TaskId, WorkflowKey, shard_of},
    version::Topology,
};

/// For each writing shard, a bound on the events of one namespace. An event names its writer by its failover version,
/// and its position by its task id.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct VersionVector(BTreeMap<(ClusterId, ShardId), Bound>);

/// How far a shard has written, as it says in its response to a barrier.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct WriterPosition {
    /// The incarnation of its store; `None` if the response names none.
    pub incarnation: Option<StoreIncarnation>,
    /// The members have applied its tasks below this id, except for those in the gaps.
    pub below: TaskId,
    /// The ids that the restores of its store have skipped.
    pub gaps: Gaps,
}

/// The backup from which a cluster was restored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Backup {
    /// The restored cluster.
    pub cluster: ClusterId,
    /// The incarnation in which the backup was taken, if that is known.
    pub incarnation: Option<StoreIncarnation>,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Bound {
    /// The writer's number of shards at that time. Task ids do not decrease when it changes.
    shard_count: u32,
    /// A rebuilt cluster counts its task ids from the start, but under a higher version.
    version: FailoverVersion,
    position: WriterPosition,
}

impl VersionVector {
    /// Whether the shard has had an event of a workflow, which a backup contains, and which has this version and task id.
    ///
    /// A lost store wrote the events in a gap, and some of them reached the members before the loss. Those that a member had at the
    /// time of the round have reached all others, because a barrier waits for the resyncs of a recovery. So a gap is covered too if
    /// the store from which the backup was taken has responded in the round. If another store has responded in its place, the backup
    /// may be the only copy.
    #[must_use]
    pub fn covers(
        &self,
        topology: &Topology,
        workflow: &WorkflowKey,
        (version, task): (FailoverVersion, TaskId),
        backup: Backup,
    ) -> bool {
        let Some(writer) = topology.owner(version).and_then(|cluster| self.bound_of(cluster, workflow)) else {
            return false;
        };
        // Imported events have no position.
        let is_within_bound = version <= writer.version && (TaskId(1)..writer.position.below).contains(&task);
        let responder = self.bound_of(backup.cluster, workflow).and_then(|bound| bound.position.incarnation);
        let backed_up_store_has_responded = responder.is_some() && responder == backup.incarnation;
        let is_in_gap = writer.position.gaps.contains(task);
        is_within_bound && (!is_in_gap || backed_up_store_has_responded)
    }

    /// Whether an event of a workflow is in a gap of its writer. The vector then covers the event only for some backups.
    #[must_use]
    pub fn is_in_gap(
        &self,
        topology: &Topology,
        workflow: &WorkflowKey,
        (version, task): (FailoverVersion, TaskId),
    ) -> bool {
        let writer = topology.owner(version).and_then(|cluster| self.bound_of(cluster, workflow));
        writer.is_some_and(|writer| writer.position.gaps.contains(task))
    }

    /// The bound of the shard that writes a workflow in a cluster.
    fn bound_of(&self, cluster: ClusterId, workflow: &WorkflowKey) -> Option<&Bound> {
        let mut bounds = self.0.iter().filter(|((writer, _), _)| *writer == cluster);
        let owner = |bound: &Bound| shard_of(workflow.namespace, &workflow.workflow, bound.shard_count);
        bounds.find(|((_, shard), bound)| owner(bound) == *shard).map(|(_, bound)| bound)
    }

    /// Whether this vector comes from a later round than another. Of two vectors, at most one is ahead.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let common = (self.0.iter())
            .filter_map(|(writer, own)| Some(own.position.below.cmp(&other.0.get(writer)?.position.below)));
        match (common.clone().min(), common.max()) {
            (Some(least), Some(most)) => least.is_ge() && most.is_gt(),
            _ => other.0.is_empty() && !self.0.is_empty(),
        }
    }

    /// Records that the shard has had a writer's events up to a version and a position.
    pub fn advance(
        &mut self,
        topology: &Topology,
        writer: (ClusterId, ShardId),
        version: FailoverVersion,
        position: WriterPosition,
    ) {
        let shard_count = topology.shards_of(writer.0).unwrap_or(1);
        self.0.retain(|(cluster, _), bound| *cluster != writer.0 || bound.shard_count == shard_count);
        self.0.insert(writer, Bound { shard_count, version, position });
    }

    /// Takes the later bound of each writer. A barrier passes when all shards of all members have a writer's tasks, so a bound
    /// holds for every shard.
    pub fn merge(&mut self, other: &Self) {
        for (writer, bound) in &other.0 {
            if self.0.get(writer).is_none_or(|own| own.position.below < bound.position.below) {
                self.0.insert(*writer, bound.clone());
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
            below_task_id: bound.position.below.0,
            incarnation: bound.position.incarnation.map_or(0, StoreIncarnation::number),
            gaps: bound.position.gaps.to_wire(),
        });
        entries.collect()
    }

    /// Reads that form. A malformed entry covers nothing.
    #[must_use]
    pub fn from_wire(entries: &[VectorEntry]) -> Self {
        let entries = entries.iter().filter(|it| (1..=it.shard_count).contains(&it.shard_id)).map(|it| {
            let position = WriterPosition::from_wire(it.incarnation, it.below_task_id, &it.gaps);
            let bound = Bound { shard_count: it.shard_count, version: FailoverVersion(it.version), position };
            ((ClusterId(it.cluster_id), ShardId(it.shard_id)), bound)
        });
        Self(entries.collect())
    }
}

impl WriterPosition {
    /// Reads the fields that a response and an entry of a vector have in common.
    pub(super) fn from_wire(incarnation: u64, below_task_id: i64, gaps: &[TaskGap]) -> Self {
        let incarnation = (incarnation != 0).then(|| StoreIncarnation::from_number(incarnation.cast_signed()));
        Self { incarnation, below: TaskId(below_task_id), gaps: Gaps::from_wire(gaps) }
    }
}
