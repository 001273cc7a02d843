//! The faults that PostgreSQL and MariaDB meet alike. The including crate says which database is meant.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use environment::Spawner;
use replicator_types::{
    ids::{RangeId, RunKey},
    io::{CommitOutcome, Transaction},
};
use store::{
    Unavailable,
    conformance::model::{Owner, SHARD, acquire, delete, empty_transaction, put, run, start},
};

use crate::{Options, Server, SqlStore, backend, database, kill, linked, open, owner, schema, scratch};

#[tokio::test]
async fn what_a_killed_process_acknowledged_is_there() {
    let url = scratch::shared().database();
    let options = Options::from_url(&url).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    let acknowledged = kill::Acknowledged::by_children(&url);
    acknowledged.check(&owner(&options).await).await;
}

/// The store reconnects by itself, without being reopened.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_dies_is_unavailable_until_it_is_back() {
    let server = Server::start(&[]);
    let options = Options::from_url(&server.database()).expect("a URL");
    schema::setup(&options).await.expect("prepared");
    let owner = Arc::new(owner(&options).await);
    let (mut acknowledged, mut unknown) = (Vec::new(), Vec::new());
    for round in 0..3 {
        let writers = (0..4_u128).map(|worker| {
            let owner = owner.clone();
            tokio::spawn(async move {
                let (mut stored, mut unknown) = (Vec::new(), Vec::new());
                for number in 0.. {
                    let run = run(&format!("w{round}-{worker}-{number}"), number + 1);
                    match owner.store.commit(Transaction { range: owner.range, ..start(&run) }).await {
                        Ok(CommitOutcome::Committed) => stored.push(run),
                        Ok(CommitOutcome::Unknown) => unknown.push(run),
                        Ok(other) => panic!("{other:?}"),
                        Err(_) => break,
                    }
                }
                (stored, unknown)
            })
        });
        let writers: Vec<_> = writers.collect();
        // Make sure that some writes commit before the server dies.
        let early = run(&format!("early{round}"), 1);
        owner.commits(start(&early)).await;
        server.kill();
        for writer in writers {
            let (stored, unsure) = writer.await.expect("no panic");
            acknowledged.extend(stored);
            unknown.extend(unsure);
        }
        acknowledged.push(early);
        let refused = owner.store.commit(Transaction { range: owner.range, ..start(&run("gone", 1)) }).await;
        assert!(matches!(refused, Err(Unavailable(_))), "{refused:?}");
        assert!(owner.store.namespaces().await.is_err());
        server.restart();
        // Each broken connection fails once.
        while owner.store.namespaces().await.is_err() {}
        let late = run(&format!("late{round}"), 1);
        owner.commits(start(&late)).await;
        acknowledged.push(late);
    }
    for run in &acknowledged {
        assert!(owner.run(run).await.is_some(), "{run:?} was acknowledged");
    }
    assert_eq!(owner.run(&run("gone", 1)).await, None);
    // Writes with an unknown outcome are still atomic.
    for run in &unknown {
        assert_eq!(owner.run(run).await.is_some(), owner.current(&run.workflow).await.is_some(), "{run:?}");
    }
}

/// A host's cached workflows are invalid once another host has owned the shard.
#[tokio::test]
async fn a_shard_goes_to_another_host_and_comes_back() {
    let options = database().await;
    let first = owner(&options).await;
    let (w, v) = (run("w", 1), run("v", 2));
    first.commits(start(&w)).await;
    first.commits(start(&v)).await;
    let second = owner(&options).await;
    assert_eq!(second.range, RangeId(first.range.0 + 1));
    second.commits(Transaction { runs: vec![put(&w, Some(1), 2)], ..empty_transaction() }).await;
    second.commits(Transaction { runs: vec![delete(&v, 1, &[])], ..empty_transaction() }).await;

    let lost = CommitOutcome::ShardOwnershipLost;
    assert_eq!(first.commit(Transaction { runs: vec![put(&w, Some(1), 2)], ..empty_transaction() }).await, lost);
    assert_eq!(
        first.commit(Transaction { runs: vec![put(&w, Some(7), 8)], ..empty_transaction() }).await,
        lost,
        "the range first"
    );
    assert_eq!(first.commit(empty_transaction()).await, lost);

    let (range, _) = acquire(&*first.store, SHARD).await;
    let first = Owner { range, ..first };
    let stale = Transaction { runs: vec![put(&w, Some(1), 2)], ..empty_transaction() };
    assert_eq!(first.commit(stale).await, CommitOutcome::ConditionFailed);
    first.commits(Transaction { runs: vec![put(&w, Some(2), 3)], ..empty_transaction() }).await;
    first.commits(start(&v)).await;
    assert_eq!(second.commit(Transaction { runs: vec![put(&w, Some(2), 3)], ..empty_transaction() }).await, lost);
}

/// A workflow id that is too long for an index fails only its own transaction.
#[tokio::test]
async fn a_row_at_fault_leaves_its_neighbours_alone() {
    let options = database().await;
    let owner = owner(&options).await;
    let mut entropy = replicator_types::entropy::Entropy::new(7);
    let long: String = (0..9000).map(|_| char::from(b'!' + (entropy.next_u64() % 90) as u8)).collect();
    let name = |number| if number == 5 { long.clone() } else { format!("w{number}") };
    let runs: Vec<RunKey> = (1..9).map(|number| run(&name(number), number)).collect();
    let commits = runs.iter().map(|run| owner.store.commit(Transaction { range: owner.range, ..start(run) }));
    let outcomes = futures_util::future::join_all(commits).await;
    for (at, (run, outcome)) in runs.iter().zip(outcomes).enumerate() {
        assert_eq!(outcome.is_ok(), at != 4, "{at}: {outcome:?}");
        assert_eq!(owner.current(&run.workflow).await.is_some(), at != 4);
    }
}

/// Each host gets a distinct range id for every shard, along with the shard's record.
#[tokio::test]
async fn two_hosts_acquire_many_shards_concurrently() {
    let options = database().await;
    let (first, second) = (open(&options).await, open(&options).await);
    let shards: Vec<_> = (1..=64).map(replicator_types::ids::ShardId).collect();
    let take = |store: &SqlStore| {
        let store = store.clone();
        let shards = shards.clone();
        async move { futures_util::future::join_all(shards.iter().map(|shard| acquire(&store, *shard))).await }
    };
    let (a, b) = tokio::join!(take(&first), take(&second));
    for (one, other) in a.into_iter().zip(b) {
        let mut ranges = [one.0.0, other.0.0];
        ranges.sort_unstable();
        assert_eq!(ranges, [1, 2]);
        assert_eq!((one.1, other.1), (Bytes::new(), Bytes::new()));
    }
}

#[tokio::test]
async fn one_process_has_a_database_for_itself() {
    let mut options = database().await;
    options.exclusive = true;
    let first = owner(&options).await;
    let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
    let mut hasty = options.clone();
    (hasty.statement_timeout, hasty.session_timeout) = (Duration::from_secs(1), Duration::from_secs(1));
    let refused = backend::open(&hasty, &spawner).await.expect_err("in use");
    assert_eq!(refused.0, format!("{options} cannot be opened: it is in use by another process"));
    first.commits(start(&run("w", 1))).await;
    first.store.close().await;
    owner(&options).await.commits(start(&run("v", 2))).await;
}

/// Marking a database as restored requires exclusive use of it.
#[tokio::test]
async fn a_database_in_use_cannot_be_marked_as_restored() {
    let mut options = database().await;
    for exclusive in [true, false] {
        options.exclusive = exclusive;
        let (first, second) = (owner(&options).await, if exclusive { None } else { Some(owner(&options).await) });
        let refused = schema::restored(&options).await.expect_err("in use");
        assert_eq!(refused.0, format!("{options} is in use by another process"));
        for owner in [second, Some(first)].into_iter().flatten() {
            owner.store.close().await;
        }
    }
    let restored = schema::restored(&options).await.map(replicator_types::ids::StoreIncarnation::from_number);
    assert_eq!(restored.map(|it| it.sequence()), Ok(2));
}

/// All packets of the host's machine are lost, without the server being notified.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_vanishes_is_replaced() {
    let (link, mut options) = linked().await;
    options.exclusive = true;
    let gone = owner(&options).await;
    gone.commits(start(&run("w", 1))).await;
    link.lose_everything();
    let url = scratch::shared().url(options.database());
    let mut options = Options::from_url(&url).expect("a URL");
    options.exclusive = true;
    let replacement = owner(&options).await;
    assert!(replacement.run(&run("w", 1)).await.is_some());
    replacement.commits(start(&run("v", 2))).await;
}

/// The server has ended the paused process's session. The writer notices before it writes, so no outcome is unknown.
#[tokio::test]
async fn a_paused_process_continues() {
    let mut options = database().await;
    options.session_timeout = Duration::from_secs(1);
    let owner = owner(&options).await;
    owner.commits(start(&run("w", 1))).await;
    std::thread::sleep(Duration::from_secs(3));
    owner.commits(start(&run("v", 2))).await;
}

/// Concurrent setups create the schema once.
#[tokio::test]
async fn two_operators_prepare_one_database() {
    let options = Options::from_url(&scratch::shared().database()).expect("a URL");
    let (one, other) = tokio::join!(schema::setup(&options), schema::setup(&options));
    assert_eq!((one, other), (Ok(schema::VERSION), Ok(schema::VERSION)));
    assert_eq!(schema::update(&options).await, Ok(schema::VERSION));
}
