//! Runs the hosts of one cluster in one process: real gRPC and gossip over loopback, one in-memory store, and clients
//! and workers that retry transient errors as the SDKs do.

#![allow(dead_code, unreachable_pub, reason = "every test uses a part of it")]

use std::{
    future::Future,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use cluster::{Cluster, Ports};
use config::Setting;
use membership::{Service, Services};
use proto::temporal::api::{
    command::v1::{
        Command, CompleteWorkflowExecutionCommandAttributes, ScheduleActivityTaskCommandAttributes, command::Attributes,
    },
    common::v1::{ActivityType, Payload, Payloads, WorkflowExecution, WorkflowType},
    enums::v1::{CommandType, EventType, QueryResultType},
    query::v1::WorkflowQuery,
    taskqueue::v1::{TaskQueue, TaskQueuePartitionMetadata},
    workflowservice::v1::{self as api, workflow_service_client::WorkflowServiceClient},
};
use replicator::time::proto_duration;
use store::{Store, sqlite};
use tokio::{
    net::{TcpListener, UdpSocket},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tonic::{
    Code, Request, Status,
    metadata::MetadataValue,
    service::Routes,
    transport::{Channel, Server, server::TcpIncoming},
};

/// One cluster: the state that all its hosts share.
pub struct World {
    store: Arc<dyn Store>,
    /// `a` or `b`, as number 0 or 1.
    number: usize,
    hosts: AtomicU64,
    /// The number of task queue partitions, if configured.
    pub partitions: Option<u32>,
    /// The memory that each host may use.
    memory: usize,
}

/// One host.
pub struct Host {
    /// Boxed, because the futures of a test with many hosts would overflow its stack.
    pub cluster: Box<Cluster>,
    /// The address on which it serves clients.
    pub address: String,
    tasks: Background,
}

/// The tasks that run on a host.
#[derive(Clone, Default)]
struct Background(Arc<Mutex<Vec<AbortHandle>>>);

impl Background {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.lock().expect("whole").push(tokio::spawn(task).abort_handle());
    }

    fn serve(&self, listener: TcpListener, routes: Routes) {
        let server = Server::builder()
            .add_routes(routes)
            .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)));
        self.spawn(async move { drop(server.await) });
    }
}

impl World {
    /// Cluster `a`.
    pub async fn new() -> Self {
        Self::of(0).await
    }

    /// Cluster `a` or `b`.
    pub async fn of(number: usize) -> Self {
        Self::on(&sqlite::Location::Memory, number).await
    }

    /// Cluster `a` or `b`, with its store at `location`.
    pub async fn on(location: &sqlite::Location, number: usize) -> Self {
        // `RUST_LOG` shows the hosts' logs.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let spawner: environment::Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = sqlite::open(location, &spawner).await;
        Self {
            store: Arc::new(store.expect("the store opens")),
            number,
            hosts: AtomicU64::new(1),
            partitions: None,
            memory: 1 << 30,
        }
    }

    /// Sets the memory that each host may use.
    pub fn with_memory(self, memory: usize) -> Self {
        Self { memory, ..self }
    }

    /// Wraps the cluster's store.
    pub fn wrap_store(self, front: impl FnOnce(Arc<dyn Store>) -> Arc<dyn Store>) -> Self {
        Self { store: front(self.store), ..self }
    }

    /// Start the whole cluster as one process, with the optional APIs.
    pub async fn start_alone(&self) -> Host {
        let (public, tasks) = (listen().await, Background::default());
        let (address, spawned) = (address(&public), tasks.clone());
        let spawn = Arc::new(move |task| spawned.spawn(task));
        let optional =
            [Setting::WorkflowRules, Setting::BuildIdRules, Setting::BuildIdSets, Setting::CancelPollsOnShutdown];
        // The scrubber is as slow as can be, so that it hardly changes the counts of a test.
        let limits = Arc::new(move |setting, _: &str| {
            (optional.contains(&setting) || setting == Setting::ScrubRps).then_some(1)
        });
        let seed = self.hosts.fetch_add(1, Ordering::Relaxed) + 100 * self.number as u64;
        let ports = Ports { seed, spawn, limits, memory: self.memory, ..Ports::real(tracing::Span::none()) };
        let cluster =
            Cluster::start_on(self.store.clone(), &config(&address, self.number), ports).await.expect("it starts");
        tasks.serve(public, cluster.routes());
        Host { cluster: Box::new(cluster), address, tasks }
    }

    /// Start a host that runs these services.
    pub async fn start(&self, services: &[Service]) -> Host {
        let number = self.hosts.fetch_add(1, Ordering::Relaxed);
        let (public, inside) = (listen().await, listen().await);
        let gossip = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = address(&public);
        let tasks = Background::default();
        let spawned = tasks.clone();
        let mut config = config(&address, self.number);
        config.host = Some(config::Host {
            allows_open_internode: false,
            services: services.iter().copied().collect::<Services>(),
            internal: inside.local_addr().expect("bound"),
            gossip: gossip.local_addr().expect("bound"),
            http: None,
            broadcast: [127, 0, 0, 1].into(),
            max_join: None,
            failure_detection: None,
        });
        let ports = Ports {
            seed: number + 100 * self.number as u64,
            spawn: Arc::new(move |task| spawned.spawn(task)),
            host: format!("host-{number}"),
            gossip: Some(Arc::new(gossip)),
            limits: {
                let partitions = self.partitions;
                Arc::new(move |setting, _| match setting {
                    Setting::ReadPartitions | Setting::WritePartitions => partitions,
                    _ => None,
                })
            },
            ..Ports::real(tracing::Span::none())
        };
        let cluster = Cluster::start_on(self.store.clone(), &config, ports).await.expect("it starts");
        tasks.serve(public, cluster.routes());
        tasks.serve(inside, cluster.internal_routes());
        Host { cluster: Box::new(cluster), address, tasks }
    }
}

impl Host {
    /// Kills the host: all its tasks are aborted.
    pub fn kill(self) {
        for task in std::mem::take(&mut *self.tasks.0.lock().expect("whole")) {
            task.abort();
        }
    }

    /// Waits until this host's membership view has `count` hosts.
    pub async fn sees(&self, count: usize) {
        let mut views = self.cluster.membership().watch();
        let seen = views.wait_for(|view| view.all().count() == count);
        assert!(timeout(LONG, seen).await.is_ok(), "{} hosts do not meet", count);
    }

    pub fn channel(&self) -> Channel {
        cluster::adapters::endpoint(&self.address).expect("an address").connect_lazy()
    }

    /// A channel to the internal address that other hosts use.
    pub fn internal_channel(&self) -> Channel {
        let address = self.cluster.membership().view().me().address.clone();
        cluster::adapters::endpoint(&address).expect("an address").connect_lazy()
    }

    pub fn client(&self) -> Client {
        Client { channel: WorkflowServiceClient::new(self.channel()), is_here: false }
    }
}

/// A client that retries on UNAVAILABLE. Clones share a connection.
#[derive(Clone)]
pub struct Client {
    channel: WorkflowServiceClient<Channel>,
    is_here: bool,
}

impl Client {
    /// Retries the call until it succeeds or fails permanently.
    pub async fn call<T: Clone, A>(
        &self,
        message: T,
        call: impl AsyncFn(WorkflowServiceClient<Channel>, Request<T>) -> Result<tonic::Response<A>, Status>,
    ) -> Result<A, Status> {
        loop {
            let mut request = Request::new(message.clone());
            request.set_timeout(CALL);
            if self.is_here {
                request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
            }
            match call(self.channel.clone(), request).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) if is_transient(&status) => sleep(Duration::from_millis(50)).await,
                Err(status) => return Err(status),
            }
        }
    }

    pub async fn register(&self) {
        let request = api::RegisterNamespaceRequest {
            namespace: NAMESPACE.into(),
            workflow_execution_retention_period: Some(proto_duration(Duration::from_secs(86_400))),
            ..Default::default()
        };
        let registered = self.call(request, async |mut client, request| client.register_namespace(request).await);
        registered.await.expect("it is registered");
    }

    /// Starts a workflow and returns its run id.
    pub async fn begin(&self, id: &str) -> String {
        let request = api::StartWorkflowExecutionRequest {
            namespace: NAMESPACE.into(),
            workflow_id: id.into(),
            workflow_type: Some(WorkflowType { name: "type".into() }),
            task_queue: queue(),
            request_id: format!("start {id}"),
            ..Default::default()
        };
        let started = self.call(request, async |mut client, request| client.start_workflow_execution(request).await);
        started.await.expect("it starts").run_id
    }

    /// Describes the task queue.
    pub async fn describe(&self) -> api::DescribeTaskQueueResponse {
        let response = self.call(describe(), async |mut client, request| client.describe_task_queue(request).await);
        response.await.expect("it is described")
    }

    /// The partitions of the queue.
    pub async fn partitions(&self) -> Vec<TaskQueuePartitionMetadata> {
        let request = api::ListTaskQueuePartitionsRequest { namespace: NAMESPACE.into(), task_queue: queue() };
        let response = self.call(request, async |mut client, request| client.list_task_queue_partitions(request).await);
        response.await.expect("they are listed").workflow_task_queue_partitions
    }

    pub async fn signal(&self, id: &str, name: &str) {
        let request = api::SignalWorkflowExecutionRequest {
            namespace: NAMESPACE.into(),
            workflow_execution: execution(id),
            signal_name: name.into(),
            request_id: format!("signal {id} {name}"),
            ..Default::default()
        };
        let signaled = self.call(request, async |mut client, request| client.signal_workflow_execution(request).await);
        signaled.await.expect("it is signaled");
    }

    /// Queries a workflow and returns the worker's result.
    pub async fn query(&self, id: &str) -> Result<String, Status> {
        let query = WorkflowQuery { query_type: "state".into(), ..Default::default() };
        let request = api::QueryWorkflowRequest {
            namespace: NAMESPACE.into(),
            execution: execution(id),
            query: Some(query),
            ..Default::default()
        };
        let response = self.call(request, async |mut client, request| client.query_workflow(request).await).await?;
        let payload = response.query_result.and_then(|mut payloads| payloads.payloads.pop()).unwrap_or_default();
        Ok(String::from_utf8_lossy(&payload.data).into_owned())
    }

    /// A client on the same connection whose calls are not forwarded to another cluster.
    pub fn here(&self) -> Self {
        Self { is_here: true, ..self.clone() }
    }

    /// Waits until a workflow closes and returns its event types, in order.
    pub async fn finished(&self, id: &str) -> Vec<EventType> {
        let wait = api::GetWorkflowExecutionHistoryRequest {
            namespace: NAMESPACE.into(),
            execution: execution(id),
            wait_new_event: true,
            history_event_filter_type: 2,
            ..Default::default()
        };
        let get = async |request| {
            loop {
                let request = api::GetWorkflowExecutionHistoryRequest::clone(&request);
                match self
                    .call(request, async |mut client, request| client.get_workflow_execution_history(request).await)
                    .await
                {
                    // A standby gets the workflow later, after a stream has been dialled again if its shard has moved.
                    Err(status) if self.is_here && status.code() == Code::NotFound => {
                        sleep(Duration::from_millis(50)).await
                    }
                    got => return got.expect("it has a history"),
                }
            }
        };
        let mut request = wait;
        loop {
            let page = get(request.clone()).await;
            if page.history.is_some_and(|history| !history.events.is_empty()) {
                break;
            }
            request.next_page_token = page.next_page_token;
        }
        let all = api::GetWorkflowExecutionHistoryRequest {
            namespace: NAMESPACE.into(),
            execution: execution(id),
            ..Default::default()
        };
        let history = get(all).await.history.unwrap_or_default();
        history.events.iter().map(proto::temporal::api::history::v1::HistoryEvent::event_type).collect()
    }

    /// Runs one-activity workflows until the result is dropped, with one worker for workflow tasks and one for
    /// activities.
    pub fn work(&self) -> tokio::task::JoinSet<()> {
        let mut workers = tokio::task::JoinSet::new();
        let (decider, doer) = (self.clone(), self.clone());
        workers.spawn(async move {
            loop {
                decider.decide().await;
            }
        });
        workers.spawn(async move {
            loop {
                doer.act().await;
            }
        });
        workers
    }

    async fn decide(&self) {
        let poll = api::PollWorkflowTaskQueueRequest {
            namespace: NAMESPACE.into(),
            task_queue: queue(),
            identity: "worker".into(),
            ..Default::default()
        };
        let task = self.call(poll, async |mut client, request| client.poll_workflow_task_queue(request).await).await;
        let task = task.expect("a poll is answered");
        if task.task_token.is_empty() {
            return;
        }
        let events = task.history.clone().unwrap_or_default().events;
        if let Some(query) = &task.query {
            let said = format!("{} of {} events", query.query_type, events.len());
            return self.respond_to_query(&task, said).await;
        }
        let is_done = events.iter().any(|event| event.event_type() == EventType::ActivityTaskCompleted);
        let is_begun = events.iter().any(|event| event.event_type() == EventType::ActivityTaskScheduled);
        let command = match (is_done, is_begun) {
            (true, _) => Some(Command {
                command_type: CommandType::CompleteWorkflowExecution.into(),
                attributes: Some(Attributes::CompleteWorkflowExecutionCommandAttributes(
                    CompleteWorkflowExecutionCommandAttributes::default(),
                )),
                ..Default::default()
            }),
            (false, true) => None,
            (false, false) => Some(Command {
                command_type: CommandType::ScheduleActivityTask.into(),
                attributes: Some(Attributes::ScheduleActivityTaskCommandAttributes(
                    ScheduleActivityTaskCommandAttributes {
                        activity_id: "1".into(),
                        activity_type: Some(ActivityType { name: "act".into() }),
                        task_queue: queue(),
                        start_to_close_timeout: Some(proto_duration(Duration::from_secs(5))),
                        schedule_to_close_timeout: Some(proto_duration(Duration::from_secs(60))),
                        ..Default::default()
                    },
                )),
                ..Default::default()
            }),
        };
        let request = api::RespondWorkflowTaskCompletedRequest {
            namespace: NAMESPACE.into(),
            task_token: task.task_token,
            commands: command.into_iter().collect(),
            identity: "worker".into(),
            ..Default::default()
        };
        let completed =
            self.call(request, async |mut client, request| client.respond_workflow_task_completed(request).await);
        accept(completed.await.err());
    }

    async fn respond_to_query(&self, task: &api::PollWorkflowTaskQueueResponse, said: String) {
        let payload = Payload { data: said.into(), ..Default::default() };
        let request = api::RespondQueryTaskCompletedRequest {
            namespace: NAMESPACE.into(),
            task_token: task.task_token.clone(),
            completed_type: QueryResultType::Answered.into(),
            query_result: Some(Payloads { payloads: vec![payload] }),
            ..Default::default()
        };
        let responded =
            self.call(request, async |mut client, request| client.respond_query_task_completed(request).await);
        accept(responded.await.err());
    }

    async fn act(&self) {
        let poll = api::PollActivityTaskQueueRequest {
            namespace: NAMESPACE.into(),
            task_queue: queue(),
            identity: "worker".into(),
            ..Default::default()
        };
        let task = self.call(poll, async |mut client, request| client.poll_activity_task_queue(request).await).await;
        let task = task.expect("a poll is answered");
        if task.task_token.is_empty() {
            return;
        }
        let request = api::RespondActivityTaskCompletedRequest {
            namespace: NAMESPACE.into(),
            task_token: task.task_token,
            identity: "worker".into(),
            ..Default::default()
        };
        let completed =
            self.call(request, async |mut client, request| client.respond_activity_task_completed(request).await);
        accept(completed.await.err());
    }
}

/// Accepts `NotFound`, which a retry gets if its task is already completed or has ended.
#[track_caller]
fn accept(error: Option<Status>) {
    if let Some(status) = error {
        assert_eq!(status.code(), Code::NotFound, "{status}");
    }
}

/// Whether an SDK would retry this error.
fn is_transient(status: &Status) -> bool {
    let is_broken = std::error::Error::source(status).is_some();
    is_broken || matches!(status.code(), Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded)
}

fn queue() -> Option<TaskQueue> {
    Some(TaskQueue { name: "q".into(), ..Default::default() })
}

/// A request that describes the workflows' task queue.
pub fn describe() -> api::DescribeTaskQueueRequest {
    api::DescribeTaskQueueRequest {
        namespace: NAMESPACE.into(),
        task_queue: queue(),
        report_stats: true,
        ..Default::default()
    }
}

fn execution(id: &str) -> Option<WorkflowExecution> {
    Some(WorkflowExecution { workflow_id: id.into(), run_id: String::new() })
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("a port")
}

fn address(listener: &TcpListener) -> String {
    let address: SocketAddr = listener.local_addr().expect("bound");
    address.to_string()
}

/// The configuration of a cluster with 8 shards and its frontend at `address`.
fn config(address: &str, number: usize) -> config::Config {
    let mut plan = cluster::dev::Plan::new(2, 7233, None, config::Level::Warn).expect("two clusters can be run");
    // All hosts of a cluster must have the same cluster configuration.
    let mut config = plan.clusters.remove(number);
    config.persistence.num_history_shards = 8;
    config.frontend.grpc = address.parse().expect("an address");
    config
}

pub const NAMESPACE: &str = "orders";

/// The timeout of one call.
const CALL: Duration = Duration::from_secs(10);

/// Anything that takes longer is assumed never to happen.
pub const LONG: Duration = Duration::from_secs(60);
