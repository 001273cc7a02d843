//! The simulated world: clusters of real shards, with everything around them simulated. One thread, one seed, one order
//! of events.
//!
//! [`Event`] lists what may happen. Each event is handled completely before the next. This code does not know what the
//! core should do. That is left to the checkers, which observe what becomes durable, what is acknowledged and what is
//! reported.

mod archive;
mod batches;
mod calls;
mod clients;
mod edits;
mod endings;
mod exchanges;
mod faults;
mod handlers;
mod handovers;
mod namespaces;
mod offers;
mod paths;
mod promptness;
mod removals;
mod requests;
mod rest;
mod restore;
mod rollouts;
mod schedules;
mod shards;
mod silence;
mod status;
mod storage;
mod streams;
mod updates;
mod workers;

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
    task::TaskKey,
    time::Timestamp,
    version::{FailoverVersion, Topology, VersionHistoryItem},
    workflow::{MutableState, state::execution::Phase},
};

use crate::{
    agenda::Agenda,
    bank::Bank,
    checkers::{Checkers, Finding, Seen, Violation},
    coverage::Coverage,
    matching::Matching,
    network::Network,
    plan::{BEGIN, Plan, What},
    random::Random,
    store::Store,
    trace::{Place, Trace, name},
};

pub use calls::peer_history;
pub use endings::Ending;
pub use storage::is_decided_here;

use calls::{Call, CallId};
use clients::Order;
use offers::Offer;
use shards::{Node, NodeId};
use streams::{Connection, ConnectionId, End, Line, Parcel};
use workers::Job;

/// Several clusters and their simulated environment.
pub struct World {
    plan: Plan,
    steps: VecDeque<What>,
    /// Whether hosts may acquire each other's shards.
    has_rivals: bool,
    /// Whether this world has no faults.
    is_faultless: bool,
    now: Timestamp,
    agenda: Agenda<Event>,
    clusters: Vec<Cluster>,
    nodes: BTreeMap<NodeId, Node>,
    network: Network,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Dials in flight.
    dialling: BTreeSet<(NodeId, Line)>,
    calls: BTreeMap<CallId, Call>,
    orders: Vec<Order>,
    namespaces: Vec<Tenant>,
    /// Graceful failovers in progress, by namespace.
    handovers: BTreeMap<usize, handovers::Running>,
    /// Namespaces whose next switch cuts the link between the two clusters, with the duration of the cut.
    cut_at_switch: BTreeMap<usize, Duration>,
    /// Pairs of clusters that operators disconnected, and until when; the lower number first.
    apart: BTreeMap<(usize, usize), Timestamp>,
    /// Clusters that are in no namespace yet.
    late: BTreeSet<usize>,
    /// The external system in which activities have side effects.
    bank: Bank,
    random: Concerns,
    is_healed: bool,
    /// Whether replication has had time to catch up since the faults were healed.
    is_calm: bool,
    /// Runs that no cluster had after a store was restored.
    lost_runs: BTreeSet<RunId>,
    /// Until when a worker may hold a workflow task of each run.
    busy_until: BTreeMap<RunId, Timestamp>,
    /// When each run was last seen paused.
    seen_paused: BTreeMap<RunId, Timestamp>,
    next_id: u64,
    at_this_moment: u64,
    trace: Trace,
    coverage: Coverage,
    checkers: Checkers,
    violation: Option<Violation>,
    is_at_rest: bool,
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
    asleep: Vec<Event>,
    /// How far its clock is ahead of the world's, in nanoseconds.
    skew: i64,
    store: Store,
    /// Writes that wait for the next sync.
    group: Vec<(NodeId, Box<Transaction>)>,
    /// Writes that are in flight, or whose outcome has not reached their shard yet.
    writing: BTreeSet<(NodeId, TransactionId)>,
    stalled_until: Timestamp,
    full_until: Timestamp,
    matching: Matching,
    records: BTreeMap<NamespaceId, Namespace>,
    /// The last backup.
    backup: Option<restore::Backup>,
    /// After a restore: the clusters whose namespace records it has not fetched yet.
    unasked: BTreeSet<usize>,
    /// A summary of each stored run.
    runs: BTreeMap<RunKey, Standing>,
    /// How many runs it has removed.
    removed: u64,
    /// The stored runs, decoded.
    states: BTreeMap<RunKey, Arc<MutableState>>,
    random: Random,
}

/// A summary of a stored run.
#[derive(Clone, Debug, PartialEq)]
struct Standing {
    last: VersionHistoryItem,
    phase: Stand,
    branches: usize,
    current_branch: BranchId,
    /// The number of inputs that were reapplied to the run.
    reapplied: usize,
}

/// The phase of a run, without details.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stand {
    Running,
    Zombie,
    Closed,
}

impl Standing {
    fn of(state: &MutableState) -> Self {
        Self {
            last: state.histories.current().versions.last(),
            phase: match state.execution.phase {
                Phase::Running => Stand::Running,
                Phase::Zombie => Stand::Zombie,
                Phase::Closed(_) => Stand::Closed,
            },
            branches: state.histories.all().len(),
            current_branch: state.histories.current().branch.id,
            reapplied: state.reapplied.table.len(),
        }
    }

    fn is_open(&self) -> bool {
        self.phase != Stand::Closed
    }
}

/// A namespace, as the operator sees it.
struct Tenant {
    id: NamespaceId,
    active: usize,
    /// The highest version that any cluster gave it.
    version: FailoverVersion,
    is_registered: bool,
    is_removed: bool,
    /// When it last failed over.
    moved: Timestamp,
}

/// The random streams for everything that belongs to no link and no store.
struct Concerns {
    clients: Random,
    workers: Random,
    streams: Random,
    namespaces: Random,
}

/// Everything that can happen.
enum Event {
    /// The plan's next step is due.
    Step,
    /// A shard's timer fires, unless it was rearmed meanwhile.
    Timeout(NodeId, u64),
    /// A shard receives a namespace record.
    Told(NodeId, NamespaceId),
    /// A shard learns whether a run was archived.
    Archived(NodeId, NamespaceId, TaskKey, bool),
    /// A write reaches the store.
    Written(usize, u64, NodeId, Box<Transaction>),
    /// A store syncs its waiting writes.
    Sync(usize, u64),
    /// A shard receives the outcome of its write.
    Decided(NodeId, TransactionId, CommitOutcome),
    /// A read reaches the store.
    Read(usize, u64, NodeId, LoadId, Box<Load>),
    /// A shard receives the result of its read.
    Loaded(NodeId, LoadId, Box<Loaded>),
    /// A shard dials.
    Dial(Line),
    /// A dial reaches the other cluster.
    Dialled(Line, NodeId),
    /// A message arrives at one end of a stream.
    Arrives(ConnectionId, End, Parcel),
    /// One end notices that its stream is broken.
    Noticed(ConnectionId, End),
    /// A call reaches a cluster.
    Request(CallId, usize),
    /// The reply to a call reaches its caller.
    Answer(CallId, Box<Reply>),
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
    /// Operators check whether a cluster is in a namespace.
    Join(usize, usize),
    /// A cluster deletes its runs of a removed namespace.
    Sweep(usize, usize),
    /// An event of a namespace's handover.
    Handover(usize, u64, handovers::News),
    /// A cluster checks whether a namespace's write pause has expired.
    EndPause(usize, usize),
    /// A cluster restarts.
    Restart(usize, u64),
    /// A restored cluster requests another cluster's namespace records.
    Recall(usize, usize),
    /// The restored cluster receives those records.
    Recalled(usize, usize, Vec<NamespaceTaskAttributes>),
    /// A clock drifts a little further; carries the number of remaining adjustments.
    Drift(usize, i64, u32),
    /// A host that lost its shard stops.
    Retire(NodeId),
    /// A paused cluster resumes.
    Wake(usize),
    /// Faults end.
    Heal,
    /// Checks promptness and the status that shards report. Changes nothing.
    Inspect,
    /// Checks whether the world is quiescent.
    Look,
    /// Clients signal the workflows that wait for signals.
    Nudge,
}

impl World {
    /// The world at the beginning of a plan.
    #[must_use]
    pub fn new(mut plan: Plan, keeps_lines: bool) -> Self {
        let seed = plan.seed;
        let (has_rivals, is_faultless) = (plan.has_rivals(), plan.is_faultless());
        let checkers = Checkers::new(&plan);
        let steps = std::mem::take(&mut plan.steps);
        let clusters: Vec<Cluster> = (0..plan.clusters()).map(|number| Cluster::new(&plan, number)).collect();
        let tenant = |(number, active): (usize, &usize)| Tenant {
            id: NamespaceId::from_bytes([u8::try_from(number + 1).expect("few namespaces"); 16]),
            active: *active,
            version: first_version(*active),
            is_registered: false,
            is_removed: false,
            moved: Timestamp::ZERO,
        };
        let mut world = Self {
            steps: VecDeque::new(),
            has_rivals,
            is_faultless,
            now: BEGIN,
            agenda: Agenda::default(),
            nodes: BTreeMap::new(),
            network: Network::new(seed, plan.network),
            connections: BTreeMap::new(),
            dialling: BTreeSet::new(),
            calls: BTreeMap::new(),
            orders: Vec::new(),
            apart: BTreeMap::new(),
            namespaces: plan.namespaces.iter().enumerate().map(tenant).collect(),
            handovers: BTreeMap::new(),
            cut_at_switch: BTreeMap::new(),
            late: plan.late.iter().copied().collect(),
            bank: Bank::default(),
            random: Concerns {
                clients: Random::of(seed, "clients", 0),
                workers: Random::of(seed, "workers", 0),
                streams: Random::of(seed, "streams", 0),
                namespaces: Random::of(seed, "namespaces", 0),
            },
            is_healed: false,
            is_calm: false,
            lost_runs: BTreeSet::new(),
            busy_until: BTreeMap::new(),
            seen_paused: BTreeMap::new(),
            next_id: 0,
            at_this_moment: 0,
            trace: Trace::new(BEGIN, keeps_lines),
            coverage: Coverage::default(),
            checkers,
            violation: None,
            is_at_rest: false,
            clusters,
            plan,
        };
        for cluster in 0..world.clusters.len() {
            world.start_cluster(cluster);
        }
        world.agenda.put(BEGIN + world.plan.duration, Event::Heal);
        world.agenda.put(BEGIN, Event::Inspect);
        for step in steps {
            world.agenda.put(BEGIN + step.at, Event::Step);
            world.steps.push_back(step.what);
        }
        world
    }

    /// Handles the next event. Returns whether there are more.
    pub fn step(&mut self) -> bool {
        if self.violation.is_some() || self.is_at_rest {
            return false;
        }
        let Some((at, event)) = self.agenda.take() else { return false };
        self.at_this_moment = if at == self.now { self.at_this_moment + 1 } else { 0 };
        self.now = at;
        if self.at_this_moment > MOST_AT_A_MOMENT {
            self.find("simulated time advances", Finding::of_all("events keep occurring at the same instant".into()));
            return false;
        }
        match self.sleeper(&event) {
            Some(cluster) => self.clusters[cluster].asleep.push(event),
            None => self.handle(event),
        }
        true
    }

    /// Resumes a paused cluster, unless its pause was extended.
    fn wake(&mut self, cluster: usize) {
        if self.clusters[cluster].paused_until <= self.now {
            let missed = std::mem::take(&mut self.clusters[cluster].asleep);
            missed.into_iter().for_each(|event| self.handle(event));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step => {
                if let Some(what) = self.steps.pop_front() {
                    self.carry_out(what);
                }
            }
            Event::Timeout(node, arming) => self.on_timeout(node, arming),
            Event::Told(node, namespace) => self.on_told(node, namespace),
            Event::Archived(node, namespace, key, is_archived) => {
                self.tell(node, |core, now| core.handle_archived(now, namespace, key, is_archived))
            }
            Event::Written(cluster, incarnation, node, write) => self.on_written(cluster, incarnation, node, write),
            Event::Sync(cluster, incarnation) => self.on_sync(cluster, incarnation),
            Event::Decided(node, id, outcome) => self.on_decided(node, id, outcome),
            Event::Read(cluster, incarnation, node, id, load) => self.on_read(cluster, incarnation, node, id, &load),
            Event::Loaded(node, id, loaded) => self.on_loaded(node, id, *loaded),
            Event::Dial(line) => self.on_dial(line),
            Event::Dialled(line, node) => self.on_dialled(line, node),
            Event::Arrives(connection, end, parcel) => self.on_arrival(connection, end, parcel),
            Event::Noticed(connection, end) => self.on_noticed(connection, end),
            Event::Request(call, to) => self.on_request(call, to),
            Event::Answer(call, reply) => self.on_answer(call, Some(*reply)),
            Event::Deadline(call) => self.on_answer(call, None),
            Event::Client(order) => self.on_client(order),
            Event::Offer(offer) => self.on_offer(offer),
            Event::Work(job) => self.on_work(*job),
            Event::Publish(from, to, namespace) => self.on_publish(from, to, namespace),
            Event::Published(from, to, task) => self.on_published(from, to, task),
            Event::Sweep(cluster, namespace) => self.sweep(cluster, namespace),
            Event::Refresh(cluster, from, namespace) => self.on_refresh(cluster, from, namespace),
            Event::Join(cluster, number) => self.join_one(cluster, number),
            Event::Handover(namespace, id, news) => self.on_handover(namespace, id, news),
            Event::EndPause(cluster, number) => self.end_pause(cluster, number),
            Event::Restart(cluster, incarnation) => self.on_restart(cluster, incarnation),
            Event::Recall(cluster, from) => self.on_recall(cluster, from),
            Event::Recalled(cluster, from, told) => self.on_recalled(cluster, from, &told),
            Event::Drift(cluster, millionths, ticks) => self.on_drift(cluster, millionths, ticks),
            Event::Retire(node) => self.end_node(node),
            Event::Wake(cluster) => self.wake(cluster),
            Event::Heal => self.heal(),
            Event::Inspect => self.inspect(),
            Event::Look => self.look(),
            Event::Nudge => self.nudge(),
        }
    }

    /// The cluster in which an event occurs, if that cluster is paused. The event is then deferred.
    fn sleeper(&self, event: &Event) -> Option<usize> {
        let of_node = |node: &NodeId| self.nodes.get(node).map(|node| node.cluster);
        let cluster = match event {
            Event::Timeout(node, _)
            | Event::Told(node, _)
            | Event::Archived(node, ..)
            | Event::Decided(node, ..)
            | Event::Loaded(node, ..)
            | Event::Retire(node) => of_node(node),
            Event::Arrives(connection, end, _) | Event::Noticed(connection, end) => {
                self.connections.get(connection).and_then(|connection| of_node(&connection.node(*end)))
            }
            Event::Written(cluster, ..)
            | Event::Sync(cluster, _)
            | Event::Read(cluster, ..)
            | Event::Request(_, cluster)
            | Event::Offer(Offer { cluster, .. })
            | Event::Publish(cluster, ..)
            | Event::Published(_, cluster, _)
            | Event::Recall(cluster, _)
            | Event::Recalled(cluster, ..)
            | Event::EndPause(cluster, _)
            | Event::Refresh(cluster, ..) => Some(*cluster),
            Event::Dial(line) => Some(line.target),
            Event::Handover(number, id, _) => self.driver_of(*number, *id),
            Event::Dialled(line, _) => Some(line.source),
            _ => None,
        };
        cluster.filter(|cluster| {
            self.now < self.clusters[*cluster].paused_until || !self.clusters[*cluster].asleep.is_empty()
        })
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.agenda.put(self.now + delay, event);
    }

    fn fresh(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn note(&mut self, place: Place, kind: &'static str, subject: Option<&WorkflowId>, text: fmt::Arguments<'_>) {
        self.trace.note(self.now, place, kind, subject, text);
    }

    /// Passes an observation to the checkers.
    fn show(&mut self, seen: &Seen<'_>) {
        if let Err((promise, finding)) = self.checkers.see(seen) {
            self.find(promise, finding);
        }
    }

    /// Reports a violation. Only the first is kept, because others may follow from it.
    fn find(&mut self, promise: &'static str, finding: Finding) {
        let subject = finding.subject.clone();
        self.note(Place::World, "VIOLATION", subject.as_ref(), format_args!("{promise}: {}", finding.text));
        self.violation.get_or_insert(Violation { at: self.now.since(BEGIN), promise, finding });
    }

    /// The time on a cluster's clock.
    fn local(&self, cluster: usize) -> Timestamp {
        Timestamp(self.now.0 + self.clusters[cluster].skew)
    }

    fn tenant_of(&self, namespace: NamespaceId) -> Option<usize> {
        self.namespaces.iter().position(|tenant| tenant.id == namespace)
    }

    fn owner_of(&self, cluster: usize, workflow: &WorkflowKey) -> Option<NodeId> {
        let owners = &self.clusters[cluster].owners;
        let count = u32::try_from(owners.len()).expect("few shards");
        let shard = replicator::ids::shard_of(workflow.namespace, &workflow.workflow, count);
        owners[shard.0 as usize - 1]
    }

    /// Ends the run and returns its outcome.
    #[must_use]
    pub fn end(self) -> Outcome {
        let endings = if self.trace.keeps_lines() { self.endings() } else { Vec::new() };
        Outcome {
            violation: self.violation,
            coverage: self.coverage,
            elapsed: self.now.since(BEGIN),
            begin: self.trace.begin(),
            happenings: self.trace.count(),
            hash: self.trace.hash(),
            lines: self.trace.into_lines(),
            endings,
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
        for other in 0..plan.clusters() {
            topology.add(name(other).into(), cluster_id(other)).expect("a valid cluster");
            topology.set_shards(cluster_id(other), plan.shards[other]);
        }
        Self {
            topology,
            owners: vec![None; plan.shards[number] as usize],
            incarnation: 0,
            is_up: false,
            paused_until: Timestamp::ZERO,
            asleep: Vec::new(),
            skew: 0,
            store: Store::default(),
            group: Vec::new(),
            writing: BTreeSet::new(),
            stalled_until: Timestamp::ZERO,
            full_until: Timestamp::ZERO,
            matching: Matching::default(),
            records: BTreeMap::new(),
            backup: None,
            unasked: BTreeSet::new(),
            runs: BTreeMap::new(),
            removed: 0,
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
    pub happenings: u64,
    /// The hash of the trace.
    pub hash: u64,
    /// The trace, if it was kept.
    pub lines: Vec<crate::trace::Line>,
    /// What each cluster holds at the end, if the trace was kept.
    pub endings: Vec<Ending>,
}

/// The failover version increment of every cluster.
const INCREMENT: i64 = 10;
/// The maximum number of events at one instant. More than that means that a shard is in a busy loop.
const MOST_AT_A_MOMENT: u64 = 100_000;
