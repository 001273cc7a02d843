//! Two multi-process clusters on PostgreSQL, under load: a namespace is handed over and back while hosts are killed.
//! Everything that was acknowledged is there afterwards exactly once, identically in both clusters, and every workflow
//! finishes.

use serde_json::json;
use tests::{
    cli,
    load::{Load, Running},
    raw::Client,
    regions::{CompletedFailover, Regions},
    wait,
};

/// A typical small cluster.
const EIGHT: [&str; 8] = ["frontend", "frontend", "history", "history", "history", "matching", "matching", "worker"];

/// The number of acknowledgements between two actions on hosts.
const ACKS_PER_STEP: usize = 12;

/// When a host is killed.
#[derive(Clone, Copy, Debug)]
enum When {
    /// As the handover command starts.
    Immediately,
    /// While requests are still served, and the target cluster is unreachable.
    CatchingUp,
    /// While writes are held, and the target cluster receives no replication.
    WritesWait,
}

/// Hosts of each service are killed, some in the source cluster of a handover and some in the target cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_goes_to_and_fro_while_hosts_are_killed() {
    let mut regions = Regions::start("killed-regions", scratch_postgres::shared(), &EIGHT).await;
    let load = Load::on(&regions.addresses());
    let when = [When::Immediately, When::CatchingUp, When::WritesWait];
    for host in 0..EIGHT.len() {
        load.more(ACKS_PER_STEP).await;
        let (to, killed) = (["b", "a"][host % 2], (host / 2 % 2, host));
        let failover = hand_over(&mut regions, &load, to, killed, when[host % when.len()]).await;
        say(&format!("{failover:?}"));
        load.more(ACKS_PER_STEP).await;
        regions.clusters[killed.0].hosts[killed.1].1.restart();
    }
    end(load, &regions).await;
}

/// Hand the namespace over, and kill a host meanwhile.
async fn hand_over(
    regions: &mut Regions,
    load: &Running,
    to: &'static str,
    (cluster, host): (usize, usize),
    when: When,
) -> CompletedFailover {
    let service = regions.clusters[cluster].hosts[host].0;
    say(&format!("to {to}: host {host} of cluster {cluster}, {service}, is killed {when:?}"));
    let (old, new) = if to == "b" { (0, 1) } else { (1, 0) };
    let clogged = match when {
        When::Immediately => None,
        When::CatchingUp => Some(new),
        When::WritesWait => {
            // A host that has just started may still be about to acquire shards. Those would receive nothing through a
            // clogged link, and the handover would never reach the point of holding writes.
            tokio::task::block_in_place(|| regions.until_ready(to));
            Some(old)
        }
    };
    if let Some(link) = clogged {
        regions.links[link].clog();
    }
    let handover = regions.hand_over(to);
    match when {
        When::Immediately => {}
        When::CatchingUp => load.more(ACKS_PER_STEP / 2).await,
        When::WritesWait => until_writes_wait(regions, old).await,
    }
    regions.clusters[cluster].hosts[host].1.kill();
    if let Some(link) = clogged {
        regions.links[link].heal();
    }
    tokio::task::spawn_blocking(|| handover.join().expect("it moves")).await.expect("no panic")
}

async fn until_writes_wait(regions: &Regions, cluster: usize) {
    let client = Client::connect(&regions.clusters[cluster].addresses()[0]).await.expect("connect");
    wait::until_async("writes to wait", async || {
        let described = client.call("DescribeNamespace", json!({"namespace": "default"})).await;
        let state = described.map_err(|refusal| refusal.to_string())?["replicationConfig"]["state"].clone();
        if state == "REPLICATION_STATE_HANDOVER" { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
}

/// Checks that both stores have everything that was acknowledged, and that `replication verify` agrees.
async fn end(load: Running, regions: &Regions) {
    let ledger = load.end().await;
    let mut clients = Vec::new();
    for cluster in &regions.clusters {
        clients.push(Client::connect(&cluster.addresses()[0]).await.expect("connect").without_redirection());
    }
    for client in &clients {
        ledger.check(client).await;
    }
    ledger.check_alike([&clients[0], &clients[1]]).await;
    let verify = ["replication", "verify", "default", "--address", &regions.addresses()[0], "--output", "json"];
    let verified = cli::meridian(&verify).json();
    assert_eq!(verified["same"], true, "{verified}");
    say(&format!("{} workflows", ledger.workflows()));
}

#[expect(clippy::print_stdout, reason = "says where a test was when it failed, and what it saw")]
fn say(what: &str) {
    println!("{what}");
}
