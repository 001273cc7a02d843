//! Replication, forwarding, failovers and the quorum through HAProxy and nginx, with their default limits.

use std::{net::TcpStream, process::Command};

use scratch_ports::free_port;
use serde_json::json;
use tests::{
    cli,
    pair::{self, Keep},
    process::Process,
    provision,
    quorum::{Quorum, Witness},
    raw::Client,
    request::{self, merged},
    wait,
};

/// More than either proxy allows on one connection.
const POLLERS: usize = 150;
/// nginx sends GOAWAY after 1,000 calls.
const CALLERS: usize = 8;
const CALLS_EACH: usize = 130;

struct Proxy {
    address: String,
    _process: Process,
}

impl Proxy {
    fn start(kind: &str, port: u16, target: &str) -> Self {
        let (folder, address) = (provision::scratch(&format!("{kind}-{port}")), format!("127.0.0.1:{port}"));
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scratch_servers/proxy"));
        command.args([kind, &port.to_string(), target]).arg(&folder);
        let _process = Process::start(command, &folder.join("log"), false);
        wait::until("the proxy", || TcpStream::connect(&address));
        Self { address, _process }
    }
}

async fn everything_works_through(kind: &str) {
    requirements::require(kind);
    let ([a, b], ports) = (pair::start_forwarding_all(kind, Keep::OnDisk), [free_port(1), free_port(1)]);
    let (to_a, to_b) = (Proxy::start(kind, ports[0], a.address(0)), Proxy::start(kind, ports[1], b.address(0)));
    pair::introduce(a.address(0), &to_b.address);
    pair::introduce(b.address(0), &to_a.address);
    pair::register(&a, "shop");
    let mut quorum = Quorum::found(a, b, Witness::start(&format!("{kind}-witness")));
    let standby = Client::connect(quorum.b.address(0)).await.expect("connect");
    let in_shop = |request| merged(request, json!({"namespace": "shop"}));

    let queue = in_shop(json!({"taskQueue": {"name": "idle"}}));
    for number in 0..POLLERS {
        let (standby, poll) = (standby.clone(), merged(queue.clone(), json!({"identity": number.to_string()})));
        tokio::spawn(async move { standby.call("PollWorkflowTaskQueue", poll).await });
    }
    wait::until_async("all polls to reach the active cluster", async || {
        let described = standby.call("DescribeTaskQueue", queue.clone()).await.expect("it is forwarded");
        let count = described["pollers"].as_array().map_or(0, Vec::len);
        (count == POLLERS).then_some(()).ok_or(count)
    })
    .await;

    // These are writes, which nobody retries here.
    let start = in_shop(merged(request::start("order", "nobody"), json!({"requestId": "once"})));
    let callers = (0..CALLERS).map(|_| (standby.clone(), start.clone())).map(|(standby, start)| async move {
        for _ in 0..CALLS_EACH {
            standby.call("StartWorkflowExecution", start.clone()).await.expect("it is forwarded");
        }
    });
    tokio::task::JoinSet::from_iter(callers).join_all().await;
    let _ = cli::meridian_at(&to_b.address, "failover shop --to b").ok();

    // The restart of a proxy resets its connections.
    drop(to_b);
    let to_b = Proxy::start(kind, ports[1], quorum.b.address(0));
    standby.call("SignalWorkflowExecution", in_shop(request::signal("order"))).await.expect("b is active");
    wait::until_eq(&true, || cli::meridian_at(&to_b.address, "replication verify shop").success);

    let _ = cli::meridian_at(&to_b.address, "policy shop --mode automatic --durability remote-or-wait").ok();
    wait::until_eq(&json!([]), || quorum.at_a(&["quorum", "status", "-o", "json"]).json()["findings"].clone());
    let active = || cli::meridian_at(&to_a.address, "status -o json").json()["namespaces"][0]["active"].clone();
    quorum.b.kill();
    wait::until_eq(&json!("a"), active);
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy() {
    everything_works_through("haproxy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx() {
    everything_works_through("nginx").await;
}
