//! TLS-only clusters, accessed by the SDKs, the published CLI, our CLI and each other. A party with the wrong identity
//! is refused, and the log says why. Certificates are rotated while everything runs.

use std::{fs, net::UdpSocket};

use serde_json::json;
use tests::{
    apart::Apart,
    certificates::{Authority, Environment},
    cli,
    load::{Load, RetryingClient},
    raw::Client,
    sdk::{Language, Sdk},
    secured, wait,
};

/// The example in `deploy/tls`, with the certificates that its script generates.
#[test]
fn the_example_starts_as_it_stands() {
    let [a, b] = secured::pair("tls-example", None);
    let client = a.environment();
    secured::join(&a, &b, &client);
    let list = cli::temporal_with(&client, &["operator", "cluster", "list", "--address", a.address()]).ok();
    assert!(list.contains(b.address()), "{list}");
}

#[test]
fn a_party_with_the_wrong_identity_is_refused() {
    let ca = Authority::new("refusals");
    let stranger = Authority::in_folder(ca.folder(), "stranger");
    let [a, _b] = secured::pair("tls-refusals", Some(&ca));
    ca.issue("known", "known.example");
    ca.issue_expired("old", "known.example");
    stranger.issue("unknown", "known.example");
    let connect = |environment: &Environment| {
        let ours = cli::meridian_with(environment, &["status", "--address", a.address()]);
        let theirs = cli::temporal_with(environment, &["operator", "namespace", "list", "--address", a.address()]);
        [ours, theirs]
    };
    let _ = connect(&ca.environment(Some("known"), None)).map(cli::Outcome::ok);
    // Checks our command's error and the server's log.
    let check = |authority: &Authority, shows, expects, said: &str, logged: &str| {
        let [ours, _theirs] = connect(&authority.environment(shows, expects)).map(cli::Outcome::refused);
        assert_eq!(ours.trim_end(), format!("meridian: {} {said}", a.address()));
        a.until_logged(logged);
    };
    let not_believed =
        |why: &str| format!("failed the TLS handshake: it does not accept the certificate presented to it ({why})");
    let missing = "requires a client certificate (mTLS); use --tls-cert-path and --tls-key-path";
    check(&ca, None, None, missing, "it presented no certificate, and one is required");
    check(
        &ca,
        Some("unknown"),
        None,
        &not_believed("unknown CA"),
        "unknown CA: its certificate is not signed by a CA that is trusted here",
    );
    check(&ca, Some("old"), None, &not_believed("expired"), "its certificate has expired or is not valid yet");
    let stranger_says = "failed the TLS handshake: unknown CA: its certificate is not signed by a CA that is trusted \
        here; specify the CA with --tls-ca-path";
    check(
        &stranger,
        Some("known"),
        None,
        stranger_says,
        "it does not accept the certificate presented to it (unknown CA)",
    );
    check(
        &ca,
        Some("known"),
        Some("elsewhere"),
        "failed the TLS handshake: wrong name: its certificate is for another name; specify the certificate's name \
         with --tls-server-name",
        "it does not accept the certificate presented to it (bad certificate)",
    );
    let [ours, _theirs] = connect(&Environment::default()).map(cli::Outcome::refused);
    assert!(ours.contains(" requires TLS; use --tls, "), "{ours}");
    a.until_logged("it does not speak TLS");
}

#[test]
fn sdks_work_by_tls() {
    let ca = Authority::new("sdks");
    let [a, b] = secured::pair("tls-sdks", Some(&ca));
    ca.issue("client", "client.example");
    let client = ca.environment(Some("client"), None);
    secured::join(&a, &b, &client);
    secured::register(&a, &b, &client);
    for (language, queue) in [(Language::Python, "python"), (Language::TypeScript, "typescript")] {
        let sdk = Sdk::start_with(language, &client);
        sdk.work("main", a.address(), queue);
        let run = sdk.run(a.address(), queue, queue, "Greeting", json!(["Ada"]));
        assert_eq!(run.result(), json!("Hello, Ada!"));
        // The workflow is replicated to the other cluster.
        let copy = run.at(b.address());
        wait::until("the workflow on the other cluster", || match copy.ask("status", json!({})) {
            Ok(status) if status == json!("COMPLETED") => Ok(()),
            other => Err(other),
        });
    }
}

/// A cluster named `b` whose certificate is for `x`.
#[test]
fn a_peer_is_the_cluster_that_its_certificate_names() {
    let ca = Authority::new("impostor");
    let [a, mut b] = secured::pair("tls-impostor", Some(&ca));
    ca.issue("client", "client.example");
    let client = ca.environment(Some("client"), None);
    secured::join(&a, &b, &client);
    ca.issue("b", "x");
    b.restart();
    a.until_logged("a caller claims to be a different cluster than it authenticated as");
    a.until_logged("wrong name: its certificate is for another name");
}

#[test]
fn an_expired_certificate_is_reported_and_a_bad_one_changes_nothing() {
    let ca = Authority::new("ended");
    let [a, mut b] = secured::pair("tls-ended", Some(&ca));
    ca.issue("client", "client.example");
    let client = ca.environment(Some("client"), None);
    fs::write(ca.folder().join("a.key"), "no key").expect("write a file");
    a.until_logged("cannot reload certificates; keeping the old ones");
    let _ = cli::meridian_with(&client, &["status", "--address", a.address()]).ok();
    assert!(a.metric("certificate_refresh_failures") > 0.0);

    ca.issue_expired("b", "b");
    b.restart();
    b.until_logged("a certificate has expired, or is about to");
    // One for the listener, and one for calls to the other cluster.
    wait::until_eq(&2.0, || b.metric("certificates_expired"));
    let _ = cli::meridian_with(&client, &["status", "--address", b.address()]).refused();
    b.until_logged("it does not accept the certificate presented to it (expired)");
    let (code, reason) = tests::pages::page(&tests::pages::http(b.address()), "/routable");
    assert!(code == 503 && reason.contains("certificate has expired"), "{code} {reason}");
}

/// All certificates are replaced by those of another CA while workflows run on one cluster and replicate to the other.
/// Nothing is disrupted.
#[test]
fn every_certificate_is_replaced_under_load() {
    let ca = Authority::new("replaced");
    let [a, b] = secured::pair("tls-replaced", Some(&ca));
    ca.issue("client", "client.example");
    let client = ca.environment(Some("client"), None);
    secured::join(&a, &b, &client);
    secured::register(&a, &b, &client);
    let sdk = Sdk::start_with(Language::Python, &client);
    sdk.work("main", a.address(), "queue");
    let mut started = 0;
    let mut work = || {
        let ids = (started..started + 20).map(|number| format!("workflow-{number}"));
        started += 20;
        let runs: Vec<_> = ids.map(|id| sdk.run(a.address(), "queue", &id, "Greeting", json!(["Ada"]))).collect();
        runs.iter().for_each(|run| assert_eq!(run.result(), json!("Hello, Ada!")));
    };
    work();
    // The first verification opens a connection of its own, which the one in the background then uses.
    for server in [&a, &b] {
        let _ = cli::meridian_with(&client, &["replication", "verify", "default", "--address", server.address()]).ok();
    }
    let connections = || [&a, &b].map(|server| server.metric("tls_connections"));
    let before = connections();
    // Trust both CAs for a while, or the first server to switch would be refused.
    let next = Authority::in_folder(ca.folder(), "next");
    let (old, new) = (ca.pem(), next.pem());
    secured::replace([&a, &b], || ca.is_replaced_by(&[&old, &new]));
    work();
    secured::replace([&a, &b], || ["a", "b"].iter().for_each(|cluster| next.issue(cluster, cluster)));
    work();
    secured::replace([&a, &b], || ca.is_replaced_by(&[&new]));
    work();
    assert_eq!(connections(), before, "connections live on, and so do the streams on them");
    for server in [&a, &b] {
        assert_eq!(server.metric("tls_handshakes_refused"), 0.0);
    }
    // The old certificates are rejected, and the new ones are accepted.
    let connect = |client| cli::temporal_with(client, &["operator", "namespace", "list", "--address", a.address()]);
    let _ = connect(&client).refused();
    next.issue("client", "client.example");
    let _ = connect(&client).ok();
}

/// The hosts of one cluster have all their certificates replaced under load, and are then restarted one by one.
#[tokio::test(flavor = "multi_thread")]
async fn hosts_reach_each_other_by_tls_alone() {
    let ca = Authority::new("hosts");
    ca.issue("host", "host");
    let services = ["frontend", "history", "history", "matching", "worker"];
    let mut cluster = Apart::start_by_tls("tls-hosts", &ca, scratch_postgres::shared(), &services);
    let addresses = cluster.addresses();
    let request = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
    RetryingClient::new(addresses.clone()).call("RegisterNamespace", request).await.expect("registered");
    let load = Load::on(&addresses);
    load.more(ACKS_PER_STEP).await;
    let log = tests::server::Server::log;

    // An outsider's gossip is ignored, and its calls are refused.
    let port: u16 = addresses[0].rsplit_once(':').expect("a port").1.parse().expect("a number");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.send_to(b"I am a host", ("127.0.0.1", port + 20)).expect("sent");
    wait::until("a line about gossip", || {
        match log(&cluster.hosts[0].1).contains("ignoring gossip that is not signed") {
            true => Ok(()),
            false => Err(cluster.hosts[0].1.process().log_tail()),
        }
    });
    let inside = format!("127.0.0.1:{}", port + 110);
    let _ = cli::meridian(&["cluster", "members", "--address", &inside]).refused();
    let stranger = Authority::in_folder(ca.folder(), "stranger");
    stranger.issue("unknown", "host");
    let unknown = ca.environment(Some("unknown"), Some("host"));
    let _ = cli::meridian_with(&unknown, &["cluster", "members", "--address", &inside]).refused();
    wait::until("a line about somebody unknown", || match log(&cluster.hosts[1].1).contains("unknown CA") {
        true => Ok(()),
        false => Err(cluster.hosts[1].1.process().log_tail()),
    });

    let next = Authority::in_folder(ca.folder(), "next");
    let (old, new) = (ca.pem(), next.pem());
    for change in 0..3 {
        match change {
            0 => ca.is_replaced_by(&[&old, &new]),
            1 => next.issue("host", "host"),
            _ => ca.is_replaced_by(&[&new]),
        }
        for (_, server) in &cluster.hosts {
            // Each host is both a server and a client.
            wait::until("new certificates", || match log(server).matches("new certificates are used").count() {
                count if count == 2 * (change + 1) => Ok(()),
                count => Err(count),
            });
        }
        load.more(ACKS_PER_STEP).await;
    }
    for host in 0..cluster.hosts.len() {
        assert!(cluster.hosts[host].1.stop().success(), "{}", cluster.hosts[host].1.process().log_tail());
        cluster.hosts[host].1.restart();
        load.more(ACKS_PER_STEP).await;
    }
    let ledger = load.end().await;
    ledger.check(&Client::connect(&addresses[0]).await.expect("connect")).await;
}

/// Two multi-process clusters connect to each other as their hosts do: only over TLS, with mutual authentication. A
/// namespace fails over back and forth while all certificates are replaced. A worker and the callers of one cluster are
/// unaffected.
#[test]
fn clusters_of_several_processes_reach_each_other_by_tls_alone() {
    let ca = Authority::new("regions");
    let services = ["frontend", "history", "history", "matching", "worker"];
    let clusters = Apart::pair_by_tls("tls-regions", &ca, scratch_postgres::shared(), &services);
    ca.issue("client", "client.example");
    let client = ca.environment(Some("client"), None);
    let [a, b] = clusters.each_ref().map(|cluster| cluster.client_address(0));
    let temporal = |address: &str, command: &[&str]| {
        cli::temporal_with(&client, &[&["operator"], command, &["--address", address]].concat())
    };
    let until_done = |address: &str, command: &[&str]| {
        wait::until(&command.join(" "), || {
            let outcome = temporal(address, command);
            if outcome.success { Ok(()) } else { Err(outcome.err) }
        });
    };
    for (here, there) in [(&a, &b), (&b, &a)] {
        let frontend = format!("--frontend-address={there}");
        until_done(here, &["cluster", "upsert", &frontend, "--enable-connection", "--enable-replication"]);
    }
    let create = ["namespace", "create", "--namespace=default", "--global", "--cluster=a", "--cluster=b"];
    until_done(&a, &[&create[..], &["--active-cluster=a"]].concat());
    until_done(&b, &["namespace", "describe", "--namespace=default"]);

    let sdk = Sdk::start_with(Language::Python, &client);
    sdk.work("main", &a, "queue");
    let mut started = 0;
    let mut fail_over_to = |to: &str, from: &str| {
        let ids = (started..started + 10).map(|number| format!("workflow-{number}"));
        started += 10;
        let runs: Vec<_> = ids.map(|id| sdk.run(&a, "queue", &id, "Greeting", json!(["Ada"]))).collect();
        wait::until("the namespace to move", || {
            let moved = cli::meridian_with(&client, &["failover", "default", "--to", to, "--address", from]);
            if moved.success { Ok(()) } else { Err(moved.err) }
        });
        runs.iter().for_each(|run| assert_eq!(run.result(), json!("Hello, Ada!")));
    };
    fail_over_to("b", &a);
    fail_over_to("a", &b);

    let log = tests::server::Server::log;
    let next = Authority::in_folder(ca.folder(), "next");
    let (old, new) = (ca.pem(), next.pem());
    for change in 0..3 {
        match change {
            0 => ca.is_replaced_by(&[&old, &new]),
            1 => ["host", "a", "b", "client"].iter().for_each(|shown| next.issue(shown, shown)),
            _ => ca.is_replaced_by(&[&new]),
        }
        for (_, server) in clusters.iter().flat_map(|cluster| &cluster.hosts) {
            // One each as server and as client of other hosts, one for callers, and one for the other cluster.
            wait::until("new certificates", || match log(server).matches("new certificates are used").count() {
                count if count == 4 * (change + 1) => Ok(()),
                count => Err(count),
            });
        }
        fail_over_to("b", &a);
        fail_over_to("a", &b);
    }
    for cluster in &clusters {
        for host in 0..cluster.hosts.len() {
            let log = log(&cluster.hosts[host].1);
            let reasons: Vec<_> = log.lines().filter(|line| line.contains("TLS handshake failed")).collect();
            assert_eq!(cluster.metrics(host).sum("tls_handshakes_refused", &[]), 0.0, "{reasons:#?}");
        }
    }
}

/// The number of acknowledgements between two certificate changes.
const ACKS_PER_STEP: usize = 16;
