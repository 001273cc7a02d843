//! The shard's state, its configuration, and the inputs that it routes to its parts.

use alloc::{boxed::Box, collections::BTreeMap, sync::Arc, vec::Vec};

use proto::temporal::api::enums::v1::ResourceExhaustedCause;

use super::{
    failover::Failover,
    outbound::Outbound,
    quarantine::Quarantine,
    receiver::Receiver,
    sender::Sender,
    status::Cache,
    storage::{Storage, Wanted},
    timers::Timers,
    tombstones::Tombstones,
    work::Work,
    workflows::Workflows,
};
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    ids::{ClusterId, Life, NamespaceId, ShardId, WorkflowKey},
    io::{
        CommitOutcome, Failure, LoadId, Loaded, Output, Report, Request, RequestId, StreamEvent, StreamKey, StreamRole,
        TransactionId,
    },
    namespace::Namespace,
    nexus::Endpoints,
    queue::Queues,
    routing::Routings,
    stream::BacklogLimit,
    time::Timestamp,
    version::Topology,
    workflow::transaction::limits::Limits,
};

/// A fixed partition of workflows, and the endpoint of replication streams: one state machine.
///
/// Four kinds of method, as in every sans-IO core:
///
/// - `handle_*` take what happened in the world: a request, the answer to a read or write, a frame, a changed
///   namespace, the passing of time;
/// - `acquire`, `release`, `doubt` and `offer_again` are what the shard's owner wants;
/// - `poll_output` and `poll_timeout` are what the shard wants: after every input the owner takes all outputs, and then
///   reads the timeout;
/// - methods with a noun as their name only read.
///
/// Every method that decides takes `now`; the shard never asks for the time.
#[derive(Debug)]
pub struct Shard {
    /// Which shard.
    pub(super) id: ShardId,
    /// The clusters.
    pub(super) topology: Topology,
    /// Source of ids.
    pub(super) entropy: Entropy,
    /// Whether it is ours, what is being read and written, and the outputs.
    pub(super) storage: Storage,
    /// The namespaces, as far as this shard has heard of them.
    pub(super) namespaces: BTreeMap<NamespaceId, Namespace>,
    /// How large runs may grow.
    pub(super) limits: Arc<Limits>,
    /// The Nexus endpoints that runs may call.
    pub(super) endpoints: Arc<Endpoints>,
    /// The worker deployments of the namespaces.
    pub(super) routings: Arc<Routings>,
    /// The workflow cache, and the work that waits at each workflow.
    pub(super) workflows: Workflows,
    /// Transfer and timer tasks.
    pub(super) queues: Queues,
    /// Whether the queues hold all that the store does.
    pub(super) queues_read: bool,
    /// Requests of runs to other workflows, to Nexus handlers and to the archives.
    pub(super) outbound: Outbound,
    /// Replication to peers.
    pub(super) sender: Sender,
    /// Replication from peers.
    pub(super) receiver: Receiver,
    /// Peers' tasks that could not be applied.
    pub(super) quarantine: Quarantine,
    /// Runs that were removed.
    pub(super) tombstones: Tombstones,
    /// What a namespace waits for during a failover, a handover or a recovery.
    pub(super) failover: Failover,
    /// Deadlines that no part keeps.
    pub(super) timers: Timers,
    /// Whether the shard's record was read once.
    pub(super) is_record_read: bool,
    /// Which life of the store this is, if it was read.
    pub(super) life: Option<Life>,
    /// Whether other hosts may take the shard without notice.
    pub(super) has_rivals: bool,
}

impl Shard {
    /// A shard that is not owned yet. `seed` feeds every id it will draw.
    #[must_use]
    pub fn new(id: ShardId, topology: Topology, seed: u64) -> Self {
        Self {
            id,
            topology,
            entropy: Entropy::new(seed),
            storage: Storage::new(id),
            namespaces: BTreeMap::new(),
            limits: Arc::default(),
            endpoints: Arc::default(),
            routings: Arc::default(),
            workflows: Workflows::new(),
            queues: Queues::default(),
            queues_read: false,
            outbound: Outbound::default(),
            sender: Sender::default(),
            receiver: Receiver::default(),
            quarantine: Quarantine::default(),
            tombstones: Tombstones::default(),
            failover: Failover::default(),
            timers: Timers::default(),
            is_record_read: false,
            life: None,
            has_rivals: false,
        }
    }

    /// Keep so much of the replication queue for a disconnected peer, and no more.
    #[must_use]
    pub fn with_backlog_limit(mut self, limit: BacklogLimit) -> Self {
        self.sender.limit_backlog(limit);
        self
    }

    /// Other hosts may take the shard without notice. So a shard that has nothing to write writes its record now and
    /// then. Otherwise it would not learn that it was taken, nor hear of what the new owner schedules.
    #[must_use]
    pub fn with_rivals(self) -> Self {
        Self { has_rivals: true, ..self }
    }

    /// Limit how large runs may grow. The limit holds from a run's next change on, and only where this cluster decides.
    pub fn limit_runs(&mut self, limits: Arc<Limits>) {
        self.limits = limits;
    }

    /// Limit the bytes that workflows take in memory. Workflows at which something waits stay regardless.
    pub fn limit_cache(&mut self, bytes: usize) {
        self.workflows.limit(bytes);
    }

    /// Limit the bytes that the newest replication tasks take in memory. Older ones are read when a peer needs them.
    pub fn limit_tail(&mut self, bytes: usize) {
        self.sender.limit_memory(bytes);
    }

    /// From now on runs may call these Nexus endpoints.
    pub fn know_endpoints(&mut self, endpoints: Arc<Endpoints>) {
        self.endpoints = endpoints;
    }

    /// From now on these are the worker deployments of the namespaces.
    pub fn know_routings(&mut self, routings: Arc<Routings>) {
        self.routings = routings;
    }

    /// Drop workflows from memory until the limit holds. Each turn drops only some.
    pub fn trim(&mut self) {
        self.evict(usize::MAX);
    }

    /// What of workflows is in memory.
    #[must_use]
    pub fn cache(&self) -> Cache {
        Cache { workflows: self.workflows.len(), bytes: self.workflows.weight(), evicted: self.workflows.evicted() }
    }

    /// Offer all tasks that wait for workers to matching again, because it has forgotten some.
    pub fn offer_again(&mut self, now: Timestamp) {
        if self.is_ready() {
            let namespaces: Vec<NamespaceId> = self.namespaces.keys().copied().collect();
            namespaces.into_iter().for_each(|id| self.offer_all(now, id));
        }
    }

    /// A caller wants something. The reply comes out when what it promises is durable.
    pub fn handle_request(&mut self, now: Timestamp, id: RequestId, request: Request) {
        self.failover.note_time(now);
        let key = request.workflow.clone();
        if !self.namespaces.contains_key(&key.namespace) {
            let failure = Failure::Unavailable("the namespace is not known to the shard yet".into());
            self.storage.refuse(id, failure);
            return;
        }
        if self.failover.is_recovering(key.namespace) {
            let failure = Failure::Unavailable("the store was brought back from a backup and is catching up".into());
            self.storage.refuse(id, failure);
            return;
        }
        if self.workflows.parked_at(&key) >= MAX_PARKED && !request.call.is_of_worker() {
            let failure = Failure::ResourceExhausted {
                message: "Workflow is busy.".into(),
                cause: ResourceExhaustedCause::BusyWorkflow.into(),
            };
            self.storage.refuse(id, failure);
            return;
        }
        if request.call.promises() {
            self.failover.expect_reply(id, &key);
        }
        self.park(now, key, Work::Request(id, Box::new(request)));
    }

    /// A caller no longer waits for its answer. A question is forgotten, and gets no reply. Any other request is still
    /// carried out.
    pub fn handle_gone(&mut self, key: &WorkflowKey, id: RequestId) {
        self.failover.forget_caller(id);
        if self.workflows.forget_caller(key, id) {
            self.evict_some();
        }
    }

    /// A read was answered.
    pub fn handle_loaded(&mut self, now: Timestamp, id: LoadId, loaded: Loaded) {
        self.failover.note_time(now);
        if let Some(leaps) = self.storage.was_to_acquire(id) {
            return self.on_shard_loaded(now, leaps, loaded);
        }
        // It may be the answer to a read from before the shard was lost. That is ignored.
        match self.storage.take_read(id) {
            None => {}
            Some(Wanted::Slot(key)) => {
                self.on_slot_loaded(now, id, &key, loaded);
                // A failover may only have waited for this read, if no write follows it.
                self.look_at_handovers();
                if self.failover.is_settling(key.namespace) {
                    self.settle();
                    self.pump_soon(now);
                }
            }
            Some(Wanted::Queue(category)) => self.on_queue_loaded(now, category, loaded),
            Some(Wanted::Runs(stream)) => self.on_runs_loaded(now, stream, id, loaded),
            Some(Wanted::Backlog(stream)) => self.on_backlog_loaded(now, stream, id, loaded),
            Some(Wanted::PeerHistory(key, run)) => self.on_fetched(now, &key, run, loaded),
        }
    }

    /// A write has an outcome.
    pub fn handle_commit(&mut self, now: Timestamp, id: TransactionId, outcome: CommitOutcome) {
        self.failover.note_time(now);
        // Writes that were under way when the shard was lost are answered already.
        let Some(flight) = self.storage.take_write(id) else { return };
        match outcome {
            CommitOutcome::Unknown if planted(Defect::DoubtIsSuccess) => self.on_committed(now, id, flight),
            CommitOutcome::Unknown if planted(Defect::DoubtIsNotFenced) => self.on_condition_failed(now, id, flight),
            CommitOutcome::Committed => self.on_committed(now, id, flight),
            CommitOutcome::ConditionFailed => self.on_condition_failed(now, id, flight),
            CommitOutcome::Unavailable => self.on_store_unavailable(now, id, flight),
            CommitOutcome::ShardOwnershipLost | CommitOutcome::Unknown => {
                self.storage.put_back(id, flight);
                self.lose(now, outcome);
            }
        }
        self.look_at_handovers();
    }

    /// Something happened to a stream.
    pub fn handle_stream(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        match key.role {
            StreamRole::Source => self.on_source_event(now, key, event),
            StreamRole::Target => self.on_target_event(now, key, event),
        }
    }

    /// The set of clusters has changed. Nothing waits any more for a cluster that was removed.
    pub fn handle_topology(&mut self, now: Timestamp, topology: Topology) {
        self.note_gone(now, &topology);
        self.sender.retain(&topology);
        self.receiver.retain(&topology);
        self.topology = topology;
        self.want_seeds(now);
    }

    /// A namespace is new or has changed.
    pub fn handle_namespace(&mut self, now: Timestamp, namespace: Namespace) {
        let id = namespace.id;
        let before = self.namespaces.insert(id, namespace.clone());
        let may_go_on = self.note_pause(now, &namespace);
        self.note_partner(&namespace);
        self.note_active(now, before.as_ref(), &namespace);
        if may_go_on {
            self.advance_all(now, id);
        }
        self.note_members(now, id);
        self.remind_of_rejoined();
        self.pump_all();
        self.want_seeds(now);
        self.walk_all();
    }

    /// The next output. All are taken after every input.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            let output = self.storage.poll()?;
            if let Some(output) = self.hold_unconfirmed(output) {
                return Some(output);
            }
        }
    }

    /// Which shard this is.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Whether it decides: it is ours, and its queues were read.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.storage.is_owned() && self.queues_read
    }

    /// Whether writes are under way.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.storage.writes().next().is_some()
    }

    /// Report a happening that operators count or read.
    pub(super) fn report(&mut self, report: Report) {
        self.storage.say(Output::Report(Box::new(report)));
    }

    /// Whether this cluster is the active one of the namespace.
    pub(super) fn is_active(&self, id: NamespaceId) -> bool {
        self.namespaces.get(&id).is_some_and(|namespace| namespace.is_active_in(self.topology.current()))
    }

    /// Whether a cluster has a namespace now.
    pub(super) fn is_member(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        let name = self.topology.name_of(cluster);
        name.zip(self.namespaces.get(&id)).is_some_and(|(name, namespace)| namespace.is_on(name))
    }
}

/// How much may wait at a workflow before callers are told to come later. Workers are never refused: what they bring
/// makes the queue shorter.
const MAX_PARKED: usize = 2_000;
