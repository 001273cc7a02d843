//! The store contract holds with external visibility indexes, and with faults between the calls.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use environment::Spawner;
use replicator::{
    ids::{NamespaceId, ShardId},
    io::{CommitOutcome, Load, Loaded, Transaction},
    time::Timestamp,
};
use scratch_servers::{Server, cql::Fault, fresh_name};
use store::{
    Store, StoreFuture, Unavailable,
    conformance::Fixture,
    mysql, postgres, sqlite,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use visibility::{Entry, Index, Parts, QueuedStore, SqlIndex, search::SearchIndex};

mod cassandra;
mod limits;
mod queue;

static OPENSEARCH: requirements::Fixture<Server> = requirements::Fixture::new(Server::search_engine);

fn spawner() -> Spawner {
    Arc::new(|task| drop(tokio::spawn(task)))
}

async fn memory() -> Arc<dyn Store> {
    Arc::new(sqlite::open(&sqlite::Location::Memory, &spawner()).await.expect("opens"))
}

fn search_at(address: &str, name: &str) -> SearchIndex {
    let tls = config::TlsClient { verify_host: false, ..config::TlsClient::with_system_roots("tls") };
    let login = Some(config::Login { user: "me".into(), password: "hunter2".into() });
    SearchIndex::new(config::SearchIndex { origin: format!("http://{address}"), name: name.into(), login, tls })
        .expect("a client")
}

fn queued(store: Arc<dyn Store>, indexes: &[&Arc<dyn Index>]) -> Arc<QueuedStore> {
    let indexes = indexes.iter().map(|index| (fresh_name(), Some(Arc::clone(index)))).collect();
    Arc::new(QueuedStore::start(Parts { store, indexes, shards: 4, clock: Arc::new(|| Timestamp(7)) }, &spawner()))
}

async fn until<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    let polling = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), polling).await.expect("it comes to pass");
}

/// Where visibility records are kept.
#[derive(Clone)]
enum Backend {
    Sqlite,
    Postgres,
    Mariadb,
    Search(String),
}

impl Backend {
    async fn index(&self) -> Arc<dyn Index> {
        let store: Arc<dyn Store> = match self {
            Self::Sqlite => memory().await,
            Self::Postgres => {
                let options = postgres::Options::from_url(&scratch_postgres::shared().database()).expect("a URL");
                postgres::schema::setup(&options).await.expect("prepared");
                Arc::new(postgres::open(&options, &spawner()).await.expect("opens"))
            }
            Self::Mariadb => {
                let options = mysql::Options::from_url(&scratch_mariadb::shared().database()).expect("a URL");
                mysql::schema::setup(&options).await.expect("prepared");
                Arc::new(mysql::open(&options, &spawner()).await.expect("opens"))
            }
            Self::Search(name) => {
                let index = search_at(&OPENSEARCH.address(), name);
                index.setup(None).await.expect("prepared");
                return Arc::new(index);
            }
        };
        Arc::new(SqlIndex::new(Box::new(move || Box::pin(std::future::ready(Ok(store.clone()))))))
    }

    fn refresh(&self) {
        if let Self::Search(name) = self {
            OPENSEARCH.ask("POST", &format!("/{name}/_refresh"), "");
        }
    }
}

/// An index on which every other write fails halfway.
struct FlakyIndex {
    index: Arc<dyn Index>,
    backend: Backend,
    works: AtomicBool,
}

impl Index for FlakyIndex {
    fn write<'a>(&'a self, entries: &'a [Entry]) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(async {
            if self.works.fetch_not(Ordering::Relaxed) {
                return self.index.write(entries).await.map(|()| self.backend.refresh());
            }
            self.index.write(&entries[entries.len() / 2..]).await.and(Err(Unavailable("broken off".into())))
        })
    }

    fn list<'a>(
        &'a self,
        of: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.index.list(of, query, size, token)
    }

    fn count<'a>(&'a self, of: NamespaceId, query: &'a Query) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.index.count(of, query)
    }
}

/// Serves visibility queries only once the index has caught up.
struct CaughtUpStore {
    store: Arc<QueuedStore>,
}

impl CaughtUpStore {
    async fn caught_up(&self) -> &QueuedStore {
        until(|| async { self.store.is_caught_up() }).await;
        &self.store
    }
}

impl Store for CaughtUpStore {
    store::forward!(store);

    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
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
        Box::pin(async move { self.caught_up().await.list(of, query, size, token).await })
    }

    fn count<'a>(&'a self, of: NamespaceId, query: &'a Query) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(async move { self.caught_up().await.count(of, query).await })
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.store.close()
    }
}

/// A store in Cassandra or in memory, and its visibility backend.
struct Scratch(Option<cassandra::Keyspace>, Backend);

impl Fixture for Scratch {
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>> {
        Box::pin(async {
            let index =
                FlakyIndex { index: self.1.index().await, backend: self.1.clone(), works: AtomicBool::new(false) };
            let store = match &self.0 {
                Some(keyspace) => keyspace.open().await,
                None => memory().await,
            };
            Arc::new(CaughtUpStore { store: queued(store, &[&(Arc::new(index) as _)]) }) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        self.0.is_some()
    }
}

/// The response to every batch of a shard is lost, so the store has to read each one back.
mod cassandra_and_opensearch {
    use super::*;
    store::suite!(Scratch(Some(cassandra::Keyspace::new(Fault::ResponseIsLost)), Backend::Search(fresh_name())));
}

mod lists_in_sqlite {
    store::suite!(lists of super::Scratch(None, super::Backend::Sqlite));
}

mod lists_in_postgres {
    store::suite!(lists of super::Scratch(None, super::Backend::Postgres));
}

mod lists_in_mariadb {
    store::suite!(lists of super::Scratch(None, super::Backend::Mariadb));
}
