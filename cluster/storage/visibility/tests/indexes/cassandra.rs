//! Store behaviour that is specific to Cassandra. These tests are here to share its server with the others.

use std::sync::Arc;

use futures_util::future::join_all;
use replicator::{
    history::Branch,
    ids::{EventId, RunKey, ShardId},
    io::{CommitOutcome, Load, Loaded, Transaction},
    task::Category,
};
use scratch_servers::{
    Server,
    cql::{Fault, Link},
    fresh_name,
};
use store::{
    Store,
    cassandra::{self, CassandraStore, Options, schema},
    conformance::model::{
        Owner, SHARD, acquire, batch, delete, empty_transaction, namespace, put, root, run, start, timer,
    },
};

/// A server that fails a read after only a few tombstones.
static CASSANDRA: requirements::Fixture<Server> =
    requirements::Fixture::new(|| Server::start("cassandra", &["CASSANDRA_YAML=tombstone_failure_threshold: 200"]));

pub(crate) struct Keyspace {
    link: Link,
    options: Options,
}

impl Keyspace {
    pub(crate) fn new(fault: Fault) -> Self {
        let link = Link::to(CASSANDRA.address());
        link.set(fault);
        Self { options: Options::new(vec![link.address.clone()], fresh_name()), link }
    }

    pub(crate) async fn open(&self) -> Arc<CassandraStore> {
        schema::setup(&self.options, Some(1)).await.expect("prepared");
        Arc::new(cassandra::open(&self.options, &crate::spawner()).await.expect("opens"))
    }

    async fn owner(&self) -> Owner {
        let store = self.open().await;
        Owner { range: acquire(&*store, SHARD).await.0, store }
    }

    /// Makes the batch of this transaction arrive after the store has abandoned it.
    async fn comes_late(&self, owner: &Owner, transaction: Transaction) {
        self.link.set(Fault::BatchIsLate);
        owner.store.commit(Transaction { range: owner.range, ..transaction }).await.expect_err("it is not written");
        self.link.set(Fault::None);
        assert_eq!(self.link.release(), 1);
    }
}

async fn events(owner: &Owner, run: &RunKey, branch: &Branch, first: i64) -> String {
    let page = owner.store.read_history(SHARD, &run.workflow, branch, EventId(first), EventId(99), 99).await;
    let batches = page.unwrap_or_default().batches;
    batches.iter().map(|batch| String::from_utf8_lossy(&batch.events)).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_batch_that_was_given_up_is_never_written_and_its_history_is_swept() {
    let keyspace = Keyspace::new(Fault::None);
    let (owner, lost, kept) = (keyspace.owner().await, run("w", 1), run("w", 2));
    let first = |run| Transaction { history: vec![batch(&root(run, 1), 1, 3, 10, 0)], ..start(run) };
    keyspace.comes_late(&owner, first(&lost)).await;
    assert_eq!(owner.run(&lost).await, None);
    owner.commits(first(&kept)).await;
    assert_eq!(keyspace.open().await.sweep().await, Ok(1));
    assert_eq!(events(&owner, &lost, &root(&lost, 1), 1).await, "");
    assert_eq!(events(&owner, &kept, &root(&kept, 1), 1).await, "1-3@10");
}

#[tokio::test]
async fn nodes_of_failed_batches_and_of_former_owners_are_not_read() {
    let keyspace = Keyspace::new(Fault::None);
    let (former, run) = (keyspace.owner().await, run("w", 1));
    let branch = root(&run, 1);
    former.commits(Transaction { history: vec![batch(&branch, 1, 3, 10, 0)], ..start(&run) }).await;
    let next = |history| Transaction { runs: vec![put(&run, Some(1), 2)], history, ..empty_transaction() };
    let lost = next(vec![batch(&branch, 3, 5, 11, 10), batch(&branch, 5, 8, 12, 11)]);
    keyspace.comes_late(&former, lost.clone()).await;
    // This makes the former owner believe that it knows the run.
    former.commits(Transaction { runs: vec![put(&run, Some(1), 1)], ..empty_transaction() }).await;
    let owner = keyspace.owner().await;
    owner.commits(next(vec![batch(&branch, 3, 8, 20, 10)])).await;
    assert_eq!(former.commit(lost).await, CommitOutcome::ShardOwnershipLost);
    assert_eq!(events(&owner, &run, &branch, 1).await, "1-3@10 3-8@20");
    assert_eq!(events(&owner, &run, &branch, 5).await, "");
}

#[tokio::test]
async fn without_a_quorum_the_store_reports_what_it_knows_and_recovers_afterwards() {
    let keyspace = Keyspace::new(Fault::QuorumGoes);
    let (owner, first, second) = (keyspace.owner().await, run("w", 1), run("v", 2));
    assert_eq!(owner.commit(start(&first)).await, CommitOutcome::Unknown);
    owner.store.commit(Transaction { range: owner.range, ..start(&second) }).await.expect_err("nothing is written");
    assert!(matches!(owner.store.load(SHARD, Load::Run(first.clone())).await, Loaded::Failed(_)));
    keyspace.link.set(Fault::None);
    assert_eq!(owner.commit(start(&first)).await, CommitOutcome::ConditionFailed, "it was written");
    owner.commits(start(&second)).await;
}

#[tokio::test]
async fn reads_do_not_meet_the_tombstones_of_all_that_was_deleted() {
    let keyspace = Keyspace::new(Fault::None);
    let owner = keyspace.owner().await;
    for round in 0..10 {
        let runs: Vec<_> = (0..50).map(|at| (at * 10 + round, run(&format!("{at}-{round}"), 1))).collect();
        join_all(
            runs.iter().map(|(id, run)| owner.commits(Transaction { tasks: vec![timer(run, *id, *id)], ..start(run) })),
        )
        .await;
        let deletions = runs.iter().filter(|(id, _)| id % 99 != 0).map(|(id, run)| {
            let completed = vec![(Category::Timer, timer(run, *id, *id).key)];
            owner.commits(Transaction { runs: vec![delete(run, 1, &[])], completed, ..empty_transaction() })
        });
        join_all(deletions).await;
    }
    let tasks = owner.store.load(SHARD, Load::Tasks { category: Category::Timer, after: None, limit: 99 }).await;
    assert!(matches!(&tasks, Loaded::Tasks(tasks) if tasks.len() == 6), "{tasks:?}");
    assert_eq!(owner.store.scan(namespace(), None, 99).await.map(|runs| runs.len()), Ok(6));
    assert!(keyspace.link.counts().batches < 100, "workflows share batches");
}

#[tokio::test]
async fn a_scan_merges_shards_of_any_size() {
    let store = Keyspace::new(Fault::None).open().await;
    let ids: Vec<_> = (10..50).map(|number| format!("w{number}")).collect();
    for (id, number) in ids.iter().zip(0..) {
        let shard = ShardId(1 + (number % 9).min(3));
        let range = acquire(&*store, shard).await.0;
        assert_eq!(
            store.commit(Transaction { shard, range, ..start(&run(id, 1)) }).await,
            Ok(CommitOutcome::Committed)
        );
    }
    let after = run("w12", 1);
    let found = store.scan(namespace(), Some((&after.workflow.workflow, after.run)), 30).await.expect("read");
    assert_eq!(
        found.iter().filter(|run| run.is_current).map(|run| run.workflow.as_str()).collect::<Vec<_>>(),
        ids[3..33]
    );
}
