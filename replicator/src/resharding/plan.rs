//! Where the records, tasks and runs of a stopped cluster go when it gets another number of shards.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::fmt;

use bytes::Bytes;
use prost::Message as _;
use proto::meridian::persistence::v1::ShardRecord;

use super::{
    follow_topology, peer_shard_counts, record,
    streams::{Parent, Slice, gcd},
};
use crate::{
    ids::{ClusterId, RangeId, ShardId, TaskId, WorkflowKey, shard_of},
    io::StoredRun,
    task::{Category, HistoryTask, TaskKind},
    version::{ClusterName, Topology},
    workflow::{
        MutableState,
        state::{checked::ItemChecksums, encoding::MalformedRun},
        transaction::task_ids::TaskIds,
    },
};

/// A shard as the store has it: its range id and its record.
pub type OldShard = (RangeId, Bytes);

/// The conversion of one cluster's data to another number of shards.
#[derive(Debug)]
pub struct Resharding {
    topology: Topology,
    from: u32,
    to: u32,
    old: BTreeMap<ShardId, Placed>,
}

/// An old shard, and the place of its ids in the new shards.
#[derive(Debug)]
struct Placed {
    record: ShardRecord,
    /// The ranges that earlier parents occupy.
    offset: RangeId,
    /// Its own last range, with that offset.
    last: RangeId,
}

impl Placed {
    fn task_offset(&self) -> i64 {
        TaskIds::for_range(self.offset).peek().0
    }
}

/// Why a cluster cannot get a number of shards.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Refusal {
    /// The number, or the present one, is zero.
    NoShards,
    /// Neither the number nor this peer's is a multiple of the other.
    Incompatible(ClusterName, u32),
    /// This peer is a Temporal cluster, which cannot follow the change.
    PeerCannotFollow(ClusterName),
    /// The cluster was stopped during its recovery from a backup.
    Recovering,
    /// This shard's record cannot be read.
    Malformed(ShardId),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoShards => f.write_str("a cluster needs at least one shard"),
            Self::Incompatible(peer, count) => {
                write!(f, "cluster {peer} has {count} shards, and one number must be a multiple of the other")
            }
            Self::PeerCannotFollow(peer) => write!(
                f,
                "cluster {peer} is Temporal, which cannot follow a change of the shard count: finish the migration"
            ),
            Self::Recovering => f.write_str("the cluster is recovering from a backup: start it, and let it finish"),
            Self::Malformed(shard) => write!(f, "the record of shard {shard} cannot be read"),
        }
    }
}

impl Resharding {
    /// Plans the change of the current cluster of `topology` to `to` shards.
    ///
    /// # Errors
    ///
    /// [`Refusal`].
    pub fn new(topology: Topology, shards: &BTreeMap<ShardId, OldShard>, to: u32) -> Result<Self, Refusal> {
        let from = topology.shards_of(topology.current_id()).filter(|_| 0 < to).ok_or(Refusal::NoShards)?;
        let (mut old, mut occupied) = (BTreeMap::new(), BTreeMap::new());
        for shard in (1..=from).map(ShardId) {
            let (range, state) = shards.get(&shard).cloned().unwrap_or_default();
            let mut record = ShardRecord::decode(state).map_err(|_| Refusal::Malformed(shard))?;
            follow_topology(&mut record, shard, &topology);
            // Shards with the same remainder are the parents of the same new shards.
            let next: &mut i64 = occupied.entry(shard.0 % gcd(from, to)).or_default();
            let (offset, last) = (RangeId(*next), RangeId(*next + range.0));
            *next = last.0 + 1;
            old.insert(shard, Placed { record, offset, last });
        }
        let plan = Self { topology, from, to, old };
        plan.check().map(|()| plan)
    }

    fn check(&self) -> Result<(), Refusal> {
        let records = || self.old.values().map(|old| &old.record);
        let incarnations: BTreeSet<_> = records().map(|record| &record.life).filter(|it| !it.is_empty()).collect();
        if 1 < incarnations.len() || records().any(|record| !record.recovering.is_empty()) {
            return Err(Refusal::Recovering);
        }
        for (name, peer) in self.topology.clusters().filter(|(_, id)| *id != self.topology.current_id()) {
            let count = self.topology.shards_of(peer).unwrap_or(1);
            if gcd(count, self.to) != count.min(self.to) {
                return Err(Refusal::Incompatible(name.clone(), count));
            }
            if self.topology.is_temporal(peer) {
                return Err(Refusal::PeerCannotFollow(name.clone()));
            }
        }
        Ok(())
    }

    /// The new number of shards.
    #[must_use]
    pub fn shard_count(&self) -> u32 {
        self.to
    }

    /// The range id and the record of a new shard.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> (RangeId, Bytes) {
        let ours = Slice { shard, count: self.to };
        let old: Vec<_> = ours.overlapping(self.from).map(|slice| (slice, &self.old[&slice.shard])).collect();
        let parents =
            old.iter().map(|(slice, old)| Parent { slice: *slice, offset: old.task_offset(), record: &old.record });
        let record = record::merge(ours, &Vec::from_iter(parents), &peer_shard_counts(&self.topology));
        (old.last().map(|(_, old)| old.last).unwrap_or_default(), record.encode_to_vec().into())
    }

    /// The new shard of a task, and the task as it is stored there; `None` for a replication task that no peer needs.
    #[must_use]
    pub fn task(&self, mut task: HistoryTask) -> Option<(ShardId, HistoryTask)> {
        let workflow = task.run.workflow.clone();
        let old = self.parent_of(&workflow);
        // A watermark covers only the first parent's tasks. Of the others, a peer must be spared what it has.
        if old.offset != RangeId(0) && task.kind.category() == Category::Replication {
            match (&self.peers_lacking(&task, &old.record)[..], &mut task.kind) {
                ([], _) => return None,
                ([peer], TaskKind::Replication(replication)) => replication.address_to(*peer),
                _ => {}
            }
        }
        task.key.id.0 += match task.kind.category() {
            Category::Visibility => old.offset.first_visibility_task().0,
            _ => old.task_offset(),
        };
        Some((shard_of(workflow.namespace, &workflow.workflow, self.to), task))
    }

    /// Whether a run was written in a later range than its shard has. The shard's row is then lost or old. Only a start can recover from
    /// that: the conversion drops the positions by which peers would notice that task ids are used again.
    #[must_use]
    pub fn is_ahead_of_its_shard(&self, stored: &StoredRun) -> bool {
        let old = self.parent_of(&stored.run.workflow);
        let range = RangeId(old.last.0 - old.offset.0);
        let last_task = MutableState::read(stored.clone()).map(|state| TaskId(state.local.changed_below.0 - 1));
        last_task.is_ok_and(|task| range < TaskIds::range_of(task))
    }

    /// A run as its new shard stores it.
    ///
    /// # Errors
    ///
    /// [`MalformedRun`].
    pub fn run(&self, stored: StoredRun) -> Result<StoredRun, MalformedRun> {
        let offset = self.parent_of(&stored.run.workflow).task_offset();
        if offset == 0 {
            return Ok(stored);
        }
        let mut state = MutableState::read(stored.clone())?;
        state.shift_task_ids(offset);
        let mut items = BTreeMap::from_iter(stored.items);
        items.extend(state.take_changed_items().0);
        let items = Vec::from_iter(items);
        state.local.digest = state.digest();
        Ok(StoredRun { state: state.sealed_record(&ItemChecksums::of(&items)), items, ..stored })
    }

    fn parent_of(&self, workflow: &WorkflowKey) -> &Placed {
        &self.old[&shard_of(workflow.namespace, &workflow.workflow, self.from)]
    }

    /// The peers that have not acknowledged a replication task which is for them.
    fn peers_lacking(&self, task: &HistoryTask, record: &ShardRecord) -> Vec<ClusterId> {
        let workflow = &task.run.workflow;
        let has_acknowledged = |peer: ClusterId| {
            let shard = shard_of(workflow.namespace, &workflow.workflow, self.topology.shards_of(peer).unwrap_or(1));
            let reader = record.readers.iter().find(|it| (it.cluster_id, it.shard_id) == (peer.0, shard.0));
            reader.is_some_and(|reader| task.key.id.0 <= reader.acked_task_id)
        };
        let peers = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != self.topology.current_id());
        peers.filter(|peer| task.is_for(*peer) && !has_acknowledged(*peer)).collect()
    }
}
