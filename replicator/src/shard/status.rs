//! The status that a shard exposes: its cache, replication lag, and synchronous replication.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{cmp::Reverse, time::Duration};

use proto::meridian::divergence::v1::Caveat;

use crate::{
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::{BacklogTask, Limit},
    placement::VersionMap,
    stream::PeerContact,
    task::{ReplicationTask, TaskKind},
    time::Timestamp,
    version::ClusterName,
};

/// The statistics of a shard's workflow cache.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct CacheStats {
    /// The number of cached workflows.
    pub workflows: usize,
    /// Their estimated size in bytes.
    pub bytes: usize,
    /// The total number of evictions.
    pub evicted: u64,
    /// The estimated size of the replication tasks that are kept in memory, in bytes.
    pub replication_bytes: usize,
}

/// The status of a shard's replication to one peer.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerReplicationStatus {
    /// The peer.
    pub peer: ClusterId,
    /// Whether every stream to the peer is open.
    pub is_open: bool,
    /// The peer has every task that is meant for it, up to and including this one.
    pub acked: TaskId,
    /// Set if the peer's backlog extends beyond the in-memory tasks: tasks up to and including this one are not counted
    /// in `unreplicated`.
    pub uncounted_through: Option<TaskId>,
    /// The shard's next task id; 0 while the shard has no range.
    pub next_task_id: TaskId,
    /// What the peer lacks, by namespace, whether or not it is a member of the namespace.
    pub unreplicated: BTreeMap<NamespaceId, Unreplicated>,
    /// Whether the peer was disconnected for longer than tasks are retained for it. Deleted tasks are not counted in
    /// `unreplicated`.
    pub has_gap: bool,
    /// The namespaces that are being resynced to the peer. How much of them it lacks is unknown.
    pub resyncing: BTreeSet<NamespaceId>,
    /// The namespaces with runs that a resync could not read. The peer may lack those runs.
    pub omitted: BTreeSet<NamespaceId>,
    /// The runs that these resyncs, or the last ones, have sent on the present streams.
    pub resynced_runs: u64,
    /// The limit that is throttling replication to the peer, and since when.
    pub throttled: Option<(Limit, Timestamp)>,
    /// What this shard has received from the peer; `None` if nothing since this host acquired the shard.
    pub received: Option<PeerContact>,
    /// The namespaces that are suspended after a restore of this store, until the peer has sent what the backup lacks.
    pub recovering: BTreeSet<NamespaceId>,
}

impl PeerReplicationStatus {
    /// Whether `unreplicated` counts every task that the peer lacks.
    #[must_use]
    pub fn is_fully_counted(&self) -> bool {
        self.has_range() && self.uncounted_through.is_none() && !self.has_gap
    }

    /// Whether the shard has a range. Without one it is waiting for its store, and does not know what was written
    /// there.
    #[must_use]
    pub fn has_range(&self) -> bool {
        self.next_task_id != TaskId(0)
    }
}

/// Data that was acknowledged to callers and that a peer does not have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Unreplicated {
    /// The number of replication tasks.
    pub tasks: u64,
    /// The number of events.
    pub events: u64,
    /// The size of these events in bytes.
    pub bytes: u64,
    /// The affected workflows.
    pub workflows: BTreeSet<WorkflowKey>,
    /// When the oldest task was written.
    pub since: Option<Timestamp>,
}

impl Unreplicated {
    /// Counts an unreplicated task.
    pub fn add(&mut self, row: &BacklogTask) {
        let TaskKind::Replication(kind) = &row.task.kind else { return };
        let written = match kind {
            ReplicationTask::History(history) => {
                let batches = [Some(&history.batch), history.new_run.as_ref().map(|(_, batch)| batch)];
                let events = batches.into_iter().flatten().map(|batch| batch.next.0.abs_diff(batch.first.0));
                self.events += events.sum::<u64>();
                history.written
            }
            // Attempts and deletions have no events.
            ReplicationTask::SyncActivity { written, .. } | ReplicationTask::Deletion { written, .. } => *written,
        };
        self.tasks += 1;
        self.bytes += row.events.iter().chain(&row.new_run_events).map(|events| events.len() as u64).sum::<u64>();
        self.workflows.insert(row.task.run.workflow.clone());
        self.since = Some(self.since.map_or(written, |since| since.min(written)));
    }

    /// Adds the counts of another shard.
    pub fn merge(&mut self, other: &Self) {
        self.tasks += other.tasks;
        self.events += other.events;
        self.bytes += other.bytes;
        self.workflows.extend(other.workflows.iter().cloned());
        self.since = self.since.into_iter().chain(other.since).min();
    }
}

/// What a shard knows of a namespace and its clusters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NamespaceStatus {
    /// The failover versions in the shard's copy of the namespace record.
    pub versions: VersionMap,
    /// What the conflict report cannot list: at most one of each kind for each cluster.
    pub caveats: Vec<Caveat>,
}

impl NamespaceStatus {
    /// What both of two shards know.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.versions = self.versions.zip(&other.versions, |ours, theirs| *ours.min(theirs));
        self.caveats.extend(other.caveats);
        // The latest of each stays.
        self.caveats.sort_by_key(|it| (it.kind, it.cluster.clone(), Reverse(it.time.map(Timestamp::from))));
        self.caveats.dedup_by(|one, other| (one.kind, &one.cluster) == (other.kind, &other.cluster));
        self
    }
}

/// The synchronous replication status of a namespace in one shard.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ConfirmationStatus {
    /// The cluster for which outputs are held whenever the namespace is active here.
    pub sync_replica: Option<ClusterName>,
    /// The cluster that is to replace it, for which they are held too.
    pub next_sync_replica: Option<ClusterName>,
    /// Whether the last of these has every write that this cluster has acknowledged to a caller.
    pub is_in_sync: bool,
    /// How long the oldest output has been waiting, even if its caller has given up.
    pub oldest_wait: Duration,
    /// The clusters that have everything that had been written at the previous poll.
    pub caught_up: Vec<ClusterName>,
}

/// All that the quorum must know of a namespace in one shard.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ReplicaStatus {
    /// The state of synchronous replication.
    pub confirmation: ConfirmationStatus,
    /// An upper bound on the lag of each peer for which one is known.
    pub lags: BTreeMap<ClusterName, Duration>,
    /// The shard has the writes that third clusters made before these failover versions.
    pub complete_versions: Option<VersionMap>,
}
