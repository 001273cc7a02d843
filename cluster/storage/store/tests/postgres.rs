//! The conformance suite on PostgreSQL.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use environment::Spawner;
use replicator_types::{ids::StoreIncarnation, io::Transaction};
use store::{
    Store, StoreFuture,
    conformance::{Fixture, attributes, model, model::Owner},
    postgres,
    postgres::{Options, schema},
};

/// A dedicated schema in a database that all cases share.
struct Scratch(Options, String);

impl Scratch {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("case{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let server = scratch_postgres::shared();
        server.query("postgres", &format!("CREATE SCHEMA {name}"));
        let url = format!("{}&options[search_path]={name}", server.url("postgres"));
        let mut options = Options::from_url(&url).expect("a URL");
        options.max_writers = 3;
        Self(options, name)
    }

    fn query(&self, text: &str) {
        scratch_postgres::shared().query("postgres", &format!("SET search_path = {}; {text}", self.1));
    }
}

impl Fixture for Scratch {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async {
            schema::setup(&self.0).await.expect("prepared");
            let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
            Arc::new(postgres::open(&self.0, &spawner).await.expect("opens")) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        true
    }
}

store::suite!(Scratch::new());

/// Earlier releases had no table for search attributes.
#[tokio::test]
async fn runs_of_earlier_releases_are_found_by_their_search_attributes() {
    let scratch = Scratch::new();
    let owner = Owner::of(&scratch).await;
    attributes::write_sample_run(&owner).await;
    owner.store.close().await;
    scratch.query("DROP TABLE attribute, document; UPDATE meridian_schema SET version = 3");
    assert_eq!(schema::update(&scratch.0).await, Ok(schema::VERSION));
    assert!(attributes::finds_sample_run(&*scratch.open().await).await);
}

#[tokio::test]
async fn a_restored_database_starts_a_new_store_incarnation() {
    let scratch = Scratch::new();
    let before = scratch.open().await.store_incarnation().await.expect("it says");
    let restored = StoreIncarnation::from_number(schema::restored(&scratch.0).await.expect("it is marked"));
    assert_eq!(restored.sequence(), 2);
    let after = scratch.open().await.store_incarnation().await;
    assert_eq!((before.is_restored(), after), (false, Ok(restored)));
    let other = Scratch::new();
    assert_ne!(other.open().await.store_incarnation().await, Ok(before), "two new stores differ");
}

/// Each process stores the database's fingerprints, because none has done so before.
#[tokio::test(flavor = "multi_thread")]
async fn processes_that_start_together_find_the_same_database() {
    let scratch = Arc::new(Scratch::new());
    schema::setup(&scratch.0).await.expect("prepared");
    let starting = (0..8).map(|_| {
        let scratch = Arc::clone(&scratch);
        tokio::spawn(async move {
            let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
            postgres::open(&scratch.0, &spawner).await.expect("opens").store_incarnation().await
        })
    });
    let mut found = Vec::new();
    for store_incarnation in starting.collect::<Vec<_>>() {
        found.push(store_incarnation.await.expect("it starts").expect("it says"));
    }
    assert!(found.iter().all(|one| *one == found[0] && !one.is_restored()), "{found:?}");
}

#[tokio::test]
async fn a_copy_of_a_database_starts_a_new_store_incarnation() {
    let server = scratch_postgres::shared();
    let original = Options::from_url(&server.database()).expect("a URL");
    let store_incarnation = async |options: &Options| {
        schema::setup(options).await.expect("prepared");
        let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = postgres::open(options, &spawner).await.expect("opens");
        let store_incarnation = store.store_incarnation().await;
        store.close().await;
        store_incarnation
    };
    let first = store_incarnation(&original).await.expect("it opens");
    let copy = format!("copy_of_{}", original.database());
    server.query("postgres", &format!("CREATE DATABASE {copy} TEMPLATE {}", original.database()));
    let copy = Options::from_url(&server.url(&copy)).expect("a URL");
    let restored = store_incarnation(&copy).await.expect("it opens");
    assert_eq!((restored.sequence(), store_incarnation(&copy).await), (2, Ok(restored)));
    assert_eq!(store_incarnation(&original).await, Ok(first));
}

#[tokio::test]
async fn the_pool_outlives_its_sessions_and_its_password() {
    let server = scratch_postgres::Server::start(&[]);
    server.query("postgres", "CREATE ROLE rotating LOGIN SUPERUSER PASSWORD '1'");
    let rules = "local all meridian trust\nlocal all rotating md5\n";
    std::fs::write(server.folder().join("data/pg_hba.conf"), rules).expect("write the rules");
    server.kill();
    server.restart();
    let mut options = Options::from_url(&format!("{}&user=rotating", server.url("postgres"))).expect("a URL");
    static PASSWORD: AtomicU32 = AtomicU32::new(1);
    options.password_source = Some(Arc::new(|| Box::pin(async { Ok(PASSWORD.load(Ordering::SeqCst).to_string()) })));
    let store = Scratch(options, String::new()).open().await;
    let reads = async || {
        let (one, other) = tokio::join!(store.document("one"), store.document("other"));
        one.and(other)
    };
    assert_eq!(reads().await, Ok(None));
    let sessions = "FROM pg_stat_activity WHERE usename = 'rotating'";
    server.query("postgres", "ALTER ROLE rotating PASSWORD '2'");
    while !server.ask("postgres", &format!("SELECT pg_terminate_backend(pid) {sessions}")).trim().is_empty() {}
    PASSWORD.store(2, Ordering::SeqCst);
    assert_eq!(reads().await, Ok(None));
    store.close().await;
}

/// Lists that wait for a lock stand in for slow ones. They outnumber the connections.
#[tokio::test]
async fn slow_lists_leave_connections_for_leases_and_probes() {
    use sqlx::{Connection as _, Executor as _};

    let scratch = Scratch::new();
    let (store, query) = (scratch.open().await, Default::default());
    let mut locker = sqlx::PgConnection::connect(&scratch_postgres::shared().url("postgres")).await.expect("connects");
    locker.execute(sqlx::AssertSqlSafe(format!("BEGIN; LOCK TABLE {}.visibility", scratch.1))).await.expect("locks");
    let lists = (0..30).map(|_| store.count(replicator_types::ids::NamespaceId::from_bytes([1; 16]), &query));
    tokio::select! {
        biased;
        _ = futures_util::future::select_all(lists) => panic!("a list has ended before the probe"),
        probe = store.put_document("pulse", None, Default::default()) => assert!(matches!(probe, Ok(Some(_)))),
    }
}

/// The statistics say that one run has all items and batches, and that the other tables have a single row.
#[tokio::test]
async fn a_workflow_reads_only_its_own_rows_whatever_the_statistics() {
    let server = scratch_postgres::Server::start(&["autovacuum=off"]);
    let scratch = Scratch(Options::from_url(&server.url("postgres")).expect("a URL"), String::new());
    let owner = Owner::of(&scratch).await;
    let runs = |rows: &str| {
        format!(
            "INSERT INTO run SELECT -i, '', 1, NULL, NULL, '' FROM generate_series({rows}) AS i; \
             INSERT INTO start SELECT -i, '', '' FROM generate_series({rows}) AS i; \
             INSERT INTO name SELECT '', i::text::bytea, '', -i FROM generate_series({rows}) AS i;"
        )
    };
    let long_run = "INSERT INTO item SELECT -1, 2, i::text::bytea, '' FROM generate_series(1, 2000) AS i; \
        INSERT INTO node SELECT -1, '', i, i, i, i, '' FROM generate_series(1, 2000) AS i;";
    server.query("postgres", &format!("{} {long_run} ANALYZE;", runs("1, 1")));

    // The first workflow leaves cached plans behind.
    for (workflow, rows) in [("first", "2, 2"), ("second", "3, 2000")] {
        server.query("postgres", &runs(rows));
        let run = model::run(workflow, 1);
        let branch = model::root(&run, 1);
        owner.commits(Transaction { history: vec![model::batch(&branch, 1, 3, 1, 0)], ..model::start(&run) }).await;
        assert!(owner.current(&run.workflow).await.is_some());
        let current = Some(model::set_current(&run.workflow, Some(&run), None));
        let runs = vec![model::delete(&run, 1, &[&branch])];
        owner.commits(Transaction { current, runs, ..model::empty_transaction() }).await;
    }

    // A session reports its statistics when it ends.
    owner.store.close().await;
    let sessions = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    while !server.ask("postgres", sessions).is_empty() {}
    let scanned = "SELECT indexrelname, idx_tup_read FROM pg_stat_user_indexes WHERE idx_tup_read > 100";
    assert_eq!(server.ask("postgres", scanned), "");
}
