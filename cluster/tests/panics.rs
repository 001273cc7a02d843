//! A shard that panics is restarted, and a shard that keeps panicking is reported.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime and sockets of its own")]

mod world;

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use replicator::{
    ids::{NamespaceId, ShardId},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use store::{
    Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_panics_starts_again_and_is_reported_when_it_keeps_failing() {
    let panics = Arc::new(AtomicU32::new(0));
    let world = World::new().await.wrap_store(|store| Arc::new(Panicking { store, left: panics.clone() }));
    let host = world.start_alone().await;
    let client = host.client();
    client.register().await;
    let reported = async |name: &str| {
        let page = host.cluster.metrics().await;
        let line = page.lines().find(|line| line.starts_with(&format!("{name}{{"))).expect("the metric");
        line.rsplit(' ').next().expect("a value").parse::<u32>().expect("a number")
    };

    panics.store(1, Ordering::Relaxed);
    client.begin("order").await;
    assert_eq!((reported("shard_panics").await, reported("shards_failing").await), (1, 0));
    assert_eq!(host.cluster.fault(), None);

    panics.store(3, Ordering::Relaxed);
    client.signal("order", "one").await;
    assert_eq!((reported("shard_panics").await, reported("shards_failing").await), (4, 1));
    assert!(host.cluster.fault().is_some_and(|text| text.ends_with("keeps failing")));
    let _workers = client.work();
    client.finished("order").await;
}

/// A store that panics in the shard's task when the shard writes a run.
struct Panicking {
    store: Arc<dyn Store>,
    left: Arc<AtomicU32>,
}

impl Store for Panicking {
    store::forward!(store);

    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        let take = || self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        assert!(transaction.runs.is_empty() || take().is_err(), "the test wants this panic");
        self.store.commit(transaction)
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        self.store.load(shard, load)
    }

    fn list<'a>(
        &'a self,
        of: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.store.list(of, query, size, token)
    }

    fn count<'a>(&'a self, of: NamespaceId, query: &'a Query) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.store.count(of, query)
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.store.close()
    }
}
