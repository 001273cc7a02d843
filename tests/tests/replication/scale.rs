//! More tasks than a server may hold in memory, and many shards.

use std::{collections::BTreeSet, fs};

use proto::{
    meridian::replication::v1::Multiplexing,
    temporal::server::api::adminservice::v1::{
        StreamWorkflowReplicationMessagesRequest, admin_service_client::AdminServiceClient,
    },
};
use serde_json::{Value, json};
use tests::{
    cli,
    pages::{self, Metrics},
    pair, provision,
    raw::Client,
    request::{self, command, merged},
    server::Server,
    wait,
};
use tonic::{
    codegen::tokio_stream::{self, StreamExt},
    transport::Endpoint,
};

const NAMESPACE: &str = "shop";

async fn start(server: &Server, ids: impl Iterator<Item = String>, more: Value) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    for id in ids {
        let start = merged(merged(request::start(&id, "orders"), json!({"namespace": NAMESPACE})), more.clone());
        client.call_with_retries("StartWorkflowExecution", start).await.expect("started");
    }
}

async fn until_backlog(server: &Server, count: usize) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    let describe = json!({"namespace": NAMESPACE, "taskQueue": {"name": "orders"}, "reportStats": true});
    wait::until_async("the backlog", async || {
        let described = client.call("DescribeTaskQueue", describe.clone()).await.unwrap_or_default();
        let backlog = &described["stats"]["approximateBacklogCount"];
        (backlog.to_string().trim_matches('"').parse() == Ok(count)).then_some(()).ok_or(described)
    })
    .await;
}

/// Completes the workflows of this many tasks, and returns their ids.
async fn work(server: &Server, tasks: usize) -> Vec<String> {
    let client = Client::connect(server.address(0)).await.expect("connect");
    let mut ids = Vec::new();
    while ids.len() < tasks {
        let poll = json!({"namespace": NAMESPACE, "taskQueue": {"name": "orders"}, "identity": "worker"});
        let task = client.call_with_retries("PollWorkflowTaskQueue", poll).await.expect("polled");
        ids.push(task["workflowExecution"]["workflowId"].as_str().expect("a task").to_owned());
        let completion =
            json!({"namespace": NAMESPACE, "taskToken": task["taskToken"], "commands": [command::complete()]});
        client.call("RespondWorkflowTaskCompleted", completion).await.expect("completed");
    }
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_backlog_keeps_its_count_and_priorities_through_a_crash_and_a_failover() {
    let file = provision::scratch("windows-limits").join("limits.yaml");
    fs::write(&file, "history.hostLevelTaskWindowSize: [{value: 16}]").expect("write the limits");
    let [mut a, b] =
        pair::start_with_shards("windows", 2, &format!("dynamicConfigClient: {{filepath: {}}}", file.display()));
    pair::join(&a, &b);
    pair::register(&a, NAMESPACE);
    start(&a, (0..100).map(|number| format!("usual-{number}")), json!({})).await;
    start(&a, ["urgent".to_owned()].into_iter(), json!({"priority": {"priorityKey": 1}})).await;
    until_backlog(&a, 101).await;

    a.kill();
    a.restart();
    until_backlog(&a, 101).await;
    let mut ids = work(&a, 30).await;
    assert_eq!(ids[0], "urgent");
    until_backlog(&a, 71).await;

    wait::until("a failover", || {
        let outcome = cli::meridian(&["failover", NAMESPACE, "--to", "b", "--address", a.address(0)]);
        outcome.success.then_some(()).ok_or(outcome.err)
    });
    until_backlog(&b, 71).await;
    ids.extend(work(&b, 71).await);
    assert_eq!(BTreeSet::from_iter(ids).len(), 101);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shards_of_a_host_share_the_reads_of_a_resync() {
    const SHARDS: usize = 32;
    const RUNS: usize = 640;
    let [a, b] = pair::start_with_shards("shared-scan", SHARDS, "");
    pair::join(&a, &b);
    let create = "operator namespace create --global --cluster a --active-cluster a --retention 3d -n shop";
    let _ = cli::temporal(a.address(0), &Vec::from_iter(create.split(' '))).ok();
    start(&a, (0..RUNS).map(|number| format!("order-{number}")), json!({})).await;

    let update = "operator namespace update --cluster a --cluster b -n shop";
    let _ = cli::temporal(a.address(0), &Vec::from_iter(update.split(' '))).ok();
    wait::until("the resync", || {
        let outcome =
            cli::meridian(&["replication", "verify", NAMESPACE, "--patience", "1s", "--address", a.address(0)]);
        outcome.success.then_some(()).ok_or(outcome.err)
    });
    let metrics = Metrics::read(&pages::metrics(a.address(0)));
    let reads = metrics.sum("persistence_requests", &[("operation", "ListConcreteExecutions")]);
    // Shards that begin at different times each read the one page. On its own, each would read eleven.
    assert!(0.0 < reads && reads < (4 * SHARDS) as f64, "{reads}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_with_many_shards_stay_connected_and_fail_over() {
    let [a, b] = pair::start_with_shards("wide", 512, "");
    pair::join(&a, &b);
    pair::register(&a, NAMESPACE);
    start(&a, (0..20).map(|number| format!("order-{number}")), json!({})).await;
    wait::until("a failover", || {
        let outcome = cli::meridian(&["failover", NAMESPACE, "--to", "b", "--address", a.address(0)]);
        outcome.success.then_some(()).ok_or(outcome.err)
    });
    assert_eq!(BTreeSet::from_iter(work(&b, 20).await).len(), 20);
    for server in [a, b] {
        let log = server.log();
        assert!(!log.contains("transport error"), "a connection broke: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_carries_further_streams_and_closes_those_that_cannot_exist() {
    let [a, mut b] = pair::start_with_shards("multiplexed", 4, "");
    pair::join(&a, &b);
    b.kill();
    let open = |stream, reader_shard_id, source_shard_id| StreamWorkflowReplicationMessagesRequest {
        attributes: None,
        meridian: Some(Multiplexing { stream, reader_shard_id, source_shard_id, ..Multiplexing::default() }),
    };
    let requests = tokio_stream::iter([open(1, 2, 2), open(2, 3, 4), open(3, 5, 5), open(4, 0, 0), open(5, 4, 4)]);
    let mut request = tonic::Request::new(requests.chain(tokio_stream::pending()));
    for (name, number) in [
        ("temporal-client-cluster-id", 2),
        ("temporal-client-shard-id", 1),
        ("temporal-server-cluster-id", 1),
        ("temporal-server-shard-id", 1),
        ("meridian-multiplex", 1),
    ] {
        request.metadata_mut().insert(name, number.into());
    }
    let channel = Endpoint::from_shared(format!("http://{}", a.address(0))).expect("an address").connect_lazy();
    let response = AdminServiceClient::new(channel).stream_workflow_replication_messages(request).await;
    let (headers, mut responses, _) = response.expect("accepted").into_parts();
    let shards = headers.get_bin("meridian-shards-bin").expect("the shards").to_bytes().expect("base64");
    assert_eq!(shards.as_ref(), [0b1_1110]);

    let mut streams = BTreeSet::new();
    while streams.len() < 6 {
        let multiplexing = responses.message().await.expect("no error").expect("no end").meridian.unwrap_or_default();
        streams.insert((multiplexing.stream, multiplexing.is_closed));
    }
    assert_eq!(Vec::from_iter(streams), [(0, false), (1, false), (2, true), (3, true), (4, true), (5, false)]);
}
