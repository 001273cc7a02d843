//! Two clusters and a witness decide automatically where a namespace is active.

use std::{convert::Infallible, fs, time::Duration};

use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use proto::{
    grpc::BytesCodec,
    meridian::quorum::v1::{GreetResponse, Member},
};
use scratch_postgres::link::Link;
use serde_json::json;
use tests::{
    cli, pages,
    pair::{self, Keep},
    provision,
    quorum::{Quorum, Witness},
    raw::Client,
    request,
    server::Server,
    wait,
};
use tokio::{net::TcpListener, runtime::Runtime};
use tonic::{Response, Status, body::Body};

const AUTOMATIC: [&str; 6] = ["policy", "shop", "--mode=automatic", "--durability=local", "--detection", "fast"];

fn start(address: &str, id: &str) -> cli::Outcome {
    cli::temporal(address, &["workflow", "start", "-n", "shop", "--type=T", "--task-queue=q", "--workflow-id", id])
}

#[test]
fn a_policy_that_the_active_cluster_has_not_accepted_comes_with_a_warning() {
    let mut quorum = Quorum::start("quorum-unleased");
    let _ = quorum.at_b(&["policy", "shop", "--mode", "recommend"]).ok();
    quorum.a.kill();
    let set = wait::until("a leader", || Some(quorum.at_b(&AUTOMATIC)).filter(|it| it.success).ok_or("none yet"));
    assert!(set.err.contains("takes effect once cluster a has accepted a lease"), "{set:?}");
}

#[test]
fn a_witness_has_health_checks_and_reports_a_lost_majority() {
    let address = format!("127.0.0.1:{}", scratch_ports::free_port(1));
    let settings = format!("global: {{metrics: {{prometheus: {{listenAddress: '{address}'}}}}}}");
    let witness = Witness::start_with("witness-metrics-witness", &settings);
    wait::until("the witness to listen", || std::net::TcpStream::connect(&address).map(drop));
    for path in ["/health/live", "/health/ready", "/healthz", "/readyz"] {
        assert_eq!(pages::page(&address, path), (200, "ok\n".to_owned()), "{path}, before there is a quorum");
    }
    let [a, b] = pair::start_forwarding_all("witness-metrics", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let mut quorum = Quorum::found(a, b, witness);
    let until = |what: &str, expected: [f64; 2]| {
        wait::until(what, || {
            let metrics = pages::Metrics::read(&address);
            let found = ["quorum_leader", "quorum_spare_members"].map(|name| metrics.sum(name, &[("cluster", "w")]));
            if found == expected { Ok(metrics) } else { Err(metrics) }
        })
    };
    let metrics = until("a leader and a spare member", [1.0, 1.0]);
    assert!(0.0 < metrics.sum("process_resident_memory_bytes", &[]), "{}", metrics.text());
    assert!(!metrics.text().contains("quorum_lease_seconds"), "a witness has no lease: {}", metrics.text());

    quorum.a.kill();
    quorum.b.kill();
    until("the loss of the majority", [0.0, 0.0]);
    assert_eq!(pages::page(&address, "/health/live").0, 200, "a restart of the witness would not help");
}

#[test]
fn a_cluster_that_dies_is_replaced_and_comes_back_as_the_standby() {
    let mut quorum = Quorum::start("quorum-replaces");
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--durability=local"]).ok();
    let _ = start(quorum.a.address(0), "before").ok();

    quorum.a.kill();
    quorum.until_active("b");
    wait::until("b to answer", || start(quorum.b.address(0), "after").success.then_some(()).ok_or("refused"));
    let journal = quorum.at_b(&["quorum", "journal", "-o", "json"]).json();
    let entries = journal["deeds"].as_array().expect("deeds");
    let failover = entries.iter().find(|entry| entry["kind"] == "moved").expect("it was moved");
    let (what, from, to, who) = (&failover["what"], &failover["from"], &failover["to"], &failover["who"]);
    assert_eq!([what, from, to, who], ["shop", "a", "b", "the quorum"], "{failover}");

    quorum.a.restart();
    // The former active cluster forwards the call.
    wait::until("a to pass on", || start(quorum.a.address(0), "through-a").success.then_some(()).ok_or("refused"));
    let refused = quorum.at_a(&["failover", "shop", "--to", "b"]);
    assert!(refused.success, "it is there already: {refused:?}");
    let _ = quorum.at_b(&["failover", "shop", "--to", "a"]).ok();
    quorum.until_active("a");
    let _ = start(quorum.b.address(0), "at-home").ok();
}

#[test]
fn a_cluster_whose_database_dies_is_replaced_and_takes_the_namespace_back_later() {
    let database = scratch_postgres::Server::start(&["fsync=off"]);
    let link = Link::to_postgres(database.folder());
    let clusters = pair::start_forwarding_all_on_linked_postgres("quorum-store", &link, &database, &database.create());
    let quorum = Quorum::of("quorum-store", clusters);
    let _ = quorum.at_a(&AUTOMATIC).ok();
    let _ = start(quorum.a.address(0), "before").ok();

    database.kill();
    quorum.until_active("b");
    wait::until("b to answer", || start(quorum.b.address(0), "after").success.then_some(()).ok_or("refused"));

    database.restart();
    let fail_back = ["failover", "shop", "--to", "a"];
    wait::until("a to take it back", || quorum.at_b(&fail_back).success.then_some(()).ok_or("refused"));
    let _ = cli::temporal(quorum.a.address(0), &["workflow", "describe", "-n", "shop", "-w", "after"]).ok();
}

#[test]
fn another_cluster_has_every_write_as_long_as_one_confirms_it() {
    let mut quorum = Quorum::start("quorum-durability");
    let _ = quorum.at_a(&[&AUTOMATIC[..], &["--durability", "remote"]].concat()).ok();
    let confirmed_by = |server: &Server| {
        let policies = cli::meridian(&["policy", "shop", "-o", "json", "--address", server.address(0)]).json();
        policies["policies"][0]["confirmed_by"].clone()
    };
    wait::until_eq(&json!("b"), || confirmed_by(&quorum.a));
    let _ = start(quorum.a.address(0), "confirmed").ok();
    quorum.a.kill();
    quorum.until_active("b");
    let found = ["workflow", "describe", "-n", "shop", "-w", "confirmed"];
    let _ = cli::temporal(quorum.b.address(0), &found).ok();

    // No synchronous replica is left, so the cluster continues alone.
    wait::until("b to answer", || start(quorum.b.address(0), "alone").success.then_some(()).ok_or("refused"));
    quorum.a.restart();
    wait::until_eq(&json!("a"), || confirmed_by(&quorum.b));
    quorum.a.kill();
    wait::until("b to answer", || start(quorum.b.address(0), "alone-again").success.then_some(()).ok_or("refused"));
    let journal = quorum.at_b(&["quorum", "journal"]).ok();
    assert!(journal.contains("is confirmed by no other cluster"), "{journal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_behind_a_running_workflow_task_is_confirmed_and_survives_its_cluster() {
    let mut quorum = Quorum::start("quorum-buffered");
    let _ = quorum.at_a(&[&AUTOMATIC[..], &["--durability", "remote"]].concat()).ok();
    let confirmed_by = || quorum.at_a(&["policy", "shop", "-o", "json"]).json()["policies"][0]["confirmed_by"].clone();
    wait::until_eq(&json!("b"), confirmed_by);
    let call = async |server: &Server, rpc, fields| {
        let (client, request) =
            (Client::connect(server.address(0)).await, request::merged(fields, json!({"namespace": "shop"})));
        client
            .expect("connect")
            .call_with_retries(rpc, request)
            .await
            .unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
    };
    let poll = json!({"taskQueue": {"name": "q"}, "identity": "worker"});
    let start = request::merged(request::start("w", "q"), json!({"workflowTaskTimeout": "120s"}));
    call(&quorum.a, "StartWorkflowExecution", start).await;
    call(&quorum.a, "PollWorkflowTaskQueue", poll.clone()).await;
    call(&quorum.a, "SignalWorkflowExecution", request::signal("w")).await;

    quorum.a.kill();
    quorum.until_active("b");
    let task = call(&quorum.b, "PollWorkflowTaskQueue", poll).await;
    let events = task["history"]["events"].as_array().expect("a task");
    let signals = events.iter().filter(|event| event["eventType"] == "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED");
    assert_eq!(signals.count(), 1, "{task}");
}

#[test]
fn without_a_majority_a_failover_needs_an_explicit_override() {
    let mut quorum = Quorum::start("quorum-without-majority");
    let _ = quorum.at_a(&AUTOMATIC).ok();
    // The policy may have been committed without b.
    let mode_at_b = || quorum.at_b(&["policy", "shop", "-o", "json"]).json()["policies"][0]["mode"].clone();
    wait::until_eq(&json!("automatic"), mode_at_b);
    quorum.a.kill();
    quorum.witness.kill();

    let force = ["failover", "shop", "--to", "b", "--force", "--yes"];
    let refused = quorum.at_b(&force).refused();
    assert!(refused.contains("the quorum has no majority now"), "{refused}");
    let _ = quorum.at_b(&[&force[..], &["--without-quorum"]].concat()).ok();
    let _ = start(quorum.b.address(0), "forced").ok();

    // The quorum records the failover once it has a majority again.
    quorum.witness.restart();
    wait::until("the journal to say it", || {
        let journal = quorum.at_b(&["quorum", "journal", "-o", "json"]).json();
        let last = journal["deeds"].as_array().and_then(|entries| entries.last().cloned()).unwrap_or_default();
        let is_recorded = last["to"] == "b" && last["why"] == "it was moved without the quorum";
        if is_recorded { Ok(()) } else { Err(last) }
    });
    quorum.a.restart();
    wait::until("a to pass on", || start(quorum.a.address(0), "through-a").success.then_some(()).ok_or("refused"));
}

#[test]
fn while_it_is_paused_a_cluster_needs_no_majority() {
    let mut quorum = Quorum::start("quorum-paused");
    let file = provision::scratch("policies").join("policies.yaml");
    fs::write(&file, "policies: {shop: {mode: automatic, durability: local, detection: fast}}\n")
        .expect("write the policies");
    let apply = ["apply", "-f", file.to_str().expect("a path")];
    let would = quorum.at_a(&[&apply[..], &["--dry-run"]].concat()).ok();
    assert_eq!(would, "Namespace shop: automatic, would change.\n");
    assert_eq!(quorum.at_a(&apply).ok(), "Namespace shop: automatic, changed.\n");
    // The majority that decided need not include `b`.
    wait::until_eq(&true, || quorum.at_b(&[&apply[..], &["--dry-run"]].concat()).ok().contains("unchanged"));
    assert_eq!(quorum.at_b(&apply).ok(), "Namespace shop: automatic, unchanged.\n");
    let _ = quorum.at_a(&["quorum", "pause", "--reason", "maintenance"]).ok();
    quorum.b.kill();
    quorum.witness.kill();
    wait::until("the loss to be seen", || {
        let status = quorum.at_a(&["quorum", "status", "-o", "json"]).json();
        if status["leader"].is_null() { Ok(()) } else { Err(status) }
    });
    let _ = start(quorum.a.address(0), "alone").ok();

    quorum.witness.restart();
    quorum.b.restart();
    let _ = wait::until("the quorum to decide", || match quorum.at_a(&["quorum", "resume"]) {
        outcome if outcome.success => Ok(outcome.out),
        outcome => Err(outcome.err),
    });
    let _ = start(quorum.a.address(0), "leased").ok();
}

#[test]
fn load_balancers_learn_where_a_namespace_is_served() {
    let quorum = Quorum::start("quorum-pages");
    let page = |server: &Server, question: &str| {
        pages::page(&pages::http(server.address(0)), &format!("/namespaces/shop/{question}"))
    };
    let expected = [(200, "active here\n".to_owned()), (200, "active here\n".to_owned())];
    assert_eq!(["active", "served"].map(|question| page(&quorum.a, question)), expected);
    let elsewhere = "passes on to a\n".to_owned();
    assert_eq!(page(&quorum.b, "active"), (503, elsewhere.clone()));
    assert_eq!(page(&quorum.b, "served"), (200, elsewhere));
    let unknown = pages::page(&pages::http(quorum.b.address(0)), "/namespaces/none/active");
    assert_eq!(unknown, (404, "there is no such namespace\n".to_owned()));
}

#[test]
fn a_policy_that_cannot_be_kept_is_refused() {
    let [a, b] = pair::start("quorum-refused", Keep::InMemory);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let at_a = |arguments: &[&str]| cli::meridian(&[arguments, &["--address", a.address(0)]].concat());
    let refused = at_a(&AUTOMATIC).refused();
    assert!(refused.contains("there is no quorum"), "{refused}");
    let _ = at_a(&["quorum", "add", "b"]).ok();
    let refused = at_a(&AUTOMATIC).refused();
    assert!(refused.contains("needs a quorum of at least three members"), "{refused}");
    let refused = at_a(&["policy", "shop", "--mode", "recommend", "--order", "a,c"]).refused();
    assert!(refused.contains("policy.order: namespace shop is not in cluster c"), "{refused}");
    let policy = at_a(&["policy", "shop", "--mode", "recommend", "--max-lag", "5s", "-o", "json"]).json();
    assert_eq!(policy["policies"][0]["order"], json!(["a", "b"]));
    let refused = at_a(&["quorum", "remove", "b"]).refused();
    assert!(refused.contains("the policy of namespace shop needs this member"), "{refused}");
    let refused = at_a(&["quorum", "add", "c"]).refused();
    assert!(refused.contains("cluster c is not connected here"), "{refused}");
}

/// Answers every call at an address with the greeting of a witness `w` that lacks the newest rules, until it is dropped.
fn outdated_witness(address: &str) -> Runtime {
    let member = Member { id: 7, name: "w".into(), is_witness: true, ..Member::default() };
    let greeting = GreetResponse { member: Some(member), finalized_rules: 2, ..GreetResponse::default() };
    let greeting = bytes::Bytes::from(greeting.encode_to_vec());
    let greet = tower::service_fn(move |_| std::future::ready(Ok::<_, Status>(Response::new(greeting.clone()))));
    let service = service_fn(move |request: http::Request<Incoming>| {
        let (mut grpc, greet) = (tonic::server::Grpc::new(BytesCodec), greet.clone());
        async move { Ok::<_, Infallible>(grpc.unary(greet, request.map(Body::new)).await) }
    });
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind(address)).expect("a free port");
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    runtime
}

#[test]
fn an_outdated_witness_is_refused_by_name_with_the_way_out() {
    const REFUSAL: &str = "witness w runs a release before 0.5: upgrade it to 0.5 or 0.6";
    let mut quorum = Quorum::start("quorum-outdated");
    let members = |quorum: &Quorum| quorum.at_a(&["quorum", "status", "-o", "json"]).json()["members"].clone();
    quorum.witness.kill();
    let _outdated = outdated_witness(quorum.witness.address());
    wait::until("the status to name it", || {
        let status = quorum.at_a(&["quorum", "status"]);
        status.out.contains(REFUSAL).then_some(()).ok_or(status)
    });
    let refused = quorum.at_a(&["quorum", "add", "--witness", quorum.witness.address()]).refused();
    assert!(refused.contains(REFUSAL), "{refused}");
    assert_eq!(members(&quorum).as_array().map(Vec::len), Some(3), "its new store is not admitted");
    assert_eq!(quorum.a.count_logged(REFUSAL), 1);
}

#[test]
fn the_quorum_continues_when_its_leader_is_removed_and_keeps_running() {
    let quorum = Quorum::start("quorum-leader-leaves");
    let leader = || quorum.at_b(&["quorum", "status", "-o", "json"]).json()["leader"].as_str().map(str::to_owned);
    let removed = wait::until("a leader", || leader().ok_or("none"));
    let asked = |words: &[&str]| if removed == "b" { quorum.at_a(words) } else { quorum.at_b(words) };
    let _ = asked(&["quorum", "remove", &removed]).ok();
    wait::until("another decision", || asked(&["quorum", "pause"]).success.then_some(()).ok_or("refused"));
    let status = asked(&["quorum", "status", "-o", "json"]).json();
    assert_eq!(status["members"].as_array().map(Vec::len), Some(2), "{status}");
    assert_ne!(status["leader"], *removed);
}

#[test]
fn a_witness_that_requires_a_secret_joins_clusters_that_share_it() {
    let folder = provision::scratch("quorum-secrets");
    let [secret, other] = ["secret", "other"].map(|name| {
        fs::write(folder.join(name), format!("a-{name}-that-is-long-enough\n")).expect("write a secret");
        folder.join(name).display().to_string()
    });
    let [a, b] = pair::start_with_global("quorum-secrets", Keep::OnDisk, &format!("clusterTokens: {{w: {secret}}}"));
    pair::join(&a, &b);
    let quorum = |words: &[&str]| cli::meridian(&[&["quorum"], words, &["--address", a.address(0)]].concat());
    let _ = quorum(&["add", "b"]).ok();
    let witness =
        |name, file| Witness::start_with(name, &format!("global: {{clusterTokens: {{a: {file}, b: {file}}}}}"));

    let stranger = witness("quorum-secrets-stranger", &other);
    wait::until("a refusal", || {
        let said = quorum(&["add", "--witness", stranger.address()]).refused();
        said.contains("did not present a secret that it shares with witness w").then_some(()).ok_or(said)
    });
    let known = witness("quorum-secrets-witness", &secret);
    wait::until("it to join", || quorum(&["add", "--witness", known.address()]).success.then_some(()).ok_or("refused"));
    wait::until_eq(&json!(1), || quorum(&["status", "-o", "json"]).json()["spare"].clone());
}

/// When the witness is back, it applies many log entries in one batch.
#[test]
fn every_failover_is_in_the_log_of_every_member() {
    let mut quorum = Quorum::start("quorum-logs");
    let _ = quorum.at_a(&["policy", "shop", "--mode=automatic", "--durability=local"]).ok();
    quorum.witness.kill();
    for to in ["b", "a"] {
        let failover = || quorum.at_a(&["failover", "shop", "--to", to]).success.then_some(()).ok_or("refused");
        wait::until("a failover", failover);
    }
    quorum.witness.restart();
    let journal = quorum.at_a(&["quorum", "journal", "-o", "json"]).json();
    let failovers = journal["deeds"].as_array().expect("deeds").iter().filter(|entry| entry["kind"] == "moved").count();
    assert!(2 <= failovers, "{journal}");
    wait::until_eq(&failovers, || quorum.witness.log().lines().filter(|line| line.contains("failover from ")).count());
}

#[test]
fn a_cluster_whose_database_was_always_slow_is_replaced() {
    let database = scratch_postgres::shared();
    let link = Link::to_postgres(database.folder());
    let clusters = pair::start_forwarding_all_on_linked_postgres("quorum-slow", &link, database, &database.create());
    let quorum = Quorum::of("quorum-slow", clusters);
    // Writes are timed only once there is a policy. Each takes one round trip, and the limit is 250 ms.
    link.delay(Duration::from_millis(300));
    let policy = ["policy", "shop", "--mode=automatic", "--durability=local", "--minimum-stay", "1s"];
    wait::until("the policy", || quorum.at_b(&policy).success.then_some(()).ok_or("refused"));
    quorum.until_active("b");
    let journal = quorum.at_b(&["quorum", "journal"]).ok();
    assert!(journal.contains("cluster a: its store "), "{journal}");
}

#[test]
fn options_of_a_policy_stay_until_they_are_given_again() {
    let quorum = Quorum::start("quorum-options");
    let set =
        |words: &str| quorum.at_a(&Vec::from_iter("policy shop -o json --mode".split(' ').chain(words.split(' '))));
    let options = |outcome: cli::Outcome| {
        let policy = &outcome.json()["policies"][0];
        json!(["order", "minimum_stay_seconds", "returns", "durability"].map(|name| policy[name].clone()))
    };
    let _ = set("automatic --order b,a --minimum-stay 1h --durability remote").ok();
    assert_eq!(options(set("automatic --returns")), json!([["b", "a"], 3600, true, "remote"]));
    let advised = set("recommend --no-returns");
    assert!(advised.err.contains("its durability is local now"), "{advised:?}");
    assert_eq!(options(advised), json!([["b", "a"], 3600, false, "local"]));
}

#[test]
fn the_file_of_a_witness_is_validated_as_one() {
    let file = provision::scratch("witness-file").join("witness.yaml");
    let validate = |more: &str| {
        fs::write(&file, format!("witness: {{name: w, rpcAddress: 'w:1', bindOnLocalHost: true, file: w.db{more}}}"))
            .expect("write");
        cli::meridian(&["validate-config", &file.display().to_string(), "-o", "json"])
    };
    assert_eq!(validate(", grpcPort: 1").json()["valid"], true);
    assert!(validate("").err.contains("has a problem"));
}
