//! The simulated world: clusters of real shards, with everything around them simulated. One thread, one seed, one order
//! of events.
//!
//! [`Event`] lists what may happen. Each event is handled completely before the next. This code does not know what the
//! core should do. That is left to the checkers, which observe what becomes durable, what is acknowledged and what is
//! reported.

mod archive;
mod batches;
pub mod caches;
mod calls;
mod clients;
mod damage;
mod edits;
mod exchanges;
mod faults;
mod final_runs;
mod handlers;
mod handovers;
mod imports;
mod namespaces;
mod offers;
mod paths;
mod promptness;
mod quiescence;
mod removals;
mod requests;
mod restore;
mod rollouts;
mod schedules;
mod shards;
mod starvation;
mod status;
mod storage;
mod streams;
mod temporal;
mod updates;
mod workers;
mod write_bans;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use proto::temporal::server::api::replication::v1::NamespaceTaskAttributes;
use replicator::{
    ids::{BranchId, ClusterId, NamespaceId, RunId, RunKey, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, LoadId, Loaded, Reply, Transaction, TransactionId},
    namespace::Namespace,
    placement::Placement,
    task::TaskKey,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology, VersionHistoryItem},
    workflow::{MutableState, state::execution::Phase},
};

use crate::{
    bank::Bank,
    checkers::{Checkers, Finding, Observation, Violation},
    coverage::Coverage,
    event_queue::EventQueue,
    matching::Matching,
    network::Network,
    plan::{BEGIN, Plan, StepKind},
    random::Random,
    store::Store,
    trace::{Place, Trace, name},
};

pub use calls::peer_history;
pub use final_runs::FinalRun;
pub use storage::is_decided_here;
pub use streams::shard_pairs;

use caches::Caches;
use calls::{Call, CallId};
use clients::Client;
use offers::Offer;
use shards::{Node, NodeId};
use streams::{Connection, ConnectionId, End, ShardPair, StreamMessage};
use workers::Job;

/// Several clusters and their simulated environment.
pub struct World {
    plan: Plan,
    steps: VecDeque<StepKind>,
    /// Whether hosts may acquire each other's shards.
    has_shard_moves: bool,
    /// Whether this world has no faults.
    is_faultless: bool,
    now: Timestamp,
    events: EventQueue<Event>,
    clusters: Vec<Cluster>,
    nodes: BTreeMap<NodeId, Node>,
    network: Network,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Dials in flight.
    dialling: BTreeSet<(NodeId, ShardPair)>,
    calls: BTreeMap<CallId, Call>,
    clients: Vec<Client>,
    namespaces: Vec<TrackedNamespace>,
    /// Graceful failovers in progress, by namespace.
    handovers: BTreeMap<usize, handovers::Running>,
    /// Namespaces whose next switch cuts the link between the two clusters, with the duration of the cut.
    cut_at_switch: BTreeMap<usize, Duration>,
    /// Pairs of clusters that operators disconnected, and until when; the lower number first.
    disconnected: BTreeMap<(usize, usize), Timestamp>,
    /// Clusters that are in no namespace yet.
    late: BTreeSet<usize>,
    /// The cluster that has yet to copy the runs of Temporal, and whether it could at its last pass.
    uncopied: Option<usize>,
    could_copy: bool,
    importer: Option<Box<imports::Importer>>,
    /// The external system in which activities have side effects.
    bank: Bank,
    caches: Caches,
    random: RandomStreams,
    is_healed: bool,
    /// Whether replication has had time to catch up since the faults were healed.
    is_caught_up: bool,
    /// Until when a worker may hold a workflow task of each run.
    busy_until: BTreeMap<RunId, Timestamp>,
    /// When each run was last seen paused.
    seen_paused: BTreeMap<RunId, Timestamp>,
    starving: starvation::Starving,
    /// The clusters in which a run is rolled back once the world is quiescent.
    rollbacks: Vec<usize>,
    next_id: u64,
    events_at_this_instant: u64,
    trace: Trace,
    coverage: Coverage,
    checkers: Checkers,
    violation: Option<Violation>,
    is_quiescent: bool,
}

/// A cluster: its host, its store and its metadata.
struct Cluster {
    topology: Topology,
    /// The node that owns each shard, as far as routing knows.
    owners: Vec<Option<NodeId>>,
    /// The process incarnation. Requests of an earlier process get no response.
    incarnation: u64,
    is_up: bool,
    paused_until: Timestamp,
    /// The events that are deferred until the cluster resumes, in order.
    deferred: Vec<Event>,
    /// How far its clock is ahead of the world's, in nanoseconds.
    skew: i64,
    store: Store,
    /// Writes that wait for the next sync.
    group: Vec<(NodeId, Box<Transaction>)>,
    /// Writes that are in flight, or whose outcome has not reached their shard yet.
    writing: BTreeSet<(NodeId, TransactionId)>,
    stalled_until: Timestamp,
    /// When the writes of the last stall complete. The end of all faults clears `stalled_until`, but only for new writes.
    last_stall_ends: Timestamp,
    full_until: Timestamp,
    matching: Matching,
    records: BTreeMap<NamespaceId, Namespace>,
    /// The backup that a restore would use.
    backup: Option<restore::Backup>,
    /// The other of the last two backups.
    other_backup: Option<restore::Backup>,
    /// After a restore: the clusters whose namespace records it has not fetched yet.
    unfetched_peers: BTreeSet<usize>,
    /// When it starts after its last restore.
    restarts_from_backup_at: Timestamp,
    /// The last events with which it has ever stored runs as closed.
    closes: BTreeMap<RunKey, Vec<VersionHistoryItem>>,
    /// A summary of each stored run.
    runs: BTreeMap<RunKey, RunSummary>,
    /// How many runs of each workflow it has removed.
    removed: BTreeMap<WorkflowKey, u64>,
    /// Likewise, how many it has created.
    created: BTreeMap<WorkflowKey, u64>,
    /// When it was last seen to lack a namespace.
    incomplete_at: Timestamp,
    /// The config version with which it was last removed from each namespace. It may learn of that after it has rejoined.
    left_with: BTreeMap<NamespaceId, i64>,
    /// The stored runs, decoded.
    states: BTreeMap<RunKey, Arc<MutableState>>,
    random: Random,
}

/// A summary of a stored run.
#[derive(Clone, Debug, PartialEq)]
struct RunSummary {
    last: VersionHistoryItem,
    phase: RunPhase,
    branches: usize,
    /// The sum of the lengths of all branches.
    events: i64,
    current_branch: BranchId,
    /// The number of inputs that were reapplied to the run.
    reapplied: usize,
    /// Whether the run has no call to make, and keeps its task only for children that another cluster has closed for it.
    only_awaits_failovers: bool,
}

/// The phase of a run, without details.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RunPhase {
    Running,
    Zombie,
    Closed,
}

impl RunSummary {
    fn of(state: &MutableState) -> Self {
        Self {
            last: state.histories.current().versions.last(),
            phase: match state.execution.phase {
                Phase::Running => RunPhase::Running,
                Phase::Zombie => RunPhase::Zombie,
                Phase::Closed(_) => RunPhase::Closed,
            },
            branches: state.histories.all().len(),
            events: state.histories.all().iter().map(|it| it.versions.last().event_id.0).sum(),
            current_branch: state.histories.current().branch.id,
            reapplied: state.reapplied.table.len(),
            only_awaits_failovers: state
                .pending_externals
                .table
                .iter()
                .any(|(_, external)| external.is_delivered_policy())
                && state.pending_externals.needing_call().next().is_none(),
        }
    }

    fn is_open(&self) -> bool {
        self.phase != RunPhase::Closed
    }
}

/// A namespace, as the operator sees it.
struct TrackedNamespace {
    id: NamespaceId,
    /// The cluster of its home.
    active: usize,
    /// The highest version that any cluster gave to each workflow ID.
    placement: Placement,
    is_registered: bool,
    is_removed: bool,
    /// When it last failed over.
    failed_over_at: Timestamp,
}

impl TrackedNamespace {
    /// Notes the moves in a cluster's record. Of two concurrent ones, that with the higher version wins.
    fn track(&mut self, record: &Namespace, now: Timestamp) {
        if !self.placement.covers(&record.placement) {
            self.placement = self.placement.merge(&record.placement);
            (self.active, self.failed_over_at) = (cluster_named(&self.placement.home().cluster), now);
        }
    }

    fn active_for(&self, key: &WorkflowKey) -> usize {
        cluster_named(&self.placement.get(&key.workflow).cluster)
    }
}

fn cluster_named(cluster: &ClusterName) -> usize {
    (0..usize::MAX).find(|number| name(*number) == cluster.as_str()).expect("a known cluster")
}

/// The random streams for everything that belongs to no link and no store.
struct RandomStreams {
    clients: Random,
    workers: Random,
    /// Which worker process takes a task, and where it responds.
    processes: Random,
    streams: Random,
    namespaces: Random,
}

/// Everything that can happen.
enum Event {
    /// The plan's next step is due.
    Step,
    /// A shard's timer fires, unless it was rearmed meanwhile.
    Timeout(NodeId, u64),
    /// A host reads the range of a shard from the store.
    CheckRange(NodeId),
    /// A shard receives a namespace record.
    NamespaceAnnounced(NodeId, NamespaceId),
    /// A shard learns whether a run was archived.
    Archived(NodeId, NamespaceId, TaskKey, bool),
    /// A write reaches the store.
    Written(usize, u64, NodeId, Box<Transaction>),
    /// A store syncs its waiting writes.
    Sync(usize, u64),
    /// A shard receives the outcome of its write.
    CommitResult(NodeId, TransactionId, CommitOutcome),
    /// A read reaches the store.
    Read(usize, u64, NodeId, LoadId, Box<Load>),
    /// A shard receives the result of its read.
    Loaded(NodeId, LoadId, Box<Loaded>),
    /// A shard dials.
    Dial(ShardPair),
    /// A dial reaches the other cluster.
    Dialled(ShardPair, NodeId),
    /// A message arrives at one end of a stream.
    Arrives(ConnectionId, End, StreamMessage),
    /// One end notices that its stream is broken.
    StreamClosed(ConnectionId, End),
    /// A call reaches a cluster.
    Request(CallId, usize),
    /// The reply to a call reaches its caller.
    Reply(CallId, Box<Reply>),
    /// A call times out.
    Deadline(CallId),
    /// A client retries.
    Client(usize),
    /// Matching offers a task to workers.
    Offer(Offer),
    /// A worker has finished its work.
    Work(Box<Job>),
    /// A cluster sends a namespace record to another.
    Publish(usize, usize, usize),
    /// A cluster receives a namespace record.
    Published(usize, usize, Box<NamespaceTaskAttributes>),
    /// A cluster fetches a namespace record from another.
    Refresh(usize, usize, NamespaceId),
    /// A restored cluster records a failover that only events show.
    ReinstateFailover(usize, WorkflowKey, FailoverVersion),
    /// Operators check whether a cluster is in a namespace.
    Join(usize, usize),
    /// A cluster deletes its runs of a removed namespace.
    Sweep(usize, usize),
    /// An event of a namespace's handover.
    Handover(usize, u64, handovers::HandoverEvent),
    /// A cluster checks whether a namespace's write pause has expired.
    EndPause(usize, usize),
    /// A cluster restarts.
    Restart(usize, u64),
    /// A restored cluster requests another cluster's namespace records.
    FetchNamespaces(usize, usize),
    /// The restored cluster receives those records.
    NamespacesFetched(usize, usize, Vec<NamespaceTaskAttributes>),
    /// An operator lets a restored cluster resume its suspended workflow IDs.
    AcceptLoss(usize, NamespaceId),
    /// A clock drifts a little further; carries the number of remaining adjustments.
    Drift(usize, i64, u32),
    /// A host that lost its shard stops.
    Retire(NodeId),
    /// A paused cluster resumes.
    Wake(usize),
    /// An operator copies runs from Temporal.
    Copy,
    /// An operator imports the runs of the first cluster.
    Import,
    /// A cluster's scrubber comes to a damaged run.
    Scrub(usize, replicator::ids::WorkflowKey),
    /// Faults end.
    Heal,
    /// Checks promptness and the status that shards report. Changes nothing.
    Inspect,
    /// Checks whether the world is quiescent.
    CheckQuiescence,
    /// Clients signal the workflows that wait for signals.
    Nudge,
}

impl World {
    /// The world at the beginning of a plan.
    #[must_use]
    pub fn new(mut plan: Plan, keeps_lines: bool) -> Self {
        let seed = plan.seed;
        let (has_shard_moves, is_faultless) = (plan.has_shard_moves(), plan.is_faultless());
        let checkers = Checkers::new(&plan);
        let steps = std::mem::take(&mut plan.steps);
        let mut clusters: Vec<Cluster> = (0..plan.clusters()).map(|number| Cluster::new(&plan, number)).collect();
        for step in &steps {
            if let StepKind::Damage(cluster, crate::damage::Damage::RollBack) = step.what {
                clusters[cluster].store.keep_earlier_rows();
            }
        }
        let tracked = |(number, active): (usize, &usize)| TrackedNamespace {
            id: NamespaceId::from_bytes([u8::try_from(number + 1).expect("few namespaces"); 16]),
            active: *active,
            placement: Placement::whole(name(*active).into(), first_version(*active)),
            is_registered: false,
            is_removed: false,
            failed_over_at: Timestamp::ZERO,
        };
        let mut world = Self {
            steps: VecDeque::new(),
            has_shard_moves,
            is_faultless,
            now: BEGIN,
            events: EventQueue::default(),
            nodes: BTreeMap::new(),
            network: Network::new(seed, plan.network),
            connections: BTreeMap::new(),
            dialling: BTreeSet::new(),
            calls: BTreeMap::new(),
            clients: Vec::new(),
            disconnected: BTreeMap::new(),
            namespaces: plan.namespaces.iter().enumerate().map(tracked).collect(),
            handovers: BTreeMap::new(),
            cut_at_switch: BTreeMap::new(),
            late: plan.late.iter().copied().collect(),
            uncopied: plan.temporal.and_then(|it| plan.late.iter().copied().find(|late| *late != it.cluster)),
            could_copy: false,
            importer: None,
            bank: Bank::default(),
            caches: Caches::default(),
            random: RandomStreams {
                clients: Random::of(seed, "clients", 0),
                workers: Random::of(seed, "workers", 0),
                processes: Random::of(seed, "processes", 0),
                streams: Random::of(seed, "streams", 0),
                namespaces: Random::of(seed, "namespaces", 0),
            },
            is_healed: false,
            is_caught_up: false,
            busy_until: BTreeMap::new(),
            seen_paused: BTreeMap::new(),
            starving: BTreeMap::new(),
            rollbacks: Vec::new(),
            next_id: 0,
            events_at_this_instant: 0,
            trace: Trace::new(BEGIN, keeps_lines),
            coverage: Coverage::default(),
            checkers,
            violation: None,
            is_quiescent: false,
            clusters,
            plan,
        };
        for cluster in 0..world.clusters.len() {
            world.start_cluster(cluster);
        }
        world.events.put(BEGIN + world.plan.duration, Event::Heal);
        world.events.put(BEGIN, Event::Inspect);
        if world.uncopied.is_some() {
            world.events.put(BEGIN, Event::Copy);
        }
        if world.plan.is_imported {
            world.events.put(BEGIN, Event::Import);
        }
        for step in steps {
            world.events.put(BEGIN + step.at, Event::Step);
            world.steps.push_back(step.what);
        }
        world
    }

    /// Handles the next event. Returns whether there are more.
    pub fn step(&mut self) -> bool {
        if self.violation.is_some() || self.is_quiescent {
            return false;
        }
        let Some((at, event)) = self.events.take() else { return false };
        self.events_at_this_instant = if at == self.now { self.events_at_this_instant + 1 } else { 0 };
        self.now = at;
        if self.events_at_this_instant > MAX_EVENTS_PER_INSTANT {
            self.report_violation(
                "simulated time advances",
                Finding::global("events keep occurring at the same instant".into()),
            );
            return false;
        }
        match self.paused_cluster_of(&event) {
            Some(cluster) => self.clusters[cluster].deferred.push(event),
            None => self.handle(event),
        }
        true
    }

    /// Resumes a paused cluster, unless its pause was extended.
    fn wake(&mut self, cluster: usize) {
        if self.clusters[cluster].paused_until <= self.now {
            let missed = std::mem::take(&mut self.clusters[cluster].deferred);
            missed.into_iter().for_each(|event| self.handle(event));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step => {
                if let Some(what) = self.steps.pop_front() {
                    self.execute_step(what);
                }
            }
            Event::Timeout(node, arming) => self.on_timeout(node, arming),
            Event::CheckRange(node) => self.check_range(node),
            Event::NamespaceAnnounced(node, namespace) => self.on_namespace_announced(node, namespace),
            Event::Archived(node, namespace, key, is_archived) => {
                self.drive(node, |core, now| core.handle_archived(now, namespace, key, is_archived))
            }
            Event::Written(cluster, incarnation, node, write) => self.on_written(cluster, incarnation, node, write),
            Event::Sync(cluster, incarnation) => self.on_sync(cluster, incarnation),
            Event::CommitResult(node, id, outcome) => self.on_commit_result(node, id, outcome),
            Event::Read(cluster, incarnation, node, id, load) => self.on_read(cluster, incarnation, node, id, &load),
            Event::Loaded(node, id, loaded) => self.on_loaded(node, id, *loaded),
            Event::Dial(line) => self.on_dial(line),
            Event::Dialled(line, node) => self.on_dialled(line, node),
            Event::Arrives(connection, end, parcel) => self.on_stream_message(connection, end, parcel),
            Event::StreamClosed(connection, end) => self.on_stream_closed(connection, end),
            Event::Request(call, to) => self.on_request(call, to),
            Event::Reply(call, reply) => self.on_reply(call, Some(*reply)),
            Event::Deadline(call) => self.on_reply(call, None),
            Event::Client(client) => self.on_client(client),
            Event::Offer(offer) => self.on_offer(offer),
            Event::Work(job) => self.on_work(*job),
            Event::Publish(from, to, namespace) => self.on_publish(from, to, namespace),
            Event::Published(from, to, task) => self.on_published(from, to, task),
            Event::Sweep(cluster, namespace) => self.sweep(cluster, namespace),
            Event::ReinstateFailover(cluster, key, version) => self.reinstate_failover(cluster, &key, version),
            Event::Refresh(cluster, from, namespace) => self.on_refresh(cluster, from, namespace),
            Event::Join(cluster, number) => self.join_one(cluster, number),
            Event::Handover(namespace, id, handover_event) => self.on_handover(namespace, id, handover_event),
            Event::EndPause(cluster, number) => self.end_pause(cluster, number),
            Event::Restart(cluster, incarnation) => self.on_restart(cluster, incarnation),
            Event::FetchNamespaces(cluster, from) => self.on_fetch_namespaces(cluster, from),
            Event::NamespacesFetched(cluster, from, records) => self.on_namespaces_fetched(cluster, from, &records),
            Event::AcceptLoss(cluster, id) => self.accept_loss(cluster, id),
            Event::Drift(cluster, ppm, ticks) => self.on_drift(cluster, ppm, ticks),
            Event::Retire(node) => self.end_node(node),
            Event::Wake(cluster) => self.wake(cluster),
            Event::Copy => self.copy_from_temporal(),
            Event::Import => self.import(),
            Event::Scrub(cluster, workflow) => self.scrub(cluster, workflow),
            Event::Heal => self.heal(),
            Event::Inspect => self.inspect(),
            Event::CheckQuiescence => self.check_quiescence(),
            Event::Nudge => self.nudge(),
        }
    }

    /// The cluster in which an event occurs, if that cluster is paused. The event is then deferred.
    fn paused_cluster_of(&self, event: &Event) -> Option<usize> {
        let of_node = |node: &NodeId| self.nodes.get(node).map(|node| node.cluster);
        let cluster = match event {
            Event::Timeout(node, _)
            | Event::CheckRange(node)
            | Event::NamespaceAnnounced(node, _)
            | Event::Archived(node, ..)
            | Event::CommitResult(node, ..)
            | Event::Loaded(node, ..)
            | Event::Retire(node) => of_node(node),
            Event::Arrives(connection, end, _) | Event::StreamClosed(connection, end) => {
                self.connections.get(connection).and_then(|connection| of_node(&connection.node(*end)))
            }
            Event::Written(cluster, ..)
            | Event::Sync(cluster, _)
            | Event::Read(cluster, ..)
            | Event::Request(_, cluster)
            | Event::Offer(Offer { cluster, .. })
            | Event::Publish(cluster, ..)
            | Event::Published(_, cluster, _)
            | Event::FetchNamespaces(cluster, _)
            | Event::NamespacesFetched(cluster, ..)
            | Event::AcceptLoss(cluster, _)
            | Event::EndPause(cluster, _)
            | Event::Scrub(cluster, _)
            | Event::ReinstateFailover(cluster, ..)
            | Event::Refresh(cluster, ..) => Some(*cluster),
            Event::Dial(line) => Some(line.target),
            Event::Handover(number, id, _) => self.driver_of(*number, *id),
            Event::Dialled(line, _) => Some(line.source),
            _ => None,
        };
        cluster.filter(|cluster| {
            self.now < self.clusters[*cluster].paused_until || !self.clusters[*cluster].deferred.is_empty()
        })
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.events.put(self.now + delay, event);
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn note(&mut self, place: Place, kind: &'static str, subject: Option<&WorkflowId>, text: fmt::Arguments<'_>) {
        self.trace.note(self.now, place, kind, subject, text);
    }

    /// Passes an observation to the checkers.
    fn observe(&mut self, observation: &Observation<'_>) {
        if let Err((invariant, finding)) = self.checkers.observe(observation) {
            self.report_violation(invariant, finding);
        }
    }

    /// Reports a violation. Only the first is kept, because others may follow from it.
    fn report_violation(&mut self, invariant: &'static str, finding: Finding) {
        let subject = finding.subject.clone();
        self.note(Place::World, "VIOLATION", subject.as_ref(), format_args!("{invariant}: {}", finding.text));
        self.violation.get_or_insert(Violation { at: self.now.since(BEGIN), invariant, finding });
    }

    /// The time on a cluster's clock.
    fn local_time(&self, cluster: usize) -> Timestamp {
        Timestamp(self.now.0 + self.clusters[cluster].skew)
    }

    fn namespace_number(&self, namespace: NamespaceId) -> Option<usize> {
        self.namespaces.iter().position(|tracked| tracked.id == namespace)
    }

    fn owner_of(&self, cluster: usize, workflow: &WorkflowKey) -> Option<NodeId> {
        let owners = &self.clusters[cluster].owners;
        let count = u32::try_from(owners.len()).expect("few shards");
        let shard = replicator::ids::shard_of(workflow.namespace, &workflow.workflow, count);
        owners[shard.0 as usize - 1]
    }

    /// Ends the run and returns its outcome.
    #[must_use]
    pub fn end(mut self) -> Outcome {
        self.coverage.exemptions.add(self.checkers.exemptions());
        let final_runs = if self.trace.keeps_lines() { self.final_runs() } else { Vec::new() };
        Outcome {
            violation: self.violation,
            coverage: self.coverage,
            elapsed: self.now.since(BEGIN),
            begin: self.trace.begin(),
            event_count: self.trace.count(),
            hash: self.trace.hash(),
            lines: self.trace.into_lines(),
            final_runs,
        }
    }

    /// How much simulated time has passed.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.now.since(BEGIN)
    }
}

impl Cluster {
    fn new(plan: &Plan, number: usize) -> Self {
        let mut topology = Topology::new(INCREMENT, name(number).into(), cluster_id(number)).expect("a valid cluster");
        for (other, shards) in plan.shards.iter().enumerate() {
            topology.add(name(other).into(), cluster_id(other)).expect("a valid cluster");
            topology.set_shards(cluster_id(other), *shards);
        }
        temporal::declare(plan, number, &mut topology);
        Self {
            topology,
            owners: vec![None; plan.shards[number] as usize],
            incarnation: 0,
            is_up: false,
            paused_until: Timestamp::ZERO,
            deferred: Vec::new(),
            skew: 0,
            store: Store::default(),
            group: Vec::new(),
            writing: BTreeSet::new(),
            stalled_until: Timestamp::ZERO,
            last_stall_ends: Timestamp::ZERO,
            full_until: Timestamp::ZERO,
            matching: Matching::default(),
            records: BTreeMap::new(),
            backup: None,
            other_backup: None,
            unfetched_peers: BTreeSet::new(),
            restarts_from_backup_at: BEGIN,
            closes: BTreeMap::new(),
            runs: BTreeMap::new(),
            removed: BTreeMap::new(),
            created: BTreeMap::new(),
            incomplete_at: BEGIN,
            left_with: BTreeMap::new(),
            states: BTreeMap::new(),
            random: Random::of(plan.seed, "cluster", number as u64),
        }
    }
}

/// The id of the cluster with this number.
pub(crate) fn cluster_id(number: usize) -> ClusterId {
    ClusterId(i32::try_from(number + 1).expect("few clusters"))
}

/// The number of the cluster with this id.
fn number_of(id: ClusterId) -> usize {
    usize::try_from(id.0 - 1).expect("a known cluster")
}

/// The failover version of a namespace that is registered in this cluster.
fn first_version(cluster: usize) -> FailoverVersion {
    FailoverVersion(i64::from(cluster_id(cluster).0))
}

/// The outcome of a run.
pub struct Outcome {
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// What was exercised.
    pub coverage: Coverage,
    /// Simulated time.
    pub elapsed: Duration,
    /// When the run began.
    pub begin: Timestamp,
    /// The number of trace events.
    pub event_count: u64,
    /// The hash of the trace.
    pub hash: u64,
    /// The trace, if it was kept.
    pub lines: Vec<crate::trace::Line>,
    /// What each cluster holds at the end, if the trace was kept.
    pub final_runs: Vec<FinalRun>,
}

/// The failover version increment of every cluster.
pub(crate) const INCREMENT: i64 = 10;
/// The maximum number of events at one instant. More than that means that a shard is in a busy loop.
const MAX_EVENTS_PER_INSTANT: u64 = 100_000;
