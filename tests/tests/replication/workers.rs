//! Workers that stay at one cluster while their namespace moves.

use serde_json::json;
use tests::{
    cli, pair,
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

#[test]
fn in_the_examples_a_worker_follows_a_failover() {
    let [a, b] = pair::start_as_deployed("workers-follow");
    let sdk = work_at(&a, &b);
    let moved = || cli::meridian(&["failover", "default", "--to", "b", "--address", a.address(0)]);
    wait::until("the failover", || moved().success.then_some(()).ok_or("refused"));
    assert_eq!(sdk.run(a.address(0), "orders", "after", "Greeting", json!(["Ada"])).result(), json!("Hello, Ada!"));
}

/// A worker of the task queue `orders` at `a`, which has finished a workflow.
fn work_at(a: &Server, b: &Server) -> Sdk {
    pair::join(a, b);
    pair::register(a, "default");
    let sdk = Sdk::start(Language::Python);
    sdk.work("main", a.address(0), "orders");
    assert_eq!(sdk.run(a.address(0), "orders", "before", "Greeting", json!(["Ada"])).result(), json!("Hello, Ada!"));
    sdk
}
