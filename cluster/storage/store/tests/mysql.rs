//! The conformance suite on MariaDB and MySQL.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

use std::sync::Arc;

use environment::Spawner;
use replicator_types::ids::StoreIncarnation;
use store::{
    Store, StoreFuture,
    conformance::{
        Fixture, attributes,
        model::{self, Owner},
    },
    mysql,
    mysql::{Options, schema},
};

/// A dedicated database.
struct Scratch(Options);

impl Scratch {
    fn new() -> Self {
        let mut options = Options::from_url(&scratch_mariadb::shared().database()).expect("a URL");
        options.max_writers = 3;
        Self(options)
    }

    fn query(&self, text: &str) {
        scratch_mariadb::shared().query(self.0.database(), text);
    }
}

impl Fixture for Scratch {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async {
            schema::setup(&self.0).await.expect("prepared");
            let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
            Arc::new(mysql::open(&self.0, &spawner).await.expect("opens")) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        true
    }
}

store::suite!(Scratch::new());

#[tokio::test]
async fn row_numbers_are_not_used_again_if_their_counter_goes_back() {
    let scratch = Scratch::new();
    let runs = [model::run("first", 1), model::run("second", 2), model::run("third", 3)];
    for (run, damage) in runs.iter().zip(["DELETE FROM drawn", "UPDATE drawn SET last = 0", "DELETE FROM drawn"]) {
        scratch.open().await.close().await;
        scratch.query(damage);
        let owner = Owner::of(&scratch).await;
        owner.commits(model::start(run)).await;
        owner.store.close().await;
    }
    let distinct =
        scratch_mariadb::shared().ask(scratch.0.database(), "SELECT count(DISTINCT `row`) FROM name WHERE `row` > 0");
    assert_eq!(distinct.trim(), "3");
}

mod on_mysql {
    use std::sync::OnceLock;

    use scratch_servers::{Server, mysql};

    use super::{Options, Scratch};

    fn scratch() -> Scratch {
        static SERVER: OnceLock<Server> = OnceLock::new();
        let server = SERVER.get_or_init(|| mysql::start("8.4"));
        Scratch(Options::from_url(&mysql::url(server, &mysql::create(server))).expect("a URL"))
    }

    store::suite!(scratch());
}

#[tokio::test]
async fn the_database_tells_its_size() {
    assert!(Some(0) < Scratch::new().open().await.size().await.unwrap());
}

/// Earlier releases had no table for search attributes.
#[tokio::test]
async fn runs_of_earlier_releases_are_found_by_their_search_attributes() {
    let scratch = Scratch::new();
    let owner = Owner::of(&scratch).await;
    attributes::write_sample_run(&owner).await;
    owner.store.close().await;
    scratch.query("DROP TABLE attribute, document; UPDATE meridian_schema SET version = 2");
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
            mysql::open(&scratch.0, &spawner).await.expect("opens").store_incarnation().await
        })
    });
    let mut found = Vec::new();
    for store_incarnation in starting.collect::<Vec<_>>() {
        found.push(store_incarnation.await.expect("it starts").expect("it says"));
    }
    assert!(found.iter().all(|one| *one == found[0] && !one.is_restored()), "{found:?}");
}

/// Optimizing tables also changes their creation time, but is not a restore. Creation times have a resolution of one
/// second.
#[tokio::test]
async fn loading_a_dump_starts_a_new_store_incarnation_and_optimizing_does_not() {
    let (scratch, server) = (Scratch::new(), scratch_mariadb::shared());
    let name = scratch.0.database().to_owned();
    let store_incarnation = async || {
        let store = scratch.open().await;
        let store_incarnation = store.store_incarnation().await;
        store.close().await;
        tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
        store_incarnation
    };
    let optimize = || {
        let tables = "SELECT group_concat(table_name) FROM information_schema.tables WHERE table_schema = database()";
        server.query(&name, &format!("OPTIMIZE TABLE {}", server.ask(&name, tables)));
    };
    let original = store_incarnation().await.expect("it opens");
    assert!(!original.is_restored());
    optimize();
    assert_eq!(store_incarnation().await, Ok(original));
    // The state that older releases left.
    server.query(
        &name,
        "DROP SEQUENCE meridian_sign, meridian_fingerprint; DELETE FROM counter WHERE counter IN (7, 10)",
    );
    assert_eq!(store_incarnation().await, Ok(original));
    optimize();
    assert_eq!(store_incarnation().await, Ok(original));
    server.query(&name, &server.dump(&name));
    let restored = store_incarnation().await.expect("it opens");
    assert_eq!((restored.sequence(), store_incarnation().await), (2, Ok(restored)));
}

/// Kubernetes sets the owner and the mode of a volume's files whenever a pod with `fsGroup` starts.
#[tokio::test]
async fn copying_the_files_back_starts_a_new_store_incarnation_and_changing_their_owner_does_not() {
    let server = scratch_mariadb::Server::start(&[]);
    let name = server.create();
    let options = mysql::Options::from_url(&server.url(&name)).expect("a URL");
    mysql::schema::setup(&options).await.expect("prepared");
    let store_incarnation_after = async |script: &str| {
        server.kill();
        // File times are compared in seconds.
        tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", script]).current_dir(server.folder()).status().expect("runs").success());
        server.restart();
        let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = mysql::open(&options, &spawner).await.expect("opens");
        let store_incarnation = store.store_incarnation().await.expect("it says");
        store.close().await;
        store_incarnation
    };
    let original = store_incarnation_after("true").await;
    assert_eq!(store_incarnation_after("chown -R --reference=data data; chmod -R u+r data").await, original);
    let copied =
        store_incarnation_after("cp -r data copy; chown -R --reference=data copy; rm -r data; mv copy data").await;
    assert_eq!(copied.sequence(), original.sequence() + 1);
}
