//! The conformance suite on SQLite, in a file and in memory.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

use std::{os::unix::fs::MetadataExt as _, sync::Arc};

use environment::Spawner;
use replicator_types::{
    ids::{EventId, RunKey, StoreIncarnation},
    io::Transaction,
};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Executor as _, sqlite::SqliteConnectOptions};
use store::{
    Store, StoreFuture,
    conformance::{
        Fixture,
        model::{self, Owner},
    },
    sqlite,
};

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }
}

impl Fixture for Scratch {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async {
            let location = sqlite::Location::File(self.0.path().join("cluster.db"));
            Arc::new(sqlite::open(&location, &spawner()).await.expect("opens")) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        true
    }
}

struct Memory;

impl Fixture for Memory {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async {
            Arc::new(sqlite::open(&sqlite::Location::Memory, &spawner()).await.expect("opens")) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        false
    }
}

fn spawner() -> Spawner {
    Arc::new(|task| drop(tokio::spawn(task)))
}

mod in_a_file {
    store::suite!(super::Scratch::new());
}

/// Replacing the file with a copy starts a new store incarnation, as does marking it as restored. A restart does not.
#[tokio::test]
async fn a_restored_file_starts_a_new_store_incarnation() {
    let scratch = Scratch::new();
    let store_incarnation = || async {
        let store = scratch.open().await;
        let store_incarnation = store.store_incarnation().await.expect("it says");
        store.close().await;
        store_incarnation
    };
    let original = store_incarnation().await;
    assert_eq!((original.is_restored(), store_incarnation().await), (false, original));
    let other = Scratch::new();
    assert_ne!(other.open().await.store_incarnation().await, Ok(original), "two new stores differ");
    let (file, copy) = (scratch.0.path().join("cluster.db"), scratch.0.path().join("copy.db"));
    std::fs::copy(&file, &copy).expect("copied");
    std::fs::rename(&copy, &file).expect("moved");
    let _ = std::fs::remove_file(scratch.0.path().join("cluster.db-wal"));
    let restored = store_incarnation().await;
    assert_eq!((restored.sequence(), store_incarnation().await), (2, restored));
    std::fs::copy(&file, &copy).expect("copied");
    let marked = StoreIncarnation::from_number(sqlite::restored(&file).await.expect("it is marked"));
    assert_eq!((marked.sequence(), store_incarnation().await), (3, marked));
    assert_ne!(
        sqlite::restored(&copy).await.map(StoreIncarnation::from_number),
        Ok(marked),
        "two restores of one backup differ"
    );
}

/// A machine may renumber its devices when it boots. Older releases included the device number in the stored
/// fingerprint.
#[tokio::test]
async fn a_renumbered_device_keeps_the_store_incarnation() {
    let scratch = Scratch::new();
    let store = scratch.open().await;
    let original = store.store_incarnation().await;
    store.close().await;
    let path = scratch.0.path().join("cluster.db");
    let file = std::fs::metadata(&path).expect("it is there");
    let made =
        file.created().expect("its file system knows").duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    let noted = |device: u64| {
        let name = format!("{device}/{}/{}", file.ino(), made.as_nanos());
        farmhash::hash64(name.as_bytes()).cast_signed() | 1
    };
    for forget in ["", "DELETE FROM counter WHERE counter = 7;"] {
        let mut connection = SqliteConnectOptions::new().filename(&path).connect().await.expect("opens");
        let note = format!("{forget} REPLACE INTO counter (counter, value) VALUES (6, {})", noted(file.dev() ^ 1));
        connection.execute(AssertSqlSafe(note)).await.expect("written");
        connection.close().await.expect("closes");
        let store = scratch.open().await;
        assert_eq!(store.store_incarnation().await, original, "{forget}");
        store.close().await;
    }
}

/// What is left of a damaged run still refers to its lost rows, so erasing that run would remove any rows with their numbers.
#[tokio::test]
async fn the_numbers_of_lost_rows_are_not_used_again() {
    let start = |run: &RunKey| {
        let branch = model::root(run, 1);
        let history = vec![model::batch(&branch, 1, 3, 1, 0), model::batch(&branch, 3, 4, 2, 1)];
        Transaction { history, ..model::start(run) }
    };
    let (lost, sound) = (model::run("lost", 1), model::run("sound", 2));
    for damage in [
        "DELETE FROM node WHERE seq = (SELECT max(seq) FROM node)",
        "DELETE FROM node",
        "DELETE FROM run; DELETE FROM node_at",
        // A database of an earlier release has no reservation.
        "DELETE FROM counter WHERE counter IN (11, 12); DELETE FROM node WHERE seq = (SELECT max(seq) FROM node)",
    ] {
        let scratch = Scratch::new();
        let owner = Owner::of(&scratch).await;
        owner.commits(start(&lost)).await;
        owner.store.close().await;
        let path = scratch.0.path().join("cluster.db");
        let mut connection = SqliteConnectOptions::new().filename(&path).connect().await.expect("opens");
        connection.execute(damage).await.expect("damaged");
        connection.close().await.expect("closes");

        let owner = Owner::of(&scratch).await;
        owner.commits(start(&sound)).await;
        if owner.run(&lost).await.is_some() {
            let runs = vec![model::delete(&lost, 1, &[&model::root(&lost, 1)])];
            owner.commits(Transaction { runs, ..model::empty_transaction() }).await;
        }
        let branch = model::root(&sound, 1);
        let page = owner.store.read_history(model::SHARD, &sound.workflow, &branch, EventId(1), EventId(4), 10).await;
        assert_eq!(page.map(|page| page.batches.len()), Ok(2), "{damage}");
        assert!(owner.run(&sound).await.is_some(), "{damage}");
        owner.store.close().await;
    }
}

mod in_memory {
    store::suite!(super::Memory);
}

#[tokio::test]
async fn a_symbolic_link_leads_to_the_same_lock() {
    let scratch = Scratch::new();
    let [file, link] = ["real.db", "current.db"].map(|name| scratch.0.path().join(name));
    std::os::unix::fs::symlink("real.db", &link).expect("a link to a file that is yet to be made");
    let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
    let store = sqlite::open(&sqlite::Location::File(link), &spawner).await.expect("opens");
    assert!(sqlite::restored(&file).await.expect_err("in use").0.ends_with("is in use by another process"));
    store.close().await;
}
