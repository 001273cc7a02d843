//! The shard's state, its configuration, and the inputs that it routes to its components.

use alloc::{boxed::Box, sync::Arc, vec::Vec};

use proto::temporal::api::enums::v1::ResourceExhaustedCause;

use super::{
    failover::{Confirmations, EarlierWrites, Gates, Handovers, LostTargets, Reapplications, WriteTimes},
    outbound::{Archiving, Outbound},
    quarantine::Quarantine,
    receiver::Receiver,
    restore::UsedTaskIds,
    sender::Sender,
    status::CacheStats,
    storage::{ReadPurpose, Storage},
    timers::{Timer, Timers},
    tombstones::Tombstones,
    work::Work,
    workflows::Workflows,
};
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    ids::{NamespaceId, RangeId, ShardId, WorkflowKey},
    io::{
        CommitOutcome, Failure, LoadId, Loaded, Output, Request, RequestId, StreamEvent, StreamKey, StreamRole,
        TransactionId,
    },
    namespace::{Namespace, NamespaceSnapshot},
    nexus::Endpoints,
    queue::{QueueLimits, Queues},
    routing::Routings,
    shard::{metadata::Metadata, recovery::Recoveries, sender::schedule_frontier_for},
    stability::{Barriers, StabilityTracker},
    stream::BacklogLimit,
    tables::TablePool,
    time::Timestamp,
    version::Topology,
    workflow::transaction::limits::Limits,
};

/// A fixed partition of workflows and the endpoint of their replication streams, as a single state machine.
///
/// As in any sans-IO core, there are four kinds of method:
///
/// - `handle_*` methods take inputs: a request, the result of a read or write, a frame, a changed namespace, the
///   passing of time;
/// - `acquire`, `release`, `reacquire` and `redispatch_tasks` are commands of the shard's driver;
/// - `poll_output` and `poll_timeout` return what the shard needs done: after every input the driver drains all
///   outputs, and then reads the timeout;
/// - methods that are named with a noun only read.
///
/// Every method that makes a decision takes `now`; the shard never reads a clock.
#[derive(Debug)]
pub struct Shard {
    /// What every component may read.
    pub(super) meta: Metadata,
    /// The source of random ids.
    pub(super) entropy: Entropy,
    /// The source of terms.
    pub(super) terms: Entropy,
    /// Ownership, the reads and writes in flight, and the outputs.
    pub(super) storage: Storage,
    /// The size limits of runs.
    pub(super) limits: Arc<Limits>,
    /// The Nexus endpoints that runs may call.
    pub(super) endpoints: Arc<Endpoints>,
    /// The worker deployments of the namespaces.
    pub(super) routings: Arc<Routings>,
    /// The workflow cache, and the work that is parked at each workflow.
    pub(super) workflows: Workflows,
    /// Transfer and timer tasks.
    pub(super) queues: Queues,
    /// The range under which the shard record was last loaded.
    pub(super) last_range: Option<RangeId>,
    /// The range that has run out of task ids, while the next one is being acquired.
    pub(super) exhausted_range: Option<RangeId>,
    /// Requests of runs to other workflows and to Nexus handlers.
    pub(super) outbound: Outbound,
    /// The closed runs that are due for archival.
    pub(super) archiving: Archiving,
    /// Replication to peers.
    pub(super) sender: Sender,
    /// Replication from peers.
    pub(super) receiver: Receiver,
    /// Peers' tasks that could not be applied.
    pub(super) quarantine: Quarantine,
    /// The tombstones of removed runs.
    pub(super) tombstones: Tombstones,
    /// Which runs may be erased.
    pub(super) stability: StabilityTracker,
    /// The barriers that wait for this shard's response.
    pub(super) barriers: Barriers,
    /// The namespaces that wait because the store was restored from a backup.
    pub(super) recoveries: Recoveries,
    /// Namespaces that have just failed over, with what remains to be awaited or announced.
    pub(super) gates: Gates,
    /// Namespaces that are active here and are being handed over.
    pub(super) handovers: Handovers,
    /// Outputs that are held until another cluster has the writes that they depend on.
    pub(super) confirmations: Confirmations,
    /// When the shard's task ids were allocated.
    pub(super) write_times: WriteTimes,
    /// How far the writes of third clusters are known to be here.
    pub(super) earlier_writes: EarlierWrites,
    /// How long the reapplication of losing branches' inputs is deferred.
    pub(super) reapplications: Reapplications,
    /// The namespaces that may have lost children and Nexus handlers.
    pub(super) lost_targets: LostTargets,
    /// The deadlines that no component keeps itself.
    pub(super) timers: Timers,
    /// The task ids that other incarnations of the store have used.
    pub(super) used_task_ids: UsedTaskIds,
    /// Why the store may have gone back in time. The next acquisition of the shard decides.
    pub(super) suspicion: Option<super::rollback::Suspicion>,
    /// The store has existed at least since this time. Older events may be those of a cluster that was rebuilt.
    pub(super) existed_since: Timestamp,
    /// Whether other hosts may acquire the shard without notice.
    pub(super) is_multi_host: bool,
    /// Whether the driver gives out permits for the outbound streams.
    pub(super) is_paced: bool,
}

impl Shard {
    /// Creates a shard that is not owned yet. `seed` determines every random id that it generates.
    #[must_use]
    pub fn new(id: ShardId, topology: Topology, seed: u64) -> Self {
        Self {
            meta: Metadata::new(id, topology),
            recoveries: Recoveries::default(),
            entropy: Entropy::new(seed),
            terms: Entropy::new(!seed),
            storage: Storage::new(id),
            limits: Arc::default(),
            endpoints: Arc::default(),
            routings: Arc::default(),
            workflows: Workflows::new(),
            queues: Queues::default(),
            last_range: None,
            exhausted_range: None,
            outbound: Outbound::default(),
            archiving: Archiving::default(),
            sender: Sender::default(),
            receiver: Receiver::default(),
            quarantine: Quarantine::default(),
            tombstones: Tombstones::default(),
            stability: StabilityTracker::default(),
            barriers: Barriers::default(),
            gates: Gates::default(),
            handovers: Handovers::default(),
            confirmations: Confirmations::default(),
            write_times: WriteTimes::default(),
            earlier_writes: EarlierWrites::default(),
            reapplications: Reapplications::default(),
            lost_targets: LostTargets::default(),
            timers: Timers::default(),
            used_task_ids: UsedTaskIds::default(),
            suspicion: None,
            existed_since: Timestamp::MAX,
            is_multi_host: false,
            is_paced: false,
        }
    }

    /// Limits how much of the replication queue is retained for a disconnected peer.
    #[must_use]
    pub fn with_backlog_limit(mut self, limit: BacklogLimit) -> Self {
        self.sender.set_backlog_limit(limit);
        self
    }

    /// Declares that other hosts may acquire the shard without notice. The shard then proves its ownership with a write before it
    /// tells a peer that it has stopped writing. Its driver must call [`Self::handle_stored_range`] regularly.
    #[must_use]
    pub fn with_multiple_hosts(self) -> Self {
        Self { is_multi_host: true, ..self }
    }

    /// Defers work as a shard of a cluster with so many shards does, whatever the topology says. A simulation then
    /// needs only a few shards to cover that timing.
    #[must_use]
    pub fn with_batching_of(mut self, shards: u32) -> Self {
        self.meta.assumed_shard_count = Some(shards);
        self
    }

    /// Sets the size limits of runs. They apply from a run's next change, and only to this cluster's own decisions.
    pub fn set_run_limits(&mut self, limits: Arc<Limits>) {
        self.limits = limits;
    }

    /// Limits the workflow cache, in bytes. Workflows with pending work stay regardless.
    pub fn set_cache_limit(&mut self, bytes: usize) {
        self.workflows.set_limit(bytes);
    }

    /// Limits the memory that the newest replication tasks use, in bytes. Older ones are read from the store on demand.
    pub fn set_tail_limit(&mut self, bytes: usize) {
        self.sender.set_memory_limit(bytes);
    }

    /// Sets the Nexus endpoints that runs may call.
    pub fn set_endpoints(&mut self, endpoints: Arc<Endpoints>) {
        self.endpoints = endpoints;
    }

    /// Sets the worker deployments of the namespaces.
    pub fn set_routings(&mut self, routings: Arc<Routings>) {
        self.queues.set_routings(routings.clone());
        self.routings = routings;
    }

    /// Handles a change of the worker deployments, which may split a backlog between versions.
    pub fn handle_routings(&mut self, now: Timestamp, routings: Arc<Routings>) {
        self.set_routings(routings);
        self.advance_queues(now);
    }

    /// Limits how much of its queues the shard holds in memory.
    pub fn set_queue_limits(&mut self, limits: QueueLimits) {
        self.queues.set_limits(limits);
    }

    /// Replaces the tables that have changed by equal ones of other shards. `pool` is called only if any has.
    pub fn share_tables<P: core::ops::DerefMut<Target = TablePool>>(&mut self, pool: impl Fn() -> P) {
        self.sender.share_tables(&pool);
        self.receiver.share_tables(&pool);
    }

    /// The number of timers and transfer tasks in memory.
    #[must_use]
    pub fn held_tasks(&self) -> usize {
        self.queues.held()
    }

    /// Whether no caller, worker or due timer waits for a read that the shard has issued.
    #[must_use]
    pub fn is_background_read(&self, id: LoadId) -> bool {
        self.storage.is_background_read(id)
    }

    /// Evicts workflows until the cache is within its limit. A turn evicts only a few.
    pub fn trim_cache(&mut self) {
        self.evict(usize::MAX);
    }

    /// The statistics of the workflow cache.
    #[must_use]
    pub fn cache_stats(&self) -> CacheStats {
        CacheStats {
            workflows: self.workflows.len(),
            bytes: self.workflows.estimated_size(),
            evicted: self.workflows.evicted(),
            replication_bytes: self.sender.memory_used(),
        }
    }

    /// Whether a workflow has work that is not decided yet, or a write in flight.
    #[must_use]
    pub fn is_busy_with(&self, workflow: &WorkflowKey) -> bool {
        0 < self.workflows.parked_count(workflow) || self.workflows.write_in_flight(workflow).is_some()
    }

    /// Dispatches all tasks that wait for workers again, because matching has lost some of them.
    pub fn redispatch_tasks(&mut self, now: Timestamp) {
        if self.is_ready() {
            let namespaces: Vec<NamespaceId> = self.meta.namespaces.keys().copied().collect();
            self.reprocess_tasks(now, namespaces);
        }
    }

    /// Handles a caller's request. The reply is emitted once the write that it acknowledges is durable.
    pub fn handle_request(&mut self, now: Timestamp, id: RequestId, request: Request) {
        self.confirmations.set_time(now);
        let key = request.workflow.clone();
        if !self.meta.namespaces.contains_key(&key.namespace) {
            let failure = Failure::Unavailable("the namespace is not known to the shard yet".into());
            self.storage.fail_request(id, failure);
            return;
        }
        if self.recoveries.is_recovering(key.namespace) {
            let failure = Failure::Unavailable("the store was restored from a backup and is catching up".into());
            self.storage.fail_request(id, failure);
            return;
        }
        if self.workflows.parked_count(&key) >= MAX_PARKED && !request.call.is_from_worker() {
            let failure = Failure::ResourceExhausted {
                message: "Workflow is busy.".into(),
                cause: ResourceExhaustedCause::BusyWorkflow.into(),
            };
            self.storage.fail_request(id, failure);
            return;
        }
        self.confirmations.track_request(id, &key, &request.call);
        self.park_and_advance(now, key, Work::Request(id, Box::new(request)));
    }

    /// Handles a caller that has stopped waiting. A query or a poll for an update is dropped and gets no reply. Any
    /// other request is still executed.
    pub fn handle_caller_gone(&mut self, key: &WorkflowKey, id: RequestId) {
        self.confirmations.untrack_request(id);
        if self.workflows.detach_caller(key, id) {
            self.evict_some();
        }
    }

    /// Withdraws a request whose caller has given up, unless the shard has begun to decide it or a worker has sent it.
    /// Returns whether it did. The request then has no effect, and gets no reply.
    pub fn withdraw_request(&mut self, key: &WorkflowKey, id: RequestId) -> bool {
        let is_withdrawn = self.workflows.withdraw(key, id);
        if is_withdrawn {
            self.handle_caller_gone(key, id);
        }
        is_withdrawn
    }

    /// Handles the result of a read.
    pub fn handle_loaded(&mut self, now: Timestamp, id: LoadId, loaded: Loaded) {
        self.confirmations.set_time(now);
        if let Some(skip_ahead) = self.storage.pending_acquire(id) {
            return self.on_shard_loaded(now, skip_ahead, loaded);
        }
        // The result of a read that was issued before the shard was lost is ignored.
        match self.storage.take_read(id) {
            None => {}
            Some(ReadPurpose::Slot(key)) => {
                self.on_slot_loaded(now, id, &key, loaded);
                // A failover may have been waiting only for this read, if no write follows it.
                self.check_handovers();
                if self.gates.is_quiescing(key.namespace) {
                    self.announce_quiesced();
                    self.schedule_send(now);
                }
            }
            Some(ReadPurpose::Queue(category)) => self.on_queue_loaded(now, category, loaded),
            Some(ReadPurpose::UncountedTasks) => self.on_newest_tasks_loaded(now, loaded),
            Some(ReadPurpose::Window { category, .. }) => self.on_window_loaded(now, category, loaded),
            Some(ReadPurpose::Tombstones(key)) => self.on_tombstones_loaded(now, &key, loaded),
            Some(ReadPurpose::TombstonePass(limit)) => self.on_tombstone_pass_loaded(now, limit, loaded),
            Some(ReadPurpose::Removals(stream)) => self.resync_removals(now, stream, id, loaded),
            Some(ReadPurpose::Quarantine) => self.on_quarantine_loaded(now, loaded),
            Some(ReadPurpose::Runs(stream)) => self.resync_page(now, stream, id, loaded),
            Some(ReadPurpose::Backlog(stream)) => self.send_backlog(now, stream, id, loaded),
            Some(ReadPurpose::Sweep(namespace, run)) => self.on_sweep_read(now, namespace, id, run.as_deref(), loaded),
            Some(ReadPurpose::PeerHistory(key, run)) => self.on_fetched(now, &key, run, loaded),
        }
        self.advance_queues(now);
    }

    /// Handles the outcome of a write.
    pub fn handle_commit(&mut self, now: Timestamp, id: TransactionId, outcome: CommitOutcome) {
        self.confirmations.set_time(now);
        // Writes that were in flight when the shard was lost have already been failed.
        let Some(in_flight) = self.storage.take_write(id) else { return };
        match outcome {
            CommitOutcome::Unknown if planted(Defect::UnknownOutcomeKeepsRange) => {
                self.on_condition_failed(now, id, in_flight)
            }
            CommitOutcome::Committed => self.on_committed(now, id, in_flight),
            CommitOutcome::ConditionFailed => self.on_condition_failed(now, id, in_flight),
            CommitOutcome::Unavailable => self.on_store_unavailable(now, id, in_flight),
            CommitOutcome::ShardOwnershipLost | CommitOutcome::Unknown => {
                self.storage.put_back_write(id, in_flight);
                self.on_ownership_lost(now, outcome);
            }
        }
        self.check_handovers();
        self.schedule_barriers(now);
        self.advance_queues(now);
    }

    /// Handles [`CommitOutcome::Unavailable`] with its cause, which the write's callers are told.
    pub fn handle_refused_write(&mut self, now: Timestamp, id: TransactionId, cause: &str) {
        self.storage
            .fail_replies_after(id, &Failure::Unavailable(alloc::format!("nothing was written: {cause}; try again")));
        self.handle_commit(now, id, CommitOutcome::Unavailable);
    }

    /// Handles an event of a replication stream.
    pub fn handle_stream(&mut self, now: Timestamp, key: StreamKey, event: StreamEvent) {
        self.confirmations.set_time(now);
        if matches!(event, StreamEvent::Opened) {
            self.stability.on_stream_opened();
        }
        self.schedule_barriers(now);
        match key.role {
            StreamRole::Source => self.on_source_event(now, key, event),
            StreamRole::Target => self.on_target_event(now, key, event),
        }
    }

    /// Handles a change of the set of clusters. Nothing keeps waiting for a cluster that was removed.
    pub fn handle_topology(&mut self, now: Timestamp, topology: Topology) {
        for (id, cluster) in self.sender.record_removed_clusters(now, &topology, &self.storage, &mut self.timers) {
            self.on_member_left(now, id, cluster);
        }
        self.sender.retain(&topology);
        self.receiver.retain(&topology);
        let before = core::mem::replace(&mut self.meta.topology, topology);
        if before != self.meta.topology {
            self.stability.on_topology_changed();
            self.schedule_barriers(now);
        }
        if before.retired() != self.meta.topology.retired() {
            self.timers.set(Timer::Record, now);
        }
        self.request_resyncs(now);
    }

    /// Handles a new or changed namespace.
    pub fn handle_namespace(&mut self, now: Timestamp, namespace: Namespace) {
        let id = namespace.id;
        self.handle_namespaces(now, &self.meta.namespaces.with(namespace), &[id]);
    }

    /// Handles a snapshot in which these namespaces, and no others, are new or have changed. The cost does not depend on
    /// how many others there are.
    pub fn handle_namespaces(&mut self, now: Timestamp, snapshot: &NamespaceSnapshot, changed: &[NamespaceId]) {
        self.confirmations.set_time(now);
        let before = core::mem::replace(&mut self.meta.namespaces, snapshot.clone());
        for namespace in changed.iter().filter_map(|id| snapshot.get(id)) {
            let (id, previous) = (namespace.id, before.get(&namespace.id));
            if let Some(store) = self.meta.store_incarnation.filter(|_| previous.is_none()) {
                self.adopt(namespace, store);
            }
            let is_resumed = self.update_pause(now, namespace);
            self.update_sync_replica(now, previous, namespace);
            self.update_active_cluster(now, previous, namespace);
            if previous.is_some_and(Namespace::is_soft_deleted) && !namespace.is_soft_deleted() {
                self.resume_work(now, id);
            } else if is_resumed {
                self.advance_namespace(now, id);
            }
            self.update_memberships(now, id);
            if namespace.is_replicated() && previous != Some(namespace) {
                schedule_frontier_for(&mut self.timers, &self.meta, now, namespace.retention);
            }
        }
        self.sender.remind_rejoined_peers(&self.meta, &mut self.storage);
        self.send_to_all_peers(now);
        self.request_resyncs_of(now, changed);
        if changed.iter().any(|id| before.get(id) != snapshot.get(id)) {
            self.schedule_barriers(now);
        }
        self.advance_resyncs();
        self.advance_queues(now);
    }

    /// Returns the next output. The driver drains all outputs after every input.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            let Some(output) = self.storage.poll() else { return self.confirmations.poll_released() };
            if let Some(output) = self.hold_unconfirmed(output) {
                return Some(output);
            }
        }
    }

    /// Whether a peer has another shard count in `topology`. The shard must then get neither that topology nor a stream
    /// that was opened under it. It is released, and a new one converts its record ([`crate::resharding`]).
    #[must_use]
    pub fn is_outdated_by(&self, topology: &Topology) -> bool {
        self.meta.topology.differs_in_shard_counts(topology)
    }

    /// The shard's id.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.meta.shard
    }

    /// Whether the shard can make decisions: it is owned, and has the first page of each queue.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.storage.is_ready()
    }

    /// Whether any write is in flight.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.storage.writes_in_flight().next().is_some()
    }
}

/// The maximum number of work items parked at a workflow before callers are throttled. Workers are never throttled,
/// because their requests shorten the queue.
const MAX_PARKED: usize = 2_000;
