//! What the shards need from the rest of the process.

use std::sync::Arc;

use environment::Spawner;
use futures_util::future::BoxFuture;
use metadata::{Metadata, clusters::View};
use proto::meridian::replication::v1::Checkpoint;
use replicator::{
    clock_trust::ClockTrust,
    ids::{EventId, NamespaceId, RunKey, ShardId, WorkflowKey},
    io::{CallOutcome, Delivery, Dispatch, HandoverProgress, Outbound, Report, Request, StoredBacklog},
    nexus::Endpoints,
    routing::Routings,
    stream::BacklogLimit,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
    workflow::transaction::limits::Limits,
};
use store::Store;

/// Where tasks for workers go.
pub trait TaskSink: Send + Sync + 'static {
    /// Offers a task to workers. Offers may repeat.
    fn offer(&self, dispatch: Dispatch);
    /// Reports how many tasks wait in the store behind one that was offered.
    fn set_stored(&self, backlog: StoredBacklog);
    /// Withdraws a task that is no longer needed.
    fn withdraw(&self, run: RunKey, scheduled: EventId);
}

/// Asks whether a shard may be acquired. `true`: its last owner has released it, or is unreachable. `false`: it belongs
/// to another host, or this release may not use the store. It is asked again after the acquisition.
pub type Claim = Arc<dyn Fn(ShardId, AcquireReason) -> BoxFuture<'static, bool> + Send + Sync>;

/// Forwards an external request to the host or cluster of its target workflow. `None`: it must be retried.
pub type RemoteCall = Arc<dyn Fn(Request) -> BoxFuture<'static, Option<CallOutcome>> + Send + Sync>;

/// Ensures that a closed run of a shard is in the archives of its namespace. `false`: it must be retried.
pub type Archiver = Arc<dyn Fn(ShardId, RunKey) -> BoxFuture<'static, bool> + Send + Sync>;

/// Counts bytes that are sent to a peer: before compression, and after it.
pub type ByteCounter = Box<dyn Fn(usize, usize) + Send + Sync>;

/// Why a shard is being acquired.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AcquireReason {
    /// This host is its new owner.
    Assigned,
    /// Another host acquired it, although it belongs to this host.
    Lost,
    /// It belongs to this host, and needs a new range id.
    Renewal,
    /// It was just acquired and has not written yet. An upgrade may have been finalized while the process was suspended.
    Confirmation,
}

/// Sends the outbound requests of runs to Nexus handlers and callback receivers.
pub trait OutboundSender: Send + Sync {
    /// The current Nexus endpoints.
    fn endpoints(&self) -> Arc<Endpoints>;

    /// Makes one attempt to send a request of a run in this namespace. Takes a few seconds at most.
    fn send(self: Arc<Self>, from: NamespaceId, request: Box<Outbound>) -> BoxFuture<'static, Delivery>;
}

/// The checkpoints by which peers detect that a store has gone back in time.
pub trait Checkpoints: Send + Sync {
    /// Takes a checkpoint that covers every write that is durable now. `None`: frames need none. A failing store returns
    /// its last checkpoint, marked as not covering later writes.
    fn take(&self) -> BoxFuture<'_, Option<Checkpoint>>;

    /// Remembers a checkpoint of a peer.
    fn observe(&self, checkpoint: Checkpoint);

    /// Whether another store has taken the place of the peer's store that wrote a checkpoint.
    fn is_superseded(&self, checkpoint: Checkpoint) -> bool;
}

/// Everything that the shards need from the process.
#[derive(Clone)]
pub struct Ports {
    /// The cluster's store.
    pub store: Arc<dyn Store>,
    /// Whether the store lists the runs of each shard on their own, and not those of all shards together.
    pub lists_runs_by_shard: bool,
    /// The wall clock.
    pub clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// How far the clocks are trusted with hiding and erasing.
    pub clock_trust: tokio::sync::watch::Sender<Arc<ClockTrust>>,
    /// Runs background work.
    pub spawn: Spawner,
    /// Seeds all ids that the shards generate; different at every start.
    pub seed: u64,
    /// Matching.
    pub sink: Arc<dyn TaskSink>,
    /// For the namespaces, whose search attributes are translated for Temporal peers.
    pub metadata: Arc<Metadata>,
    /// The clusters, as they change.
    pub clusters: watch::Receiver<Arc<View>>,
    /// Receives the shards' reports for operators.
    pub report: Arc<dyn Fn(ShardId, Report) + Send + Sync>,
    /// Returns the counter for the streams to a peer.
    pub count_sent_bytes: Arc<dyn Fn(&ClusterName) -> ByteCounter + Send + Sync>,
    /// Receives a shard's progress in the handover of a namespace.
    pub handover: Arc<dyn Fn(ShardId, NamespaceId, HandoverProgress) + Send + Sync>,
    /// Fetches a namespace from a peer that has a newer record.
    pub refresh_namespace: Arc<dyn Fn(NamespaceId, ClusterName) + Send + Sync>,
    /// Records a failover to this cluster whose record was lost with its store.
    pub reinstate_failover: Arc<dyn Fn(WorkflowKey, FailoverVersion) + Send + Sync>,
    /// How much each shard keeps for a disconnected peer.
    pub backlog_limit: BacklogLimit,
    /// How much memory the shards may use.
    pub budgets: crate::budgets::Budgets,
    /// The initial run limits; [`crate::History::limit_runs`] changes them.
    pub run_limits: Limits,
    /// Calls a workflow whose shard is on another host, or whose namespace is active in another cluster. `None`: there
    /// are no other hosts or clusters.
    pub remote_call: Option<RemoteCall>,
    /// `None`: there are no Nexus endpoints, and callbacks stay pending.
    pub outbound_sender: Option<Arc<dyn OutboundSender>>,
    /// `None`: this cluster has no archives, and no run waits for archival.
    pub archiver: Option<Archiver>,
    /// `None`: frames carry no checkpoints.
    pub checkpoints: Option<Arc<dyn Checkpoints>>,
    /// Returns the current worker deployments.
    pub routings: Arc<dyn Fn() -> Arc<Routings> + Send + Sync>,
    /// Asks whether a shard may be acquired. `None`: there are no other hosts, so shards are acquired immediately.
    pub claim: Option<Claim>,
}
