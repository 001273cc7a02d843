//! PostgreSQL faults: killed processes and servers, shards that change owner, and databases that are not ours.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]
#![allow(clippy::print_stdout, reason = "a child says what was acknowledged")]

use std::{path::Path, sync::Arc, time::Duration};

use environment::Spawner;
use replicator_types::io::{CommitOutcome, Transaction};
use scratch_postgres as scratch;
use scratch_postgres::{
    NAME, Server, TlsServer,
    link::{Link, POSTGRES_AMBIGUOUS_ERRORS},
};
use sqlx::{ConnectOptions as _, Executor as _, PgConnection, postgres::PgConnectOptions};
use store::{
    Address, Tls, Unavailable,
    conformance::model::{Owner, SHARD, acquire, empty_transaction, put, run, start},
    postgres as backend,
    postgres::{Options, PostgresStore as SqlStore, schema},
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

async fn raw(url: &str) -> PgConnection {
    url.parse::<PgConnectOptions>().expect("a URL").connect().await.expect("connects")
}

/// Not a test by itself: the process that [`what_a_killed_process_acknowledged_is_there`] kills.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child() {
    let Ok(url) = std::env::var(kill::LOCATION_VARIABLE) else { return };
    let mut options = Options::from_url(&url).expect("a URL");
    options.exclusive = true;
    kill::write_for_ever(owner(&options).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_in_transaction_mode_is_refused_by_name_also_when_it_appears_later() {
    let server = Server::start(&["synchronous_commit=off"]);
    let pooler =
        scratch_servers::Server::start("pgbouncer", &[&format!("POSTGRES_FOLDER={}", server.folder().display())]);
    let url = |database| format!("postgres://meridian@{}/{database}?sslmode=disable", pooler.address());
    let mut console = raw(&url("pgbouncer")).await;
    let options = Options::from_url(&url("postgres")).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    let owner = owner(&options).await;
    owner.commits(start(&run("in session mode", 1))).await;

    for command in ["SET pool_mode = 'transaction'", "RECONNECT"] {
        console.execute(command).await.expect("PgBouncer obeys");
    }
    let commit = async |number| {
        owner.store.commit(Transaction { range: owner.range, ..start(&run(&format!("w{number}"), number)) }).await
    };
    // PgBouncer closes the writer's own session after its next transaction.
    let _in_own_session = commit(2).await;
    for number in 3..6 {
        let refused = commit(number).await;
        assert!(matches!(&refused, Err(Unavailable(text)) if text.contains("not in transaction mode")), "{refused:?}");
    }
    let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
    let refused = backend::open(&options, &spawner).await.expect_err("it does not open");
    assert!(refused.0.contains("not in transaction mode"), "{refused}");

    // Without RECONNECT, an earlier PgBouncer hands out sessions that still have the statements of other connections.
    for command in ["SET pool_mode = 'session'", "RECONNECT"] {
        console.execute(command).await.expect("PgBouncer obeys");
    }
    assert_eq!(commit(6).await, Ok(CommitOutcome::Committed));
}

#[tokio::test]
async fn a_connection_that_is_ended_is_replaced() {
    let options = database().await;
    let owner = owner(&options).await;
    owner.commits(start(&run("w", 1))).await;
    let ended = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                 WHERE application_name = 'meridian' AND datname = current_database()";
    let name = options.database().to_owned();
    assert_ne!(scratch::shared().ask(&name, ended), "0");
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
    other.execute("BEGIN; UPDATE shard SET range = range + 1").await.expect("locks");
    let late = Transaction { range: owner.range, ..start(&run("v", 2)) };
    let (outcome, ()) = tokio::join!(owner.store.commit(late), async {
        // Wait until the write is blocked on the lock.
        let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted";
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
    other.execute("BEGIN; LOCK TABLE run").await.expect("locks");
    let refused = owner.store.commit(Transaction { range: owner.range, ..start(&run("w", 1)) }).await;
    let text = "the database is stopping or too busy: canceling statement due to statement timeout";
    assert_eq!(refused, Err(Unavailable(text.into())));
    other.execute("COMMIT").await.expect("unlocks");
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

    let older = database().await;
    server.query(
        older.database(),
        "DROP TABLE member, attribute, document; DELETE FROM counter WHERE counter > 4; UPDATE meridian_schema SET version = 1",
    );
    let text = "has schema version 1 and this binary needs version 7: run meridian schema update --store URL";
    check(&older, text).await;
    assert_eq!(schema::setup(&older).await.expect_err("older").0, format!("{older} {text}"));
    assert_eq!(schema::update(&older).await, Ok(schema::VERSION));
    owner(&older).await;

    let newer = database().await;
    server.query(newer.database(), "UPDATE meridian_schema SET version = 9");
    let text = "has schema version 9 and this binary supports versions up to 7: it was prepared by a newer release, \
        use that release or a later one";
    check(&newer, text).await;
    assert_eq!(schema::setup(&newer).await.expect_err("newer").0, format!("{newer} {text}"));

    let other = Options::from_url(&server.database()).expect("a URL");
    server.query(other.database(), "CREATE TABLE theirs (a INT)");
    check(&other, "holds tables of another program").await;
    assert!(schema::setup(&other).await.is_err());
    assert_eq!(server.ask(other.database(), "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"), "1");

    let nowhere = Options::from_url(&server.url("nowhere")).expect("a URL");
    check(&nowhere, "cannot be opened: database \"nowhere\" does not exist").await;
}

/// A fault-injecting proxy to the server, and a database behind it with the schema set up.
async fn linked() -> (Link, Options) {
    let database = database().await;
    let link = Link::to_postgres(scratch::shared().folder());
    let url = format!("postgres://meridian@127.0.0.1:{}/{}?sslmode=disable", link.port(), database.database());
    (link, Options::from_url(&url).expect("a URL"))
}

/// A pooler rejects connections with unknown startup parameters. The settings still take effect.
#[tokio::test]
async fn a_pooler_takes_every_connection() {
    let (_link, mut options) = linked().await;
    options.statement_timeout = Duration::from_secs(1);
    let owner = owner(&options).await;
    let mut other = raw(&scratch::shared().url(options.database())).await;
    other.execute("BEGIN; LOCK TABLE run").await.expect("locks");
    let refused = owner.store.commit(Transaction { range: owner.range, ..start(&run("w", 1)) }).await;
    let text = "the database is stopping or too busy: canceling statement due to statement timeout";
    assert_eq!(refused, Err(Unavailable(text.into())));
}

/// These errors may be returned after a commit, and here they are.
#[tokio::test]
async fn an_error_that_may_come_after_the_commit_is_an_unknown_outcome() {
    let (link, options) = linked().await;
    let mut owner = owner(&options).await;
    for (number, error) in (1..).zip(POSTGRES_AMBIGUOUS_ERRORS) {
        let run = run(&format!("w{number}"), number);
        link.inject_error(error);
        assert_eq!(owner.commit(start(&run)).await, CommitOutcome::Unknown, "{error:?}");
        (owner.range, _) = acquire(&*owner.store, SHARD).await;
        assert!(owner.run(&run).await.is_some(), "{error:?}");
        owner.commits(Transaction { runs: vec![put(&run, Some(1), 2)], ..empty_transaction() }).await;
    }
}

/// The same on a real network, in the middle of writes: responses are in flight that are never received.
#[tokio::test]
async fn a_machine_that_vanishes_in_the_middle_of_writes_is_replaced() {
    let machine = vanish::Machine::new();
    let server = Server::start(&["fsync=off", &format!("listen_addresses={}", machine.server())]);
    let access = server.folder().join("data/pg_hba.conf");
    std::fs::write(access, "local all all trust\nhost all all samenet trust\n").expect("written");
    server.query("postgres", "SELECT pg_reload_conf()");
    let mut options = Options::from_url(&server.url("postgres")).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    let url = format!("postgres://meridian@{}/postgres?sslmode=disable", machine.server());
    let acknowledged = machine.write_and_vanish(&url);
    options.exclusive = true;
    acknowledged.check(&owner(&options).await).await;
}

/// The server's certificate is verified if the options require it.
#[tokio::test]
async fn a_database_is_reached_by_tls() {
    let server = TlsServer::start();
    let options = |host: &str, tls: Option<Tls>| {
        let (database, user) = ("postgres".to_owned(), "meridian".to_owned());
        Options::from_address(&Address {
            host: host.into(),
            port: server.port,
            database,
            user,
            tls,
            ..Address::default()
        })
    };
    let checked = |authorities: &Path, verify_host| {
        Some(Tls {
            is_optional: false,
            is_verified: true,
            verify_host,
            authorities: Some(authorities.to_owned()),
            client: None,
        })
    };
    let inspect = async |options: Options| schema::inspect(&options).await.map_err(|failed| failed.0);
    let empty = Ok(schema::SchemaState::Empty);
    assert_eq!(inspect(options(NAME, Some(Tls::default()))).await, empty);
    assert_eq!(inspect(options(NAME, checked(&server.authority, true))).await, empty);
    assert_eq!(inspect(options("127.0.0.1", checked(&server.authority, false))).await, empty);
    let by_another_name = inspect(options("127.0.0.1", checked(&server.authority, true))).await.expect_err("refused");
    assert!(by_another_name.contains("certificate not valid for name \"127.0.0.1\""), "{by_another_name}");
    let unknown = inspect(options(NAME, checked(&server.stranger, true))).await.expect_err("refused");
    assert!(unknown.contains("invalid peer certificate"), "{unknown}");
    let url = format!("postgres://meridian@{NAME}:{}/postgres?sslmode=verify-full&sslrootcert=", server.port);
    let with = |file: &Path| Options::from_url(&format!("{url}{}", file.display())).expect("a URL");
    assert_eq!(inspect(with(&server.authority)).await, empty);
    assert!(inspect(with(&server.stranger)).await.is_err());
}

/// Managed services have extension views in the schema, and withhold functions.
#[tokio::test]
async fn a_hosted_database_is_prepared_and_opened() {
    let server = scratch::shared();
    let name = server.create();
    server.query(&name, "CREATE EXTENSION pg_stat_statements");
    let options = Options::from_url(&server.url(&name)).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    store::Store::close(&open(&options).await).await;

    server.query(&name, "CREATE ROLE hosted LOGIN; GRANT pg_read_all_data, pg_write_all_data TO hosted");
    server.query(&name, "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC");
    let hosted = Options::from_url(&server.url(&name).replace("meridian@", "hosted@")).expect("a URL");
    let store_incarnation = store::Store::store_incarnation(&open(&hosted).await).await;
    assert_eq!(store_incarnation.map(|it| it.is_restored()), Ok(false));
}
