//! Two multi-process clusters on PostgreSQL and a witness form a quorum, under load and with synchronous replication.

use std::fs;

use proto::meridian::failover::v1::{
    AbortHandoverRequest, HandOverRequest, HandoverResult, failover_service_client::FailoverServiceClient,
    handover_progress::Stage,
};
use serde_json::{Value, json};
use tests::{
    cli,
    load::{Load, Running},
    pages, provision,
    quorum::Witness,
    raw::Client,
    regions::Regions,
    request, wait,
};
use tonic::transport::Endpoint;

const HOSTS: [&str; 4] = ["history,matching,frontend"; 4];

/// The number of acknowledgements between two faults.
const ACKS_PER_STEP: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_loses_all_its_processes_is_replaced_and_no_write_is_lost() {
    let (mut regions, _witness) = start("regions-quorum-killed", &HOSTS).await;
    let load = Load::on(&regions.addresses());
    load.more(ACKS_PER_STEP).await;
    until_confirmed_by_b(&regions);
    regions.clusters[0].hosts.iter_mut().for_each(|(_, host)| host.kill());
    wait::until_eq(&vec![json!("b")], || moves(&regions, 1));
    load.more(ACKS_PER_STEP).await;
    check(load, &regions, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_process_that_runs_the_member_moves_no_namespace() {
    let (mut regions, _witness) = start("regions-quorum-stays", &HOSTS).await;
    let load = Load::on(&regions.addresses());
    for fault in ["kill", "stop", "freeze"] {
        load.more(ACKS_PER_STEP).await;
        let lost = wait::until("one process to run the member", || match member_hosts(&regions)[..] {
            [host] => Ok(host),
            ref hosts => Err(hosts.to_vec()),
        });
        let host = &mut regions.clusters[0].hosts[lost].1;
        match fault {
            "kill" => host.kill(),
            "stop" => assert!(host.stop().success()),
            _ => host.process().signal("-STOP"),
        }
        wait::until("another process to run the member", || {
            member_hosts(&regions).into_iter().find(|host| *host != lost).ok_or("none does")
        });
        load.more(ACKS_PER_STEP).await;
        let host = &mut regions.clusters[0].hosts[lost].1;
        // The log must not show the process as the one that runs the member.
        fs::write(host.folder().join("log"), "").expect("truncate the log");
        if fault == "freeze" { host.process().signal("-CONT") } else { host.restart() }
    }
    assert_eq!(moves(&regions, 1), [Value::Null; 0]);

    // A graceful failover needs every process to step down.
    tokio::task::block_in_place(|| regions.hand_over("b").join().expect("it moves"));
    load.more(ACKS_PER_STEP).await;
    check(load, &regions, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_cannot_serve_is_replaced_although_its_member_runs() {
    let (mut regions, _witness) = start("regions-quorum-crippled", &["frontend", "history", "matching"]).await;
    regions.clusters[0].hosts[1].1.kill();
    wait::until_eq(&vec![json!("b")], || moves(&regions, 1));
    let journal = at(&regions, 1, &["quorum", "journal"]).ok();
    assert!(journal.contains("cluster a: none of its processes runs the history service"), "{journal}");
    let status = at(&regions, 1, &["status"]).ok();
    assert!(status.contains("a cannot write: none of its processes runs the history service"), "{status}");
    let client = Client::connect(&regions.clusters[0].addresses()[0]).await.expect("connect");
    wait::until_async("the frontend that is left to forward", async || {
        client.call("StartWorkflowExecution", request::start("after", "queue")).await.map_err(|it| it.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drills_the_console_and_recommendations_work_and_each_is_notified_once() {
    let file = provision::scratch("regions-quorum-notified").join("messages");
    let global = format!("  notifications: [{{command: [sh, -c, 'cat >> {}']}}]\n", file.display());
    let (mut regions, _witness) = start_with_global("regions-quorum-operated", &HOSTS[..2], &global).await;
    let notified = || -> Vec<String> {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let messages = serde_json::Deserializer::from_str(&text).into_iter::<Value>().map_while(Result::ok);
        let mut events: Vec<_> = messages.map(|it| format!("{} {}", it["event"], it["to"]).replace('"', "")).collect();
        events.sort();
        events
    };
    let expect = |events: &[&str]| wait::until_eq(&events.iter().map(ToString::to_string).collect(), notified);

    let drill = at(&regions, 0, &["drill", "run", "default", "--to", "b", "--stay", "0", "-o", "json"]).json();
    assert_eq!(drill["state"], "passed", "{drill}");
    expect(&["moved a", "moved b"]);

    regions.until_ready("b");
    let (console, same_origin) = (regions.clusters[0].http_address(1), [("sec-fetch-site", "same-origin")]);
    let (code, text) = pages::ask(&console, "POST", "/console/namespaces/default/move", &same_origin, "to=b");
    assert_eq!(code, 303, "{text}");
    // A load balancer may send the next request to another process.
    for (host, text) in ["<strong>b</strong> at failover version 12", "The namespace is active in b"].iter().enumerate()
    {
        wait::until("the console to show the failover", || {
            let (_, page) = pages::page(&regions.clusters[0].http_address(host), "/console/namespaces/default/move");
            if page.contains(text) { Ok(()) } else { Err(page) }
        });
    }
    // The lag and the traffic of cluster b are those of all its hosts.
    wait::until("the overview to know both clusters", || {
        let (_, page) = pages::page(&console, "/console");
        if page.contains("✓ zero RPO") && !page.contains("\"value\">unknown") { Ok(()) } else { Err(page) }
    });
    expect(&["moved a", "moved b", "moved b"]);

    let _ = at(&regions, 0, &["policy", "default", "--mode", "recommend"]).ok();
    expect(&["moved a", "moved b", "moved b", "unprotected null"]);
    regions.clusters[1].hosts.iter_mut().for_each(|(_, host)| host.kill());
    expect(&["moved a", "moved b", "moved b", "should-move a", "unprotected null"]);
    assert_eq!(moves(&regions, 0).len(), 3);
}

/// The processes learn of a failover one after the other, some of them after the command has returned.
#[tokio::test(flavor = "multi_thread")]
async fn any_process_starts_a_handover_as_soon_as_the_previous_one_has_ended() {
    let (regions, _witness) = start("regions-quorum-back-to-back", &HOSTS[..2]).await;
    let mut clients = Vec::new();
    for address in regions.addresses() {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
        clients.push(FailoverServiceClient::new(endpoint.connect().await.expect("connect")));
    }
    for (process, to) in (0..clients.len()).flat_map(|process| [(process, "b"), (process, "a")]) {
        let request = HandOverRequest { namespace: "default".into(), to_cluster: to.into(), ..Default::default() };
        let mut progress = clients[process].hand_over(request).await.expect("it starts").into_inner();
        let mut last = None;
        while let Some(message) = progress.message().await.expect("progress") {
            last = message.stage;
        }
        let Some(Stage::Ended(ended)) = last else { panic!("the last stage is {last:?}") };
        assert_eq!(ended.result(), HandoverResult::Moved, "process {process}: {ended:?}");
    }
    // Whichever process would drive a handover, each finds that there is none.
    for client in &mut clients {
        let status = client.abort_handover(AbortHandoverRequest { namespace: "default".into() }).await.unwrap_err();
        assert_eq!(status.message(), "namespace default is not being handed over");
    }
}

/// Forms the quorum, and waits until `b` is the synchronous replica of the namespace.
async fn start(name: &str, services: &[&'static str]) -> (Regions, Witness) {
    start_with_global(name, services, "").await
}

async fn start_with_global(name: &str, services: &[&'static str], global: &str) -> (Regions, Witness) {
    let regions = Regions::start_with_global(name, scratch_postgres::shared(), services, global).await;
    let witness = Witness::start(&format!("{name}-witness"));
    regions.until_ready("b");
    let _ = at(&regions, 0, &["quorum", "add", "b"]).ok();
    let _ = at(&regions, 0, &["quorum", "add", "--witness", witness.address()]).ok();
    let _ = at(&regions, 0, &["policy", "default", "--mode", "automatic", "--durability", "remote"]).ok();
    until_confirmed_by_b(&regions);
    (regions, witness)
}

fn at(regions: &Regions, cluster: usize, arguments: &[&str]) -> cli::Outcome {
    cli::meridian(&[arguments, &["--address", &regions.clusters[cluster].addresses()[0]]].concat())
}

fn until_confirmed_by_b(regions: &Regions) {
    let policy = || at(regions, 0, &["policy", "default", "-o", "json"]).json();
    wait::until_eq(&json!("b"), || policy()["policies"][0]["confirmed_by"].clone());
}

/// The targets of the failovers in a cluster's journal.
fn moves(regions: &Regions, cluster: usize) -> Vec<Value> {
    let journal = at(regions, cluster, &["quorum", "journal", "-o", "json"]).json();
    let entries = journal["deeds"].as_array().expect("deeds").iter();
    entries.filter(|entry| entry["kind"] == "moved").map(|entry| entry["to"].clone()).collect()
}

/// The hosts of `a` that run the member, according to their logs.
fn member_hosts(regions: &Regions) -> Vec<usize> {
    let runs_member = |host: &usize| {
        let log = regions.clusters[0].hosts[*host].1.log();
        let last = log.lines().rfind(|line| line.contains("the cluster's quorum member"));
        last.is_some_and(|line| line.contains("this process runs"))
    };
    (0..regions.clusters[0].hosts.len()).filter(runs_member).collect()
}

async fn check(load: Running, regions: &Regions, cluster: usize) {
    let ledger = load.end().await;
    let client = Client::connect(&regions.clusters[cluster].addresses()[0]).await.expect("connect");
    ledger.check(&client.without_redirection()).await;
}
