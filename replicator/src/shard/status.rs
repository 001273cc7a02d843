//! What a shard shows of itself: its cache, replication lag, and synchronous replication.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::{BacklogTask, Limit},
    stream::Heard,
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::ClusterName,
};

/// What of a shard's workflows is in memory.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Cache {
    /// How many.
    pub workflows: usize,
    /// About how many bytes they take.
    pub bytes: usize,
    /// How many were dropped to make room, so far.
    pub evicted: u64,
}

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

/// How the writes of a namespace are confirmed in a shard.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Confirmation {
    /// For whom answers wait.
    pub partner: Option<ClusterName>,
    /// Whether that has everything that callers were ever told of.
    pub is_complete: bool,
    /// For how long the first answer has waited.
    pub waits: Duration,
    /// Clusters that have everything that was there at the last look.
    pub near: Vec<ClusterName>,
}
