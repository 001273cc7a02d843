//! A worker has processed a signal on the losing branch, and then gets a task of the winner.
//!
//! Both branches use the same event IDs, and an SDK may skip those that it has already seen. The server must therefore
//! make the worker evict the run from its cache.

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    raw,
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

#[test]
fn python_worker_forgets_the_losing_branch() {
    check("cache-python", Language::Python);
}

#[test]
fn typescript_worker_forgets_the_losing_branch() {
    check("cache-typescript", Language::TypeScript);
}

#[test]
fn go_worker_forgets_the_losing_branch() {
    check("cache-go", Language::Go);
}

fn check(name: &str, language: Language) {
    let [a, b] = pair::start_forwarding_all(name, Keep::InMemory);
    let [link_to_a, _link_to_b] = pair::join_by_links(&a, &b);
    pair::register(&a, "default");
    // The only worker. After the failover, `a` forwards its calls to `b`.
    let sdk = Sdk::start(language);
    sdk.work("main", a.address(0), "queue");
    let at_a = sdk.run(a.address(0), "queue", "counter", "Counter", json!([]));
    let at_b = at_a.at(b.address(0));
    until_processed(&a, &[]);
    until_processed(&b, &[]);

    link_to_a.cut();
    at_a.signal("add", json!([1]));
    until_processed(&a, &["1"]);
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--force", "--yes", "--address", b.address(0)]).ok();
    at_b.signal("add", json!([10]));
    until_processed(&b, &["10"]);

    link_to_a.heal();
    until_processed(&b, &["10", "1"]);
    at_b.signal("finish", json!([]));
    assert_eq!(at_b.result(), json!(11), "the sum of the signals in the history");
}

/// Waits until the cluster's own history has exactly these signals, and a workflow task has completed after them.
#[track_caller]
fn until_processed(server: &Server, expected: &[&str]) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(raw::Client::connect(server.address(0))).expect("connect").without_redirection();
    let request = json!({"namespace": "default", "execution": {"workflowId": "counter"}});
    wait::until(&format!("a workflow task after the signals {expected:?}"), || {
        let page = runtime.block_on(client.call("GetWorkflowExecutionHistory", request.clone())).unwrap_or_default();
        let events = page["history"]["events"].as_array().cloned().unwrap_or_default();
        let signals: Vec<_> = events.iter().filter_map(signal_argument).collect();
        let last = events.last().map(|event| event["eventType"].clone()).unwrap_or_default();
        if signals == expected && last == "EVENT_TYPE_WORKFLOW_TASK_COMPLETED" { Ok(()) } else { Err((signals, last)) }
    });
}

fn signal_argument(event: &Value) -> Option<String> {
    raw::text(event["workflowExecutionSignaledEventAttributes"]["input"]["payloads"][0]["data"].as_str()?)
}
