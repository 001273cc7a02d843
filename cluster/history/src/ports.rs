//! What the shards need from the rest of the process.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use metadata::clusters::View;
use replicator::{
    ids::{EventId, NamespaceId, RunKey, ShardId},
    io::{Answer, Delivery, Dispatch, HandoverProgress, Outbound, Report, Request},
    nexus::Endpoints,
    routing::Routings,
    stream::BacklogLimit,
    time::Timestamp,
    version::ClusterName,
    workflow::transaction::limits::Limits,
};
use store::{Spawner, Store};

/// Where tasks for workers go.
pub trait TaskSink: Send + Sync + 'static {
    /// A task waits for a worker. Offers may repeat.
    fn offer(&self, dispatch: Dispatch);
    /// A task is no longer wanted.
    fn withdraw(&self, run: RunKey, scheduled: EventId);
}

/// Asks whether a shard may be taken. `true`: its last owner has released it, or cannot be asked. `false`: it belongs
/// to another host.
pub type Claim = Arc<dyn Fn(ShardId, Occasion) -> BoxFuture<'static, bool> + Send + Sync>;

/// Passes what one workflow wants of another on to that one's host or cluster. `None`: it has to be repeated.
pub type CallElsewhere = Arc<dyn Fn(Request) -> BoxFuture<'static, Option<Answer>> + Send + Sync>;

/// Makes sure that a closed run of a shard is in the archives of its namespace. `false`: it has to be repeated.
pub type Archiver = Arc<dyn Fn(ShardId, RunKey) -> BoxFuture<'static, bool> + Send + Sync>;

/// Why a shard is to be taken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Occasion {
    /// This host is its new owner.
    Given,
    /// Another host took it, though it belongs here.
    Lost,
    /// It belongs here, and needs a new range.
    Renewal,
}

/// Carries the requests of runs to Nexus handlers and to the receivers of callbacks.
pub trait Courier: Send + Sync {
    /// The endpoints that there are now.
    fn endpoints(&self) -> Arc<Endpoints>;

    /// Send a request of a run of this namespace, once. That takes some seconds at most.
    fn send(self: Arc<Self>, from: NamespaceId, request: Box<Outbound>) -> BoxFuture<'static, Delivery>;
}

/// Everything that the shards need from the world.
#[derive(Clone)]
pub struct Ports {
    /// The cluster's store.
    pub store: Arc<dyn Store>,
    /// Its clock.
    pub clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// Runs background work.
    pub spawn: Spawner,
    /// Seeds all ids that the shards draw; different at every start.
    pub seed: u64,
    /// Matching.
    pub sink: Arc<dyn TaskSink>,
    /// The clusters, as they change.
    pub clusters: watch::Receiver<Arc<View>>,
    /// Gets what shards report for operators.
    pub report: Arc<dyn Fn(ShardId, Report) + Send + Sync>,
    /// Gets how far a shard is with handing over a namespace.
    pub handover: Arc<dyn Fn(ShardId, NamespaceId, HandoverProgress) + Send + Sync>,
    /// Asked to fetch a namespace from a peer that has a newer record.
    pub refresh_namespace: Arc<dyn Fn(NamespaceId, ClusterName) + Send + Sync>,
    /// How much each shard keeps for a disconnected peer.
    pub backlog_limit: BacklogLimit,
    /// The first limits of runs; [`crate::History::limit_runs`] changes them.
    pub run_limits: Limits,
    /// Calls a workflow whose shard is on another host, or whose namespace is active in another cluster. `None`: there are
    /// neither.
    pub call_elsewhere: Option<CallElsewhere>,
    /// `None`: there are no endpoints, and callbacks stay due.
    pub courier: Option<Arc<dyn Courier>>,
    /// `None`: this cluster has no archives, and no run waits for them.
    pub archiver: Option<Archiver>,
    /// Tells which worker deployments there are now.
    pub routings: Arc<dyn Fn() -> Arc<Routings> + Send + Sync>,
    /// Whether a shard may be taken. `None`: there are no other hosts, so shards are taken at once.
    pub claim: Option<Claim>,
}
