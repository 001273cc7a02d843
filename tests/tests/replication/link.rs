//! What replication sends over the link between two clusters.

use std::fs;

use serde_json::json;
use tests::{
    cli::meridian_at,
    pages::{self, Metrics},
    pair::{self, Keep},
    provision,
    raw::{Client, payloads},
    request,
};

/// The limit is far below what the link could carry, so this also shows that a paced stream delivers everything.
#[tokio::test(flavor = "multi_thread")]
async fn payloads_are_compressed_and_counted_by_peer() {
    let file = provision::scratch("link-settings").join("dynamic.yaml");
    fs::write(&file, "history.replicationBytesPerSecond: [{value: 100000}]").expect("write");
    let [a, b] =
        pair::start_with("link", Keep::InMemory, &format!("dynamicConfigClient: {{filepath: '{}'}}", file.display()));
    let [to_a, _to_b] = pair::join_by_links(&a, &b);
    pair::register(&a, "default");
    let (client, mut payload) = (Client::connect(a.address(0)).await.expect("connect"), 0);
    for number in 0..50 {
        let input = request::document(number);
        payload += u32::try_from(input.to_string().len()).expect("a small document");
        let start = request::merged(request::start(&format!("w{number}"), "q"), json!({"input": payloads(&[input])}));
        client.call_with_retries("StartWorkflowExecution", start).await.expect("started");
    }
    let verified = meridian_at(a.address(0), "replication verify default --patience 60s -o json").json();
    assert_eq!([&verified["same"], &verified["runs_here"]], [&json!(true), &json!(50)], "{verified}");

    let (metrics, payload) = (Metrics::read(&pages::metrics(a.address(0))), f64::from(payload));
    let [plain, sent] =
        ["uncompressed", "sent"].map(|name| metrics.sum(&format!("replication_{name}_bytes"), &[("to_cluster", "b")]));
    let on_link = f64::from(u32::try_from(to_a.bytes()).expect("a few megabytes"));
    assert!(payload < plain && sent < on_link && on_link < 0.35 * plain, "{payload} {plain} {sent} {on_link}");
}
