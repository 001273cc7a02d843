//! Two hosts on one store: shards move from one to the other.

#![allow(clippy::disallowed_methods, reason = "a test brings its own world")]

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use history::{AcquireReason, Claim, Ended, History, Ports, TaskSink};
use metadata::{LocalCluster, Metadata};
use proto::temporal::api::{
    common::v1::WorkflowType,
    query::v1::WorkflowQuery,
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{QueryWorkflowRequest, StartWorkflowExecutionRequest},
};
use replicator::{
    clock_trust::ClockTrust,
    entropy::Entropy,
    ids::{EventId, NamespaceId, RunId, RunKey, ShardId, WorkflowKey},
    io::{Call, Dispatch, Failure, Reply, Request, Response},
    namespace::{ExtraConfig, Namespace, NamespaceState, ReplicationState},
    placement::Placement,
    stream::BacklogLimit,
    time::{Timestamp, proto_duration},
    version::FailoverVersion,
};
use store::{Store, sqlite};
use tokio::sync::Notify;
use tonic::transport::Endpoint;
use uuid::Uuid;

const SHARDS: u32 = 4;

#[tokio::test]
async fn only_the_owner_of_a_shard_serves_it() {
    let world = World::new().await;
    let (one, two) = (world.host(1, None), world.host(2, None));
    assert_eq!(ask(&one, "w").await, Err(Failure::ShardMoved), "nobody has it yet");
    one.hold_all();
    check(ask(&one, "w").await, "not found");

    let (mine, rest) = split(&one, "w");
    one.hold(&rest);
    assert_eq!(one.held(), rest);
    one.released(&Vec::from_iter(mine.clone())).await;
    assert_eq!(ask(&one, "w").await, Err(Failure::ShardMoved));
    two.hold(&mine);
    check(ask(&two, "w").await, "not found");

    // And back again, before the other host has released the shard: the range id tells the owners apart.
    one.hold_all();
    check(ask(&one, "w").await, "not found");
}

#[tokio::test]
async fn watchers_are_notified_when_the_shard_is_released() {
    let world = World::new().await;
    let one = world.host(1, None);
    one.hold_all();
    let mut watch = one.watch(&run("w"));
    let mut other = one.watch(&run("w"));
    one.hold(&BTreeSet::new());
    assert_eq!((watch.changed().await, other.changed().await), (Err(Ended), Err(Ended)));
    one.hold_all();
    let mut fresh = one.watch(&run("w"));
    assert!(fresh.changed().now_or_never().is_none(), "a later watch begins anew");
}

#[tokio::test]
async fn a_shard_is_not_acquired_if_its_claim_is_denied() {
    let world = World::new().await;
    let claim: Claim = Arc::new(|_, reason| {
        assert_eq!(reason, AcquireReason::Assigned);
        async { false }.boxed()
    });
    let one = world.host(1, Some(claim));
    one.hold_all();
    assert_eq!(ask(&one, "w").await, Err(Failure::ShardMoved));
    one.released(&(1..=SHARDS).map(ShardId).collect::<Vec<_>>()).await;
    assert_eq!(one.held(), BTreeSet::new());
}

#[tokio::test]
async fn a_shard_is_released_if_its_claim_is_not_confirmed() {
    let world = World::new().await;
    let claim: Claim = Arc::new(|_, reason| async move { reason != AcquireReason::Confirmation }.boxed());
    let one = world.host(1, Some(claim));
    one.hold_all();
    assert_eq!(ask(&one, "w").await, Err(Failure::ShardMoved));
    one.released(&(1..=SHARDS).map(ShardId).collect::<Vec<_>>()).await;
    assert_eq!(one.held(), BTreeSet::new());
}

/// A workflow is to start in an hour, and the clock jumps over that hour, as it does when a machine was suspended.
#[tokio::test]
async fn a_timer_is_not_late_when_the_clock_jumps() {
    let world = World::new().await;
    let one = world.host(1, None);
    one.hold_all();
    let hour = Duration::from_secs(3600);
    let start = StartWorkflowExecutionRequest {
        workflow_id: "w".into(),
        workflow_type: Some(WorkflowType { name: "order".into() }),
        task_queue: Some(TaskQueue { name: "orders".into(), ..Default::default() }),
        workflow_start_delay: Some(proto_duration(hour)),
        ..Default::default()
    };
    let call = Call::Start(start.into());
    one.call(Request { workflow: run("w").workflow, run: None, call }).await.expect("it starts");
    // Wait until its shard sleeps.
    tokio::time::sleep(Duration::from_millis(100)).await;
    world.clock.fetch_add(i64::try_from(hour.as_nanos()).expect("an hour"), Ordering::Relaxed);
    let offered = tokio::time::timeout(Duration::from_secs(60), world.offered.notified()).await;
    assert!(offered.is_ok(), "the workflow does not begin");
}

/// A workflow has no worker. One caller sends a query and gives up. The next query is accepted, and a worker that then
/// polls gets only that one.
#[tokio::test]
async fn a_query_is_dropped_with_its_caller() {
    let world = World::new().await;
    let one = world.host(1, None);
    one.hold_all();
    let start = StartWorkflowExecutionRequest {
        workflow_id: "w".into(),
        workflow_type: Some(WorkflowType { name: "order".into() }),
        task_queue: Some(TaskQueue { name: "orders".into(), ..Default::default() }),
        ..Default::default()
    };
    let workflow = run("w").workflow;
    let call = |call| one.call(Request { workflow: workflow.clone(), run: None, call });
    call(Call::Start(start.into())).await.expect("it starts");
    let ask = |query_type: &str| {
        let query = Some(WorkflowQuery { query_type: query_type.into(), ..Default::default() });
        let question = QueryWorkflowRequest { query, ..Default::default() }.into();
        call(Call::Query { query: question, deadline: Timestamp::MAX, consistency: replicator::io::Consistency::Local })
    };
    assert_eq!(ask("first").now_or_never(), None);
    let mut second = Box::pin(ask("second"));
    assert_eq!((&mut second).now_or_never(), None);
    let poll = Call::StartWorkflowTask { scheduled: EventId(2), request_id: "poll".into(), poll: Box::default() };
    let Ok(Response::WorkflowTask(task)) = call(poll).await else { panic!("it has a workflow task") };
    assert_eq!(Vec::from_iter(task.queries.into_values().map(|query| query.query_type)), ["second"]);
    assert_eq!(second.now_or_never(), None, "it is not refused");
}

/// The shard of a workflow, and all other shards.
fn split(history: &History, workflow: &str) -> (BTreeSet<ShardId>, BTreeSet<ShardId>) {
    let shard = history.shard_of(&run(workflow).workflow);
    (1..=SHARDS).map(ShardId).partition(|other| *other == shard)
}

async fn ask(history: &History, workflow: &str) -> Reply {
    history.call(Request { workflow: run(workflow).workflow, run: None, call: Call::View }).await
}

#[track_caller]
fn check(reply: Reply, expected: &str) {
    let found = match reply {
        Err(Failure::NotFound(_)) => "not found".to_owned(),
        other => format!("{other:?}"),
    };
    assert_eq!(found, expected);
}

fn namespace_id() -> NamespaceId {
    NamespaceId::from_bytes([7; 16])
}

fn run(workflow: &str) -> RunKey {
    let workflow = WorkflowKey { namespace: namespace_id(), workflow: workflow.into() };
    RunKey { workflow, run: RunId(Uuid::from_bytes([9; 16])) }
}

/// A store and the cluster metadata.
struct World {
    store: Arc<dyn Store>,
    metadata: Metadata,
    /// The time, in nanoseconds.
    clock: Arc<AtomicI64>,
    /// Notified of every task for a worker.
    offered: Arc<Notify>,
}

impl World {
    async fn new() -> Self {
        let store = sqlite::open(&sqlite::Location::Memory, &spawner()).await.expect("memory opens");
        let store: Arc<dyn Store> = Arc::new(store);
        let ports = metadata::Ports {
            sign: Arc::new(|_, _| {}),
            api_key: Arc::new(|_| None),
            store: store.clone(),
            clock: Arc::new(now),
            spawn: spawner(),
            dial: Arc::new(|_| Endpoint::from_static("http://nobody.invalid:1").connect_lazy()),
            seed: 1,
            notify_hosts: None,
        };
        let own = LocalCluster {
            configured_peers: Default::default(),
            history_archival: Default::default(),
            visibility_archival: Default::default(),
            name: "a".into(),
            cluster_id: Entropy::new(1).uuid(),
            shard_count: SHARDS,
            address: "a:1".into(),
            http_address: String::new(),
            failover_version_increment: 10,
            initial_failover_version: 1,
            global_namespaces: false,
            is_master: true,
            retention: Default::default(),
        };
        let metadata = Metadata::open(ports, own).await.expect("metadata opens");
        let (clock, offered) = (Arc::new(AtomicI64::new(now().0)), Arc::default());
        Self { store, metadata, clock, offered }
    }

    /// A host that owns no shard yet.
    fn host(&self, seed: u64, claim: Option<Claim>) -> History {
        let clock = self.clock.clone();
        let ports = Ports {
            budgets: history::Budgets::default(),
            store: self.store.clone(),
            clock: Arc::new(move || Timestamp(clock.load(Ordering::Relaxed))),
            spawn: spawner(),
            seed,
            sink: Arc::new(Worker(self.offered.clone())),
            metadata: Arc::new(self.metadata.clone()),
            clusters: self.metadata.clusters().watch(),
            report: Arc::new(|_, _| {}),
            count_sent_bytes: Arc::new(|_| Box::new(|_, _| {})),
            handover: Arc::new(|_, _, _| {}),
            clock_trust: tokio::sync::watch::Sender::new(Arc::new(ClockTrust::FULL)),
            reinstate_failover: Arc::new(|_, _| {}),
            refresh_namespace: Arc::new(|_, _| {}),
            lists_runs_by_shard: false,
            backlog_limit: BacklogLimit::default(),
            run_limits: Default::default(),
            remote_call: None,
            outbound_sender: None,
            archiver: None,
            checkpoints: None,
            routings: Arc::new(Arc::default),
            claim,
        };
        let history = History::new(SHARDS, ports);
        history.put_namespace(&namespace());
        history
    }
}

/// Signals each offered task, and takes none.
struct Worker(Arc<Notify>);

impl TaskSink for Worker {
    fn offer(&self, _: Dispatch) {
        self.0.notify_one();
    }

    fn set_stored(&self, _: replicator::io::StoredBacklog) {}

    fn withdraw(&self, _: RunKey, _: EventId) {}
}

fn namespace() -> Namespace {
    Namespace {
        initial_members: Default::default(),
        resumed_in: None,
        version_floor: Default::default(),
        min_next_version: Default::default(),
        resumed_at: None,
        sync_replica: None,
        next_sync_replica: None,
        deletion: None,
        id: namespace_id(),
        name: "n".into(),
        state: NamespaceState::Registered,
        description: String::new(),
        owner_email: String::new(),
        data: BTreeMap::new(),
        retention: Duration::from_secs(86_400),
        extra_config: ExtraConfig::default(),
        is_global: false,
        placement: Placement::whole("a".into(), FailoverVersion(1)),
        clusters: vec!["a".into()],
        replication_state: ReplicationState::Normal,
        config_version: 0,
        stamps: replicator::namespace::Stamps::default(),
        split_version: FailoverVersion::EMPTY,
        largest_version_step: None,
        failover_history: Vec::new(),
    }
}

fn spawner() -> environment::Spawner {
    Arc::new(|task| drop(tokio::spawn(task)))
}

fn now() -> Timestamp {
    Timestamp::from_millis(1_700_000_000_000)
}
