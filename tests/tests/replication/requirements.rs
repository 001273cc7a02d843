//! What a cluster needs beside the replication streams to take a namespace over: the features of its peers, the
//! metadata of the namespace, and its archives.

use serde_json::{Value, json};
use tests::{
    cli::{self, Outcome},
    pair::{self, Keep},
    provision,
    proxy::Proxy,
    raw::Client,
    request,
    server::Server,
    stores::{self, Datastore},
    wait,
};

fn meridian(server: &Server, command: &str) -> Outcome {
    cli::meridian(&command.split(' ').chain(["--address", server.address(0)]).collect::<Vec<_>>())
}

fn temporal(server: &Server, command: &str) -> Outcome {
    cli::temporal(server.address(0), &command.split(' ').collect::<Vec<_>>())
}

/// The requirements that a command lists as unmet.
fn missing(server: &Server, command: &str) -> Vec<String> {
    let outcome = meridian(server, &format!("{command} --output json"));
    let Ok(result) = serde_json::from_str::<Value>(&outcome.out) else { return vec![outcome.err] };
    let missing = result["missing"].as_array().into_iter().flatten();
    missing.filter_map(|it| it["requirement"].as_str().map(str::to_owned)).collect()
}

fn until_missing(server: &Server, command: &str, expected: &[&str]) {
    wait::until_eq(&expected.join(", "), || missing(server, command).join(", "));
}

const PLAN: &str = "failover default --to b --plan";
const VERIFY: &str = "replication verify default";

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_never_dialled_takes_over_with_all_features() {
    let [mut a, b] = pair::start("never-dialled", Keep::InMemory);
    let to_b = Proxy::to(b.address(0));
    pair::introduce(a.address(0), to_b.address());
    to_b.cut();
    pair::introduce(b.address(0), a.address(0));
    pair::register(&a, "default");
    until_missing(&b, VERIFY, &[]);
    a.kill();
    assert_eq!(missing(&b, "failover default --to b --force --yes"), [""; 0]);
    let client = Client::connect(b.address(0)).await.expect("connect");
    // Enough schedules to reach every shard.
    for number in 0..16 {
        let action = json!({"workflowId": "w", "workflowType": {"name": "order"}, "taskQueue": {"name": "queue"}});
        let schedule = json!({"spec": {}, "action": {"startWorkflow": action}});
        let id = format!("schedule-{number}");
        let create = json!({"namespace": "default", "scheduleId": id, "requestId": id, "schedule": schedule});
        client.call_with_retries("CreateSchedule", create).await.expect("created");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_third_cluster_that_the_target_never_heard_is_named() {
    let [mut a, b] = pair::start("never-heard", Keep::InMemory);
    let c = pair::third("never-heard", Keep::InMemory);
    pair::join(&a, &b);
    pair::join(&a, &c);
    let create = "operator namespace create -n default --global --cluster a --cluster b --cluster c --active-cluster a";
    drop(temporal(&a, create).ok());
    until_missing(&a, PLAN, &["third-cluster-writes"]);
    drop(meridian(&a, "failover default --to b --catch-up 2s").refused());

    a.kill();
    drop(meridian(&b, "failover default --to b --force --yes").ok());
    let client = Client::connect(b.address(0)).await.expect("connect");
    client.call_with_retries("StartWorkflowExecution", request::start("run", "queue")).await.expect("started");
    let pause = json!({"namespace": "default", "workflowId": "run", "identity": "operator", "requestId": "pause"});
    let refusal = client.call("PauseWorkflowExecution", pause).await.expect_err("c may be Temporal");
    assert!(refusal.to_string().contains("cluster c of the namespace is not known here"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handover_needs_the_archives_and_the_metadata_that_the_namespace_uses() {
    let archival =
        stores::archival("filestore: {}", &format!("file://{}", provision::scratch("one-archive").display()));
    let a = pair::on_stores("one-archive", "a", &[&Datastore::sqlite()], &archival);
    let b = pair::on_stores("one-archive", "b", &[&Datastore::sqlite()], "");
    pair::join(&a, &b);
    pair::register(&a, "default");
    let client = Client::connect(a.address(0)).await.expect("connect");
    let limit = json!({"rateLimit": {"requestsPerSecond": 5}});
    let config =
        json!({"namespace": "default", "taskQueue": "queue", "taskQueueType": 2, "updateQueueRateLimit": limit});
    client.call_with_retries("UpdateTaskQueueConfig", config).await.expect("updated");
    drop(temporal(&a, "operator search-attribute create -n default --name Colour --type Keyword").ok());
    drop(
        temporal(&a, "operator nexus endpoint create --name bank --target-namespace default --target-task-queue q")
            .ok(),
    );
    until_missing(&a, PLAN, &[]);

    drop(temporal(&a, "operator namespace update -n default --history-archival-state enabled").ok());
    for server in [&a, &b] {
        until_missing(server, PLAN, &["history-archive"]);
        until_missing(server, VERIFY, &["history-archive"]);
    }
    assert_eq!(meridian(&a, PLAN).code, Some(3));
    let verified = meridian(&a, VERIFY).ok();
    assert!(verified.contains("a standby is not ready"), "{verified}");
    let refusal = meridian(&a, "failover default --to b").refused();
    assert!(refusal.contains("cluster b has no provider for the history archive file:///"), "{refusal}");

    drop(temporal(&a, "operator namespace update -n default --history-archival-state disabled").ok());
    assert_eq!(meridian(&a, "failover default --to b --output json").json()["new_version"], 2);
}
