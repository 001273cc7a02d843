//! The testbed: clusters of one shard each. Stores and links take no time, unless a step holds their traffic.

mod early_wakeups;
mod outputs;
mod records;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proto::{meridian::routing::v1::Record, temporal::server::api::replication::v1::NamespaceTaskAttributes};
use replicator::{
    ids::{ClusterId, EventId, NamespaceId, RunId, RunKey, ShardId, WorkflowKey},
    io::{
        CallId, Dispatch, LoadId, Outbound, OutboundId, Output, Reply, Request, RequestId, StreamEvent, StreamKey,
        StreamRole, VisibilityRecord,
    },
    namespace::{Federation, Namespace},
    routing::Routing,
    shard::Shard,
    stream::BacklogLimit,
    time::Timestamp,
    version::{FailoverVersion, Topology, VersionHistoryItem},
    workflow::{MutableState, transaction::limits::Limits},
};
use simulations::{checkers::Checkers, plan::BEGIN, store::Store, trace::name};

pub(crate) use self::outputs::CHANNELS;
use crate::{
    costs::Costs,
    printer::Printer,
    rules::{ClusterEvent, Rules},
};

pub(crate) struct Testbed {
    pub(crate) now: Timestamp,
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) settings: Settings,
    pub(crate) printer: Printer,
    pub(crate) costs: Costs,
    pub(crate) checkers: Checkers,
    /// The rules that check a conversation without recorded output.
    pub(crate) rules: Option<RefCell<Rules>>,
    /// The requests that await a response, each with its cluster.
    pub(crate) callers: BTreeMap<RequestId, (usize, Caller)>,
    /// The responses to steps, from which workers take their tasks.
    pub(crate) replies: Vec<Reply>,
    /// Whether the steps name clusters. If so, reports name their cluster, too.
    pub(crate) names_clusters: bool,
    links: BTreeSet<(usize, usize)>,
    last_id: u64,
}

pub(crate) struct Cluster {
    pub(crate) shard: Shard,
    pub(crate) store: Store,
    /// The runs of the store, as a shard would read them.
    runs: BTreeMap<RunKey, Arc<MutableState>>,
    /// The limit on what its shard keeps for disconnected peers.
    pub(crate) backlog: BacklogLimit,
    pub(crate) federation: Federation,
    pub(crate) records: BTreeMap<NamespaceId, Namespace>,
    pub(crate) visibility: BTreeMap<RunKey, VisibilityRecord>,
    pub(crate) offers: BTreeMap<(RunKey, EventId), Dispatch>,
    pub(crate) outbound: BTreeMap<OutboundId, Outbound>,
    pub(crate) interceptors: BTreeMap<&'static str, Interceptor>,
    published: BTreeMap<NamespaceId, NamespaceTaskAttributes>,
}

/// Watches, holds or breaks one channel of a shard's outputs.
#[derive(Default)]
pub(crate) struct Interceptor {
    pub(crate) is_watched: bool,
    /// The held outputs. `None` if the channel is not held.
    pub(crate) held: Option<Vec<Output>>,
    /// The fault to inject.
    pub(crate) fault: Option<String>,
    /// Whether the fault persists after the next output.
    pub(crate) is_persistent: bool,
}

/// The configuration of all clusters.
#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) limits: Limits,
    pub(crate) routing: Record,
    pub(crate) backlog: BacklogLimit,
    pub(crate) is_multi_host: bool,
}

pub(crate) enum Caller {
    /// The step in progress.
    Step,
    /// An earlier step that ended without its response.
    Earlier(String),
    /// A run in the given cluster.
    Run(usize, CallId),
    /// A cluster that is fetching the missing events between two positions.
    Peer(usize, LoadId, [Option<VersionHistoryItem>; 2]),
}

impl Testbed {
    /// Clusters that know each other, and share a namespace that is active in the first.
    pub(crate) fn new(count: usize) -> Self {
        let mut testbed = Self {
            now: BEGIN - WARM_UP,
            clusters: (0..count).map(|number| Cluster::new(number, count)).collect(),
            settings: Settings::default(),
            printer: Printer::default(),
            costs: Costs::default(),
            checkers: Checkers::of_stores(true),
            rules: None,
            callers: BTreeMap::new(),
            replies: Vec::new(),
            names_clusters: false,
            links: BTreeSet::new(),
            last_id: 0,
        };
        testbed.printer.names.add(FIRST_NAMESPACE.to_string(), "#shop".into());
        (0..count).for_each(|cluster| testbed.restart(cluster));
        testbed.join_all();
        testbed.wait(WARM_UP);
        testbed
    }

    /// Restarts the process of a cluster.
    pub(crate) fn restart(&mut self, at: usize) {
        let peers = self.peers(at);
        peers.iter().for_each(|peer| self.link(at, *peer, false));
        self.callers.retain(|_, (cluster, _)| *cluster != at);
        self.last_id += 1;
        let here = &mut self.clusters[at];
        let shard = Shard::new(SHARD, here.federation.topology.clone(), self.last_id);
        here.backlog = self.settings.backlog;
        let shard = shard.with_backlog_limit(here.backlog);
        here.shard = if self.settings.is_multi_host { shard.with_multiple_hosts() } else { shard };
        here.offers.clear();
        here.outbound.clear();
        here.interceptors.values_mut().flat_map(|interceptor| &mut interceptor.held).for_each(Vec::clear);
        here.records.values().for_each(|record| here.shard.handle_namespace(self.now, record.clone()));
        here.shard.acquire();
        self.configure();
        self.notify_rules(at, &ClusterEvent::Restarted);
        self.run_until_idle();
        peers.iter().for_each(|peer| self.link(at, *peer, true));
    }

    /// Passes the dynamic settings to the shards.
    pub(crate) fn configure(&mut self) {
        for Cluster { shard, .. } in &mut self.clusters {
            shard.set_run_limits(self.settings.limits.clone().into());
            shard.set_endpoints(Arc::new([(ENDPOINT.into(), "bank-id".into())].into()));
            shard
                .set_routings(Arc::new([(FIRST_NAMESPACE, Routing::new(self.settings.routing.clone()).into())].into()));
        }
    }

    /// The clusters to which a cluster is connected.
    pub(crate) fn peers(&self, at: usize) -> Vec<usize> {
        self.links.iter().filter(|(from, _)| *from == at).map(|(_, to)| *to).collect()
    }

    pub(crate) fn are_linked(&self, one: usize, other: usize) -> bool {
        self.links.contains(&(one, other))
    }

    /// Whether any two clusters are disconnected.
    pub(crate) fn is_partitioned(&self) -> bool {
        self.links.len() < self.clusters.len() * (self.clusters.len() - 1)
    }

    /// Opens or closes all streams between two clusters. Frames in flight are lost.
    pub(crate) fn link(&mut self, one: usize, other: usize, is_open: bool) {
        for (at, peer) in [(one, other), (other, one)] {
            let has_changed = if is_open { self.links.insert((at, peer)) } else { self.links.remove(&(at, peer)) };
            if !has_changed {
                return;
            }
            let here = &mut self.clusters[at];
            for held in here.interceptors.values_mut().flat_map(|interceptor| &mut interceptor.held) {
                held.retain(|output| !matches!(output, Output::Frame(key, _) if key.cluster == id_of(peer)));
            }
            for role in [StreamRole::Source, StreamRole::Target] {
                let event = if is_open { StreamEvent::Opened } else { StreamEvent::Closed };
                here.shard.handle_stream(self.now, StreamKey { cluster: id_of(peer), shard: SHARD, role }, event);
            }
        }
        self.replicate_records();
        self.run_until_idle();
    }

    pub(crate) fn join_all(&mut self) {
        (0..self.clusters.len()).for_each(|one| (0..one).for_each(|other| self.link(other, one, true)));
    }

    /// Registers a caller, and returns the id under which it will get its response.
    pub(crate) fn register_caller(&mut self, at: usize, caller: Caller) -> RequestId {
        self.last_id += 1;
        self.callers.insert(RequestId(self.last_id), (at, caller));
        RequestId(self.last_id)
    }

    pub(crate) fn send_request(&mut self, at: usize, request: Request, caller: Caller) {
        let id = self.register_caller(at, caller);
        self.notify_rules(at, &ClusterEvent::Requested(id, &request));
        self.clusters[at].shard.handle_request(self.now, id, request);
    }

    /// Runs everything that takes no time.
    pub(crate) fn run_until_idle(&mut self) {
        for _ in 0..MAX_ITERATIONS {
            let is_due = |cluster: &&mut Cluster| cluster.shard.poll_timeout().is_some_and(|due| due <= self.now);
            let mut shards = self.clusters.iter_mut().enumerate();
            if let Some((at, output)) = shards.find_map(|(at, cluster)| Some((at, cluster.shard.poll_output()?))) {
                self.on_output(at, output);
            } else if let Some(cluster) = self.clusters.iter_mut().find(is_due) {
                self.costs.note_wake();
                cluster.shard.handle_timeout(self.now);
            } else {
                return (0..self.clusters.len()).for_each(|at| self.notify_rules(at, &ClusterEvent::Idle));
            }
        }
        panic!("the shards never become idle without time advancing");
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        for _ in 0..MAX_ITERATIONS {
            self.run_until_idle();
            if self.now == end {
                return;
            }
            let next = self.clusters.iter().filter_map(|cluster| cluster.shard.poll_timeout()).fold(end, Ord::min);
            self.wake_before(next);
            self.now = next;
        }
        panic!("the shards never become quiescent");
    }

    /// Passes an event in a cluster to the rules. A violation ends the conversation.
    pub(crate) fn notify_rules(&self, at: usize, observed: &ClusterEvent<'_>) {
        if let Some(Err(violation)) = self.rules.as_ref().map(|rules| rules.borrow_mut().observe(self, at, observed)) {
            panic!("{violation}\nin {}", name(at));
        }
    }

    pub(crate) fn print(&mut self, text: &str) {
        self.printer.print(self.now, text);
    }
}

impl Cluster {
    fn new(number: usize, count: usize) -> Self {
        let mut topology = Topology::new(10, name(number).into(), id_of(number)).expect("a valid cluster");
        for other in 0..count {
            topology.add(name(other).into(), id_of(other)).expect("a valid cluster");
            topology.set_shards(id_of(other), 1);
        }
        let all = (0..count).map(|cluster| name(cluster).into()).collect();
        let mut record = Namespace::global(FIRST_NAMESPACE, "shop", all, FailoverVersion(1), Duration::from_hours(24));
        record.extra_config.search_attribute_aliases = [("Int01".into(), "Size".into())].into();
        Self {
            shard: Shard::new(SHARD, topology.clone(), 0),
            store: Store::default(),
            runs: BTreeMap::new(),
            backlog: BacklogLimit::default(),
            federation: Federation::standalone(topology),
            records: [(FIRST_NAMESPACE, record)].into(),
            visibility: BTreeMap::new(),
            offers: BTreeMap::new(),
            outbound: BTreeMap::new(),
            interceptors: BTreeMap::new(),
            published: BTreeMap::new(),
        }
    }

    /// A run as it is stored.
    pub(crate) fn state(&self, run: &RunKey) -> Option<&Arc<MutableState>> {
        self.runs.get(run)
    }

    /// One run of a workflow, or its current one.
    pub(crate) fn run(&self, workflow: &WorkflowKey, run: Option<RunId>) -> Option<&Arc<MutableState>> {
        self.state(&RunKey { workflow: workflow.clone(), run: run.or_else(|| self.store.current(workflow))? })
    }

    pub(crate) fn states(&self) -> impl Iterator<Item = &MutableState> {
        self.runs.values().map(AsRef::as_ref)
    }

    /// The states of these runs. Runs that are not stored are skipped.
    pub(crate) fn states_of<'a>(&self, runs: impl Iterator<Item = &'a RunKey>) -> Vec<Arc<MutableState>> {
        runs.filter_map(|run| self.state(run)).cloned().collect()
    }

    /// Rereads a run after a write.
    fn read(&mut self, run: &RunKey) {
        match self.store.run(run).map(|stored| MutableState::decode(stored).expect("a shard can read what it wrote")) {
            Some(state) => self.runs.insert(run.clone(), state.into()),
            None => self.runs.remove(run),
        };
    }

    /// Replaces the store with a backup.
    pub(crate) fn restore(&mut self, backup: &Store) {
        self.store = backup.restored(
            self.store.store_incarnation().random_part()
                + u32::from(self.store.store_incarnation() != backup.store_incarnation()),
        );
        self.visibility.retain(|run, _| backup.run(run).is_some());
        self.runs.clear();
        backup.runs().for_each(|run| self.read(run));
        self.visibility.retain(|run, _| self.runs[run].local.hidden.is_none());
    }
}

pub(crate) fn id_of(number: usize) -> ClusterId {
    ClusterId(number as i32 + 1)
}

pub(crate) fn number_of(id: ClusterId) -> usize {
    id.0 as usize - 1
}

/// The namespace that exists from the start.
pub(crate) const FIRST_NAMESPACE: NamespaceId = NamespaceId(uuid::Uuid::from_bytes([1; 16]));
/// The only Nexus endpoint.
pub(crate) const ENDPOINT: &str = "bank";
const SHARD: ShardId = ShardId(1);
/// The time in which new clusters complete their initial exchange.
const WARM_UP: Duration = Duration::from_secs(10);
/// No step of any conversation needs this many iterations.
const MAX_ITERATIONS: usize = 100_000;
