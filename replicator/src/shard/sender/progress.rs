//! Peers' replication progress: their lag, what they lack, and which tasks can be deleted.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{
    Sender,
    memberships::{Absence, Membership, RunFootprint},
    sending::is_for_stream,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, ShardId, TaskId, WorkflowKey, shard_of},
    io::{BacklogTask, Lag, StreamKey, StreamRole},
    shard::{
        metadata::Metadata,
        receiver::Frontiers,
        status::{PeerReplicationStatus, Unreplicated},
        storage::Storage,
    },
    stream::{Source, source::Proof},
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::{ClusterName, Topology},
};

impl Sender {
    /// The lag of one peer shard.
    fn lag(&self, source: &Source, meta: &Metadata, storage: &Storage) -> Lag {
        let rows = self.queue.cached_range(source.acked, storage.readable_end());
        let mut oldest = None;
        let tasks = match rows {
            Some(rows) => {
                let mut count = 0;
                for row in rows.filter(|row| is_for_stream(meta, source.key, row)) {
                    oldest = oldest.or_else(|| write_time(row));
                    count += 1;
                }
                Some(count)
            }
            None if storage.range().is_none() => None,
            // Below the floor there may be rows or none; after a start without writes there are none.
            None if source.acked.next() >= storage.readable_end() => Some(0),
            None => None,
        };
        Lag { stream: source.key, is_open: source.is_open, tasks, since: oldest }
    }

    /// The part of a peer's status that the queue and the outbound streams show.
    pub(in crate::shard) fn outbound_status(&self, peer: ClusterId, storage: &Storage) -> PeerReplicationStatus {
        let streams = || self.sources.values().filter(|source| source.key.cluster == peer);
        let acked = streams().map(Source::confirmed).min().unwrap_or_default();
        let mut unreplicated: BTreeMap<NamespaceId, Unreplicated> = BTreeMap::new();
        for row in self.queue.cached_after(acked).filter(|row| row.task.is_for(peer)) {
            unreplicated.entry(row.task.run.workflow.namespace).or_default().add(row);
        }
        PeerReplicationStatus {
            peer,
            is_open: streams().next().is_some() && streams().all(|source| source.is_open),
            acked,
            uncounted_through: Some(self.queue.cache_floor()).filter(|floor| acked < *floor),
            next_task_id: storage.next_task_id(),
            unreplicated,
            has_gap: streams().any(|source| source.has_unacknowledged_gap(self.queue.floor())),
            resyncing: self.resyncs.namespaces_to(peer).collect(),
            omitted: self.resyncs.omitted_to(peer).collect(),
            resynced_runs: self.resyncs.runs_sent_to(peer),
            throttled: streams().filter_map(Source::blocked_by).min_by_key(|(_, since)| *since),
            received: None,
            recovering: BTreeSet::new(),
        }
    }

    /// Returns the last task that the next write of the shard record deletes from the queue, if any.
    pub(in crate::shard) fn truncate_queue(
        &mut self,
        now: Timestamp,
        meta: &Metadata,
        storage: &Storage,
    ) -> Option<TaskId> {
        let last_deletable = self.truncation_point(now, meta, storage);
        self.queue.delete_through(last_deletable)
    }

    /// The last replication task that can be deleted. Either every peer has it and all earlier ones, or every connected
    /// peer has them and the backlog limit for disconnected peers is reached.
    pub(super) fn truncation_point(&self, now: Timestamp, meta: &Metadata, storage: &Storage) -> Option<TaskId> {
        let known = meta.topology.clusters().filter(|(name, _)| *name != meta.topology.current());
        let mut acked: BTreeMap<ClusterId, (TaskId, bool)> = BTreeMap::new();
        for source in self.sources.values() {
            let (min_acked, is_connected) = acked.entry(source.key.cluster).or_insert((source.acked, source.is_open));
            (*min_acked, *is_connected) = (source.resumes_after().min(*min_acked), *is_connected || source.is_open);
        }
        // A peer that has never connected has acknowledged nothing, and the same holds for each of its shards.
        let has_stream = |peer: ClusterId, shard: ShardId| {
            self.sources.contains_key(&StreamKey { cluster: peer, shard, role: StreamRole::Source })
        };
        let has_all_streams =
            |peer: ClusterId| meta.topology.overlapping_shards(meta.shard, peer).all(|shard| has_stream(peer, shard));
        let of_peer = |peer: ClusterId| {
            let (min_acked, is_connected) = acked.get(&peer).copied().unwrap_or_default();
            (if has_all_streams(peer) { min_acked } else { TaskId(0) }, is_connected)
        };
        let peers: Vec<(TaskId, bool)> = known.map(|(_, id)| of_peer(id)).collect();
        let acked = peers.iter().map(|(min_acked, _)| *min_acked);
        let acked_by_all =
            if planted(Defect::UnacknowledgedTaskIsDeleted) { acked.max() } else { acked.min() }.unwrap_or_default();
        let end = TaskId(storage.readable_end().0 - 1);
        // Once the last peer is retired, nobody needs the tasks.
        let acked_by_all = if peers.is_empty() && !meta.topology.retired().is_empty() { end } else { acked_by_all };
        let acked_by_connected =
            peers.iter().filter(|(_, is_connected)| *is_connected).map(|(min_acked, _)| *min_acked).min();
        let excess = self.queue.last_over_limit(now).unwrap_or_default();
        let min_acked = acked_by_all.max(excess.min(acked_by_connected.unwrap_or(end)));
        (min_acked > TaskId(0)).then_some(min_acked)
    }

    /// Whether the cluster has nearly caught up on the namespace.
    pub(in crate::shard) fn is_nearly_caught_up(
        &self,
        to: &ClusterName,
        id: NamespaceId,
        meta: &Metadata,
        storage: &Storage,
    ) -> bool {
        let mut streams = self.sources_to(to, meta).peekable();
        let is_nearly_caught_up = |source: &Source| {
            let (tasks, floor) = (NEARLY_CAUGHT_UP_TASKS, self.queue.cache_floor());
            !source.has_unacknowledged_gap(self.queue.floor())
                && (source.is_lag_within(tasks, floor) || source.is_lag_of_namespace_within(id, tasks, floor))
        };
        storage.is_ready()
            && streams.peek().is_some()
            && streams.all(is_nearly_caught_up)
            && !self.owes_runs_to(to, id, meta)
    }

    /// Whether a handover must wait for a resync, or for a run that the resync has omitted. A synchronous replica waits only for
    /// the resync, so that one damaged run does not stop its namespace.
    pub(in crate::shard) fn owes_runs_to(&self, to: &ClusterName, id: NamespaceId, meta: &Metadata) -> bool {
        let has_omitted_runs = |cluster| self.resyncs.omitted_to(cluster).any(|namespace| namespace == id);
        self.is_resyncing_to(to, id, meta) || meta.topology.id_of(to).is_some_and(has_omitted_runs)
    }

    /// Whether the cluster is receiving a resync of the namespace, or left it and has yet to request one. Its
    /// acknowledgements then do not prove that it has everything.
    fn is_resyncing_to(&self, to: &ClusterName, id: NamespaceId, meta: &Metadata) -> bool {
        meta.topology.id_of(to).is_some_and(|cluster| {
            self.memberships.needs_resync(cluster, id)
                || self.resyncs.namespaces_to(cluster).any(|namespace| namespace == id)
        })
    }

    /// Whether the cluster has acknowledged all tasks of the namespace below a watermark, on every stream.
    pub(in crate::shard) fn has_acknowledged(
        &self,
        to: &ClusterName,
        id: NamespaceId,
        watermark: TaskId,
        meta: &Metadata,
    ) -> bool {
        let mut streams = self.sources_to(to, meta).peekable();
        streams.peek().is_some() && streams.all(|source| source.has_all(id, watermark, Proof::Position))
    }

    /// Whether the cluster has applied everything that this shard wrote for the namespace below a watermark, including
    /// resyncs.
    pub(in crate::shard) fn has_applied(
        &self,
        to: &ClusterName,
        id: NamespaceId,
        watermark: TaskId,
        meta: &Metadata,
    ) -> bool {
        self.has_applied_by(Proof::Watermark, to, (id, watermark), meta)
    }

    /// The same, with a choice of what shows that.
    pub(in crate::shard) fn has_applied_by(
        &self,
        proof: Proof,
        to: &ClusterName,
        (id, watermark): (NamespaceId, TaskId),
        meta: &Metadata,
    ) -> bool {
        let Some(cluster) = meta.topology.id_of(to) else { return false };
        let is_caught_up = |source: &Source| {
            let is_resynced = !source.needs_resync && self.resyncs.are_completed_scans_acked(source.key, source.acked);
            is_resynced && source.has_all(id, watermark, proof)
        };
        let mut streams = self.sources.values().filter(|source| source.key.cluster == cluster).peekable();
        // Until a stream exists, the state of the peer shard at its other end is unknown.
        let mut peer_shards = meta.topology.overlapping_shards(meta.shard, cluster);
        let has_stream = |shard| self.sources.keys().any(|key| (key.cluster, key.shard) == (cluster, shard));
        self.memberships.get((id, cluster)) == Some(Membership::Member)
            && !self.is_resyncing_to(to, id, meta)
            && streams.peek().is_some()
            && peer_shards.all(has_stream)
            && streams.all(is_caught_up)
    }

    /// Whether the cluster has received everything that this shard wrote for the workflow up to a task.
    pub(in crate::shard) fn has_received(
        &self,
        cluster: ClusterId,
        workflow: &WorkflowKey,
        task: TaskId,
        meta: &Metadata,
    ) -> bool {
        let membership = self.memberships.get((workflow.namespace, cluster));
        let mut streams = self.sources_for_workflow(cluster, workflow, &meta.topology).peekable();
        membership == Some(Membership::Member)
            && streams.peek().is_some()
            && streams.all(|source| task <= source.confirmed() && !source.needs_resync)
    }

    /// The clusters that have not received a run's close, which is the task `ended`, and so may have the run open.
    pub(in crate::shard) fn clusters_with_open_copy(
        &self,
        workflow: &WorkflowKey,
        footprint: &RunFootprint,
        ended: TaskId,
        is_recovering: bool,
        frontiers: &Frontiers,
        meta: &Metadata,
    ) -> Vec<ClusterId> {
        let ended = footprint.end_task_id(ended);
        let others = self.memberships.of_namespace(workflow.namespace);
        let may_have = |(cluster, membership): &(ClusterId, Membership)| {
            let started = footprint.start_task_id_for(*cluster);
            let missed_close = |absence: Absence| started <= absence.left_at && absence.acked < ended;
            let absence = membership.absence();
            absence.is_some_and(missed_close)
                || self.may_lack_restored_close(*cluster, workflow, footprint, is_recovering, meta)
                || self
                    .sources_for_workflow(*cluster, workflow, &meta.topology)
                    .any(|source| source.may_have_open(started, ended))
                || self.may_lack_remote_close(*cluster, workflow, footprint, frontiers, meta)
        };
        others.filter(may_have).map(|(cluster, _)| cluster).collect()
    }

    fn may_lack_restored_close(
        &self,
        cluster: ClusterId,
        workflow: &WorkflowKey,
        footprint: &RunFootprint,
        is_recovering: bool,
        meta: &Metadata,
    ) -> bool {
        let is_resynced = || {
            let (name, floor) = (meta.topology.name_of(cluster), self.queue.floor());
            !is_recovering && name.is_some_and(|name| self.has_applied(name, workflow.namespace, floor.next(), meta))
        };
        meta.restore.is_some_and(|restore| footprint.may_be_unknown_after(restore.backup_end, is_resynced))
    }

    /// Whether the frontier of the peer that closed a run shows that another cluster may have the run open.
    fn may_lack_remote_close(
        &self,
        cluster: ClusterId,
        workflow: &WorkflowKey,
        footprint: &RunFootprint,
        frontiers: &Frontiers,
        meta: &Metadata,
    ) -> bool {
        let Some(close) = footprint.remote_close else { return false };
        let Some(shards) = meta.topology.shards_of(close.writer) else { return false };
        let writer = (close.writer, shard_of(workflow.namespace, &workflow.workflow, shards));
        // A cluster that was disconnected from the writer all along may have the run from a resync of this shard.
        let since = footprint.start_task_id_for(cluster);
        let was_resynced =
            self.sources_for_workflow(cluster, workflow, &meta.topology).any(|source| source.last_resync > since);
        let absence = self.memberships.get((workflow.namespace, cluster)).and_then(Membership::absence);
        // `since` is zero if this run has won over another, which the cluster may have open without knowing the winner.
        let started = close.started.filter(|_| !was_resynced && since != TaskId(0));
        frontiers.may_have_open(writer, cluster, started, close.closed)
            && (meta.is_member(cluster, workflow.namespace) || absence.is_some_and(|absence| since <= absence.left_at))
    }

    fn sources_to(&self, to: &ClusterName, meta: &Metadata) -> impl Iterator<Item = &Source> + use<'_> {
        let cluster = meta.topology.id_of(to);
        self.sources.values().filter(move |source| Some(source.key.cluster) == cluster)
    }

    /// The lag of each peer shard.
    pub(in crate::shard) fn stream_lags(&self, meta: &Metadata, storage: &Storage) -> Vec<Lag> {
        self.sources.values().map(|source| self.lag(source, meta, storage)).collect()
    }

    fn sources_for_workflow<'a>(
        &'a self,
        cluster: ClusterId,
        workflow: &'a WorkflowKey,
        topology: &'a Topology,
    ) -> impl Iterator<Item = &'a Source> {
        let of_cluster = self.sources.values().filter(move |source| source.key.cluster == cluster);
        of_cluster.filter(move |source| topology.is_stream_for(workflow, cluster, cluster, source.key.shard))
    }
}

fn write_time(row: &BacklogTask) -> Option<Timestamp> {
    match &row.task.kind {
        TaskKind::Replication(ReplicationTask::History(history)) => Some(history.written),
        TaskKind::Replication(
            ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. },
        ) => Some(*written),
        _ => None,
    }
}

/// A peer has nearly caught up when no stream has more unacknowledged tasks than this. It applies that many in a
/// fraction of a second.
const NEARLY_CAUGHT_UP_TASKS: usize = 1024;
