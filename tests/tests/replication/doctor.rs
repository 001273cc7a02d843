//! `meridian doctor` finds nothing in a healthy deployment, and each fault that is then set up. `status` shows findings too.

#![allow(clippy::print_stdout, reason = "--nocapture shows what was measured")]

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use serde_json::Value;
use tests::{
    certificates::Authority,
    cli::{self, meridian_at},
    pair::{self, Keep},
    process::Process,
    provision,
    quorum::{Quorum, Witness},
    sdk::{Language, Sdk},
    secured,
    server::Server,
    wait,
};

fn findings(address: &str, options: &str) -> Vec<Value> {
    let outcome = meridian_at(address, &format!("doctor -o json{options}"));
    let diagnosis: Value = serde_json::from_str(&outcome.out).unwrap_or_else(|_| panic!("{outcome:?}"));
    let findings = diagnosis["findings"].as_array().expect("findings").clone();
    assert_eq!(outcome.success, findings.is_empty(), "{outcome:?}");
    assert!(findings.iter().all(|it| it["advice"] != ""), "{outcome:?}");
    findings
}

/// Waits for a finding of a check that has this text.
fn finds(address: &str, check: &str, text: &str) {
    let found = wait::until(check, || {
        let all = findings(address, "");
        all.iter()
            .find(|it| it["check"] == check && it["text"].as_str().is_some_and(|it| it.contains(text)))
            .cloned()
            .ok_or(all)
    });
    println!("{check}: {}", found["text"]);
}

fn until_healthy(address: &str) {
    wait::until_eq(&Vec::new(), || findings(address, ""));
}

#[test]
fn each_fault_is_found_and_nothing_in_a_healthy_deployment() {
    let (mut quorum, links) = Quorum::with_links("doctor");
    let (at_a, at_b) = (quorum.a.address(0).to_owned(), quorum.b.address(0).to_owned());
    pair::register(&quorum.a, "default");
    let _ = meridian_at(&at_a, "policy shop --mode automatic --durability local").ok();
    finds(&at_a, "drills", "No drill has passed for 2 namespaces in the last 90 days");
    wait::until("a drill to pass", || {
        Some(meridian_at(&at_a, "drill run --evacuate a --stay 0")).filter(|it| it.success).ok_or("not yet")
    });
    until_healthy(&at_a);
    assert_eq!(findings(&at_a, " --max-drill-age 1ms")[0]["check"], "drills");

    let sdk = Sdk::start(Language::Python);
    sdk.work("near", &at_a, "orders");
    finds(&at_b, "workers", "connected to a poll 1 task queue: orders of default");
    sdk.work("far", &at_b, "orders");
    until_healthy(&at_b);
    println!("healthy: {}", meridian_at(&at_b, "doctor").ok());

    quorum.witness.kill();
    finds(&at_a, "quorum", "does not hear from w");
    quorum.witness.restart();
    until_healthy(&at_a);
    let _ = meridian_at(&at_a, "quorum pause").ok();
    finds(&at_a, "quorum", "Automatic failover is paused");

    // One change of configuration and a shifted clock.
    let _ = cli::temporal(
        &at_a,
        &["workflow", "start", "-n", "shop", "--type=T", "--task-queue=q", "--workflow-id", "order"],
    )
    .ok();
    let _ = meridian_at(&at_a, "replication verify shop").ok();
    let _ = quorum.b.stop();
    finds(&at_a, "peers", "Cluster b is unreachable");
    quorum.b.configure(|text| text.replace("all-apis-forwarding", "noop"));
    quorum.b.damage_for_good("order", "limit.blobSize.error: [{value: 1000000}]");
    quorum.b.restart_after(1);
    finds(&at_a, "forwarding", "Cluster b forwards no calls");
    finds(&at_a, "settings", "limit.blobSize.error: unset in a, 1000000 in b");
    finds(&at_a, "clocks", "ahead of that of a");
    let _ = cli::temporal(&at_a, &["workflow", "signal", "-n", "shop", "-w", "order", "--name", "s"]).ok();
    finds(&at_a, "quarantine", "cluster b has 1 quarantined tasks");
    finds(&at_b, "quarantine", "Cluster b has 1 replication task in quarantine");
    finds(&at_b, "damage", "It is not repaired, because history.repairDamagedRuns is false");
    let checks = BTreeSet::from_iter(findings(&at_a, " -n default").iter().map(|it| it["check"].to_string()));
    assert!(!checks.contains("\"quarantine\"") && checks.contains("\"clocks\""), "{checks:?}");

    // The standby dials the streams.
    links[0].set_latency(Duration::from_secs(7));
    let lag = wait::until("lag", || {
        let _ = cli::temporal(&at_a, &["workflow", "start", "-n", "default", "--type=T", "--task-queue=q"]).ok();
        let all = findings(&at_a, "");
        all.iter().find(|it| it["check"] == "lag").cloned().ok_or(all)
    });
    println!("lag: {}", lag["text"]);
}

#[test]
fn a_certificate_that_expires_soon_is_found_from_the_other_cluster() {
    let authority = Authority::new("doctor-authority");
    authority.issue("client", "client");
    let [a, b] = secured::pair("doctor-tls", Some(&authority));
    let operator = a.environment();
    secured::join(&a, &b, &operator);
    secured::register(&a, &b, &operator);
    let doctor = || cli::meridian_with(&operator, &["doctor", "--address", a.address()]).out;
    assert!(doctor().contains("(drills)") && !doctor().contains("certificate"), "{}", doctor());
    authority.issue_expiring("b", "b");
    let found =
        wait::until("the finding", || Some(doctor()).filter(|it| it.contains("WARNING (certificates)")).ok_or("none"));
    assert!(found.contains("of cluster b expires at") && !found.contains("of cluster a"), "{found}");
    println!("{found}");
}

#[test]
fn a_certificate_of_a_witness_that_expires_soon_is_found() {
    let authority = Authority::new("doctor-witness-authority");
    authority.issue_expiring("w", "w");
    let folder = authority.folder().display();
    let tls = format!(
        "tls: {{remoteClusters: {{localhost: {{client: {{rootCaFiles: [{folder}/ca.pem], serverName: w}}}}}}}}"
    );
    let [a, b] = pair::start_with_global("doctor-witness", Keep::OnDisk, &tls);
    pair::join(&a, &b);
    let _ = meridian_at(a.address(0), "quorum add b").ok();
    let tls =
        format!("global: {{tls: {{frontend: {{server: {{certFile: {folder}/w.pem, keyFile: {folder}/w.key}}}}}}}}");
    let witness = Witness::start_with("doctor-witness-w", &tls);
    // Only that host name is called with TLS.
    let add = format!("quorum add --witness {}", witness.address().replace("127.0.0.1", "localhost"));
    wait::until("it to join", || Some(meridian_at(a.address(0), &add)).filter(|it| it.success).ok_or("refused"));
    finds(b.address(0), "certificates", "of witness w expires at");
}

#[test]
fn status_follows_a_cluster_through_its_restart() {
    let mut server = Server::meridian("status-watch", 2, &[]);
    let mut command = Command::new(provision::meridian());
    command.args(["status", "--watch", "--address", server.address(0)]);
    let log = provision::scratch("status-watch-command").join("log");
    let mut watch = Process::start(command, &log, false);
    let shown = |text: &str, times: usize| {
        wait::until(text, || {
            Some(fs::read_to_string(&log).expect("a log"))
                .filter(|it| times <= it.matches(text).count())
                .ok_or("not yet")
        })
    };
    shown("Status as seen by cluster a", 1);
    let _ = meridian_at(server.address(0), "evacuate a").ok();
    shown("meridian failback a", 1);
    server.kill();
    let before = shown("cannot connect to", 1).matches("Status as seen").count();
    server.restart();
    shown("Status as seen", before + 1);
    assert!(watch.stop().success());
}
