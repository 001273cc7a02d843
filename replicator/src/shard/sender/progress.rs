//! Peers' replication progress: their lag, what they lack, and which tasks can be deleted.

use alloc::{collections::BTreeMap, vec::Vec};

use super::memberships::{Absence, Membership, Spread};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, ShardId, TaskId, WorkflowKey},
    io::{BacklogTask, Lag, StreamKey, StreamRole},
    shard::{
        Shard,
        status::{Exposure, Standing},
    },
    stream::{Heard, Source, Target},
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// The lag of each peer shard.
    pub fn lags(&self) -> impl Iterator<Item = Lag> + '_ {
        self.sender.sources.values().map(|source| self.lag(source))
    }

    /// The lag of one peer shard.
    fn lag(&self, source: &Source) -> Lag {
        let rows = self.sender.queue.after(source.acked, self.storage.readable_end());
        let mut oldest = None;
        let tasks = match rows {
            Some(rows) => {
                let mut count = 0;
                for row in rows.filter(|row| self.concerns(source.key, row)) {
                    oldest = oldest.or_else(|| written(row));
                    count += 1;
                }
                Some(count)
            }
            None if self.storage.range().is_none() => None,
            // Below the floor there may be rows or none; after a start without writes there are none.
            None if source.acked.next() >= self.storage.readable_end() => Some(0),
            None => None,
        };
        Lag { stream: source.key, is_open: source.is_open, tasks, since: oldest }
    }

    /// The replication status of each peer, as far as it is known from memory.
    pub fn standings(&self) -> impl Iterator<Item = Standing> + '_ {
        let peers = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != self.topology.current_id());
        peers.map(|peer| self.standing(peer))
    }

    fn standing(&self, peer: ClusterId) -> Standing {
        let streams = || self.sender.sources.values().filter(|source| source.key.cluster == peer);
        let acked = streams().map(|source: &Source| source.acked).min().unwrap_or_default();
        let mut exposures: BTreeMap<NamespaceId, Exposure> = BTreeMap::new();
        for row in self.sender.queue.newer(acked).filter(|row| row.task.is_for(peer)) {
            exposures.entry(row.task.run.workflow.namespace).or_default().add(row);
        }
        // Events that are buffered behind a started workflow task were also acknowledged to callers, and are replicated
        // only when that task ends.
        for (key, slot) in self.workflows.iter().filter(|(key, _)| self.is_active(key.namespace)) {
            for event in slot.runs().flat_map(|run| &run.state.local.buffered) {
                let exposure = exposures.entry(key.namespace).or_default();
                exposure.events += 1;
                exposure.bytes += prost::Message::encoded_len(event) as u64;
                exposure.workflows.insert(key.clone());
            }
        }
        Standing {
            peer,
            is_open: streams().next().is_some() && streams().all(|source| source.is_open),
            acked,
            stored: Some(self.sender.queue.memory_floor()).filter(|floor| acked < *floor),
            next: self.storage.drawn_end(),
            exposures,
            has_gap: streams().next().is_some() && acked < self.sender.queue.floor(),
            seeding: self.sender.seeders.namespaces_to(peer).collect(),
            held_back: streams().filter_map(Source::held_back).min_by_key(|(_, since)| *since),
            heard: self
                .receiver
                .targets()
                .filter(|target| target.key.cluster == peer)
                .map(Target::heard)
                .reduce(Heard::merge),
            awaited: self.awaiting(peer).collect(),
        }
    }

    /// Returns the last task that the next write of the shard record deletes from the queue, if any.
    pub(in crate::shard) fn truncate_queue(&mut self, now: Timestamp) -> Option<TaskId> {
        let replicated = self.replicated(now);
        self.sender.queue.delete(replicated)
    }

    /// The last replication task that can be deleted. Either every peer has it and all earlier ones, or every connected
    /// peer has them and the backlog limit for disconnected peers is reached.
    pub(super) fn replicated(&self, now: Timestamp) -> Option<TaskId> {
        let known = self.topology.clusters().filter(|(name, _)| *name != self.topology.current());
        let mut acked: BTreeMap<ClusterId, (TaskId, bool)> = BTreeMap::new();
        for source in self.sender.sources.values() {
            let (least, is_there) = acked.entry(source.key.cluster).or_insert((source.acked, source.is_open));
            (*least, *is_there) = (source.acked.min(*least), *is_there || source.is_open);
        }
        // A peer that has never connected has acknowledged nothing, and the same holds for each of its shards.
        let is_heard = |peer: ClusterId, shard: ShardId| {
            self.sender.sources.contains_key(&StreamKey { cluster: peer, shard, role: StreamRole::Source })
        };
        let all_heard = |peer: ClusterId| self.topology.joined(self.id, peer).all(|shard| is_heard(peer, shard));
        let of_peer = |peer: ClusterId| {
            let (least, is_there) = acked.get(&peer).copied().unwrap_or_default();
            (if all_heard(peer) { least } else { TaskId(0) }, is_there)
        };
        let peers: Vec<(TaskId, bool)> = known.map(|(_, id)| of_peer(id)).collect();
        let acked = peers.iter().map(|(least, _)| *least);
        let all = if planted(Defect::LetGoTooEarly) { acked.max() } else { acked.min() }.unwrap_or_default();
        let there = peers.iter().filter(|(_, is_there)| *is_there).map(|(least, _)| *least).min();
        let end = TaskId(self.storage.readable_end().0 - 1);
        let excess = self.sender.queue.excess(now).unwrap_or_default();
        let least = all.max(excess.min(there.unwrap_or(end)));
        (least > TaskId(0)).then_some(least)
    }

    /// Whether the cluster has nearly caught up on the namespace.
    pub(in crate::shard) fn is_near(&self, to: &ClusterName, id: NamespaceId) -> bool {
        let mut streams = self.sources_to(to).peekable();
        let is_near = |source: &Source| {
            self.sender.queue.floor() <= source.acked && source.is_within(NEAR, self.sender.queue.memory_floor())
        };
        self.is_ready() && streams.peek().is_some() && streams.all(is_near) && !self.is_seeding(to, id)
    }

    /// Whether the cluster is receiving a resync of the namespace, or left it and has yet to request one. Its
    /// acknowledgements then do not prove that it has everything.
    pub(in crate::shard) fn is_seeding(&self, to: &ClusterName, id: NamespaceId) -> bool {
        self.topology.id_of(to).is_some_and(|cluster| {
            self.sender.memberships.was_out(cluster, id)
                || self.sender.seeders.namespaces_to(cluster).any(|namespace| namespace == id)
        })
    }

    /// Whether the cluster has acknowledged all tasks of the namespace below a watermark, on every stream.
    pub(in crate::shard) fn has_acknowledged(&self, to: &ClusterName, id: NamespaceId, mark: TaskId) -> bool {
        let mut streams = self.sources_to(to).peekable();
        streams.peek().is_some() && streams.all(|source| source.has_all(id, mark))
    }

    /// Whether the cluster has applied everything that this shard wrote for the namespace below a watermark, including
    /// resyncs.
    pub(in crate::shard) fn has_applied(&self, to: &ClusterName, id: NamespaceId, mark: TaskId) -> bool {
        let Some(cluster) = self.topology.id_of(to) else { return false };
        let is_through = |source: &Source| {
            let is_resent = !source.lacks_some && self.sender.seeders.are_heard(source.key, source.acked);
            is_resent && source.has_all(id, mark)
        };
        let mut streams = self.sender.sources.values().filter(|source| source.key.cluster == cluster).peekable();
        // Until a stream exists, the state of the peer shard at its other end is unknown.
        let mut joined = self.topology.joined(self.id, cluster);
        let is_there = |shard| self.sender.sources.keys().any(|key| (key.cluster, key.shard) == (cluster, shard));
        self.sender.memberships.all.get(&(id, cluster)) == Some(&Membership::Stays)
            && !self.is_seeding(to, id)
            && streams.peek().is_some()
            && joined.all(is_there)
            && streams.all(is_through)
    }

    /// Whether the cluster has received everything that this shard wrote for the workflow up to a task.
    pub(in crate::shard) fn has_heard(&self, cluster: ClusterId, workflow: &WorkflowKey, task: TaskId) -> bool {
        let membership = self.sender.memberships.all.get(&(workflow.namespace, cluster));
        let mut streams = self.streams_of(cluster, workflow).peekable();
        membership == Some(&Membership::Stays)
            && streams.peek().is_some()
            && streams.all(|source| task <= source.acked && !source.lacks_some)
    }

    /// The clusters that have not received a run's close, which is the task `ended`, and so may have the run open.
    pub(in crate::shard) fn holders(&self, workflow: &WorkflowKey, spread: &Spread, ended: TaskId) -> Vec<ClusterId> {
        let ended = spread.end(ended);
        let others = self.sender.memberships.of_namespace(workflow.namespace);
        let may_have = |(cluster, membership): &(ClusterId, Membership)| {
            let born = spread.begin_for(*cluster);
            let is_away = |absence: Absence| born <= absence.left && absence.acked < ended;
            let absence = membership.absence().filter(|_| !planted(Defect::LeaverIsForgotten));
            absence.is_some_and(is_away)
                || self.streams_of(*cluster, workflow).any(|source| source.may_have_open(born, ended))
        };
        others.filter(may_have).map(|(cluster, _)| cluster).collect()
    }

    fn streams_of(&self, cluster: ClusterId, workflow: &WorkflowKey) -> impl Iterator<Item = &Source> {
        let of_cluster = self.sender.sources.values().filter(move |source| source.key.cluster == cluster);
        of_cluster.filter(move |source| self.topology.is_way_of(workflow, cluster, cluster, source.key.shard))
    }

    fn sources_to(&self, to: &ClusterName) -> impl Iterator<Item = &Source> {
        let cluster = self.topology.id_of(to);
        self.sender.sources.values().filter(move |source| Some(source.key.cluster) == cluster)
    }
}

fn written(row: &BacklogTask) -> Option<Timestamp> {
    match &row.task.kind {
        TaskKind::Replication(ReplicationTask::History(stretch)) => Some(stretch.written),
        TaskKind::Replication(
            ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. },
        ) => Some(*written),
        _ => None,
    }
}

/// A peer has nearly caught up when no stream has more unacknowledged tasks than this. It applies that many in a
/// fraction of a second.
const NEAR: usize = 1024;
