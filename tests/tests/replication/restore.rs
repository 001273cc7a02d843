//! A cluster loses its database and is restored from an older copy. It requests what it lacks from the other cluster,
//! decides nothing until then, and never reuses the id and version of a lost event.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    raw::Client,
    server::Server,
    wait,
};

const WORKFLOWS: usize = 10;

/// `a` is active, writes after the copy was made, and is restored. It continues with everything that it wrote.
#[tokio::test(flavor = "multi_thread")]
async fn an_active_cluster_recovers_its_lost_writes_and_continues() {
    let [mut a, b] = start("restored-active");
    begin(&a).await;
    verify(&a);
    let copy = copy(&mut a);
    signal(&a, "two").await;
    verify(&a);
    bring_back(&mut a, &copy);
    signal(&a, "three").await;
    verify(&a);
    check(&[&a, &b], "one two three").await;
    let version = version(&b);
    assert!(version > 10_000, "new events reuse no lost version: version {version}");
    assert_eq!(active(&b), "a");
}

/// As above, but `b` became active before the restore. The failover stands, and `a` becomes a standby with all the
/// data.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_failed_over_from_stands_by() {
    let [mut a, b] = start("restored-standby");
    begin(&a).await;
    verify(&a);
    let copy = copy(&mut a);
    signal(&a, "two").await;
    verify(&a);
    a.kill();
    let fail_over = ["operator", "namespace", "update", "--namespace=default", "--active-cluster=b"];
    let _ = cli::temporal(b.address(0), &fail_over).ok();
    signal(&b, "three").await;
    bring_back(&mut a, &copy);
    verify(&b);
    signal(&b, "four").await;
    verify(&b);
    check(&[&a, &b], "one two three four").await;
    assert_eq!((active(&a), active(&b), version(&a)), ("b".into(), "b".into(), 2));
    for server in [&a, &b] {
        let report = cli::meridian(&["replication", "report", "default", "--address", server.address(0)]).ok();
        assert!(report.contains("Cluster a returned from a backup at 2"), "{report}");
    }
}

/// The backup has a run open that both clusters have erased since.
#[tokio::test(flavor = "multi_thread")]
async fn an_erased_run_does_not_return_and_its_history_can_be_imported() {
    let [mut a, mut b] = start("restored-erased");
    begin(&a).await;
    verify(&a);
    let copy = copy(&mut a);
    let request = json!({"namespace": "default", "workflowExecution": {"workflowId": "w0"}});
    let client = Client::connect(a.address(0)).await.expect("connect");
    let _ = client.call_with_retries("TerminateWorkflowExecution", request).await.expect("terminated");
    verify(&a);
    a.kill();
    b.kill();
    a.restart_after(5);
    b.restart_after(5);
    let count =
        "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1]).execute('SELECT count(*) FROM run').fetchone())";
    wait::until_eq(&format!("{}\n", WORKFLOWS - 1).into_bytes(), || {
        Command::new("python3")
            .args(["-c", count])
            .arg(b.folder().join("cluster-b.db"))
            .output()
            .expect("run python3")
            .stdout
    });
    bring_back(&mut a, &copy);
    let folder = a.folder().join("salvaged");
    let save = format!("--save={}", folder.display());
    let file = wait::until("the report to name the history", || {
        let report =
            cli::meridian(&["replication", "report", "default", &save, "-o", "json", "--address", a.address(0)]);
        let listed: Value = serde_json::from_str(&report.out).unwrap_or_default();
        listed["expired_branches"][0]["history_file"].as_str().map(|name| folder.join(name)).ok_or(report)
    });
    assert!(!cli::temporal(a.address(0), &["workflow", "describe", "--workflow-id=w0"]).success);
    let _ = cli::temporal(a.address(0), &["operator", "namespace", "create", "--namespace=salvage"]).ok();
    let _ = cli::meridian(&[
        "import",
        &format!("--file={}", file.display()),
        "--namespace=salvage",
        "--address",
        a.address(0),
    ])
    .ok();
    let history = cli::temporal(a.address(0), &["workflow", "show", "--namespace=salvage", "--workflow-id=w0"]).ok();
    assert!(history.contains("WorkflowExecutionSignaled"), "{history}");
}

fn start(name: &str) -> [Server; 2] {
    let [a, b] = pair::start(name, Keep::OnDisk);
    pair::join(&a, &b);
    let create = ["operator", "namespace", "create", "--namespace=default", "--global", "--cluster=a", "--cluster=b"];
    let _ = cli::temporal(a.address(0), &[create.as_slice(), &["--active-cluster=a"]].concat()).ok();
    wait::until("the namespace on both", || {
        let known = cli::temporal(b.address(0), &["operator", "namespace", "describe", "--namespace=default"]);
        if known.success { Ok(()) } else { Err(known.err) }
    });
    [a, b]
}

async fn begin(server: &Server) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    for id in ids() {
        let request = json!({
            "namespace": "default", "workflowId": id, "workflowType": {"name": "Waits"}, "taskQueue": {"name": "nobody"},
            "requestId": format!("start of {id}"),
        });
        let _ = client.call_with_retries("StartWorkflowExecution", request).await.expect("started");
    }
    signal(server, "one").await;
}

async fn signal(server: &Server, name: &str) {
    let client = Client::connect(server.address(0)).await.expect("connect");
    for id in ids() {
        let request = json!({
            "namespace": "default", "workflowExecution": {"workflowId": id}, "signalName": name,
            "requestId": format!("{name} of {id}"),
        });
        let _ = client.call_with_retries("SignalWorkflowExecution", request).await.expect("signalled");
    }
}

/// Copies a database and its log while the server is stopped.
fn copy(server: &mut Server) -> PathBuf {
    assert!(server.stop().success(), "{}", server.process().log_tail());
    let copy = server.folder().join("backup");
    fs::create_dir(&copy).expect("a folder for the copy");
    put(server.folder(), &copy);
    server.restart();
    copy
}

/// Deletes the database and its auxiliary files, and restores the copy.
fn bring_back(server: &mut Server, copy: &Path) {
    server.kill();
    for file in [DATABASE, LOG, SHARED] {
        // Not every file is always there.
        let _ = fs::remove_file(server.folder().join(file));
    }
    put(copy, server.folder());
    server.restart();
}

fn put(from: &Path, to: &Path) {
    for file in [DATABASE, LOG].iter().filter(|file| from.join(file).exists()) {
        let _ = fs::copy(from.join(file), to.join(file)).expect("copied");
    }
}

/// Waits until both clusters hold the same data; replication may still be in progress.
fn verify(server: &Server) {
    wait::until("both to hold the same", || {
        let command = ["replication", "verify", "default", "-o", "json", "--address", server.address(0)];
        let outcome = cli::meridian(&command);
        let response: Value = serde_json::from_str(&outcome.out).unwrap_or_default();
        if outcome.success && response["same"] == true { Ok(()) } else { Err(outcome) }
    });
}

/// Every workflow has these signals, in this order, on each side.
async fn check(servers: &[&Server], expected: &str) {
    for server in servers {
        let client = Client::connect(server.address(0)).await.expect("connect").without_redirection();
        for id in ids() {
            let request = json!({"namespace": "default", "execution": {"workflowId": id}});
            let page = client.call("GetWorkflowExecutionHistory", request).await.expect("read a history");
            let events = page["history"]["events"].as_array().cloned().unwrap_or_default();
            let signals = events.iter().map(|event| &event["workflowExecutionSignaledEventAttributes"]);
            let names: Vec<&str> = signals.filter_map(|signal| signal["signalName"].as_str()).collect();
            assert_eq!(names.join(" "), expected, "{id} on {}", server.address(0));
        }
    }
}

fn version(server: &Server) -> i64 {
    let version = &described(server)["failoverVersion"];
    let number = version.as_str().and_then(|text| text.parse().ok()).or_else(|| version.as_i64());
    number.unwrap_or_else(|| panic!("a version: {version}"))
}

fn active(server: &Server) -> String {
    described(server)["replicationConfig"]["activeClusterName"].as_str().unwrap_or_default().to_owned()
}

fn described(server: &Server) -> Value {
    let command = ["operator", "namespace", "describe", "--namespace=default", "-o=json"];
    let found = cli::temporal(server.address(0), &command);
    serde_json::from_str(&found.out).unwrap_or_else(|error| panic!("{error}: {}{}", found.out, found.err))
}

fn ids() -> impl Iterator<Item = String> {
    (0..WORKFLOWS).map(|number| format!("w{number}"))
}

/// The database's file name in the example.
const DATABASE: &str = "cluster-a.db";
/// SQLite's auxiliary files.
const LOG: &str = "cluster-a.db-wal";
const SHARED: &str = "cluster-a.db-shm";
