//! Repeated `kill -9` under load: everything that was acknowledged is there afterwards, exactly once.
//!
//! Clients retry a request with the same request id until it is acknowledged, as SDKs do. `TESTS_KILLS` sets how often
//! the server is killed, 8 times by default. `TESTS_SERVER=temporal` kills the real dev server.
//!
//! On PostgreSQL and on MariaDB, one test kills the server, another kills the database, and in a third commits succeed
//! but return errors.
//!
//! A power cut is a kill after which the disk has lost all unsynced data: see the package `powercut`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
};

use scratch_postgres::link::{AmbiguousError, Link, MARIADB_AMBIGUOUS_ERRORS, POSTGRES_AMBIGUOUS_ERRORS};
use serde_json::json;
use tests::{load::Load, pair, provision, raw::Client, server::Server};

#[tokio::test(flavor = "multi_thread")]
async fn kill_under_load() {
    survive(Server::under_test_on_disk("server"), |server| {
        server.kill();
        server.restart();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_under_load_on_postgres() {
    let database = scratch_postgres::shared();
    let server = on_postgres("killed", database).await;
    survive(server, |server| {
        server.kill();
        server.restart();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_under_load_on_mariadb() {
    let database = scratch_mariadb::shared();
    let server = on_mariadb("killed-on-mariadb", database).await;
    survive(server, |server| {
        server.kill();
        server.restart();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_is_killed_under_load() {
    let database = scratch_mariadb::Server::start(&[]);
    let server = on_mariadb("outlived-mariadb", &database).await;
    survive(server, |_| {
        database.kill();
        database.restart();
    })
    .await;
}

/// The server stays up, reports that it cannot write, and recovers by itself.
#[tokio::test(flavor = "multi_thread")]
async fn the_database_is_killed_under_load() {
    let database = scratch_postgres::Server::start(&[]);
    let server = on_postgres("outlived", &database).await;
    survive(server, |_| {
        database.kill();
        database.restart();
    })
    .await;
}

/// A commit succeeds but returns an error, as happens with servers and poolers when a session breaks.
#[tokio::test(flavor = "multi_thread")]
async fn commits_have_unknown_outcomes_under_load() {
    let database = scratch_postgres::shared();
    let link = Link::to_postgres(database.folder());
    let server = pair::on_linked_postgres("doubted", &link, database, &database.create());
    survive(with_namespace(server).await, ambiguous_errors(&link, &POSTGRES_AMBIGUOUS_ERRORS)).await;
    assert_eq!(link.pending_errors(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_have_unknown_outcomes_under_load_on_mariadb() {
    let database = scratch_mariadb::shared();
    let link = Link::to_mariadb(&database.socket());
    let server = pair::on_linked_mariadb("doubted-on-mariadb", &link, database, &database.create());
    survive(with_namespace(server).await, ambiguous_errors(&link, &MARIADB_AMBIGUOUS_ERRORS)).await;
    assert_eq!(link.pending_errors(), 0);
}

/// Returns a fault that injects each of these errors in turn.
fn ambiguous_errors(link: &Link, ambiguous_errors: &[AmbiguousError]) -> impl Fn(&mut Server) {
    let next = AtomicUsize::new(0);
    move |_| link.inject_error(ambiguous_errors[next.fetch_add(1, Ordering::Relaxed) % ambiguous_errors.len()])
}

/// One cluster on its own PostgreSQL database, with the load's namespace.
async fn on_postgres(name: &str, database: &scratch_postgres::Server) -> Server {
    with_namespace(pair::on_postgres(name, "a", database, &database.create())).await
}

/// The same on MariaDB.
async fn on_mariadb(name: &str, database: &scratch_mariadb::Server) -> Server {
    with_namespace(pair::on_mariadb(name, "a", database, &database.create())).await
}

async fn with_namespace(server: Server) -> Server {
    let client = Client::connect(server.address(0)).await.expect("connect");
    let request = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
    client.call("RegisterNamespace", request).await.expect("registered");
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn power_cuts_under_load() {
    let preload = format!("LD_PRELOAD={}", provision::library("powercut"));
    let server = Server::meridian_on_disk_with("powercut", 2, &[preload]);
    survive(server, |server| {
        server.kill();
        forget_unsynced(&server.folder().join("data"));
        server.restart();
    })
    .await;
}

/// Discards the unsynced data of every database file in `folder`.
#[expect(clippy::print_stdout, reason = "says whether the cut fell into a sync")]
fn forget_unsynced(folder: &Path) {
    let files = fs::read_dir(folder).expect("the folder of the databases").map(|file| file.expect("a file").path());
    let (mut kept, mut lost) = (0, 0);
    for file in files.filter(|file| [".db", ".db-wal"].iter().any(|end| file.to_string_lossy().ends_with(end))) {
        let durable = PathBuf::from(format!("{}.durable", file.display()));
        let had = fs::read(&file).expect("read a database");
        if durable.exists() {
            let has = fs::read(&durable).expect("read what was synced");
            lost += usize::from(has != had);
            kept += 1;
            fs::write(&file, has).expect("put what was synced in its place");
        } else {
            lost += 1;
            fs::remove_file(&file).expect("remove what was never synced");
        }
    }
    assert!(kept > 0, "nothing was ever synced: is the library preloaded?");
    println!("power cut: {kept} files kept, {lost} of all lost something");
}

/// Puts a server under load, injects a fault repeatedly, and checks the result.
async fn survive(mut server: Server, inject_fault: impl Fn(&mut Server)) {
    let kills = env::var("TESTS_KILLS").map_or(8, |kills| kills.parse().expect("TESTS_KILLS is a number"));
    let load = Load::on(&server.addresses()[..1]);
    for kill in 0..kills {
        // Vary the number of acknowledgements, so that the fault hits different operations.
        load.more(20 + kill * 7 % 13).await;
        inject_fault(&mut server);
    }
    let ledger = load.end().await;
    for address in server.addresses() {
        let client = Client::connect(address).await.expect("connect").without_redirection();
        ledger.check(&client).await;
    }
}
