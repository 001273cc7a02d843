//! MariaDB faults: killed processes and servers, shards that change owner, and databases that are not ours.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]
#![allow(clippy::print_stdout, reason = "a child says what was acknowledged")]

use std::{sync::Arc, time::Duration};

use environment::Spawner;
use replicator_types::io::{CommitOutcome, Transaction};
use scratch_mariadb as scratch;
use scratch_mariadb::Server;
use scratch_postgres::link::{AmbiguousError, Link, MARIADB_AMBIGUOUS_ERRORS};
use sqlx::{ConnectOptions as _, Executor as _, MySqlConnection, mysql::MySqlConnectOptions};
use store::{
    Unavailable,
    conformance::model::{Owner, SHARD, acquire, empty_transaction, put, run, start},
    mysql as backend,
    mysql::{MysqlStore as SqlStore, Options, schema},
};

mod kill;
mod sql_faults;
mod vanish;

/// A dedicated database with the schema set up.
async fn database() -> Options {
    let options = Options::from_url(&scratch::shared().database()).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    options
}

async fn open(options: &Options) -> SqlStore {
    let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
    backend::open(options, &spawner).await.expect("opens")
}

/// A host that acquires the shard.
async fn owner(options: &Options) -> Owner {
    let store = open(options).await;
    let (range, _) = acquire(&store, SHARD).await;
    Owner { store: Arc::new(store), range }
}

async fn raw(url: &str) -> MySqlConnection {
    url.parse::<MySqlConnectOptions>().expect("a URL").connect().await.expect("connects")
}

/// Not a test by itself: the process that [`what_a_killed_process_acknowledged_is_there`] kills.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child() {
    let Ok(url) = std::env::var(kill::LOCATION_VARIABLE) else { return };
    let mut options = Options::from_url(&url).expect("a URL");
    options.exclusive = true;
    kill::write_for_ever(owner(&options).await).await;
}

#[tokio::test]
async fn a_connection_that_is_ended_is_replaced() {
    let options = database().await;
    let owner = owner(&options).await;
    owner.commits(start(&run("w", 1))).await;
    let name = options.database().to_owned();
    let ended = "SELECT concat('KILL ', id, ';') FROM information_schema.processlist \
                 WHERE db = database() AND id <> connection_id()";
    let ended = scratch::shared().ask(&name, ended);
    assert_ne!(ended, "");
    scratch::shared().query(&name, &ended);
    let outcome = owner.store.commit(Transaction { range: owner.range, ..start(&run("v", 2)) }).await;
    assert_ne!(outcome, Ok(CommitOutcome::Committed));
    // The shard fences itself, as it does after every unknown outcome.
    let (range, _) = acquire(&*owner.store, SHARD).await;
    let owner = Owner { range, ..owner };
    while owner.store.namespaces().await.is_err() {}
    if owner.run(&run("v", 2)).await.is_none() {
        owner.commits(start(&run("v", 2))).await;
    }
    owner.commits(Transaction { runs: vec![put(&run("w", 1), Some(1), 2)], ..empty_transaction() }).await;
}

/// A write that is sent before another host acquires the shard, and executed afterwards.
#[tokio::test]
async fn a_write_that_comes_too_late_writes_nothing() {
    let options = database().await;
    let owner = owner(&options).await;
    owner.commits(start(&run("w", 1))).await;
    let mut other = raw(&scratch::shared().url(options.database())).await;
    other.execute("START TRANSACTION").await.expect("begins");
    other.execute("UPDATE shard SET `range` = `range` + 1").await.expect("locks");
    let late = Transaction { range: owner.range, ..start(&run("v", 2)) };
    let (outcome, ()) = tokio::join!(owner.store.commit(late), async {
        // Wait until the write is blocked on the lock.
        let waits = "SELECT count(*) FROM information_schema.processlist \
                     WHERE db = database() AND id <> connection_id() AND info LIKE '%FOR UPDATE'";
        while sqlx::query_scalar::<_, i64>(waits).fetch_one(&mut other).await.expect("read") == 0 {}
        other.execute("COMMIT").await.expect("commits");
    });
    assert_eq!(outcome, Ok(CommitOutcome::ShardOwnershipLost));
    assert_eq!(owner.current(&run("v", 2).workflow).await, None);
}

#[tokio::test]
async fn a_lock_of_another_program_passes() {
    let mut options = database().await;
    options.statement_timeout = Duration::from_secs(1);
    let owner = owner(&options).await;
    let mut other = raw(&scratch::shared().url(options.database())).await;
    other.execute("LOCK TABLES run WRITE").await.expect("locks");
    let refused = owner.store.commit(Transaction { range: owner.range, ..start(&run("w", 1)) }).await;
    let refused = refused.expect_err("refused").0;
    assert!(refused.starts_with("the database is stopping or too busy: "), "{refused}");
    other.execute("UNLOCK TABLES").await.expect("unlocks");
    owner.commits(start(&run("w", 1))).await;
}

#[tokio::test]
async fn databases_of_others_are_refused_and_left_alone() {
    let server = scratch::shared();
    let check = async |options: &Options, expected: &str| {
        let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let refused = backend::open(options, &spawner).await.expect_err("not ours");
        assert_eq!(refused.0, format!("{options} {expected}"));
    };
    let empty = Options::from_url(&server.database()).expect("a URL");
    check(&empty, "has no tables yet: run meridian schema setup --store URL").await;
    let none = schema::update(&empty).await.expect_err("nothing to update");
    assert_eq!(none.0, format!("{empty} has no tables yet: run meridian schema setup --store URL"));
    assert_eq!(schema::inspect(&empty).await, Ok(schema::SchemaState::Empty));

    let begun = database().await;
    server.query(begun.database(), "DROP TABLE identity; UPDATE meridian_schema SET version = 0");
    let text = "has an incomplete schema, because setup was interrupted: run meridian schema setup --store URL again";
    check(&begun, text).await;
    assert_eq!(schema::setup(&begun).await, Ok(schema::VERSION));
    owner(&begun).await;

    let newer = database().await;
    server.query(newer.database(), "UPDATE meridian_schema SET version = 7");
    let text = "has schema version 7 and this binary supports versions up to 5: it was prepared by a newer release, \
        use that release or a later one";
    check(&newer, text).await;
    assert_eq!(schema::setup(&newer).await.expect_err("newer").0, format!("{newer} {text}"));

    let other = Options::from_url(&server.database()).expect("a URL");
    server.query(other.database(), "CREATE TABLE theirs (a INT)");
    check(&other, "holds tables of another program").await;
    assert!(schema::setup(&other).await.is_err());
    assert_eq!(server.ask(other.database(), "SHOW TABLES"), "theirs");

    let nowhere = Options::from_url(&server.url("nowhere")).expect("a URL");
    check(&nowhere, "cannot be opened: Unknown database 'nowhere'").await;

    let forgetful = Server::start(&["innodb-flush-log-at-trx-commit=2"]);
    let forgetful = Options::from_url(&forgetful.database()).expect("a URL");
    schema::setup(&forgetful).await.expect("prepared");
    let text = "cannot be opened: its server may lose committed transactions; set innodb_flush_log_at_trx_commit = 1, \
        and sync_binlog = 1 if the binary log is enabled";
    check(&forgetful, text).await;
}

/// A fault-injecting proxy to the server, and a database behind it with the schema set up.
async fn linked() -> (Link, Options) {
    let database = database().await;
    let link = Link::to_mariadb(&scratch::shared().socket());
    let url = format!("mysql://root@127.0.0.1:{}/{}?ssl-mode=DISABLED", link.port(), database.database());
    (link, Options::from_url(&url).expect("a URL"))
}

/// These errors may be returned after a commit, and here they are.
#[tokio::test]
async fn an_error_that_may_come_after_the_commit_is_an_unknown_outcome() {
    let (link, options) = linked().await;
    let mut owner = owner(&options).await;
    for (number, error) in (1..).zip(MARIADB_AMBIGUOUS_ERRORS) {
        let run = run(&format!("w{number}"), number);
        link.inject_error(error);
        assert_eq!(owner.commit(start(&run)).await, CommitOutcome::Unknown, "{error:?}");
        (owner.range, _) = acquire(&*owner.store, SHARD).await;
        assert!(owner.run(&run).await.is_some(), "{error:?}");
        owner.commits(Transaction { runs: vec![put(&run, Some(1), 2)], ..empty_transaction() }).await;
    }
    // The transaction failed certification against others.
    let run = run("rolled back", 99);
    link.inject_error(AmbiguousError {
        severity: "ERROR",
        code: "1213 40001",
        text: "Deadlock found when trying to get lock",
    });
    let refused = owner.store.commit(Transaction { range: owner.range, ..start(&run) }).await;
    assert!(matches!(refused, Err(Unavailable(_))), "{refused:?}");
}

/// A host that vanishes in the middle of a transaction leaves rows locked. Another host still acquires its shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_vanishes_leaves_its_shards_to_another() {
    let (link, options) = linked().await;
    let gone = owner(&options).await;
    link.lose_the_next_commit();
    let lost = gone.store.commit(Transaction { range: gone.range, ..start(&run("w", 1)) });
    let options = Options::from_url(&scratch::shared().url(options.database())).expect("a URL");
    let (outcome, other) = tokio::join!(lost, async {
        while !link.is_lost() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        owner(&options).await
    });
    assert_eq!(outcome, Ok(CommitOutcome::Unknown));
    other.commits(start(&run("w", 2))).await;
}

/// The same on a real network, in the middle of writes: responses are in flight that are never received.
#[tokio::test]
async fn a_machine_that_vanishes_in_the_middle_of_writes_is_replaced() {
    let machine = vanish::Machine::new();
    let server = Server::start(&["skip-networking=0", &format!("bind-address={}", machine.server())]);
    server.query("mysql", "CREATE USER machine; GRANT ALL ON *.* TO machine");
    let name = server.create();
    let mut options = Options::from_url(&server.url(&name)).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    let url = format!("mysql://machine@{}/{name}?ssl-mode=DISABLED", machine.server());
    let acknowledged = machine.write_and_vanish(&url);
    options.exclusive = true;
    acknowledged.check(&owner(&options).await).await;
}
