//! Limits that change while a server runs.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    pages::{self, Metrics},
    pair::{self, Keep},
    provision,
    raw::{Client, Refusal, payload, payloads},
    request::{self, merged},
    server::Server,
    wait,
};
use tokio::task::JoinSet;
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn limits_follow_their_file() {
    let file = provision::scratch("limits").join("limits.yaml");
    let write = |text: &str| replace(&file, text);
    write("");
    let more = format!("dynamicConfigClient: {{filepath: {}, pollInterval: 100ms}}", file.display());
    let server = pair::alone("dynamic", Keep::InMemory, &more);
    let client = Client::connect(server.address(0)).await.expect("connect");
    for namespace in ["slow", "other"] {
        let request = json!({"namespace": namespace, "workflowExecutionRetentionPeriod": "86400s"});
        client.call("RegisterNamespace", request).await.expect("registered");
    }
    let count = async |namespace: &str| client.call("CountWorkflowExecutions", json!({"namespace": namespace})).await;
    let refused = async |namespace: &str| -> Option<Refusal> {
        for _ in 0..200 {
            if let Err(refusal) = count(namespace).await {
                return Some(refusal);
            }
        }
        None
    };
    assert_eq!(refused("slow").await, None, "there is no limit yet");

    write("frontend.namespaceRPS: [{value: 1, constraints: {namespace: slow}}]");
    let refusal = wait::until_async("a refusal", async || refused("slow").await.ok_or("none")).await;
    assert_eq!((refusal.code, refusal.message.as_str()), (Code::ResourceExhausted, "namespace rate limit exceeded"));
    assert_eq!(refusal.details[0]["cause"], "RESOURCE_EXHAUSTED_CAUSE_RPS_LIMIT");
    assert_eq!(refusal.details[0]["scope"], "RESOURCE_EXHAUSTED_SCOPE_NAMESPACE");
    assert_eq!(refused("other").await, None);

    write("frontend.namespaceRPS: [{value: several}]");
    let log = || server.log();
    wait::until("a line about the file", || {
        match log().contains("invalid dynamic configuration; keeping the previous one") {
            true => Ok(()),
            false => Err(server.process().log_tail()),
        }
    });
    assert!(refused("slow").await.is_some(), "what was said before counts");

    write("frontend.rps: [{value: 1}]");
    let refusal = wait::until_async("a refusal", async || refused("other").await.ok_or("none")).await;
    assert_eq!(refusal.message, "service rate limit exceeded");
    assert_eq!(refusal.details[0]["scope"], "RESOURCE_EXHAUSTED_SCOPE_SYSTEM");

    write("{}");
    wait::until_async("no limits", async || match refused("slow").await {
        None => Ok(()),
        refusal => Err(refusal),
    })
    .await;

    write(
        "frontend.namespaceRPS.visibility: [{value: 1, constraints: {namespace: slow}}]
limit.blobSize.error: [{value: 100, constraints: {namespace: slow}}]
limit.memoSize.error: [{value: 50}]
limit.maxIDLength: [{value: 40}]",
    );
    let refusal = wait::until_async("a refusal", async || refused("slow").await.ok_or("none")).await;
    assert_eq!(refusal.message, "namespace rate limit exceeded");
    assert_eq!(refused("other").await, None);
    let start = async |patch: Value| {
        let request = merged(request::start("w", "q"), merged(json!({"namespace": "slow"}), patch));
        client.call("StartWorkflowExecution", request).await.map_err(|refusal| (refusal.code, refusal.message))
    };
    let too_much = |text: &str| Err((Code::InvalidArgument, text.to_owned()));
    let large = json!("x".repeat(200));
    assert_eq!(
        start(json!({"input": payloads(std::slice::from_ref(&large))})).await,
        too_much("Blob data size exceeds limit.")
    );
    let memo = json!({"memo": {"fields": {"a": payload(&large)}}});
    assert_eq!(start(memo).await, too_much("Memo size exceeds limit."));
    let long = "w".repeat(41);
    let message = "WorkflowId exceeds maximum allowed length (41/40)";
    assert_eq!(start(json!({"workflowId": long})).await, too_much(message));
    let elsewhere = json!({"namespace": "other", "input": payloads(&[large])});
    assert!(start(elsewhere).await.is_ok(), "other namespaces have the usual limit");
}

/// Replaces the file atomically, so that no poll reads a partial file.
fn replace(file: &Path, text: &str) {
    let next = file.with_extension("next");
    fs::write(&next, text).expect("write limits");
    fs::rename(&next, file).expect("replace the limits");
}

/// A server and the file that holds its dynamic configuration.
struct Limited {
    server: Server,
    file: PathBuf,
}

impl Limited {
    async fn start(name: &str, text: &str) -> (Self, Client) {
        let file = provision::scratch(&format!("{name}-file")).join("limits.yaml");
        fs::write(&file, text).expect("write limits");
        let more = format!("dynamicConfigClient: {{filepath: {}, pollInterval: 100ms}}", file.display());
        let server = pair::alone(name, Keep::InMemory, &more);
        let client = Client::connect(server.address(0)).await.expect("connect");
        for namespace in ["default", "small"] {
            let request = json!({"namespace": namespace, "workflowExecutionRetentionPeriod": "86400s"});
            client.call("RegisterNamespace", request).await.expect("registered");
        }
        (Self { server, file }, client)
    }

    fn write(&self, text: &str) {
        replace(&self.file, text);
    }

    fn log(&self) -> String {
        self.server.log()
    }

    /// Wait until a line of the log has all these words.
    fn until_logged(&self, words: &[&str]) {
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        wait::until(&words.join(" "), || match self.log().lines().any(has_all) {
            true => Ok(()),
            false => Err(self.server.process().log_tail()),
        });
    }

    fn metrics(&self) -> Metrics {
        metrics_of(&self.server)
    }
}

/// A server's metrics, at the same offset from its gRPC port as in the example that it is started from.
fn metrics_of(server: &Server) -> Metrics {
    let (host, port) = server.address(0).rsplit_once(':').expect("host:port");
    Metrics::read(&format!("{host}:{}", port.parse::<u16>().expect("a port") + 20))
}

async fn signal(client: &Client, namespace: &str, id: &str, number: usize) -> Result<Value, Refusal> {
    let fields = json!({"namespace": namespace, "requestId": number.to_string()});
    client.call("SignalWorkflowExecution", merged(request::signal(id), fields)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_says_what_changes_and_what_has_no_effect() {
    let (limited, _client) = Limited::start("dynamic-log", "history.shardUpdateMinInterval: [{value: 5}]").await;
    limited.until_logged(&["history.shardUpdateMinInterval", "has no effect here"]);
    limited.write(
        "history.shardUpdateMinInterval: [{value: 5}]
history.enableReplicationStream: [{value: true}]
frontend.rps: [{value: 100000}]
limit.historyCount.error: [{value: 77, constraints: {namespace: small}}]",
    );
    limited.until_logged(&["history.enableReplicationStream", "has no effect here"]);
    limited.until_logged(&["has changed", "frontend.rps", r#""before":"unset""#, r#""after":"100000""#]);
    limited.until_logged(&["has changed", "limit.historyCount.error", r#""namespace":"small""#, r#""after":"77""#]);
    limited.write("frontend.rps: [{value: 200000}]");
    limited.until_logged(&["has changed", "frontend.rps", r#""before":"100000""#, r#""after":"200000""#]);
    let named = limited.log().matches("history.shardUpdateMinInterval: has no effect").count();
    assert_eq!(named, 1, "what was named is not named again");
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_may_grow_as_the_file_says() {
    let (limited, client) = Limited::start("dynamic-runs", "").await;
    for namespace in ["default", "small"] {
        let start = merged(request::start("w", "q"), json!({"namespace": namespace}));
        client.call("StartWorkflowExecution", start).await.expect("started");
        for number in 0..10 {
            signal(&client, namespace, "w", number).await.expect("there is no limit yet");
        }
    }
    limited.write("limit.historyCount.error: [{value: 5, constraints: {namespace: small}}]");
    limited.until_logged(&["has changed", "limit.historyCount.error"]);
    let refusal = wait::until_async("a refusal", async || match signal(&client, "small", "w", 10).await {
        Ok(response) => Err(response),
        Err(refusal) => Ok(refusal),
    });
    let refusal = refusal.await;
    let reason = "Workflow history count exceeds limit.";
    assert_eq!((refusal.code, refusal.message.as_str()), (Code::InvalidArgument, reason));
    let last = json!({"namespace": "small", "execution": {"workflowId": "w"}, "historyEventFilterType": 2});
    let history = client.call("GetWorkflowExecutionHistory", last).await.expect("the last event");
    let ended = &history["history"]["events"][0]["workflowExecutionTerminatedEventAttributes"];
    assert_eq!((&ended["reason"], &ended["identity"]), (&json!(reason), &json!("history-service")));
    limited.until_logged(&["a run was terminated", r#""namespace":"small""#]);
    signal(&client, "default", "w", 10).await.expect("other namespaces have the usual limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn task_queue_calls_are_rate_limited() {
    let (_limited, client) = Limited::start("dynamic-matching", "matching.rps: [{value: 2}]").await;
    let describe = json!({"namespace": "default", "taskQueue": {"name": "q"}, "taskQueueType": 1});
    let refusal = wait::until_async("a refusal", async || {
        client.call("DescribeTaskQueue", describe.clone()).await.err().ok_or("it is answered")
    });
    let refusal = refusal.await;
    assert_eq!((refusal.code, refusal.message.as_str()), (Code::ResourceExhausted, "service rate limit exceeded"));
    assert_eq!(refusal.details[0]["cause"], "RESOURCE_EXHAUSTED_CAUSE_RPS_LIMIT");
    assert_eq!(refusal.details[0]["scope"], "RESOURCE_EXHAUSTED_SCOPE_SYSTEM");
    for number in 0..20 {
        let start = request::start(&number.to_string(), "q");
        client.call("StartWorkflowExecution", start).await.expect("no task queue answers this");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn as_many_workflows_are_in_memory_as_the_file_says() {
    const RUNS: f64 = 20.0;
    let (limited, client) = Limited::start("dynamic-cache", "").await;
    for number in 0..RUNS as usize {
        client.call("StartWorkflowExecution", request::start(&number.to_string(), "q")).await.expect("started");
    }
    let of_workflows = [("cache_type", "mutablestate")];
    // A shard updates the gauge after it has replied.
    let until_cached = |count: f64| {
        wait::until(&format!("{count} workflows in memory"), || {
            let cached = limited.metrics().sum("cache_entries", &of_workflows);
            if cached == count { Ok(()) } else { Err(cached) }
        });
    };
    until_cached(RUNS);
    limited.write("history.hostLevelCacheMaxSizeBytes: [{value: 0}]");
    until_cached(0.0);
    let metrics = limited.metrics();
    assert_eq!(metrics.sum("cache_size", &of_workflows), 0.0);
    assert_eq!(metrics.sum("cache_evictions", &of_workflows), RUNS);
    for number in 0..RUNS as usize {
        signal(&client, "default", &number.to_string(), 0).await.expect("it is read again");
    }
}

/// Queries wait for their runs' first workflow task, which no worker takes, until the host has no capacity for more.
#[tokio::test(flavor = "multi_thread")]
async fn a_host_rejects_requests_when_too_many_bytes_wait() {
    const MEMORY: usize = 512 << 20;
    const MAX_WAITING_BYTES: usize = MEMORY / 8;
    const LARGE: usize = 1_900_000;
    let server = pair::alone_with_global("dynamic-waiting", Keep::InMemory, &format!("memoryLimitBytes: {MEMORY}"));
    let client = Client::connect(server.address(0)).await.expect("connect");
    let namespace = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
    client.call("RegisterNamespace", namespace).await.expect("registered");
    let runs: Vec<String> = (0..MAX_WAITING_BYTES / LARGE + 5).map(|number| format!("w{number}")).collect();
    let mut waiting = JoinSet::new();
    for id in &runs {
        client.call("StartWorkflowExecution", request::start(id, "q")).await.expect("started");
        let query = json!({
            "namespace": "default",
            "execution": {"workflowId": id},
            "query": {"queryType": "state", "queryArgs": payloads(&[json!("x".repeat(LARGE))])},
        });
        let client = client.clone();
        waiting.spawn(async move { client.call("QueryWorkflow", query).await.expect_err("nobody answers") });
    }
    let refusal = waiting.join_next().await.expect("they wait").expect("asking does not panic");
    assert_eq!(refusal.code, Code::ResourceExhausted, "{refusal}");
    assert_eq!(refusal.details[0]["cause"], "RESOURCE_EXHAUSTED_CAUSE_SYSTEM_OVERLOADED");
    let metrics = metrics_of(&server);
    assert!(metrics.sum("history_requests_refused", &[]) > 0.0, "{}", metrics.text());
    assert!(metrics.sum("history_requests_waiting_bytes", &[]) <= MAX_WAITING_BYTES as f64, "{}", metrics.text());

    // Every termination is admitted, and frees capacity.
    for id in &runs {
        let end = json!({"namespace": "default", "workflowExecution": {"workflowId": id}, "identity": "client"});
        client.call("TerminateWorkflowExecution", end).await.expect("terminated");
    }
    let refusals = waiting.join_all().await;
    let over = refusals.iter().filter(|refusal| refusal.code != Code::ResourceExhausted).count();
    assert!(over > 0, "those that waited are told that their runs are over");
    wait::until("room again", || match metrics_of(&server).sum("history_requests_waiting_bytes", &[]) {
        0.0 => Ok(()),
        bytes => Err(bytes),
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn workflows_get_the_defaults_and_limits_of_the_file() {
    let text = "
history.defaultWorkflowTaskTimeout: [{value: 33s}]
history.defaultWorkflowRetryPolicy: [{value: {MaximumAttempts: 4}}]
history.defaultActivityRetryPolicy:
  - value: {InitialIntervalInSeconds: 2, MaximumIntervalCoefficient: 1.5, BackoffCoefficient: 3, MaximumAttempts: 5}
    constraints: {namespace: default}
history.maximumSignalsPerExecution: [{value: 2}]
history.maxInFlightUpdates: [{value: 1, constraints: {namespace: default}}]
history.maxTotalUpdates: [{value: 1, constraints: {namespace: small}}]";
    let (_limited, client) = Limited::start("dynamic-defaults", text).await;
    let call = async |namespace: &str, rpc: &str, request: Value| {
        client.call(rpc, merged(request, json!({"namespace": namespace}))).await
    };
    let poll = async |namespace| call(namespace, "PollWorkflowTaskQueue", json!({"taskQueue": {"name": "q"}})).await;
    for (namespace, initial, maximum, refused) in
        [("default", "2s", "3s", "in-flight"), ("small", "1s", "100s", "total number")]
    {
        let start = merged(request::start("w", "q"), json!({"retryPolicy": {}, "workflowTaskTimeout": null}));
        call(namespace, "StartWorkflowExecution", start).await.expect("started");
        let task = poll(namespace).await.expect("a task");
        let started = &task["history"]["events"][0]["workflowExecutionStartedEventAttributes"];
        assert_eq!(
            (&started["workflowTaskTimeout"], &started["retryPolicy"]["maximumAttempts"]),
            (&json!("33s"), &json!(4))
        );
        let commands = [request::command::activity("a", "nobody", json!({"retryPolicy": null}))];
        let completion = json!({"taskToken": task["taskToken"], "commands": commands});
        call(namespace, "RespondWorkflowTaskCompleted", completion).await.expect("completed");
        let run = call(namespace, "DescribeWorkflowExecution", json!({"execution": {"workflowId": "w"}})).await;
        let policy = &run.expect("described")["pendingActivities"][0]["activityOptions"]["retryPolicy"];
        assert_eq!([&policy["initialInterval"], &policy["maximumInterval"]], [initial, maximum]);

        let update = |id: &str| {
            let request = json!({"meta": {"updateId": id}, "input": {"name": "add"}});
            call(
                namespace,
                "UpdateWorkflowExecution",
                json!({"workflowExecution": {"workflowId": "w"}, "request": request}),
            )
        };
        let second = async {
            poll(namespace).await.expect("the task of the first update");
            update("two").await
        };
        let refusal = tokio::select! { first = update("one") => first, second = second => second };
        assert!(refusal.as_ref().is_err_and(|it| it.message.contains(refused)), "{refusal:?}");

        for number in 0..3 {
            assert_eq!(signal(&client, namespace, "w", number).await.is_ok(), number < 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_of_the_cluster_and_of_its_shards() {
    let (limited, client) = Limited::start("dynamic-cluster", "").await;
    let describe = json!({"namespace": "default", "execution": {"workflowId": "nobody"}});
    for (key, text) in [
        ("frontend.globalRPS", "service rate limit exceeded"),
        ("frontend.globalNamespaceRPS", "namespace rate limit exceeded"),
        ("history.rps", "service rate limit exceeded"),
    ] {
        limited.write(&format!("{key}: [{{value: 1}}]"));
        limited.until_logged(&["has changed", key, r#""after":"1""#]);
        wait::until_async(key, async || match client.call("DescribeWorkflowExecution", describe.clone()).await {
            Err(refusal) if refusal.message == text => Ok(()),
            other => Err(other),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_because_its_connection_has_aged() {
    let (_limited, client) =
        Limited::start("dynamic-ageing", "frontend.keepAliveMaxConnectionAge: [{value: 20ms}]").await;
    let mut callers = tokio::task::JoinSet::new();
    for client in std::iter::repeat_n(client, 8) {
        callers.spawn(async move {
            for _ in 0..300 {
                client.call("GetSystemInfo", json!({})).await.expect("an answer");
            }
        });
    }
    callers.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_for_load_balancers() {
    let text = "
matching.longPollExpirationInterval: [{value: 1500ms}]
frontend.keepAliveMaxConnectionAge: [{value: 500ms}]
frontend.shutdownDrainDuration: [{value: 1h}]";
    let (mut limited, client) = Limited::start("dynamic-balancers", text).await;
    let address = limited.server.address(0).to_owned();
    // The poll outlasts its connection's maximum age, and returns long before its deadline.
    let poll = json!({"namespace": "default", "taskQueue": {"name": "empty"}});
    let patient = client.with_deadline(Duration::from_secs(3600));
    assert_eq!(patient.call("PollWorkflowTaskQueue", poll).await, Ok(json!({})));

    let mut connection = TcpStream::connect(&address).expect("connect");
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("begin HTTP/2");
    connection.set_read_timeout(Some(Duration::from_secs(25))).expect("set a timeout");
    const GOAWAY: u8 = 7;
    let mut head = [0; 9];
    while head[3] != GOAWAY {
        connection.read_exact(&mut head).expect("a frame");
        connection.read_exact(&mut vec![0; usize::from(head[2])]).expect("its body");
    }

    let stopped = Command::new("sh").args(["-c", &format!("kill {}", limited.server.process().id())]).status();
    assert!(stopped.expect("kill runs").success());
    wait::until_eq(&503, || pages::page(&pages::http(&address), "/readyz").0);
    client.call_with_retries("StartWorkflowExecution", request::start("late", "q")).await.expect("it still answers");
    limited.server.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarding_is_switched_off_for_one_namespace() {
    let file = provision::scratch("forwarding-file").join("limits.yaml");
    let text = "system.enableNamespaceNotActiveAutoForwarding: [{value: false, constraints: {namespace: stays}}]";
    fs::write(&file, text).expect("write limits");
    let more = format!("dynamicConfigClient: {{filepath: {}}}", file.display());
    let [a, b] = pair::start_with("forwarding", Keep::InMemory, &more);
    pair::join(&a, &b);
    let client = Client::connect(b.address(0)).await.expect("connect");
    for (namespace, expected) in [("follows", Ok(())), ("stays", Err(Code::FailedPrecondition))] {
        pair::register(&a, namespace);
        let start = merged(request::start("w", "q"), json!({"namespace": namespace}));
        wait::until_async(namespace, async || {
            let outcome = client.call("StartWorkflowExecution", start.clone()).await.map(drop).map_err(|it| it.code);
            if outcome == expected { Ok(()) } else { Err(outcome) }
        })
        .await;
    }
}

/// The store is the bottleneck. Every start is either stored or shed, and another namespace is served meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_starts_is_shed_and_spares_other_namespaces() {
    let (limited, client) = Limited::start("dynamic-flood", "history.persistenceMaxQPS: [{value: 400}]").await;
    let (mut starts, mut started, mut shed) = (JoinSet::new(), 0, 0);
    for number in 0..20_000 {
        if shed < 20 {
            let (client, start) = (client.clone(), request::start(&format!("w{number}"), "q"));
            starts.spawn(async move { client.call("StartWorkflowExecution", start).await });
            if starts.len() < 300 {
                continue;
            }
        }
        let Some(result) = starts.join_next().await else { break };
        let Err(refusal) = result.expect("no panic") else {
            started += 1;
            continue;
        };
        assert_eq!(refusal.code, Code::ResourceExhausted, "{refusal}");
        assert_eq!(refusal.details[0]["cause"], "RESOURCE_EXHAUSTED_CAUSE_SYSTEM_OVERLOADED");
        shed += 1;
        if shed == 1 {
            let quiet = merged(request::start("quiet", "q"), json!({"namespace": "small"}));
            client.call("StartWorkflowExecution", quiet).await.expect("served");
        }
    }
    assert!(20 <= shed, "{shed} starts were shed");
    assert_eq!(limited.metrics().sum("history_requests_refused", &[]), f64::from(shed));
    let counted = client.call("CountWorkflowExecutions", json!({"namespace": "default"})).await.expect("counted");
    assert_eq!(counted["count"], started.to_string());
}
