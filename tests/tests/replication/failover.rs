//! A namespace fails over while an SDK's workflow runs: the workflow continues in the other cluster, and both stores
//! hold the same bytes.

use serde_json::{Value, json};
use tests::{
    cli,
    pages::{self, Metrics},
    pair::{self, Keep},
    proxy::Proxy,
    raw::Client,
    request,
    sdk::{Language, Run, Sdk},
    server::Server,
    wait,
};

/// Two clusters, and an SDK with a worker on each.
struct World {
    server: Server,
    sdk: Sdk,
}

impl World {
    fn new(name: &str, language: Language) -> Self {
        let world = Self { server: Server::meridian(name, 2, &[]), sdk: Sdk::start(language) };
        for (name, cluster) in [("a", 0), ("b", 1)] {
            world.sdk.work(name, world.server.address(cluster), "queue");
        }
        world
    }

    fn a(&self) -> &str {
        self.server.address(0)
    }

    fn b(&self) -> &str {
        self.server.address(1)
    }

    fn start(&self, workflow: &str, args: Value) -> Run<'_> {
        self.sdk.run(self.a(), "queue", workflow, workflow, args)
    }

    /// Runs `meridian failover default --to CLUSTER` against one of the clusters.
    fn failover(&self, cluster: &str, asked: &str) {
        let _ = cli::meridian(&["failover", "default", "--to", cluster, "--address", asked]).ok();
    }

    /// Checks that both stores hold the same history, and returns its distinct versions.
    fn versions(&self, run: &Run<'_>, last: &str) -> Vec<Value> {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let stored = [self.a(), self.b()].map(|address| runtime.block_on(stored(address, &run.id, last)));
        assert_eq!(stored[0].0, stored[1].0, "bytes of the history of {}", run.id);
        let mut versions: Vec<_> = stored[0].1.iter().map(|event| event["version"].clone()).collect();
        versions.dedup();
        versions
    }
}

/// The history stored in the cluster at `address`, as bytes and as events, once its last event has the type `last`.
async fn stored(address: &str, id: &str, last: &str) -> (bytes::Bytes, Vec<Value>) {
    let client = Client::connect(address).await.expect("connect").without_redirection();
    let request = json!({"namespace": "default", "execution": {"workflowId": id}});
    wait::until_async(&format!("{last} of {id} at {address}"), async || {
        let (rpc, request) = ("GetWorkflowExecutionHistory", request.clone());
        let page = client.call(rpc, request.clone()).await.map_err(|refusal| refusal.to_string())?;
        // Read the bytes after the events: a standby may receive more events between the two calls.
        let bytes = client.call_for_bytes(rpc, request).await.map_err(|refusal| refusal.to_string())?;
        let events = page["history"]["events"].as_array().cloned().unwrap_or_default();
        let seen = events.last().map(|event| event["eventType"].clone());
        if seen == Some(format!("EVENT_TYPE_{last}").into()) { Ok((bytes, events)) } else { Err(format!("{seen:?}")) }
    })
    .await
}

/// The ids of the workflows that the cluster at `address` finds in its own store.
fn found_in(address: &str, query: &str) -> Value {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let response = runtime.block_on(async {
        let client = Client::connect(address).await.expect("connect").without_redirection();
        client.call("ListWorkflowExecutions", json!({"namespace": "default", "query": query})).await
    });
    let found = response.unwrap_or_else(|refusal| panic!("{query}: {refusal}"));
    let executions = found["executions"].as_array().cloned().unwrap_or_default();
    executions.into_iter().map(|execution| execution["execution"]["workflowId"].clone()).collect()
}

/// `a` is unresponsive, with its connections open. A call that `b` has forwarded to it ends when the namespace fails
/// over.
#[tokio::test]
async fn a_call_to_a_cluster_that_stands_still_ends_with_the_failover() {
    let [a, b] = pair::start("stands-still", Keep::OnDisk);
    let links = pair::join_by_links(&a, &b);
    pair::register(&a, "default");
    let client = Client::connect(b.address(0)).await.expect("connect");
    let start = async |id| client.call("StartWorkflowExecution", request::start(id, "queue")).await;
    wait::until_async("a start through b", async || start("before").await).await;

    links.iter().for_each(Proxy::clog);
    let failover = async {
        let pending = || {
            let metrics = Metrics::read(&pages::metrics(b.address(0)));
            metrics.sum("service_pending_requests", &[("operation", "StartWorkflowExecution")])
        };
        wait::until_async("b to forward the call", async || if 0.0 < pending() { Ok(()) } else { Err("no call") })
            .await;
        let to_b = json!({"namespace": "default", "replicationConfig": {"activeClusterName": "b"}});
        client.forcing().call("UpdateNamespace", to_b).await.expect("a forced failover");
    };
    let (waited, ()) = tokio::join!(start("meanwhile"), failover);
    let refusal = waited.expect_err("a does not answer").to_string();
    assert!(refusal.contains("cluster a does not respond, and the namespace has failed over from it"), "{refusal}");
    start("meanwhile").await.expect("b answers itself");
}

/// Generates one test per scenario and SDK.
macro_rules! scenarios {
    ($($(#[$doc:meta])* fn $name:ident($world:ident) $body:block)*) => {
        mod scenario {
            use super::*;
            $($(#[$doc])* pub(super) fn $name($world: &World) $body)*
        }
        mod python {
            use super::*;
            $(#[test] fn $name() {
                scenario::$name(&World::new(concat!("python-", stringify!($name)), Language::Python));
            })*
        }
        mod typescript {
            use super::*;
            $(#[test] fn $name() {
                scenario::$name(&World::new(concat!("typescript-", stringify!($name)), Language::TypeScript));
            })*
        }
        mod go {
            use super::*;
            $(#[test] fn $name() {
                scenario::$name(&World::new(concat!("go-", stringify!($name)), Language::Go));
            })*
        }
    };
}

scenarios! {
    /// Two activities, one of them retrying, a timer, a signal and a query, started on `a` and finished on `b`.
    fn workflow_finishes_on_the_other_side(world) {
        let run = world.start("Journey", json!(["Ada"]));
        run.until("place", &json!("platform"));
        world.failover("b", world.a());
        let run = run.at(world.b());
        assert_eq!(run.query("place"), json!("platform"));
        run.signal("board", json!(["12C"]));
        assert_eq!(run.result(), json!("Hello, Ada! Ticket 12C, attempt 3"));
        assert_eq!(run.at(world.a()).result(), run.result());
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED"), [json!("1"), json!("2")]);
    }

    /// A failover and a failback give the versions 1, 2, 11. The command works against either cluster.
    fn workflow_comes_back(world) {
        let run = world.start("Counter", json!([]));
        run.signal("add", json!([1]));
        run.until("total", &json!(1));
        world.failover("b", world.b());
        run.at(world.b()).signal("add", json!([10]));
        run.at(world.b()).until("total", &json!(11));
        world.failover("a", world.b());
        run.signal("add", json!([100]));
        run.until("total", &json!(111));
        run.signal("finish", json!([]));
        assert_eq!(run.result(), json!(111));
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED"), [json!("1"), json!("2"), json!("11")]);
    }

    /// Updates continue while the namespace fails over and back. Each is applied once.
    fn updates_continue_meanwhile(world) {
        let run = world.start("Account", json!([]));
        assert_eq!(run.update("deposit", json!([1])), json!(1));
        std::thread::scope(|scope| {
            let payers: Vec<_> = (0..4).map(|payer| scope.spawn({
                let run = &run;
                move || (0..10).for_each(|number| {
                    let at = if number % 2 == 0 { world.a() } else { world.b() };
                    let deposit = json!({"name": "deposit", "args": [1], "update": format!("{payer}-{number}")});
                    // A caller that gets no response retries with the same id.
                    wait::until("an answer", || run.at(at).ask("update", deposit.clone()).map(|_| ()));
                })
            })).collect();
            world.failover("b", world.a());
            world.failover("a", world.b());
            payers.into_iter().for_each(|payer| payer.join().expect("it pays"));
        });
        run.update("close", json!([]));
        assert_eq!(run.result(), json!(41));
        world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED");
    }

    /// An activity is running on a worker during the failover; it completes once.
    fn activity_runs_meanwhile(world) {
        let run = world.start("Gated", json!(["gate"]));
        run.until_activity_runs();
        world.failover("b", world.a());
        world.sdk.ask("open_gate", json!({"gate": "gate"})).expect("open the gate");
        assert_eq!(run.at(world.b()).result(), json!("through gate"));
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED"), [json!("1"), json!("2")]);
    }

    /// Search attributes are registered once, set at the start, changed by the workflow, and found in both clusters
    /// before and after the failover.
    fn search_attributes_come_along(world) {
        for (name, kind) in [("Shop", "Keyword"), ("Size", "Int"), ("Tags", "KeywordList"), ("Stage", "Keyword")] {
            let create = ["operator", "search-attribute", "create", "--name", name, "--type", kind];
            let _ = cli::temporal(world.a(), &create).ok();
        }
        let registered = || {
            let listed = cli::temporal(world.b(), &["operator", "search-attribute", "list", "-o", "json"]).json();
            listed["customAttributes"].clone()
        };
        let all = json!({
            "Shop": "INDEXED_VALUE_TYPE_KEYWORD", "Size": "INDEXED_VALUE_TYPE_INT",
            "Tags": "INDEXED_VALUE_TYPE_KEYWORD_LIST", "Stage": "INDEXED_VALUE_TYPE_KEYWORD",
        });
        wait::until_eq(&all, registered);
        let start = json!({
            "address": world.a(), "queue": "queue", "id": "labelled", "workflow": "Labelled", "args": [],
            "attributes": {"Shop": "north", "Size": 7, "Tags": ["fragile", "express"]},
        });
        world.sdk.ask("start", start).expect("start");
        let run = world.sdk.known(world.a(), "labelled");
        run.signal("enter", json!(["packing"]));
        let everywhere = |query: &str, expected: Value| {
            for address in [world.a(), world.b()] {
                wait::until_eq(&expected, || found_in(address, query));
            }
        };
        everywhere("Shop = 'north' AND Size > 5 AND Tags = 'express' AND Stage = 'packing'", json!(["labelled"]));
        world.failover("b", world.a());
        run.at(world.b()).signal("enter", json!(["shipping"]));
        everywhere("Stage = 'shipping' AND Tags IN ('fragile')", json!(["labelled"]));
        everywhere("Stage = 'packing'", json!([]));
        run.at(world.b()).signal("finish", json!([]));
        everywhere("Shop = 'north' AND ExecutionStatus = 'Completed'", json!(["labelled"]));
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED"), [json!("1"), json!("2")]);
    }

    /// A parent and its children fail over together, with their pending external requests.
    fn family_fails_over(world) {
        let run = world.start("Family", json!([true]));
        world.failover("b", world.a());
        let run = run.at(world.b());
        run.signal("go_on", json!([]));
        assert_eq!(run.result(), json!(["part one", "part two", "cancelled", "nobody"]));
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED").last(), Some(&json!("2")));
    }

    /// A cron workflow continues in the other cluster. So do clients that use every kind of start.
    fn starts_and_schedules_continue_elsewhere(world) {
        let start = |at: &str, id: &str, workflow: &str, options: Value| {
            let mut request = json!({"address": at, "queue": "queue", "id": id, "workflow": workflow, "args": []});
            request.as_object_mut().expect("an object").extend(options.as_object().expect("an object").clone());
            world.sdk.ask("start", request).expect("start");
        };
        start(world.a(), "repeated", "Repeated", json!({"cron": "@every 1s"}));
        let repeated = world.sdk.known(world.a(), "repeated");
        repeated.until("runs", &json!(1));
        world.failover("b", world.a());
        let repeated = repeated.at(world.b());
        repeated.until("runs", &json!(3));
        repeated.ask("terminate", json!({})).expect("terminate");
        start(world.b(), "eager", "Journey", json!({"args": ["Ada"], "eager": true}));
        let eager = world.sdk.known(world.b(), "eager");
        eager.signal("board", json!(["12C"]));
        assert_eq!(eager.result(), json!("Hello, Ada! Ticket 12C, attempt 3"));
        for balance in [5, 10] {
            let deposit = json!({
                "address": world.a(), "queue": "queue", "id": "account", "workflow": "Account", "name": "deposit",
                "args": [5],
            });
            assert_eq!(world.sdk.ask("update_with_start", deposit), Ok(json!(balance)));
        }
        let account = world.sdk.known(world.b(), "account");
        world.failover("a", world.b());
        account.at(world.a()).update("close", json!([]));
        assert_eq!(account.result(), json!(10));
        assert_eq!(world.versions(&account, "WORKFLOW_EXECUTION_COMPLETED").last(), Some(&json!("11")));
    }

    /// A timer fires after the failover.
    fn timer_falls_due_meanwhile(world) {
        let run = world.start("Sleeper", json!([1_500]));
        wait::until("the timer", || {
            let status = run.ask("status", json!({}))?;
            if status == "RUNNING" { Ok(()) } else { Err(status.to_string()) }
        });
        world.failover("b", world.b());
        assert_eq!(run.at(world.b()).result(), json!("awake"));
        assert_eq!(world.versions(&run, "WORKFLOW_EXECUTION_COMPLETED").last(), Some(&json!("2")));
    }
}
