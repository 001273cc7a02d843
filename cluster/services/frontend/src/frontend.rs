//! The state and dependencies that handlers share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use authorization::ClusterTokens;
use config::Setting;
use environment::{Clock, Uuids};
use host_calls::Hosts;
use http::Extensions;
use matching::{MatchedTask, Matching};
use metadata::PeerChannel;
use proto::temporal::api::workflowservice::v1::get_system_info_response::Capabilities;
use replicator::{
    ids::{RunId, WorkflowId, WorkflowKey},
    io::{Call, Failure, Reply, Request, Response, RunView},
    namespace::Namespace,
    time::Timestamp,
    version::ClusterName,
};
use tokio::{sync::watch, time::sleep};
use tonic::metadata::MetadataMap;
use uuid::Uuid;

use crate::{
    access_control::{AccessControl, Origin, OriginResolver, OwnCall},
    errors::Error,
    long_polls::LongPolls,
    metrics::Meter,
    namespaces::Namespaces,
    outlook::Outlooks,
    polled_queues::PolledQueues,
    rates::{Limits, RateLimiter},
    redirection_policy::Policy,
    refused_workers::RefusedWorkers,
    shards::Shards,
    shares::ShareWorkers,
    task_results::TaskResults,
    visibility_reader::VisibilityReader,
    workers::Workers,
};

/// Returns the destinations that callbacks may currently use.
pub type AllowedDestinations = Arc<dyn Fn() -> Arc<config::Destinations> + Send + Sync>;

/// Checks whether this cluster may serve a namespace. Only a quorum asks for the scope, which may take decoding.
pub type Lease = Arc<dyn Fn(&Namespace, &dyn Fn() -> LeaseScope) -> Result<(), NoLease> + Send + Sync>;

/// What a cluster is about to serve.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LeaseScope {
    /// One workflow.
    Workflow(WorkflowId),
    /// Something that has no workflow ID.
    Home,
    /// Any workflow of its share.
    AnyWorkflow,
}

/// Why this cluster may not serve a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NoLease {
    /// The active cluster, if known.
    pub active: Option<ClusterName>,
    /// The error message for callers.
    pub text: String,
}

/// Returns the channel to a cluster, if it is connected.
pub type Peers = Arc<dyn Fn(&ClusterName) -> Option<PeerChannel> + Send + Sync>;

/// Information about this cluster that is reported to callers.
#[derive(Clone, Debug)]
pub struct ClusterInfo {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The name of this host's machine.
    pub host: String,
    /// The id assigned to the store at its first start.
    pub cluster_id: Uuid,
    /// The number of shards.
    pub shard_count: u32,
    /// The initial failover version, which identifies the cluster.
    pub initial_failover_version: i64,
    /// Distance between two failover versions of one cluster.
    pub failover_version_increment: i64,
    /// The kind of persistence store, such as `sqlite`.
    pub store: String,
    /// The kind of visibility store.
    pub visibility_store: String,
}

/// The dependencies of a frontend.
pub struct Parts {
    /// This cluster.
    pub cluster_info: ClusterInfo,
    /// The capabilities advertised to SDKs: [`crate::capabilities::system`].
    pub capabilities: Capabilities,
    /// The cluster's namespaces.
    pub namespaces: Arc<dyn Namespaces>,
    /// The shards of this host.
    pub shards: Arc<dyn Shards>,
    /// The task queues of this host.
    pub matching: Matching,
    /// The other hosts of the cluster; `None` when there are none.
    pub hosts: Option<Hosts>,
    /// Checks whether this cluster may serve a namespace.
    pub lease: Lease,
    /// The visibility store.
    pub visibility: Arc<dyn VisibilityReader>,
    /// The archives, if any are configured.
    pub archives: Option<Arc<archive::Archives>>,
    /// Channels to other clusters.
    pub peers: Peers,
    /// Which calls are forwarded to them.
    pub policy: Policy,
    /// Rate limits.
    pub limits: Limits,
    /// How much memory the frontend may use.
    pub budgets: history::Budgets,
    /// The allowed callback destinations.
    pub allowed_destinations: AllowedDestinations,
    /// Counts calls.
    pub meter: Arc<dyn Meter>,
    /// Determines the origin of calls.
    pub origins: OriginResolver,
    /// The clock.
    pub clock: Clock,
    /// Random ids.
    pub uuids: Uuids,
}

/// The public API of one cluster. Clones share everything.
#[derive(Clone)]
pub struct Frontend {
    parts: Arc<Parts>,
    /// What the cluster's health means for each namespace. Whoever monitors it sets them.
    pub outlooks: Outlooks,
    /// The workers of split namespaces.
    pub shares: ShareWorkers,
    pub(crate) long_polls: LongPolls,
    pub(crate) rates: RateLimiter,
    /// Lists and counts reach no shard, so they have a queue of their own.
    pub(crate) lists: history::Admission,
    pub(crate) call_bytes: history::ByteBudget,
    pub(crate) refused_workers: RefusedWorkers,
    pub(crate) polled_queues: PolledQueues,
    /// What has become of the tasks of the workers that are connected to this process.
    pub task_results: TaskResults,
    pub(crate) workers: Arc<Workers>,
    /// Identifies this process incarnation: see [`Self::start_id`].
    incarnation: Uuid,
    /// Counts polls, to spread them over the partitions of their queues.
    polls: Arc<AtomicU64>,
    /// Whether this host is shutting down.
    stopping: Arc<watch::Sender<bool>>,
    /// Authorization and auditing.
    pub(crate) access_control: AccessControl,
}

impl Frontend {
    /// Creates a frontend.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        let stopping = Arc::new(watch::Sender::new(false));
        let long_polls = LongPolls::new(parts.limits.clone());
        let (incarnation, budgets) = ((parts.uuids)(), parts.budgets);
        Self {
            parts: Arc::new(parts),
            outlooks: Outlooks::default(),
            shares: ShareWorkers::new(incarnation.to_string()),
            long_polls,
            rates: RateLimiter::default(),
            lists: history::Admission::with_limit(MAX_CONCURRENT_LISTS),
            call_bytes: history::ByteBudget::new("requests and responses", budgets.calls),
            refused_workers: RefusedWorkers::default(),
            polled_queues: PolledQueues::default(),
            task_results: TaskResults::default(),
            workers: Arc::new(Workers::new(budgets.workers)),
            incarnation,
            polls: Arc::default(),
            stopping,
            access_control: AccessControl::default(),
        }
    }

    /// Sets the access control that calls must pass.
    #[must_use]
    pub fn with_access_control(self, access_control: AccessControl) -> Self {
        Self { access_control, ..self }
    }

    /// The bytes of the calls that are being received, served or answered.
    #[must_use]
    pub fn call_bytes(&self) -> &history::ByteBudget {
        &self.call_bytes
    }

    /// The estimated bytes of the workers' heartbeats.
    #[must_use]
    pub fn worker_bytes(&self) -> usize {
        self.workers.bytes()
    }

    /// The task queues that workers have lately polled at this process, apart from polls that other clusters forwarded.
    #[must_use]
    pub fn polled_queues(&self) -> Vec<(replicator::ids::NamespaceId, String)> {
        self.polled_queues.recent(self.now())
    }

    /// The workers behind [`Self::polled_queues`].
    #[must_use]
    pub fn pollers(&self) -> Vec<(replicator::ids::NamespaceId, proto::meridian::doctor::v1::Poller)> {
        self.polled_queues.pollers(self.now())
    }

    /// Determines the origin of a call, if access control is enabled. `is_internal`: another host of the cluster
    /// forwarded the call.
    pub(crate) fn origin(&self, extensions: &Extensions, headers: &MetadataMap, is_internal: bool) -> Origin {
        if !self.access_control.is_enabled() {
            return Origin::default();
        }
        self.identify(extensions, headers, is_internal)
    }

    /// Determines the origin of a call even without access control, for a command that is recorded under its caller's name.
    pub(crate) fn identify(&self, extensions: &Extensions, headers: &MetadataMap, is_internal: bool) -> Origin {
        let mut origin = (self.origins)(extensions);
        origin.is_peer |= self.check_peer_secret(headers) == Some(true) || extensions.get::<OwnCall>().is_some();
        origin.with_forwarded_certificate(headers, is_internal)
    }

    /// Whether the caller presented the secret of a connected cluster; `None` if it presented no secret.
    pub(crate) fn check_peer_secret(&self, headers: &MetadataMap) -> Option<bool> {
        let presented = headers.get(ClusterTokens::HEADER)?.to_str().unwrap_or_default();
        let cluster = self.access_control.cluster_tokens.caller(presented);
        Some(cluster.is_some_and(|cluster| (self.peers)(&cluster.into()).is_some()))
    }

    /// Whether the caller presented any of this cluster's shared secrets.
    pub(crate) fn has_shared_secret(&self, headers: &MetadataMap) -> bool {
        let presented = headers.get(ClusterTokens::HEADER).and_then(|presented| presented.to_str().ok());
        presented.is_some_and(|presented| self.access_control.cluster_tokens.caller(presented).is_some())
    }

    /// The secrets by which other clusters are authenticated.
    #[must_use]
    pub fn cluster_tokens(&self) -> &ClusterTokens {
        &self.access_control.cluster_tokens
    }

    /// Begins the shutdown of this host: polls are not forwarded to other hosts any more, and forwarded polls are
    /// cancelled.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Whether this host is shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits until shutdown has begun, and then for the given duration.
    pub(crate) async fn wait_after_stop(&self, delay: Duration) {
        // This call itself holds a sender, so the channel is never closed.
        let _ = self.stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
        sleep(delay).await;
    }

    /// Counts a poll and returns the number of earlier polls.
    pub(crate) fn next_poll(&self) -> u64 {
        self.polls.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether a boolean dynamic setting is enabled for a namespace. Unset means disabled.
    pub(crate) fn is_enabled(&self, setting: Setting, namespace: &str) -> bool {
        (self.limits)(setting, namespace) == Some(1)
    }

    /// The current time.
    pub(crate) fn now(&self) -> Timestamp {
        (self.parts.clock)()
    }

    /// A new id, as text.
    pub(crate) fn fresh_id(&self) -> String {
        (self.parts.uuids)().to_string()
    }

    /// The request id under which a task from this host's queues is started. It is the same for every poll: if a poll
    /// is cancelled during the start, the task goes to the next poll, and the shard sees the same id and repeats its
    /// response. The shard would reject a different id, and no worker would have the task until it times out.
    pub(crate) fn start_id(&self, task: &MatchedTask) -> String {
        let offer = task.dispatched().serial.0;
        Uuid::from_u128(self.incarnation.as_u128().wrapping_add(offer.into())).to_string()
    }

    /// Sends a request to a shard.
    pub(crate) async fn call_shard(
        &self,
        workflow: WorkflowKey,
        run: Option<RunId>,
        call: Call,
    ) -> Result<Response, Error> {
        Ok(self.call_unless_cut_off(Request { workflow, run, call }).await?)
    }

    /// A shard holds its replies until the synchronous replica has confirmed their writes. A cluster that is cut off can neither get that
    /// confirmation nor drop the replica, so its callers must be sent away.
    pub(crate) async fn call_unless_cut_off(&self, request: Request) -> Reply {
        let namespace = request.workflow.namespace;
        let reply = self.shards.call(request);
        if self.namespaces.by_id(namespace).is_none_or(|it| it.sync_replica.is_none()) {
            return reply.await;
        }
        let cut_off = async {
            sleep(MIN_CONFIRMATION_WAIT).await;
            self.outlooks.wait_for_unavailable(namespace).await;
        };
        tokio::select! {
            biased;
            reply = reply => reply,
            () = cut_off => {
                let text = "this cluster can no longer serve the namespace; the outcome of the call is unknown; try again";
                Err(Failure::Unavailable(text.into()))
            }
        }
    }

    /// Sends a shard a request whose response carries no data.
    pub(crate) async fn execute(&self, workflow: WorkflowKey, run: Option<RunId>, call: Call) -> Result<(), Error> {
        match self.call_shard(workflow, run, call).await? {
            Response::Done => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// The current state of a run, for reading its history.
    pub(crate) async fn view(&self, workflow: WorkflowKey, run: Option<RunId>) -> Result<RunView, Error> {
        match self.call_shard(workflow, run, Call::View).await? {
            Response::View(view) => Ok(*view),
            other => Err(unexpected(&other)),
        }
    }
}

impl std::ops::Deref for Frontend {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

/// The error for a response that does not match its request.
pub(crate) fn unexpected(response: &Response) -> Error {
    Error::Internal(format!("unexpected response from a shard: {response:?}"))
}

/// A read that needs no confirmation is answered by then, also in a cluster that is cut off.
const MIN_CONFIRMATION_WAIT: Duration = Duration::from_millis(500);

const MAX_CONCURRENT_LISTS: usize = 16;
