//! What a peer does not have: what would be lost if this cluster were lost now.

use alloc::collections::{BTreeMap, BTreeSet};

use super::Shard;
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::{BacklogTask, Limit},
    stream::{Heard, Source, Target},
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
};

/// How far one peer is behind a shard.
#[derive(Clone, Debug, PartialEq)]
pub struct Standing {
    /// The peer.
    pub peer: ClusterId,
    /// Whether every stream to it is open.
    pub is_open: bool,
    /// It has everything that concerns it, up to and including this task.
    pub acked: TaskId,
    /// If it is so far behind that memory does not hold all: tasks up to and including this one are not counted in
    /// `exposures`.
    pub stored: Option<TaskId>,
    /// No task has this id or a higher one; 0 while the shard has no range.
    pub next: TaskId,
    /// What it lacks, by namespace, whether or not it has the namespace.
    pub exposures: BTreeMap<NamespaceId, Exposure>,
    /// Whether it was disconnected for longer than tasks are kept for it. Deleted tasks are not counted in `exposures`.
    pub has_gap: bool,
    /// Namespaces of which it is getting a full resend. What it lacks of them is not known.
    pub seeding: BTreeSet<NamespaceId>,
    /// The limit that keeps more from being sent to it, and since when.
    pub held_back: Option<(Limit, Timestamp)>,
    /// What this shard has received from it; `None`: nothing since this host took the shard.
    pub heard: Option<Heard>,
    /// Namespaces that decide nothing after this store was restored, until the peer has sent what the backup lacks.
    pub awaited: BTreeSet<NamespaceId>,
}

impl Standing {
    /// Whether `exposures` counts every task that the peer lacks.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        (self.has_range() || planted(Defect::LostShardKnowsAll)) && self.stored.is_none() && !self.has_gap
    }

    /// Whether the shard has a range. Without one it waits for its store, and does not know what was written there.
    #[must_use]
    pub fn has_range(&self) -> bool {
        self.next != TaskId(0)
    }
}

/// What was acknowledged to callers and a peer does not have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Exposure {
    /// Replication tasks.
    pub tasks: u64,
    /// Events.
    pub events: u64,
    /// Bytes of these events.
    pub bytes: u64,
    /// Workflows that they are about.
    pub workflows: BTreeSet<WorkflowKey>,
    /// When the oldest was written.
    pub since: Option<Timestamp>,
}

impl Exposure {
    /// Count a task that was not sent.
    pub fn add(&mut self, row: &BacklogTask) {
        let TaskKind::Replication(kind) = &row.task.kind else { return };
        let written = match kind {
            ReplicationTask::History(stretch) => {
                let batches = [Some(&stretch.batch), stretch.new_run.as_ref().map(|(_, batch)| batch)];
                let events = batches.into_iter().flatten().map(|batch| batch.next.0.abs_diff(batch.first.0));
                self.events += events.sum::<u64>();
                stretch.written
            }
            // Attempts and deletions have no events.
            ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. } => *written,
        };
        self.tasks += 1;
        self.bytes += row.events.iter().chain(&row.new_run_events).map(|events| events.len() as u64).sum::<u64>();
        self.workflows.insert(row.task.run.workflow.clone());
        self.since = Some(self.since.map_or(written, |since| since.min(written)));
    }

    /// Count what another shard found.
    pub fn merge(&mut self, other: &Self) {
        self.tasks += other.tasks;
        self.events += other.events;
        self.bytes += other.bytes;
        self.workflows.extend(other.workflows.iter().cloned());
        self.since = self.since.into_iter().chain(other.since).min();
    }
}

impl Shard {
    /// How far each peer is behind, as far as memory shows it.
    pub fn standings(&self) -> impl Iterator<Item = Standing> + '_ {
        let peers = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != self.topology.current_id());
        peers.map(|peer| self.standing(peer))
    }

    fn standing(&self, peer: ClusterId) -> Standing {
        let streams = || self.sources.values().filter(|source| source.key.cluster == peer);
        let acked = streams().map(|source: &Source| source.acked).min().unwrap_or_default();
        let mut exposures: BTreeMap<NamespaceId, Exposure> = BTreeMap::new();
        for row in self.replication.newer(acked).filter(|row| row.task.is_for(peer)) {
            exposures.entry(row.task.run.workflow.namespace).or_default().add(row);
        }
        // Events that are buffered behind a started workflow task were acknowledged too, and are sent only when it
        // ends.
        for (key, slot) in self.slots.iter().filter(|(key, _)| self.is_active(key.namespace)) {
            for event in slot.runs.values().flat_map(|run| &run.state.local.buffered) {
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
            stored: Some(self.replication.memory_floor()).filter(|floor| acked < *floor),
            next: self.storage.drawn_end(),
            exposures,
            has_gap: streams().next().is_some() && acked < self.replication.floor(),
            seeding: self.seeders.namespaces_to(peer).collect(),
            held_back: streams().filter_map(Source::held_back).min_by_key(|(_, since)| *since),
            heard: self
                .targets
                .values()
                .filter(|target| target.key.cluster == peer)
                .map(Target::heard)
                .reduce(Heard::merge),
            awaited: self.awaiting(peer).collect(),
        }
    }
}
