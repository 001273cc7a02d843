//! Two clusters behind one address, for tests that were written for one cluster. The answers must not differ.
//!
//! Every call goes to cluster `a`. The relay replicates each namespace that a test registers, and then moves it or splits it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::TcpListener,
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use bytes::Bytes;
use http::uri::PathAndQuery;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use proto::{
    grpc::BytesCodec,
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::PendingWorkflowTaskState,
        replication::v1::ClusterReplicationConfig,
        workflowservice::v1::{self as api, workflow_service_client::WorkflowServiceClient},
    },
};
use tokio::{sync::oneshot, task::spawn_blocking};
use tonic::{Request, Response, Status, body::Body, codec::CompressionEncoding, transport::Channel};

use crate::{cli, raw, wait};

/// What happens to the namespaces.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Arrangement {
    /// A namespace fails over gracefully between calls, unless a worker has one of its workflow tasks or is retrying one.
    Failovers,
    /// Half of the workflow IDs of a namespace are active in `b`.
    Split,
}

/// Relays until it is dropped.
#[derive(Debug)]
pub struct Relay {
    _stop: oneshot::Sender<()>,
}

impl Relay {
    /// Listens at `address`, and relays to the cluster at `target`.
    ///
    /// # Panics
    ///
    /// When the address is taken.
    #[must_use]
    pub fn start(arrangement: Arrangement, address: &str, target: &str, namespaces: &[&str]) -> Self {
        let listener = TcpListener::bind(address).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let (target, (stop, stopped)) = (target.to_owned(), oneshot::channel());
        let namespaces = namespaces.iter().map(|name| ((*name).to_owned(), adopt(arrangement, &target, name)));
        let namespaces = Mutex::new(namespaces.collect());
        let serve = async move {
            let channel = Channel::from_shared(format!("http://{target}")).expect("an address").connect_lazy();
            let state = Arc::new(State { arrangement, target, channel, namespaces, turn: Default::default() });
            let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (state, _) = (state.clone(), stream.set_nodelay(true));
                    let service = service_fn(move |request| state.clone().serve(request));
                    let mut server = http2::Builder::new(TokioExecutor::new());
                    tokio::spawn(server.max_concurrent_streams(None).serve_connection(TokioIo::new(stream), service));
                }
            });
            _ = stopped.await;
        };
        thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(serve);
        });
        Self { _stop: stop }
    }
}

struct State {
    arrangement: Arrangement,
    target: String,
    channel: Channel,
    namespaces: Mutex<BTreeMap<String, Namespace>>,
    /// Held from before a failover until the call of a script has been counted.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Namespace {
    failovers: usize,
    is_moving: bool,
    /// The runs of which a worker may have a workflow task, by their workflow IDs and run IDs.
    busy_runs: BTreeSet<(String, String)>,
    /// The tokens of the queries and Nexus requests that workers have. No store knows of these.
    open_requests: BTreeSet<Bytes>,
    /// The calls of scripts that are in flight. An SDK always has some, and copes with a failover during them.
    calls: usize,
}

impl State {
    async fn serve(self: Arc<Self>, request: http::Request<Incoming>) -> Result<http::Response<Body>, Infallible> {
        let path = request.uri().path_and_query().cloned().expect("a path");
        let grpc = tonic::server::Grpc::new(BytesCodec).accept_compressed(CompressionEncoding::Gzip);
        let service = tower::service_fn(move |request| self.clone().relay(path.clone(), request));
        Ok(grpc.max_decoding_message_size(usize::MAX).unary(service, request.map(Body::new)).await)
    }

    async fn relay(
        self: Arc<Self>,
        path: PathAndQuery,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        for of_this_hop in ["grpc-encoding", "grpc-accept-encoding", "content-length"] {
            request.metadata_mut().remove(of_this_hop);
        }
        let method = path.path().rsplit('/').next().unwrap_or_default().to_owned();
        let name = raw::namespace_of(&method, request.get_ref()).unwrap_or_default();
        let is_adopted = method == "RegisterNamespace" && replicate(request.get_mut());
        let is_from_script = request.metadata().get("client-name").is_none();
        let turn = if is_from_script { Some(self.turn.lock().await) } else { None };
        if self.arrangement == Arrangement::Failovers {
            // A caller that gives up must not leave the namespace marked as moving.
            tokio::spawn(self.clone().fail_over(name.clone())).await.expect("the failover succeeds");
        }
        let _call = is_from_script.then(|| Call::count(&self, &name));
        drop(turn);
        let sent = request.get_ref().clone();
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = grpc.unary(request, path, BytesCodec).await.map_err(without_metadata)?.into_inner();
        if is_adopted {
            let (state, adopted) = (self.clone(), name.clone());
            let namespace = spawn_blocking(move || adopt(state.arrangement, &state.target, &adopted));
            let namespace = namespace.await.expect("the namespace is split");
            self.namespaces().insert(name, namespace);
        } else if method == "DeleteNamespace" {
            self.namespaces().remove(&name);
        } else if let Some(namespace) = self.namespaces().get_mut(&name) {
            namespace.observe(&method, sent, response.clone());
        }
        Ok(Response::new(response))
    }

    async fn fail_over(self: Arc<Self>, name: String) {
        let busy_runs = self.namespaces().get(&name).map(|it| it.busy_runs.clone()).unwrap_or_default();
        for run in busy_runs {
            if self.has_started_task(&name, &run).await {
                return;
            }
            self.namespaces().get_mut(&name).map(|it| it.busy_runs.remove(&run));
        }
        let Some(to) = self.namespaces().get_mut(&name).and_then(Namespace::begin_failover) else { return };
        let (target, namespace) = (self.target.clone(), name.clone());
        let moved = spawn_blocking(move || cli::meridian(&["failover", &namespace, "--to", to, "--address", &target]));
        let moved = moved.await.expect("the command runs");
        if let Some(namespace) = self.namespaces().get_mut(&name) {
            let is_deprecated = moved.err.to_lowercase().contains("deprecated");
            assert!(moved.success || is_deprecated, "{moved:?}");
            namespace.is_moving = is_deprecated;
        }
    }

    async fn has_started_task(&self, namespace: &str, (workflow_id, run_id): &(String, String)) -> bool {
        let execution = Some(WorkflowExecution { workflow_id: workflow_id.clone(), run_id: run_id.clone() });
        let request = api::DescribeWorkflowExecutionRequest { namespace: namespace.into(), execution };
        let described = WorkflowServiceClient::new(self.channel.clone()).describe_workflow_execution(request).await;
        let task = described.ok().and_then(|it| it.into_inner().pending_workflow_task);
        // Later attempts have no events, so another cluster would count them anew.
        task.is_some_and(|it| it.state() == PendingWorkflowTaskState::Started || 1 < it.attempt)
    }

    fn namespaces(&self) -> MutexGuard<'_, BTreeMap<String, Namespace>> {
        self.namespaces.lock().expect("no failover has failed")
    }
}

impl Namespace {
    /// The cluster to move to, if nothing is in the way.
    fn begin_failover(&mut self) -> Option<&'static str> {
        if self.is_moving || 0 < self.calls || !self.busy_runs.is_empty() || !self.open_requests.is_empty() {
            return None;
        }
        self.is_moving = true;
        self.failovers += 1;
        Some(["a", "b"][self.failovers % 2])
    }

    /// Notes the tasks that a successful call has given to a worker, or has ended.
    fn observe(&mut self, method: &str, request: Bytes, response: Bytes) {
        fn decode<M: Message + Default>(bytes: Bytes) -> M {
            M::decode(bytes).expect("the server has accepted or sent it")
        }
        let task = match method {
            "PollWorkflowTaskQueue" => Some(decode::<api::PollWorkflowTaskQueueResponse>(response)),
            "StartWorkflowExecution" => decode::<api::StartWorkflowExecutionResponse>(response).eager_workflow_task,
            "RespondWorkflowTaskCompleted" => {
                decode::<api::RespondWorkflowTaskCompletedResponse>(response).workflow_task
            }
            "PollNexusTaskQueue" => {
                let token = decode::<api::PollNexusTaskQueueResponse>(response).task_token;
                return self.open_requests.extend(Some(token).filter(|it| !it.is_empty()));
            }
            _ => {
                let token = match method {
                    "RespondQueryTaskCompleted" => decode::<api::RespondQueryTaskCompletedRequest>(request).task_token,
                    "RespondNexusTaskCompleted" => decode::<api::RespondNexusTaskCompletedRequest>(request).task_token,
                    "RespondNexusTaskFailed" => decode::<api::RespondNexusTaskFailedRequest>(request).task_token,
                    _ => return,
                };
                self.open_requests.remove(&token);
                return;
            }
        };
        match task {
            Some(task) if task.query.is_some() => _ = self.open_requests.insert(task.task_token),
            Some(task) => self.busy_runs.extend(task.workflow_execution.map(|it| (it.workflow_id, it.run_id))),
            None => {}
        }
    }
}

/// Counts a call until it is dropped.
struct Call<'a>(&'a State, String);

impl<'a> Call<'a> {
    fn count(state: &'a State, namespace: &str) -> Self {
        state.namespaces().entry(namespace.to_owned()).and_modify(|it| it.calls += 1);
        Self(state, namespace.to_owned())
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.namespaces().entry(self.1.clone()).and_modify(|it| it.calls = it.calls.saturating_sub(1));
    }
}

/// Puts a new namespace into both clusters, unless the request says where it belongs. Returns whether it did.
fn replicate(request: &mut Bytes) -> bool {
    let Ok(mut decoded) = api::RegisterNamespaceRequest::decode(request.clone()) else { return false };
    if decoded.is_global_namespace || !decoded.clusters.is_empty() || !decoded.active_cluster_name.is_empty() {
        return false;
    }
    decoded.is_global_namespace = true;
    decoded.clusters =
        ["a", "b"].map(|name| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() }).into();
    *request = decoded.encode_to_vec().into();
    true
}

fn adopt(arrangement: Arrangement, target: &str, name: &str) -> Namespace {
    let command =
        |more: &[&str]| cli::meridian(&[&["failover", name, "--to", "b", "--address", target], more].concat());
    wait::until("b to be ready", || Some(command(&["--plan"])).filter(|it| !it.success).map_or(Ok(()), Err));
    if arrangement == Arrangement::Split {
        _ = command(&["--percent", "50"]).ok();
    }
    Namespace::default()
}

/// The headers of the cluster's response are not those of the relay's.
fn without_metadata(status: Status) -> Status {
    Status::with_details(status.code(), status.message(), Bytes::copy_from_slice(status.details()))
}
