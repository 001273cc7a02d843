//! The database of a cluster fails over while its server runs.

use std::fs;

use scratch_postgres::link::Link;
use serde_json::Value;
use tests::{
    cli,
    pair::{self, Keep},
    server::Server,
    wait,
};

#[test]
fn a_promoted_replica_of_postgres_counts_as_a_restored_backup() {
    let primary = scratch_postgres::Server::start(&["fsync=off"]);
    let link = Link::to_postgres(primary.folder());
    let [a, b] = pair::start_forwarding_all_on_linked_postgres("promoted-postgres", &link, &primary, &primary.create());
    begin(&a, &b);
    let replica = primary.standby();
    signal(&a, &b, "lost");
    primary.kill();
    link.redirect_to(replica.folder());
    replica.query("postgres", "SELECT pg_promote()");
    check_nothing_is_lost(&a, &b);
}

#[test]
fn a_promoted_replica_of_mariadb_counts_as_a_restored_backup() {
    let [primary, replica] = ["server-id=1", "server-id=2"].map(|id| scratch_mariadb::Server::start(&[id]));
    let (link, database) = (Link::to_mariadb(&primary.socket()), primary.create());
    let a = pair::on_linked_mariadb("promoted-mariadb", &link, &primary, &database);
    let b = pair::second("promoted-mariadb", Keep::OnDisk);
    begin(&a, &b);
    let dump = a.folder().join("dump.sql");
    fs::write(&dump, primary.dump(&database)).expect("write the dump");
    replica.query("mysql", &format!("CREATE DATABASE {database}"));
    replica.query(&database, &format!("source {}", dump.display()));
    signal(&a, &b, "lost");
    // The old primary stays up, and keeps its connections.
    primary.query("mysql", "SET GLOBAL read_only = 1");
    link.redirect_to(replica.folder());
    a.until_logged("the database has a new primary");
    check_nothing_is_lost(&a, &b);
}

#[test]
fn a_standby_is_never_read_from() {
    let primary = scratch_postgres::Server::start(&["fsync=off"]);
    let link = Link::to_postgres(primary.folder());
    let [a, b] = pair::start_forwarding_all_on_linked_postgres("standby-postgres", &link, &primary, &primary.create());
    let standby = primary.standby();
    begin(&a, &b);
    let count = || cli::temporal(a.address(0), &["workflow", "count", "-n", "shop", "--command-timeout=8s"]);
    link.redirect_to(standby.folder());
    primary.query(
        "postgres",
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'meridian'",
    );
    let stale = count();
    assert!(!stale.success, "the standby has no runs: {stale:?}");
    link.redirect_to(primary.folder());
    wait::until("the primary's count", || Some(count()).filter(|count| count.out.trim() == "Total: 1").ok_or("none"));
    let connections = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'meridian'";
    wait::until_eq(&"0".to_owned(), || standby.ask("postgres", connections));
    signal(&a, &b, "after");
    assert_eq!(signals(&a), [("first".to_owned(), 1), ("after".to_owned(), 1)], "no restore was counted");
}

/// Joins the clusters, and starts a workflow with one signal that both have.
fn begin(a: &Server, b: &Server) {
    pair::join(a, b);
    pair::register(a, "shop");
    let _ = cli::temporal(a.address(0), &["workflow", "start", "-n", "shop", "--type=T", "-t", "q", "-w", "w"]).ok();
    signal(a, b, "first");
}

/// Sends a signal to `a` and waits until `b` has it.
fn signal(a: &Server, b: &Server, name: &str) {
    wait::until("the signal to be taken", || {
        let taken = cli::temporal(a.address(0), &["workflow", "signal", "-n", "shop", "-w", "w", "--name", name]);
        taken.success.then_some(()).ok_or(taken.err)
    });
    wait::until("b to have it", || signals(b).iter().any(|(has, _)| has == name).then_some(()).ok_or(signals(b)));
}

fn check_nothing_is_lost(a: &Server, b: &Server) {
    signal(a, b, "after");
    let resumed = signals(a).last().expect("there are signals").1;
    assert!(10_000 < resumed && resumed % 10 == 1, "version {resumed}");
    let expected = [("first", 1), ("lost", 1), ("after", resumed)].map(|(name, version)| (name.to_owned(), version));
    assert_eq!([signals(a), signals(b)], [expected.clone(), expected]);
    let verify = ["replication", "verify", "shop", "--address", b.address(0)];
    wait::until("both to hold the same", || cli::meridian(&verify).success.then_some(()).ok_or("they differ"));
}

/// The names and versions of the signals in a cluster's own store.
fn signals(server: &Server) -> Vec<(String, i64)> {
    let words = ["workflow", "show", "-n", "shop", "-w", "w", "-o", "json", "--grpc-meta", "xdc-redirection=false"];
    let shown = cli::temporal(server.address(0), &words);
    let history = if shown.success { shown.json() } else { Value::Null };
    let signal = |event: &Value| {
        let name = event["workflowExecutionSignaledEventAttributes"]["signalName"].as_str()?;
        Some((name.to_owned(), event["version"].as_str()?.parse().ok()?))
    };
    history["events"].as_array().into_iter().flatten().filter_map(signal).collect()
}
