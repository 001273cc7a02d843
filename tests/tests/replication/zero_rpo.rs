//! What a synchronous namespace does when its replica or its active cluster goes silent.

use std::{fs, sync::mpsc};

use serde_json::{Value, json};
use tests::{
    cli, hook,
    pages::{self, Metrics},
    pair::{self, Keep},
    provision,
    quorum::Quorum,
    raw::{Client, Refusal},
    request,
    server::Server,
    stores, wait,
};
use tonic::Code;

/// A quorum whose namespace is protected.
fn protected(name: &str, durability: &str) -> Quorum {
    protect(Quorum::start(name), durability)
}

fn protect(quorum: Quorum, durability: &str) -> Quorum {
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--detection=fast", "--durability", durability]).ok();
    until_protected(&quorum);
    quorum
}

fn until_protected(quorum: &Quorum) {
    wait::until_eq(&json!([]), || quorum.at_a(&["quorum", "status", "-o", "json"]).json()["findings"].clone());
}

async fn call(server: &Server, rpc: &str, fields: Value) -> Result<Value, Refusal> {
    let client = Client::connect(server.address(0)).await.expect("connect");
    client.call(rpc, request::merged(fields, json!({"namespace": "shop"}))).await
}

/// Calls until the call succeeds, as an SDK does.
async fn retried(server: &Server, rpc: &str, fields: Value) -> Value {
    wait::until_async(rpc, async || call(server, rpc, fields.clone()).await).await
}

async fn start(server: &Server, id: &str) {
    let fields = json!({"requestId": id, "workflowTaskTimeout": "120s"});
    retried(server, "StartWorkflowExecution", request::merged(request::start(id, id), fields)).await;
}

fn execution(id: &str) -> Value {
    json!({"execution": {"workflowId": id}})
}

fn until_printed(text: &str, command: impl Fn() -> cli::Outcome) -> cli::Outcome {
    wait::until(text, || match command() {
        printed if printed.out.contains(text) => Ok(printed),
        printed => Err(printed),
    })
}

#[tokio::test]
async fn the_only_current_copy_is_waited_for_until_an_operator_accepts_the_loss() {
    let (posted, notifications) = mpsc::channel();
    let receiver = hook::start(move |post| {
        _ = posted.send(serde_json::from_str::<Value>(&post.body).expect("JSON"));
        (200, "{}".into())
    });
    let notified =
        |event: &str| wait::until(event, || notifications.try_iter().find(|it| it["event"] == event).ok_or("not yet"));
    let servers = pair::start_with_global(
        "rpo-only-copy",
        Keep::OnDisk,
        &format!("notifications: [{{url: 'http://{receiver}'}}]"),
    );
    let mut quorum = protect(Quorum::of("rpo-only-copy", servers), "remote");
    quorum.b.kill();
    start(&quorum.a, "alone").await;
    quorum.a.until_logged("the namespace has no synchronous replica");
    assert_eq!(notified("unprotected")["cluster"], "a");
    quorum.a.kill();
    quorum.b.restart();
    assert_eq!(notified("blocked")["to"], "b");
    until_printed("waits for its only current copy", || quorum.at_b(&["quorum", "journal"]));
    let status = until_printed("A forced failover to b loses", || quorum.at_b(&["status", "--exit-code"]));
    assert_eq!(status.code, Some(4));
    let blocked = || Metrics::read(&pages::metrics(quorum.b.address(0))).sum("quorum_blocked_namespaces", &[]);
    wait::until_eq(&1.0, blocked);
    quorum.until_active("a");

    let _ = quorum.at_b(&["failover", "shop", "--to", "b", "--force", "--yes"]).ok();
    start(&quorum.b, "forced").await;
    assert!(quorum.at_b(&["quorum", "journal"]).ok().contains("acknowledged writes may be lost"));
}

#[tokio::test]
async fn the_advice_leads_from_a_lost_majority_to_protection_that_survives_the_next_loss() {
    let mut quorum = protected("rpo-lost-majority", "remote");
    start(&quorum.a, "before").await;
    quorum.lose_disk_of_a();
    quorum.witness.lose_disk();
    quorum.a.restart();
    quorum.witness.restart();
    for expected in ["meridian quorum rebuild", "meridian cluster replace a"] {
        wait::until(expected, || {
            let findings = quorum.at_b(&["status", "-o", "json"]).json()["findings"].clone();
            let commands = findings.as_array().into_iter().flatten().filter_map(|it| it["command"].as_str());
            let first_change = commands.into_iter().find(|it| !it.contains("status"));
            (first_change == Some(expected)).then_some(()).ok_or(findings.to_string())
        });
        let _ = quorum.at_b(&Vec::from_iter(expected.split(' ').skip(1).chain(["--yes"]))).ok();
    }
    wait::until_eq(&json!(1), || quorum.at_b(&["quorum", "status", "-o", "json"]).json()["spare"].clone());
    let policy = || quorum.at_b(&["policy", "shop", "-o", "json"]).json()["policies"][0].clone();
    wait::until_eq(&json!("a"), || policy()["confirmed_by"].clone());
    assert_eq!(["mode", "durability", "active"].map(|key| policy()[key].clone()), ["automatic", "remote", "b"]);

    start(&quorum.b, "after").await;
    quorum.b.kill();
    start(&quorum.a, "finally").await;
    for id in ["before", "after"] {
        call(&quorum.a, "DescribeWorkflowExecution", execution(id)).await.expect("the workflow has survived");
    }
}

#[tokio::test]
async fn a_replica_leaves_the_log_before_it_leaves_the_namespace() {
    let mut quorum = protected("rpo-clusters", "remote-or-wait");
    let only_a = json!({"replicationConfig": {"clusters": [{"clusterName": "a"}]}});
    let refusal = format!("{:?}", call(&quorum.a, "UpdateNamespace", only_a.clone()).await);
    assert!(refusal.contains("meridian policy shop --durability remote"), "{refusal}");

    let _ = quorum.at_a(&["policy", "shop", "--durability", "remote"]).ok();
    call(&quorum.a, "UpdateNamespace", only_a).await.expect("the replica may leave");
    assert_eq!(quorum.at_a(&["policy", "-o", "json"]).json()["policies"][0]["confirmed_by"], Value::Null);
    start(&quorum.a, "alone").await;
    quorum.a.kill();
    until_printed("cannot fail over", || quorum.at_b(&["quorum", "status"]));
}

#[tokio::test]
async fn the_old_side_of_a_handover_takes_over_with_the_first_write() {
    let quorum = protected("rpo-handover", "remote-or-wait");
    let _ = quorum.at_a(&["failover", "shop", "--to", "b"]).ok();
    let journal = quorum.at_a(&["quorum", "journal", "-o", "json"]).json();
    assert_eq!(journal["deeds"].as_array().and_then(|all| all.last()).expect("an entry")["kind"], "moved");
    start(&quorum.b, "first").await;
    quorum.b.process().signal("-STOP");
    wait::until_eq(&json!("a"), || quorum.at_a(&["policy", "-o", "json"]).json()["policies"][0]["active"].clone());
    retried(&quorum.a, "DescribeWorkflowExecution", execution("first")).await;
}

#[tokio::test]
async fn with_a_frozen_replica_nothing_is_revealed_and_the_operator_has_ways_out() {
    let quorum = protected("rpo-frozen", "remote-or-wait");
    let ways: [[&[&str]; 2]; 4] = [
        [&["policy", "shop", "--durability=local"], &["policy", "shop", "--durability=remote-or-wait"]],
        [&["policy", "shop", "--mode=manual"], &["policy", "shop", "--mode=automatic", "--durability=remote-or-wait"]],
        [&["quorum", "pause"], &["quorum", "resume"]],
        [&["policy", "shop", "--durability=remote"], &["policy", "shop", "--durability=remote-or-wait"]],
    ];
    for (id, [way_out, way_back]) in ["one", "two", "three", "four"].into_iter().zip(ways) {
        quorum.b.process().signal("-STOP");
        let limit = json!({"taskQueue": id, "taskQueueType": 2, "updateQueueRateLimit": {"rateLimit": {"requestsPerSecond": 5}}});
        let replies = tokio::join!(
            call(&quorum.a, "StartWorkflowExecution", request::start(id, id)),
            call(&quorum.a, "UpdateTaskQueueConfig", limit),
            call(&quorum.a, "UpdateNamespace", json!({"updateInfo": {"description": id}})),
        );
        assert_eq!(
            <[_; 3]>::from(replies).map(|it| it.err().map(|refusal| refusal.code)),
            [Some(Code::Unavailable); 3]
        );
        let reads = tokio::join!(
            call(&quorum.a, "DescribeWorkflowExecution", execution(id)),
            call(&quorum.a, "DescribeTaskQueue", json!({"taskQueue": {"name": id}, "reportConfig": true})),
        );
        assert!(reads.0.is_err() && reads.1.is_err(), "{reads:?}");
        call(&quorum.a, "DescribeNamespace", json!({})).await.expect("it never waits");
        until_printed("the synchronous replica b does not respond", || quorum.at_a(&["status"]));

        let _ = quorum.at_a(way_out).ok();
        start(&quorum.a, &format!("after-{id}")).await;
        quorum.b.process().signal("-CONT");
        let _ = quorum.at_a(way_back).ok();
        until_protected(&quorum);
    }
}

#[tokio::test]
async fn what_is_answered_during_a_workflow_task_survives_its_cluster() {
    let mut quorum = Quorum::start("rpo-buffered");
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--durability=remote-or-wait"]).ok();
    until_protected(&quorum);
    let (a, poll) = (&quorum.a, json!({"taskQueue": {"name": "w"}, "identity": "worker"}));
    start(a, "w").await;
    let task = retried(a, "PollWorkflowTaskQueue", poll.clone()).await;
    let commands = [request::command::activity("pack", "w", json!({"startToCloseTimeout": "120s"}))];
    let completion = json!({"taskToken": task["taskToken"], "commands": commands, "forceCreateNewWorkflowTask": true});
    retried(a, "RespondWorkflowTaskCompleted", completion).await;
    retried(a, "PollWorkflowTaskQueue", poll.clone()).await;
    let activity = retried(a, "PollActivityTaskQueue", poll).await;
    retried(a, "RespondActivityTaskCompleted", json!({"taskToken": activity["taskToken"]})).await;
    retried(a, "RequestCancelWorkflowExecution", json!({"workflowExecution": {"workflowId": "w"}})).await;
    let described = retried(a, "DescribeWorkflowExecution", execution("w")).await;
    assert_eq!(described["pendingWorkflowTask"]["state"], "PENDING_WORKFLOW_TASK_STATE_STARTED");
    retried(
        a,
        "SignalWorkflowExecution",
        json!({"workflowExecution": {"workflowId": "w"}, "signalName": "without a request id"}),
    )
    .await;
    let later = retried(a, "DescribeWorkflowExecution", execution("w")).await;
    assert_eq!(later["pendingWorkflowTask"], described["pendingWorkflowTask"]);

    quorum.a.kill();
    quorum.until_active("b");
    let history = retried(&quorum.b, "GetWorkflowExecutionHistory", execution("w")).await.to_string();
    for event in ["EVENT_TYPE_ACTIVITY_TASK_COMPLETED", "EVENT_TYPE_WORKFLOW_EXECUTION_CANCEL_REQUESTED"] {
        assert_eq!(history.matches(event).count(), 1, "{history}");
    }
}

#[tokio::test]
async fn a_maximum_lag_refuses_one_promotion_and_allows_another() {
    let mut quorum = protected("rpo-max-lag", "remote");
    // The bound includes a lease of three seconds.
    let _ = quorum.at_a(&["policy", "shop", "--durability=local", "--max-lag=1s"]).ok();
    until_printed("local, max lag 1s", || quorum.at_b(&["policy"]));
    quorum.a.kill();
    until_printed("the policy's maximum is 1 s", || quorum.at_b(&["quorum", "status"]));
    quorum.until_active("a");
    let _ = quorum.at_b(&["policy", "shop", "--max-lag=5m"]).ok();
    quorum.until_active("b");
    start(&quorum.b, "promoted").await;
}

#[tokio::test]
async fn a_replica_from_a_disk_snapshot_recovers_before_it_takes_over() {
    let mut quorum = protected("rpo-snapshot", "remote-or-wait");
    quorum.b.kill();
    let files = ["cluster-b.db", "cluster-b.db-wal"].map(|name| quorum.b.folder().join(name));
    let snapshot = files.each_ref().map(|file| fs::read(file).expect("a file of the database"));
    quorum.b.restart();
    start(&quorum.a, "confirmed").await;
    quorum.b.kill();
    // The files keep their identity.
    files.iter().zip(snapshot).for_each(|(file, content)| fs::write(file, content).expect("overwrite it"));
    quorum.b.restart();
    quorum.b.until_logged("the database has gone back in time");
    until_printed("its store was replaced", || quorum.at_a(&["quorum", "journal"]));
    until_protected(&quorum);
    quorum.a.kill();
    quorum.until_active("b");
    retried(&quorum.b, "DescribeWorkflowExecution", execution("confirmed")).await;
}

#[tokio::test]
async fn a_restore_at_a_new_address_waits_for_its_admission_and_supersedes_the_old_database() {
    let mut quorum = protected("rpo-moved", "remote");
    let mut spare = pair::second("rpo-moved-spare", Keep::OnDisk);
    spare.kill();
    let [from, to] = [&quorum.b, &spare].map(|server| server.folder().join("cluster-b.db").display().to_string());
    for end in ["", "-wal", "-shm"] {
        // Not every file is always there.
        _ = fs::remove_file(format!("{to}{end}"));
    }
    let _ = cli::meridian(&["store", "backup", "--from", &from, "--to", &to]).ok();
    let _ = cli::meridian(&["schema", "restored", "--store", &to]).ok();
    spare.restart();
    spare.until_logged("cluster upsert --frontend-address NEW_ADDRESS");
    until_printed("refuses a database that calls as b", || quorum.at_a(&["status"]));
    start(&quorum.a, "before").await;
    assert_eq!(quorum.b.count_logged("gone back in time"), 0);

    quorum.b.kill();
    pair::introduce(quorum.a.address(0), spare.address(0));
    let mut old = std::mem::replace(&mut quorum.b, spare);
    until_printed("its store was replaced", || quorum.at_a(&["quorum", "journal"]));
    until_protected(&quorum);
    old.restart();
    old.until_logged("cluster upsert --frontend-address NEW_ADDRESS");
    start(&quorum.a, "after").await;

    quorum.a.kill();
    quorum.until_active("b");
    for id in ["before", "after"] {
        retried(&quorum.b, "DescribeWorkflowExecution", execution(id)).await;
    }
    assert_eq!(quorum.b.count_logged("gone back in time"), 0);
}

#[tokio::test]
async fn a_third_cluster_archives_no_close_that_the_replica_lacks() {
    let (quorum, mut c) = (Quorum::start("rpo-archive"), pair::third("rpo-archive", Keep::OnDisk));
    let archive = provision::scratch("rpo-archive-files");
    let is_archived = || fs::read_dir(&archive).expect("a folder").next().is_some();
    c.kill();
    c.configure(|text| text.to_owned() + &stores::archival("filestore: {}", &format!("file://{}", archive.display())));
    c.restart();
    [&quorum.a, &quorum.b].into_iter().for_each(|other| pair::join(other, &c));
    let clusters = ["a", "b", "c"].map(|name| json!({"clusterName": name}));
    retried(&quorum.a, "UpdateNamespace", json!({"replicationConfig": {"clusters": clusters}})).await;
    retried(&c, "UpdateNamespace", json!({"config": {"historyArchivalState": "ARCHIVAL_STATE_ENABLED"}})).await;
    let _ = quorum.at_a(&["quorum", "add", "c"]).ok();
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--order=a,b", "--durability=remote-or-wait"]).ok();
    start(&quorum.a, "w").await;

    quorum.b.process().signal("-STOP");
    let close = call(&quorum.a, "TerminateWorkflowExecution", json!({"workflowExecution": {"workflowId": "w"}})).await;
    assert_eq!(close.err().map(|refusal| refusal.code), Some(Code::Unavailable));
    let result = json!({"waitNewEvent": true, "historyEventFilterType": 2});
    retried(&c, "GetWorkflowExecutionHistory", request::merged(execution("w"), result)).await;
    c.kill();
    c.restart_after(1);
    c.until_logged("cluster b has not confirmed its close");
    assert!(!is_archived());
    quorum.b.process().signal("-CONT");
    wait::until_eq(&true, is_archived);
}
