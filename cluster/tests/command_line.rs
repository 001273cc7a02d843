//! Tests the binary as an operator uses it.

#![allow(clippy::disallowed_methods, reason = "a test may look at the clock")]

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    operatorservice::v1::{ListNexusEndpointsRequest, operator_service_client::OperatorServiceClient},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        GetSystemInfoRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use scratch_ports::free_port;
use serde_json::Value;
use tonic::{Code, Request, transport::Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

/// Runs the binary to completion.
fn meridian(arguments: &[&str]) -> Output {
    meridian_in(&[], arguments)
}

/// Runs the binary to completion with these environment variables.
fn meridian_in(variables: &[(&str, &str)], arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
    command.args(arguments).env_remove("TEMPORAL_ADDRESS").envs(variables.iter().copied()).output().unwrap()
}

/// Runs a command that must succeed and returns its JSON output.
fn json_output(arguments: &[&str]) -> Value {
    let output = meridian(&[arguments, &["--output", "json"]].concat());
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a command that must fail and returns its error: a single line on standard error, with nothing on standard
/// output.
fn refusal(arguments: &[&str]) -> String {
    let output = meridian(arguments);
    assert_eq!((output.status.code(), output.stdout.as_slice()), (Some(1), &b""[..]), "{arguments:?}");
    let line = String::from_utf8(output.stderr).unwrap();
    assert_eq!(line.lines().count(), 1, "{line}");
    line.trim_end().to_owned()
}

/// A running `meridian dev` process.
struct Dev {
    process: Child,
    port: u16,
    started: Value,
}

impl Dev {
    fn start(clusters: u16, folder: Option<&Path>) -> Self {
        Self::start_with_log(clusters, folder, Stdio::inherit())
    }

    fn start_with_log(clusters: u16, folder: Option<&Path>, log: Stdio) -> Self {
        let port = free_port(clusters);
        let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
        command.args(["dev", "--headless", "-o", "json", "--clusters", &clusters.to_string()]);
        command.args(["--port", &port.to_string()]);
        if let Some(folder) = folder {
            command.arg("--db-dir").arg(folder);
        }
        let mut process = command.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        // The JSON document ends at its closing brace.
        let mut text = String::new();
        while !text.ends_with("\n}") {
            text = text + "\n" + &lines.next().expect("the program tells what it started").unwrap();
        }
        let started = serde_json::from_str(&text).unwrap();
        Self { process, port, started }
    }

    fn address(&self, cluster: u16) -> String {
        format!("127.0.0.1:{}", self.port + 100 * cluster)
    }

    /// GET from one of the HTTP endpoints.
    fn page(&self, port: u16, path: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port + port)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// Sends SIGTERM and waits for a clean exit.
    fn stop(mut self) {
        let kill = Command::new("sh").args(["-c", &format!("kill {}", self.process.id())]).status().unwrap();
        assert!(kill.success());
        assert_eq!(self.process.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process has already been waited for, or its test has already failed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn clusters_to_develop_with() {
    let dev = Dev::start(2, None);
    assert_eq!(dev.started["active"], "a");
    assert_eq!(dev.started["clusters"][1]["grpc"], dev.address(1));

    for cluster in [0, 100] {
        assert!(dev.page(cluster + 10, "/healthz").starts_with("HTTP/1.1 200 OK\r\n"));
        assert!(dev.page(cluster + 10, "/readyz").starts_with("HTTP/1.1 200 OK\r\n"));
        assert!(dev.page(cluster + 10, "/nothing").starts_with("HTTP/1.1 404"));
        let metrics = dev.page(cluster + 20, "/metrics");
        assert!(metrics.contains("\nbuild_information{"), "{metrics}");
    }

    let status = json_output(&["status", "--address", &dev.address(1)]);
    assert_eq!(status["cluster"], "b");
    let names: Vec<_> = status["clusters"].as_array().unwrap().iter().map(|cluster| &cluster["name"]).collect();
    assert_eq!(names, ["a", "b"]);
    let namespace = &status["namespaces"][0];
    assert_eq!((&namespace["name"], &namespace["failover_version"]), (&"default".into(), &1.into()));

    let taken = refusal(&["dev", "--port", &dev.port.to_string()]);
    let expected = "for gRPC of cluster a: the port is in use; try another --port";
    assert_eq!(taken, format!("meridian: cannot listen on {} {expected}", dev.address(0)));
    dev.stop();
}

#[test]
fn a_healthy_start_warns_of_nothing() {
    let folder = tempfile::tempdir().unwrap();
    for start in ["first", "second"] {
        let log = folder.path().join(start);
        let dev = Dev::start_with_log(3, Some(folder.path()), std::fs::File::create(&log).unwrap().into());
        json_output(&["status", "--address", &dev.address(2)]);
        dev.stop();
        assert_eq!(std::fs::read_to_string(log).unwrap(), "", "the {start} start");
    }
}

#[test]
fn services_support_health_checks_and_reflection() {
    let dev = Dev::start(1, None);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (health, services, other) = runtime.block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{}", dev.address(0))).unwrap();
        let channel = endpoint.connect().await.unwrap();
        let mut client = HealthClient::new(channel.clone());
        let mut health = Vec::new();
        let of_temporal = ["history", "matching"].map(|service| {
            let capital = service[..1].to_uppercase() + &service[1..];
            format!("temporal.server.api.{service}service.v1.{capital}Service")
        });
        let [of_history, of_matching] = of_temporal.each_ref().map(String::as_str);
        let of_frontend = "temporal.api.workflowservice.v1.WorkflowService";
        for service in ["", of_frontend, of_history, of_matching, "nobody.Knows"] {
            let response = client.check(HealthCheckRequest { service: service.into() }).await;
            health.push(response.map(|response| response.into_inner().status).map_err(|status| status.code()));
        }
        let request = || tokio_stream::once(list_services());
        let mut v1 = ServerReflectionClient::new(channel.clone());
        let response =
            v1.server_reflection_info(request()).await.unwrap().into_inner().message().await.unwrap().unwrap();
        let Some(MessageResponse::ListServicesResponse(services)) = response.message_response else {
            panic!("{response:?}")
        };
        let services: Vec<_> = services.service.into_iter().map(|service| service.name).collect();
        let mut operator = OperatorServiceClient::new(channel);
        let other = operator.list_nexus_endpoints(ListNexusEndpointsRequest::default()).await.unwrap();
        (health, services, other)
    });
    const SERVING: i32 = 1;
    assert_eq!(health, [Ok(SERVING), Ok(SERVING), Ok(SERVING), Ok(SERVING), Err(Code::NotFound)]);
    for service in
        ["temporal.api.workflowservice.v1.WorkflowService", "temporal.api.operatorservice.v1.OperatorService"]
    {
        assert!(services.iter().any(|found| found == service), "{services:?}");
    }
    assert_eq!(other.into_inner().endpoints, []);
    dev.stop();
}

/// Credential and trace headers can be long. grpc-go accepts 16 MB, and clients written against it rely on that.
#[test]
fn long_headers_are_taken() {
    let dev = Dev::start(1, None);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let response = runtime.block_on(async {
        let endpoint = Endpoint::from_shared(format!("http://{}", dev.address(0))).unwrap();
        let mut client = WorkflowServiceClient::new(endpoint.connect().await.unwrap());
        let mut request = Request::new(GetSystemInfoRequest {});
        for name in ["authorization", "baggage"] {
            request.metadata_mut().insert(name, "x".repeat(500_000).parse().unwrap());
        }
        client.get_system_info(request).await
    });
    assert!(response.is_ok(), "{response:?}");
    dev.stop();
}

fn list_services() -> ServerReflectionRequest {
    ServerReflectionRequest { host: String::new(), message_request: Some(MessageRequest::ListServices(String::new())) }
}

#[test]
fn a_namespace_fails_over_from_either_cluster() {
    let dev = Dev::start(2, None);
    let versions = |to: &str, at: u16| {
        let failover =
            json_output(&["failover", "default", "--to", to, "--force", "--yes", "--address", &dev.address(at)]);
        (failover["old_version"].as_i64().unwrap(), failover["new_version"].as_i64().unwrap())
    };
    assert_eq!(versions("b", 0), (1, 2));
    wait_for(|| active(&dev, 1) == "b");
    assert_eq!(versions("a", 1), (2, 11));
    wait_for(|| active(&dev, 0) == "a");
    assert_eq!(versions("b", 1), (11, 12));

    let address = dev.address(0);
    let line = refusal(&["failover", "default", "--to", "z", "--address", &address]);
    assert_eq!(line, "meridian: namespace default is not replicated to z; its clusters are: a, b");
    let line = refusal(&["failover", "none", "--to", "b", "--address", &address]);
    assert_eq!(line, "meridian: cannot fail over namespace none to b: Namespace none is not found.");
    dev.stop();
}

#[tokio::test]
async fn a_workflow_continues_after_a_graceful_failover_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(2, Some(folder.path()));
    let client = |cluster| {
        let endpoint = Endpoint::from_shared(format!("http://{}", dev.address(cluster))).unwrap();
        WorkflowServiceClient::new(endpoint.connect_lazy())
    };
    let start = StartWorkflowExecutionRequest {
        namespace: "default".into(),
        workflow_id: "order".into(),
        workflow_type: Some(WorkflowType { name: "Order".into() }),
        task_queue: Some(TaskQueue { name: "orders".into(), ..Default::default() }),
        ..Default::default()
    };
    let run_id = client(0).start_workflow_execution(start).await.unwrap().into_inner().run_id;

    let failover = ["failover", "default", "--to", "b", "--address", &dev.address(0)];
    wait_for(|| meridian(&[&failover[..], &["--plan"]].concat()).status.success());
    assert_eq!(json_output(&failover)["new_version"], 2);
    wait_for(|| active(&dev, 1) == "b");
    let signal = SignalWorkflowExecutionRequest {
        namespace: "default".into(),
        workflow_execution: Some(WorkflowExecution { workflow_id: "order".into(), run_id }),
        signal_name: "paid".into(),
        ..Default::default()
    };
    client(1).signal_workflow_execution(signal).await.unwrap();
    wait_for(|| meridian(&["replication", "verify", "default", "--address", &dev.address(1)]).status.success());
}

#[test]
fn the_version_is_the_release_and_possibly_a_commit() {
    let printed = String::from_utf8(meridian(&["--version"]).stdout).unwrap();
    let rest = printed.strip_prefix(concat!("meridian ", env!("CARGO_PKG_VERSION"))).unwrap();
    assert!(rest == "\n" || rest.starts_with(" (") && rest.ends_with(")\n"), "{printed}");
}

#[test]
fn a_single_process_cannot_be_drained_or_resumed() {
    let dev = Dev::start(1, None);
    let address = dev.address(0);
    let members = json_output(&["cluster", "members", "--address", &address]);
    let process = members["members"][0]["id"].as_str().unwrap();
    for (doing, why) in [("drain", "no other could take over its work"), ("resume", "it already does all the work")] {
        let line = refusal(&["cluster", doing, process, "--address", &address]);
        assert_eq!(line, format!("meridian: cannot {doing} {process}: the cluster has one process, and {why}"));
    }
    dev.stop();
}

fn active(dev: &Dev, cluster: u16) -> String {
    let status = json_output(&["status", "--address", &dev.address(cluster)]);
    status["namespaces"][0]["active"].as_str().unwrap().to_owned()
}

#[track_caller]
fn wait_for(condition: impl Fn() -> bool) {
    let begin = Instant::now();
    while !condition() {
        assert!(begin.elapsed() < Duration::from_secs(60), "it does not happen");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn state_in_files_survives_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(2, Some(folder.path()));
    json_output(&["failover", "default", "--to", "b", "--force", "--yes", "--address", &dev.address(0)]);
    dev.stop();
    assert!(folder.path().join("a.db").exists() && folder.path().join("b.db").exists());
    let dev = Dev::start(2, Some(folder.path()));
    assert_eq!(dev.started["active"], "b");
    dev.stop();
    // Add one more cluster.
    let dev = Dev::start(3, Some(folder.path()));
    let status = json_output(&["status", "--address", &dev.address(2)]);
    assert_eq!(status["namespaces"][0]["clusters"], serde_json::json!(["a", "b", "c"]));
    dev.stop();
}

#[test]
fn errors_are_reported_in_one_line() {
    let line = refusal(&["status", "--address", "127.0.0.1:1"]);
    assert!(line.starts_with("meridian: cannot connect to 127.0.0.1:1 (Connection refused"), "{line}");
    let line = refusal(&["dev", "--port", "65530"]);
    assert!(line.ends_with("but the maximum is 65535"), "{line}");
    let line = refusal(&["dev", "--port", &free_port(2).to_string(), "--db-dir", "/dev/null/folder"]);
    assert!(line.starts_with("meridian: cannot write to /dev/null/folder ("), "{line}");
    let line = refusal(&["validate-config", "/nowhere.yaml"]);
    assert!(line.starts_with("meridian: /nowhere.yaml: "), "{line}");
    let line = refusal(&["validate-config", "/no\u{1b}[2J\nwhere.yaml"]);
    assert!(line.starts_with(r"meridian: /no\u{1b}[2J\nwhere.yaml: "), "{line}");
    let wrong = String::from_utf8(meridian(&["\u{1b}[2Jstatus\u{202e}"]).stderr).unwrap();
    assert!(wrong.contains(r"status\u{202e}") && !wrong.contains('\u{1b}'), "{wrong}");
}

#[test]
fn empty_variables_count_as_not_set() {
    let names =
        ["CLIENT_CERT_PATH", "CLIENT_KEY_PATH", "SERVER_CA_CERT_PATH", "SERVER_NAME", "DISABLE_HOST_VERIFICATION"];
    let names = names.map(|name| format!("TEMPORAL_TLS_{name}"));
    let variables: Vec<_> = names.iter().map(|name| (name.as_str(), "")).chain([("TEMPORAL_TLS", "")]).collect();
    let output = meridian_in(&variables, &["status", "--address", "127.0.0.1:1"]);
    let line = String::from_utf8(output.stderr).unwrap();
    assert!(line.starts_with("meridian: cannot connect to 127.0.0.1:1 (Connection refused"), "{line}");
    let output = meridian_in(&[("TEMPORAL_SERVER_CONFIG_FILE_PATH", "")], &["server"]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("required arguments were not provided:\n  --config <FILE>"), "{text}");
}

#[test]
fn an_invalid_address_is_reported_with_its_source() {
    let wrong = "\"127.0.0.1:notaport\" is not host:port, with a port from 1 to 65535";
    let line = refusal(&["status", "--address", "127.0.0.1:notaport"]);
    assert_eq!(line, format!("meridian: --address {wrong}"));
    let output = meridian_in(&[("TEMPORAL_ADDRESS", "127.0.0.1:notaport")], &["status"]);
    assert_eq!(String::from_utf8(output.stderr).unwrap(), format!("meridian: TEMPORAL_ADDRESS {wrong}\n"));
}

/// Starts a server that sends each client a canned reply, chosen by the client's first byte, and closes the connection.
fn canned_server(reply: fn(u8) -> &'static [u8]) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut said = [0; 4096];
            // The client may already have disconnected.
            let _ = stream.read(&mut said).and_then(|_| stream.write_all(reply(said[0])));
        }
    });
    address
}

#[test]
fn a_tls_mismatch_is_reported_however_the_server_disconnects() {
    const HELLO: u8 = 22;
    const REFUSED: &[u8] = &[21, 3, 3, 0, 2, 2, 10];
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    for server in [canned_server(|_| REFUSED), canned_server(|said| if said == HELLO { REFUSED } else { b"" })] {
        let expected = "requires TLS; use --tls, and --tls-ca-path FILE if this machine does not trust its certificate";
        assert_eq!(refusal(&["status", "--address", &server]), format!("meridian: {server} {expected}"));
    }
    for server in [canned_server(|_| SETTINGS), canned_server(|said| if said == HELLO { b"" } else { SETTINGS })] {
        let expected = "does not use TLS; remove all --tls options, and unset the TEMPORAL_TLS* variables";
        let line = refusal(&["status", "--address", &server, "--tls-disable-host-verification"]);
        assert_eq!(line, format!("meridian: {server} {expected}"));
    }
}

#[test]
fn unwritable_output_is_a_failure() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/cluster-a.yaml");
    let port = free_port(1).to_string();
    for arguments in [
        &["validate-config", example.to_str().unwrap()][..],
        &["--help"],
        &["--version"],
        &["dev", "--clusters", "1", "--port", &port],
    ] {
        let run = |out: Stdio| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
            let output = command.args(arguments).stdout(out).output().unwrap();
            (output.status.code(), String::from_utf8(output.stderr).unwrap())
        };
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let line = "meridian: cannot write to standard output: No space left on device (os error 28)\n";
        assert_eq!(run(full.into()), (Some(1), line.to_owned()), "{arguments:?}");
        // `meridian dev` keeps running when nothing reads its startup output.
        if arguments[0] != "dev" {
            let (reader, writer) = std::io::pipe().unwrap();
            drop(reader);
            assert_eq!(run(writer.into()), (Some(0), String::new()), "{arguments:?}");
        }
    }
}

#[test]
fn the_example_files_are_good() {
    for file in ["cluster-a.yaml", "cluster-b.yaml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file);
        let findings = json_output(&["validate-config", path.to_str().unwrap()]);
        assert_eq!(findings["valid"], true, "{findings}");
    }
}
