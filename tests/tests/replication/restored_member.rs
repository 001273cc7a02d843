//! A member of the quorum loses its database and is restored from a backup. The quorum's decisions stand.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, Mutex},
};

use serde_json::Value;
use tests::{
    cli, hook,
    pair::{self, Keep},
    quorum::{Quorum, Witness},
    server::Server,
    wait,
};

/// When the backup of `a` is made.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Backup {
    BeforeItHasPeers,
    BeforeTheNamespaceIsShared,
    UnderThePolicy,
}

#[test]
fn a_backup_from_before_the_namespace_was_shared_does_not_take_it_back() {
    check_the_failover_stands("member-unshared", Backup::BeforeTheNamespaceIsShared);
}

#[test]
fn a_backup_without_peers_asks_the_one_that_the_operator_names() {
    check_the_failover_stands("member-alone", Backup::BeforeItHasPeers);
}

fn check_the_failover_stands(name: &str, backup: Backup) {
    let (mut quorum, notified) = start(name, backup);
    quorum.a.kill();
    quorum.until_active("b");
    let peer = quorum.b.address(0).to_owned();
    let named = ["--peer", &peer];
    restore(&mut quorum.a, if backup == Backup::BeforeItHasPeers { &named } else { &[] });

    let first = wait::until("a start through a", || begin(&quorum.a, "order"));
    wait::until("a start through b", || begin(&quorum.b, "other"));
    assert_eq!(begin(&quorum.b, "order"), Ok(first), "both clusters know one run of the workflow");
    until_taken_back(&quorum);
    assert_eq!([place(&quorum.a), place(&quorum.b)], [("b".to_owned(), 2), ("b".to_owned(), 2)]);
    assert_eq!(failovers(&quorum), [("b".to_owned(), 2)].into());
    wait::until_eq(&failovers(&quorum), || notified.lock().expect("whole").clone());
}

#[test]
fn a_namespace_that_stays_gets_its_new_version_from_the_quorum_and_no_failover_is_notified() {
    let (mut quorum, notified) = start("member-stays", Backup::UnderThePolicy);
    let _ = quorum.at_a(&["quorum", "pause"]).ok();
    quorum.a.kill();
    restore(&mut quorum.a, &[]);
    wait::until("a start", || begin(&quorum.a, "order"));
    until_taken_back(&quorum);
    wait::until_eq(&("a".to_owned(), true), || (place(&quorum.b).0, 10_000 < place(&quorum.b).1));
    // A restart checks for failovers that were never notified. The next failover shows that there were none.
    quorum.a.kill();
    quorum.a.restart();
    for to in ["b", "a"] {
        let failover = || quorum.at_b(&["failover", "shop", "--to", to]).success.then_some(()).ok_or("refused");
        wait::until("a failover", failover);
    }
    wait::until_eq(&2, || failovers(&quorum).len());
    wait::until_eq(&failovers(&quorum), || notified.lock().expect("whole").clone());
}

/// Failovers, each as its target cluster and failover version.
type Failovers = BTreeSet<(String, i64)>;

/// Starts a quorum with the namespace `shop` in automatic mode and a backup of `a`. Also returns the failovers that a
/// webhook was notified of.
fn start(name: &str, backup: Backup) -> (Quorum, Arc<Mutex<Failovers>>) {
    let notified = Arc::new(Mutex::new(Failovers::new()));
    let receiver = hook::start({
        let notified = notified.clone();
        move |posted| {
            notified.lock().expect("whole").insert(destination(&serde_json::from_str(&posted.body).expect("JSON")));
            (200, String::new())
        }
    });
    let [a, b] = pair::start_with_global(name, Keep::OnDisk, &format!("notifications: [{{url: 'http://{receiver}'}}]"));
    let back_up_if = |now: Backup, a: &Server| {
        if now == backup {
            let [from, to] = [DATABASE, "backup.db"].map(|file| a.folder().join(file).display().to_string());
            let _ = cli::meridian(&["store", "backup", "--from", &from, "--to", &to]).ok();
        }
    };
    let namespace = |words: &[&str]| {
        let _ = cli::temporal(a.address(0), &[&["operator", "namespace"], words, &["-n", "shop"]].concat()).ok();
    };
    namespace(&["create", "--global", "--cluster=a", "--active-cluster=a"]);
    back_up_if(Backup::BeforeItHasPeers, &a);
    pair::join(&a, &b);
    back_up_if(Backup::BeforeTheNamespaceIsShared, &a);
    namespace(&["update", "--cluster=a", "--cluster=b"]);
    let quorum = Quorum::found(a, b, Witness::start(&format!("{name}-witness")));
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--durability=local"]).ok();
    wait::until("a to hold a lease", || begin(&quorum.a, "first"));
    back_up_if(Backup::UnderThePolicy, &quorum.a);
    (quorum, notified)
}

fn restore(server: &mut Server, options: &[&str]) {
    let database = server.folder().join(DATABASE).display().to_string();
    for end in ["", "-wal", "-shm"] {
        // Not every file is always there.
        let _ = fs::remove_file(format!("{database}{end}"));
    }
    fs::copy(server.folder().join("backup.db"), &database).expect("copy the backup");
    let _ = cli::meridian(&[&["schema", "restored", "--store", &database], options].concat()).ok();
    server.restart();
}

fn until_taken_back(quorum: &Quorum) {
    wait::until("a to be a member again", || {
        let status = quorum.at_a(&["quorum", "status", "-o", "json"]).json();
        let is_whole = status["members"].as_array().is_some_and(|all| all.len() == 3) && status["spare"] == 1;
        is_whole.then_some(()).ok_or(status)
    });
}

/// Starts a workflow, unless it has an open run. Returns the run id.
fn begin(server: &Server, id: &str) -> Result<Value, String> {
    let words = ["workflow", "start", "-n", "shop", "--type=T", "-t", "q", "-w", id, "-o", "json"];
    let started = cli::temporal(server.address(0), &words);
    if started.success { Ok(started.json()["runId"].clone()) } else { Err(started.err) }
}

fn place(server: &Server) -> (String, i64) {
    let status = cli::meridian(&["status", "-o", "json", "--address", server.address(0)]).json();
    let shop = &status["namespaces"][0];
    (shop["active"].as_str().unwrap_or_default().to_owned(), shop["failover_version"].as_i64().unwrap_or_default())
}

fn failovers(quorum: &Quorum) -> Failovers {
    let journal = quorum.at_b(&["quorum", "journal", "-o", "json"]).json();
    journal["deeds"]
        .as_array()
        .expect("deeds")
        .iter()
        .filter(|entry| entry["kind"] == "moved")
        .map(destination)
        .collect()
}

fn destination(failover: &Value) -> (String, i64) {
    (failover["to"].as_str().unwrap_or_default().to_owned(), failover["failover_version"].as_i64().unwrap_or_default())
}

const DATABASE: &str = "cluster-a.db";
