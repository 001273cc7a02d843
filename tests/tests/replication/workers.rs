//! Workers that stay connected to one cluster while their namespace fails over.

use serde_json::json;
use tests::{
    cli,
    pair::{self, Keep},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

#[test]
fn in_the_examples_a_worker_follows_a_failover() {
    let [a, b] = pair::start_as_deployed("workers-follow");
    let sdk = work_at(&a, &b);
    let fail_over = || cli::meridian(&["failover", "default", "--to", "b", "--address", a.address(0)]);
    wait::until("the failover", || fail_over().success.then_some(()).ok_or("refused"));
    assert_eq!(sdk.run(a.address(0), "orders", "after", "Greeting", json!(["Ada"])).result(), json!("Hello, Ada!"));
}

#[test]
fn a_drill_does_not_fail_over_to_a_cluster_without_workers() {
    let [a, b] = pair::start("workers-stranded", Keep::InMemory);
    let _sdk = work_at(&a, &b);
    let ask = |words: &str| cli::meridian(&Vec::from_iter(words.split(' ').chain(["--address", a.address(0)])));
    wait::until("b to be ready", || ask("failover default --to b --plan").success.then_some(()).ok_or("not yet"));
    let drill = ask("drill run default --to b --workers orders --stay 1s -o json");
    assert!(!drill.success && drill.out.contains("0 at b, and a does not forward polls"), "{drill:?}");
    assert_eq!(ask("status -o json").json()["namespaces"][0]["failover_version"], 1);
}

/// Starts a worker for the task queue `orders` at `a`, and has it finish a workflow.
fn work_at(a: &Server, b: &Server) -> Sdk {
    pair::join(a, b);
    pair::register(a, "default");
    let sdk = Sdk::start(Language::Python);
    sdk.work("main", a.address(0), "orders");
    assert_eq!(sdk.run(a.address(0), "orders", "before", "Greeting", json!(["Ada"])).result(), json!("Hello, Ada!"));
    sdk
}
