//! All namespaces leave a cluster with one command, and come back with another.

#![allow(clippy::print_stdout, reason = "--nocapture shows what was measured")]

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    cli::{self, meridian_at},
    load::RetryingClient,
    pair::{self, Keep},
    quorum::Quorum,
    raw::Client,
    regions::Regions,
    request, wait,
};
use tokio::task::{JoinHandle, block_in_place};

fn name(number: usize) -> String {
    format!("tenant-{number:03}")
}

async fn register(addresses: Vec<String>, count: usize) {
    let mut client = RetryingClient::new(addresses);
    for number in 0..count {
        let request = json!({
            "namespace": name(number),
            "workflowExecutionRetentionPeriod": "86400s",
            "isGlobalNamespace": true,
            "activeClusterName": "a",
            "clusters": [{"clusterName": "a"}, {"clusterName": "b"}],
        });
        client.call("RegisterNamespace", request).await.expect("registered");
    }
}

/// The namespaces that are active in a cluster, as the one at an address sees it.
fn active_in(address: &str, cluster: &str) -> BTreeSet<String> {
    let status = meridian_at(address, "status -o json").json();
    let all = status["namespaces"].as_array().expect("namespaces").iter().filter(|it| it["active"] == cluster);
    all.map(|it| it["name"].as_str().expect("a name").to_owned()).collect()
}

fn until_ready(address: &str, count: usize) {
    wait::until("every namespace to be ready", || {
        let plan = meridian_at(address, "evacuate a --plan -o json");
        if plan.success && plan.out.contains(&format!("\"total\": {count},")) { Ok(()) } else { Err(plan) }
    });
}

fn start_request(number: usize, count: usize) -> Value {
    request::merged(request::start(&format!("w{number}"), "q"), json!({"namespace": name(number % count)}))
}

/// Starts about fifty workflows a second, in one namespace after another. Returns how many were acknowledged.
fn light_load(addresses: Vec<String>, count: usize, stop: Arc<AtomicBool>) -> JoinHandle<usize> {
    tokio::spawn(async move {
        let (mut client, mut started) = (RetryingClient::new(addresses), 0);
        while !stop.load(Ordering::Relaxed) {
            // The clusters may disagree for a moment on which one is active.
            started += usize::from(client.call("StartWorkflowExecution", start_request(started, count)).await.is_ok());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        started
    })
}

/// Checks a cluster's own store for every acknowledged workflow.
async fn assert_has_all(address: &str, started: usize, count: usize) {
    let client = Client::connect(address).await.expect("connect").without_redirection();
    assert!(started > 0);
    for number in 0..started {
        let request = json!({"namespace": name(number % count), "execution": {"workflowId": format!("w{number}")}});
        client
            .call_with_retries("DescribeWorkflowExecution", request)
            .await
            .unwrap_or_else(|refusal| panic!("w{number}: {refusal}"));
    }
}

fn moved(address: &str, line: &str, count: usize) {
    let report = block_in_place(|| meridian_at(address, &format!("{line} -o json")).json());
    let paused =
        report["moves"].as_array().expect("moves").iter().filter_map(|it| it["writes_paused_seconds"].as_f64());
    println!(
        "{line}: {} moved in {} s, longest pause {:?}",
        report["moved"],
        report["seconds"],
        paused.reduce(f64::max)
    );
    assert_eq!([&report["moved"], &report["failed"]], [count, 0], "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_hundred_namespaces_leave_gracefully_and_by_force_and_come_back() {
    const COUNT: usize = 300;
    let [mut a, b] = pair::start_forwarding_all("evacuation", Keep::OnDisk);
    pair::join(&a, &b);
    let (at_a, at_b) = (a.address(0).to_owned(), b.address(0).to_owned());
    register(vec![at_a.clone()], COUNT).await;
    until_ready(&at_b, COUNT);

    let stop = Arc::new(AtomicBool::new(false));
    let load = light_load(vec![at_a.clone()], COUNT, stop.clone());
    moved(&at_a, "evacuate a", COUNT);
    stop.store(true, Ordering::Relaxed);
    let started = load.await.expect("no panic");
    a.kill();
    assert_has_all(&at_b, started, COUNT).await;
    a.restart();
    wait::until("advice to fail back", || {
        Some(meridian_at(&at_b, "status").ok()).filter(|it| it.contains("meridian failback a")).ok_or("none")
    });
    moved(&at_b, "failback a", COUNT);
    assert_eq!(active_in(&at_a, "a").len(), COUNT);

    let stop = Arc::new(AtomicBool::new(false));
    let load = light_load(vec![at_b.clone()], COUNT, stop.clone());
    a.kill();
    assert!(meridian_at(&at_b, "evacuate a").refused().contains("evacuate it by force"));
    let status = wait::until("the outage", || {
        Some(meridian_at(&at_b, "status --exit-code")).filter(|it| it.code == Some(4)).ok_or("not yet")
    });
    assert!(
        status.out.starts_with("a is down, or b is cut off; unknown: 300 namespaces.")
            && status.out.contains("CRITICAL (peers): Cluster a is down")
            && status.out.contains("meridian evacuate a --force"),
        "{status:?}"
    );
    assert!(meridian_at(&at_b, "evacuate a --force").refused().contains("nothing was changed"));
    moved(&at_b, "evacuate a --force --yes", COUNT);
    assert_eq!(active_in(&at_b, "b").len(), COUNT);
    assert!(meridian_at(&at_b, "failback a").refused().contains("cluster a does not respond"));
    a.restart();
    moved(&at_a, "failback a", COUNT);
    stop.store(true, Ordering::Relaxed);
    let started = load.await.expect("no panic");
    assert_has_all(&at_a, started, COUNT).await;
    wait::until_eq(&Some(0), || meridian_at(&at_b, "status --exit-code").code);
}

/// Whichever of the target's two processes carries the moves out, one of the rounds kills it.
#[tokio::test(flavor = "multi_thread")]
async fn an_evacuation_survives_the_process_that_was_asked() {
    const COUNT: usize = 60;
    let all = "history,matching,frontend";
    let mut regions = Regions::start("evacuation-hosts", scratch_postgres::shared(), &[all, all]).await;
    register(regions.clusters[0].addresses(), COUNT).await;
    let (at_a, at_b) = (regions.clusters[0].addresses(), regions.clusters[1].addresses());
    for asked in 0..2 {
        regions.until_ready("b");
        until_ready(&at_b[asked], COUNT + 1);
        let stop = Arc::new(AtomicBool::new(false));
        let load = light_load(at_a.clone(), COUNT, stop.clone());
        // Each move then takes long enough for the kill to come in the middle.
        regions.links[1].set_latency(Duration::from_millis(20));
        let mut command = std::process::Command::new(tests::provision::meridian());
        command.args(["evacuate", "a", "--parallel", "2", "--address", &at_b[asked]]);
        let mut command = tests::process::Process::start(
            command,
            &tests::provision::scratch("evacuation-command").join("log"),
            false,
        );
        wait::until("a third to have moved", || {
            (COUNT / 3 <= active_in(&at_a[0], "b").len()).then_some(()).ok_or("fewer")
        });
        regions.clusters[1].hosts[asked].1.kill();
        command.kill();
        println!("process {asked} of b was killed after {} moves", active_in(&at_a[0], "b").len());
        regions.links[1].set_latency(Duration::ZERO);
        moved(&at_b[1 - asked], "evacuate a --watch", COUNT + 1);
        stop.store(true, Ordering::Relaxed);
        let started = load.await.expect("no panic");
        moved(&at_a[0], "failback a", COUNT + 1);
        assert_has_all(&at_a[0], started, COUNT).await;
        regions.clusters[1].hosts[asked].1.restart();
    }
}

#[test]
fn a_selection_brings_its_group_and_a_failure_stops_no_other() {
    let [a, b] = pair::start("evacuation-groups", Keep::InMemory);
    let links = pair::join_by_links(&a, &b);
    ["bank", "mail", "shop", "wiki"].iter().for_each(|name| pair::register(&a, name));
    let (at_a, at_b) = (a.address(0), b.address(0));
    let update = |more: &[&str]| cli::temporal(at_a, &[&["operator", "namespace", "update", "-n"], more].concat()).ok();
    let _ = update(&["bank", "--data", "tier=gold"]);
    assert!(meridian_at(at_a, "group set pay shop nothing").refused().contains("there is no namespace nothing"));
    let _ = meridian_at(at_a, "group set pay shop bank").ok();
    wait::until_eq(&json!({"pay": ["shop", "bank"]}), || {
        meridian_at(at_b, "group list -o json").json()["groups"].take()
    });
    until_ready(at_b, 4);

    let report = meridian_at(at_b, "evacuate a --label tier=gold -o json").json();
    assert_eq!(
        [&report["moves"][0]["namespace"], &report["moves"][1]["namespace"], &report["total"]],
        [&json!("shop"), &json!("bank"), &json!(2)]
    );
    assert!(meridian_at(at_b, "evacuate a -n nothing*").refused().contains("no namespace that is active in a matches"));
    let _ = meridian_at(at_b, "failback a").ok();
    let _ = meridian_at(at_a, "failover bank --to b").ok();
    assert_eq!(active_in(at_b, "b"), ["bank".into(), "shop".into()].into());
    let _ = meridian_at(at_b, "failover bank --to a --alone").ok();
    assert!(meridian_at(at_b, "status").ok().contains("The namespaces of group pay are active in different clusters."));
    let _ = meridian_at(at_a, "group delete pay").ok();

    // A third cluster that is lost holds up the one namespace that it has.
    let mut c = pair::third("evacuation-groups", Keep::InMemory);
    pair::join(&a, &c);
    pair::join(&b, &c);
    let _ = update(&["mail", "--cluster", "a", "--cluster", "c"]);
    c.kill();
    let partly = meridian_at(at_a, "evacuate a");
    assert_eq!(partly.code, Some(1), "{partly:?}");
    assert!(
        partly.out.contains("2 of 3 namespaces moved, 1 failed")
            && partly.out.contains("Namespace mail has not moved: cluster c does not respond"),
        "{partly:?}"
    );

    // Without replication to a, the failback waits until it is aborted from the other cluster.
    links[0].cut();
    let _ = cli::temporal(at_b, &["workflow", "start", "-n", "wiki", "--type=T", "--task-queue=q"]).ok();
    let waiting = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| meridian_at(at_a, "failback a -n wiki --catch-up 10m"));
        wait::until("the abort", || {
            Some(meridian_at(at_b, "failback a --abort")).filter(|it| it.success).ok_or("it has not started")
        });
        waiting.join().expect("no panic")
    });
    assert!(!waiting.success && waiting.out.contains("was aborted: 0 of 1 namespace moved"), "{waiting:?}");
}

#[test]
fn the_quorum_moves_a_group_as_one_and_gives_an_evacuated_cluster_nothing() {
    let mut quorum = Quorum::start("evacuation-quorum");
    pair::register(&quorum.a, "bank");
    let (at_a, at_b) = (quorum.a.address(0).to_owned(), quorum.b.address(0).to_owned());
    let _ = meridian_at(&at_a, "group set pay bank shop").ok();
    until_ready(&at_b, 2);
    for name in ["shop", "bank"] {
        let _ = meridian_at(
            &at_a,
            &format!("policy {name} --mode automatic --durability local --detection fast --returns --minimum-stay 1s"),
        )
        .ok();
    }
    let failovers = || {
        let journal = meridian_at(&at_b, "quorum journal -o json").json();
        let moves = journal["deeds"].as_array().expect("deeds").iter().filter(|it| it["kind"] == "moved");
        Vec::from_iter(
            moves.map(|it| format!("{} {}", it["what"].as_str().expect("a name"), it["to"].as_str().expect("a name"))),
        )
    };
    quorum.a.kill();
    wait::until_eq(&vec!["bank b".to_owned(), "shop b".to_owned()], failovers);
    quorum.a.restart();
    wait::until_eq(&4, || failovers().len());
    assert_eq!(failovers()[2..], ["bank a", "shop a"]);

    until_ready(&at_b, 2);
    let _ = meridian_at(&at_b, "evacuate a").ok();
    // The quorum brings back a namespace that was not evacuated from its first cluster. By then it would have moved the others.
    pair::register(&quorum.a, "later");
    wait::until("b to know it", || active_in(&at_b, "a").contains("later").then_some(()).ok_or("not yet"));
    let _ = meridian_at(
        &at_a,
        "policy later --mode automatic --durability local --detection fast --order b,a --returns --minimum-stay 3s",
    )
    .ok();
    wait::until_eq(&3, || active_in(&at_b, "b").len());
    assert_eq!(failovers()[4..], ["bank b", "shop b", "later b"]);
    let _ = meridian_at(&at_b, "failback a").ok();
    assert_eq!(active_in(&at_a, "a"), ["bank".into(), "shop".into()].into());
}
