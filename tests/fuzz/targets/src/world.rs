//! A shard and its environment: an in-memory store, peers that respond, and workers that poll.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    time::Duration,
};

use bytes::Bytes;
use proto::temporal::{
    api::workflowservice::v1 as api, server::api::adminservice::v1::GetWorkflowExecutionRawHistoryV2Response,
};
use replicator::{
    ids::{
        BranchId, ClusterId, EventId, NamespaceId, RangeId, RecordVersion, RunId, RunKey, ShardId, StoreIncarnation,
        TaskId, WorkflowKey,
    },
    io::{
        BacklogTask, Call, CallOutcome, CommitOutcome, Delivery, Dispatch, DispatchQueue, ItemKey, Load, LoadId,
        Loaded, Output, RefusalReason, Request, RequestId, RunChange, StoredRun, StreamEvent, StreamKey, StreamRole,
        Transaction,
    },
    namespace::Namespace,
    placement::Placement,
    shard::Shard,
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};

/// The cluster of the shard.
pub const HERE: &str = "y";

/// The first peer.
pub const THERE: &str = "x";

/// The shard's peers. Either may be the active cluster of a namespace.
pub const PEERS: [ClusterId; 2] = [ClusterId(1), ClusterId(3)];

/// The start time.
pub const NOW: Timestamp = Timestamp::from_millis(1_763_862_000_000);

/// The maximum number of outputs after one input. A shard that exceeds it never becomes idle.
const MAX_OUTPUTS: usize = 100_000;

/// The clusters as they are named in the captured messages.
const CLUSTERS: [(&str, i32); 3] = [(THERE, 1), (HERE, 2), ("z", 3)];

/// The default run, for inputs that name none.
#[must_use]
pub fn run() -> RunKey {
    let workflow = WorkflowKey { namespace: namespace().id, workflow: "workflow".into() };
    RunKey { workflow, run: RunId::from_bytes([7; 16]) }
}

/// The default namespace, for inputs that name none.
#[must_use]
pub fn namespace() -> Namespace {
    global(NamespaceId::from_bytes([5; 16]))
}

/// A namespace that is active in the first peer.
fn global(id: NamespaceId) -> Namespace {
    let clusters = CLUSTERS.map(|(name, _)| name.into()).into();
    Namespace::global(id, id.to_string(), clusters, FailoverVersion(1), Duration::from_secs(24 * 3600))
}

fn topology() -> Topology {
    let mut topology = Topology::new(10, HERE.into(), ClusterId(2)).expect("a proper cluster");
    for (name, id) in CLUSTERS {
        topology.add(name.into(), ClusterId(id)).expect("a proper cluster");
    }
    topology
}

/// The stream on which the shard receives from a peer.
#[must_use]
pub fn inbound_stream(cluster: ClusterId) -> StreamKey {
    StreamKey { cluster, shard: ShardId(1), role: StreamRole::Target }
}

/// The stream on which the shard sends to a peer.
#[must_use]
pub fn outbound_stream(cluster: ClusterId) -> StreamKey {
    StreamKey { cluster, shard: ShardId(1), role: StreamRole::Source }
}

/// The contents of the store.
#[derive(Debug, Default)]
struct Stored {
    range: i64,
    shard: Bytes,
    current: BTreeMap<WorkflowKey, RunId>,
    runs: BTreeMap<RunKey, (RecordVersion, Bytes, BTreeMap<ItemKey, Bytes>)>,
    tasks: BTreeMap<(Category, TaskKey), HistoryTask>,
    /// Batches by branch and first event id. A later batch replaces an earlier one with the same key.
    batches: BTreeMap<(BranchId, EventId), (EventId, Bytes)>,
}

/// A shard and its world.
#[derive(Debug)]
pub struct World {
    shard: Shard,
    now: Timestamp,
    stored: Stored,
    namespaces: BTreeMap<NamespaceId, Namespace>,
    dispatched: VecDeque<Dispatch>,
    requests: u64,
    /// The peers' responses to future requests for missing events.
    pub peer_history: VecDeque<GetWorkflowExecutionRawHistoryV2Response>,
    /// All committed transactions, if recording is enabled to generate a corpus.
    pub written: Option<Vec<Transaction>>,
}

impl World {
    /// An acquired, empty shard with its streams open.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "an empty world would be another one")]
    pub fn new() -> Self {
        let mut world = Self {
            shard: Shard::new(ShardId(1), topology(), 1),
            now: NOW,
            stored: Stored::default(),
            namespaces: BTreeMap::from([(namespace().id, namespace())]),
            dispatched: VecDeque::new(),
            requests: 0,
            peer_history: VecDeque::new(),
            written: None,
        };
        world.begin();
        world
    }

    /// Simulates a process restart from the stored state.
    pub fn restart(&mut self) {
        self.shard = Shard::new(ShardId(1), topology(), 1);
        self.begin();
    }

    fn begin(&mut self) {
        self.dispatched.clear();
        for namespace in self.namespaces.values() {
            self.shard.handle_namespace(self.now, namespace.clone());
        }
        self.shard.acquire();
        for key in PEERS.into_iter().flat_map(|peer| [inbound_stream(peer), outbound_stream(peer)]) {
            self.shard.handle_stream(self.now, key, StreamEvent::Opened);
        }
        self.settle();
    }

    /// Delivers a stream event.
    pub fn stream(&mut self, key: StreamKey, event: StreamEvent) {
        self.shard.handle_stream(self.now, key, event);
        self.settle();
    }

    /// Every stream closes and opens.
    pub fn reconnect(&mut self) {
        for event in [StreamEvent::Closed, StreamEvent::Opened] {
            for key in PEERS.into_iter().flat_map(|peer| [inbound_stream(peer), outbound_stream(peer)]) {
                self.stream(key, event.clone());
            }
        }
    }

    /// Advances time and fires the timeouts that are due.
    pub fn later(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        // Bounded, because some timeouts recur forever, like that of a workflow task that no worker takes. They
        // continue later.
        for _ in 0..100 {
            if self.shard.poll_timeout().is_none_or(|due| due > self.now) {
                return;
            }
            self.shard.handle_timeout(self.now);
            self.settle();
        }
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// The namespaces that the shard knows.
    #[must_use]
    pub fn namespaces(&self) -> &BTreeMap<NamespaceId, Namespace> {
        &self.namespaces
    }

    /// Adds or updates a namespace.
    pub fn namespace(&mut self, namespace: Option<Namespace>) {
        if let Some(namespace) = namespace {
            self.namespaces.insert(namespace.id, namespace.clone());
            self.shard.handle_namespace(self.now, namespace);
            self.settle();
        }
    }

    /// Every namespace becomes active in `cluster`.
    pub fn fail_over(&mut self, cluster: &str) {
        let cluster = ClusterName::from(cluster);
        for mut namespace in self.namespaces.clone().into_values() {
            let Some(version) = topology().next_version(&cluster, namespace.home().version) else { continue };
            namespace.placement = Placement::whole(cluster.clone(), version);
            self.namespace(Some(namespace));
        }
    }

    /// Starts the dispatched tasks, as workers would.
    pub fn work(&mut self) {
        for Dispatch { run, scheduled, attempt, queue, .. } in std::mem::take(&mut self.dispatched) {
            let request_id = "poll".to_owned();
            let call = match queue {
                DispatchQueue::Activity(_) => Call::StartActivity {
                    scheduled,
                    attempt,
                    request_id,
                    poll: Box::new(api::PollActivityTaskQueueRequest::default()),
                },
                DispatchQueue::Workflow(_) | DispatchQueue::Sticky(..) => Call::StartWorkflowTask {
                    scheduled,
                    request_id,
                    poll: Box::new(api::PollWorkflowTaskQueueRequest::default()),
                },
            };
            self.call(&run, call);
        }
    }

    /// Sends a request to a run.
    pub fn call(&mut self, run: &RunKey, call: Call) {
        self.request(Request { workflow: run.workflow.clone(), run: Some(run.run), call });
    }

    /// Sends a request to the current run of a workflow.
    pub fn call_current(&mut self, workflow: &WorkflowKey, call: Call) {
        self.request(Request { workflow: workflow.clone(), run: None, call });
    }

    fn request(&mut self, request: Request) {
        self.requests += 1;
        self.shard.handle_request(self.now, RequestId(self.requests), request);
        self.settle();
    }

    /// The runs that are stored.
    #[must_use]
    pub fn runs(&self) -> Vec<RunKey> {
        self.stored.runs.keys().cloned().collect()
    }

    /// A run as it is stored.
    #[must_use]
    pub fn stored(&self, run: &RunKey) -> Option<StoredRun> {
        let (record, state, items) = self.stored.runs.get(run)?.clone();
        Some(StoredRun { run: run.clone(), record, state, items: items.into_iter().collect() })
    }

    /// Processes the shard's outputs until there are none left.
    fn settle(&mut self) {
        for _ in 0..MAX_OUTPUTS {
            let Some(output) = self.shard.poll_output() else { return };
            match output {
                Output::Load(id, load) => self.load(id, load),
                Output::Commit(transaction) => {
                    let id = transaction.id;
                    self.commit(*transaction);
                    self.shard.handle_commit(self.now, id, CommitOutcome::Committed);
                }
                Output::Dispatch(dispatch) => {
                    self.dispatched.push_back(dispatch);
                    self.dispatched.truncate(16);
                }
                Output::Call(id, request) => {
                    self.requests += 1;
                    self.shard.handle_request(self.now, RequestId(self.requests), *request);
                    self.shard.handle_call_outcome(self.now, id, Some(CallOutcome::Refused(RefusalReason::NotFound)));
                }
                Output::Outbound(id, _) => self.shard.handle_delivery(self.now, id, Delivery::Accepted),
                Output::Archive(key, run) => self.shard.handle_archived(self.now, run.workflow.namespace, key, true),
                Output::RefreshNamespace { namespace, .. } => {
                    if let Entry::Vacant(unknown) = self.namespaces.entry(namespace) {
                        let created = unknown.insert(global(namespace)).clone();
                        self.shard.handle_namespace(self.now, created);
                    }
                }
                Output::Reply(..)
                | Output::StoredBacklog(..)
                | Output::Withdraw(..)
                | Output::Frame(..)
                | Output::Notify(_)
                | Output::Handover(..)
                | Output::ReinstateFailover(..)
                | Output::Report(_) => {}
            }
        }
        panic!("the shard never rests");
    }

    fn load(&mut self, id: LoadId, load: Load) {
        let loaded = match load {
            Load::AcquireShard { skip_ahead } => {
                self.stored.range = RangeId(self.stored.range).next(skip_ahead).0;
                let store_incarnation = StoreIncarnation::of_new_store(0);
                Loaded::Shard { range: RangeId(self.stored.range), state: self.stored.shard.clone(), store_incarnation }
            }
            Load::Current(workflow) => {
                let current = self.stored.current.get(&workflow).copied();
                Loaded::Current(current.and_then(|run| self.stored(&RunKey { workflow, run })))
            }
            Load::Run(run) => Loaded::Run(self.stored(&run)),
            Load::Tasks { category, after, limit } => {
                let tasks = self.stored.tasks.iter().filter(|((of, key), _)| *of == category && Some(*key) > after);
                Loaded::Tasks(tasks.take(limit).map(|(_, task)| task.clone()).collect())
            }
            Load::Backlog { after, limit } => {
                let is_in_backlog =
                    |category: Category, key: &TaskKey| category == Category::Replication && key.id > after;
                let tasks = self.stored.tasks.iter().filter(|((category, key), _)| is_in_backlog(*category, key));
                // The tasks' events are missing, as for a deleted run.
                let row = |task: &HistoryTask| BacklogTask {
                    task: task.clone(),
                    events: Vec::new(),
                    new_run_events: None,
                    is_damaged: false,
                };
                Loaded::Backlog(tasks.take(limit).map(|(_, task)| row(task)).collect())
            }
            Load::Runs { namespace, after, limit } => {
                let place = |run: &RunKey| (run.workflow.workflow.clone(), run.run);
                let runs = self.stored.runs.keys().filter(|run| run.workflow.namespace == namespace);
                Loaded::Runs(runs.filter(|run| Some(place(run)) > after).take(limit).cloned().collect())
            }
            Load::Branch { branch, first, end, .. } => {
                let mut batches = Vec::new();
                for range in branch.ranges(first, end) {
                    let mut at = range.begin;
                    while let Some((next, events)) = self.stored.batches.get(&(range.branch, at)) {
                        if at >= range.end {
                            break;
                        }
                        batches.push(events.clone());
                        at = *next;
                    }
                }
                Loaded::Branch { batches, next: None }
            }
            Load::PeerHistory { .. } => {
                let response = self.peer_history.pop_front();
                response.map_or(Loaded::PeerNotFound, |response| Loaded::PeerHistory(Box::new(response)))
            }
        };
        self.shard.handle_loaded(self.now, id, loaded);
    }

    /// Applies a transaction, asserting that its conditions match the stored state.
    fn commit(&mut self, transaction: Transaction) {
        self.written.iter_mut().for_each(|written| written.push(transaction.clone()));
        let stored = &mut self.stored;
        assert_eq!(transaction.range, RangeId(stored.range), "a write of the owner");
        for write in &transaction.history {
            assert!(write.node.0 >= 1 && write.node < write.next, "a batch has events");
            stored.batches.insert((write.branch, write.node), (write.next, write.events.clone()));
        }
        if let Some(write) = transaction.current {
            assert_eq!(stored.current.get(&write.workflow).copied(), write.expected, "the current run is as expected");
            match write.next {
                Some(run) => stored.current.insert(write.workflow, run),
                None => stored.current.remove(&write.workflow),
            };
        }
        for write in transaction.runs {
            let before = stored.runs.remove(&write.run);
            assert_eq!(before.as_ref().map(|(record, ..)| *record), write.expected, "the run is as expected");
            if let RunChange::Put { record, state, upserts, deletes } = write.change {
                let mut items = before.map(|(_, _, items)| items).unwrap_or_default();
                items.extend(upserts);
                items.retain(|key, _| !deletes.contains(key));
                stored.runs.insert(write.run, (record, state, items));
            }
        }
        stored.tasks.extend(transaction.tasks.into_iter().map(|task| ((task.kind.category(), task.key), task)));
        for done in transaction.completed {
            stored.tasks.remove(&done);
        }
        let replicated = transaction.replicated.unwrap_or(TaskId(0));
        stored.tasks.retain(|(category, key), _| *category != Category::Replication || key.id > replicated);
        stored.shard = transaction.shard_state.unwrap_or_else(|| stored.shard.clone());
    }
}
