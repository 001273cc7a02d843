//! Calls are traced across hosts, and the spans are exported to a collector.

#![allow(clippy::disallowed_methods, reason = "a test brings its own world")]

mod world;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::Future,
    io::{BufRead, BufReader},
    pin::Pin,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use membership::Service::{Frontend, History, Matching, Worker};
use prost::Message;
use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Code, Request, Response, Status,
    body::Body,
    codegen::Service,
    server::{Grpc, NamedService, UnaryService},
    transport::{Channel, Server},
};
use tracing_subscriber::{layer::SubscriberExt as _, util::SubscriberInitExt as _};

use self::world::{LONG, NAMESPACE, World};

/// The caller's trace id and span id.
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";

/// A client calls a host that has no shards. Its trace continues on that host, on the owning host, and in the owner's
/// store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_over_two_hosts_is_one_trace() {
    let collector = Collector::start().await;
    let layer = observability::telemetry::layer(&collector.endpoint).expect("an endpoint");
    tracing_subscriber::registry().with(layer).try_init().expect("nobody follows calls yet");
    let world = World::new().await;
    let (front, back) = (world.start(&[Frontend]).await, world.start(&[History, Matching, Worker]).await);
    front.sees(2).await;
    back.sees(2).await;
    front.client().register().await;

    signal_when_started(front.channel(), NAMESPACE).await;
    observability::telemetry::shutdown().await;
    let expected = "
call SignalWorkflowExecution [server] orders w
  hop SignalWorkflowExecution [client]
    call SignalWorkflowExecution [server] orders w
      write [client]";
    assert_eq!(collector.tree(), expected.trim_start());
}

/// As above, with a process configured through its environment and two clusters, one of which forwards the call.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_over_two_clusters_is_one_trace() {
    let collector = Collector::start().await;
    let (mut process, port) = dev(&collector.endpoint);
    let there = cluster::adapters::endpoint(&format!("127.0.0.1:{}", port + 100)).expect("an address").connect_lazy();
    signal_when_started(there, "default").await;
    let asked = Command::new("sh").args(["-c", &format!("kill {}", process.id())]).status().expect("a signal");
    assert!(asked.success() && process.wait().expect("it ends").success(), "it tells what it knows, and ends");
    let expected = "
call SignalWorkflowExecution [server] default w
  hop SignalWorkflowExecution [client]
    call SignalWorkflowExecution [server] default w
      write [client]";
    assert_eq!(collector.tree(), expected.trim_start());
    assert_eq!(collector.services(), ["two-clusters"]);
}

/// Starts a workflow and, once its shard has replied, signals it within a trace.
async fn signal_when_started(channel: Channel, namespace: &str) {
    let mut client = WorkflowServiceClient::new(channel);
    let start = StartWorkflowExecutionRequest {
        namespace: namespace.into(),
        workflow_id: "w".into(),
        workflow_type: Some(WorkflowType { name: "type".into() }),
        task_queue: Some(TaskQueue { name: "queue".into(), ..Default::default() }),
        request_id: "once".into(),
        ..Default::default()
    };
    let started = async {
        while let Err(status) = client.start_workflow_execution(start.clone()).await {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(LONG, started).await.expect("it starts");
    let mut signal = Request::new(SignalWorkflowExecutionRequest {
        namespace: namespace.into(),
        workflow_execution: Some(WorkflowExecution { workflow_id: "w".into(), run_id: String::new() }),
        signal_name: "go".into(),
        ..Default::default()
    });
    signal.metadata_mut().insert("traceparent", format!("00-{TRACE}-{CALLER}-01").parse().expect("text"));
    let signaled = timeout(LONG, client.signal_workflow_execution(signal)).await;
    signaled.expect("in time").expect("it is signaled");
}

/// Starts two clusters in one process. Returns the process and the first cluster's gRPC port.
fn dev(endpoint: &str) -> (Child, u16) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
    let port = scratch_ports::free_port(2);
    command.args(["dev", "--headless", "--output", "json", "--clusters", "2", "--port", &port.to_string()]);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint).env("OTEL_SERVICE_NAME", "two-clusters");
    let mut process = command.stdout(Stdio::piped()).spawn().expect("it runs");
    let lines = BufReader::new(process.stdout.take().expect("piped")).lines();
    // The JSON document that announces startup ends at its closing brace.
    let end = lines.map_while(Result::ok).find(|line| line == "}");
    assert!(end.is_some(), "the program tells what it started");
    (process, port)
}

/// A span collector that reports the spans of one trace.
#[derive(Clone)]
struct Collector {
    endpoint: String,
    exported: Arc<Mutex<Vec<ResourceSpans>>>,
}

impl Collector {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let collector = Self { endpoint, exported: Arc::default() };
        let server = Server::builder().add_service(collector.clone());
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        collector
    }

    fn spans(&self) -> Vec<Span> {
        let exported = self.exported.lock().expect("whole");
        let spans = exported.iter().flat_map(|resource| &resource.scope_spans).flat_map(|scope| &scope.spans);
        spans.filter(|span| hex(&span.trace_id) == TRACE).cloned().collect()
    }

    /// The service names under which spans were exported.
    fn services(&self) -> Vec<String> {
        let exported = self.exported.lock().expect("whole");
        let attributes =
            exported.iter().filter_map(|resource| resource.resource.as_ref()).flat_map(|it| &it.attributes);
        let names: std::collections::BTreeSet<_> =
            attributes.filter(|attribute| attribute.key == "service.name").map(KeyValue::text).collect();
        names.into_iter().collect()
    }

    /// Renders the tree of spans below the caller's span.
    fn tree(&self) -> String {
        let mut below: BTreeMap<String, Vec<Span>> = BTreeMap::new();
        for span in self.spans() {
            below.entry(hex(&span.parent_span_id)).or_default().push(span);
        }
        let mut lines = Vec::new();
        write(&below, CALLER, 0, &mut lines);
        assert_eq!(lines.len(), self.spans().len(), "spans without a parent: {:?}", self.spans());
        lines.join("\n")
    }
}

fn write(below: &BTreeMap<String, Vec<Span>>, parent: &str, depth: usize, lines: &mut Vec<String>) {
    for span in below.get(parent).into_iter().flatten() {
        let kind = ["unspecified", "internal", "server", "client"][usize::try_from(span.kind).expect("a kind")];
        let mut words = vec![span.label(), format!("[{kind}]")];
        for key in ["temporalNamespace", "temporalWorkflowID"] {
            words.extend(span.attributes.iter().find(|attribute| attribute.key == key).map(KeyValue::text));
        }
        lines.push(format!("{}{}", "  ".repeat(depth), words.join(" ")));
        write(below, &hex(&span.span_id), depth + 1, lines);
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl NamedService for Collector {
    const NAME: &'static str = "opentelemetry.proto.collector.trace.v1.TraceService";
}

impl Service<http::Request<Body>> for Collector {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let collector = self.clone();
        Box::pin(async move { Ok(Grpc::new(proto::grpc::BytesCodec).unary(collector, request).await) })
    }
}

impl UnaryService<Bytes> for Collector {
    type Response = Bytes;
    type Future = std::future::Ready<Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let exported = Export::decode(request.into_inner()).expect("an export");
        self.exported.lock().expect("whole").extend(exported.resource_spans);
        std::future::ready(Ok(Response::new(Bytes::new())))
    }
}

// The parts of the OTLP messages that the tests inspect.

#[derive(Clone, PartialEq, prost::Message)]
struct Export {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
}

impl Span {
    /// The span's kind of operation, with its name where that adds information.
    fn label(&self) -> String {
        match (self.name.as_str(), self.kind) {
            ("write", _) => "write".to_owned(),
            (name, 2) => format!("call {name}"),
            (name, _) => format!("hop {name}"),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

impl KeyValue {
    fn text(&self) -> String {
        self.value.clone().unwrap_or_default().string
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct AnyValue {
    #[prost(string, tag = "1")]
    string: String,
}
