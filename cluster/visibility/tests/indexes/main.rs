//! The store contract holds with external visibility indexes, and with faults between the calls.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use replicator::{
    ids::{NamespaceId, ShardId},
    io::{CommitOutcome, Load, Loaded, Transaction},
    time::Timestamp,
};
use scratch_servers::{Server, cql::Fault, fresh_name};
use store::{
    Answer, Spawner, Store, Unavailable,
    conformance::Fixture,
    mysql, postgres, sqlite,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use visibility::{Entry, Index, Parts, Queued, SqlIndex, search::SearchIndex};

mod cassandra;
mod limits;
mod queue;

static OPENSEARCH: LazyLock<Server> = LazyLock::new(|| Server::start("opensearch", &[]));

fn spawner() -> Spawner {
    Arc::new(|task| drop(tokio::spawn(task)))
}

async fn memory() -> Arc<dyn Store> {
    Arc::new(sqlite::open(&sqlite::Location::Memory, &spawner()).await.expect("opens"))
}

fn search_at(address: &str, name: &str) -> SearchIndex {
    let tls = config::TlsClient { verify_host: false, ..config::TlsClient::usual("tls") };
    let login = Some(config::Login { user: "me".into(), password: "hunter2".into() });
    SearchIndex::new(config::SearchIndex { origin: format!("http://{address}"), name: name.into(), login, tls })
        .expect("a client")
}

fn queued(store: Arc<dyn Store>, indexes: &[&Arc<dyn Index>]) -> Arc<Queued> {
    let indexes = indexes.iter().map(|index| (fresh_name(), Some(Arc::clone(index)))).collect();
    Arc::new(Queued::start(Parts { store, indexes, shards: 4, clock: Arc::new(|| Timestamp(7)) }, &spawner()))
}

async fn until<F: Future<Output = bool>>(holds: impl Fn() -> F) {
    let looking = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), looking).await.expect("it comes to pass");
}

/// Where visibility records are kept.
#[derive(Clone)]
enum Lists {
    Sqlite,
    Postgres,
    Mariadb,
    Search(String),
}

impl Lists {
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
struct Unsteady {
    index: Arc<dyn Index>,
    lists: Lists,
    works: AtomicBool,
}

impl Index for Unsteady {
    fn write<'a>(&'a self, entries: &'a [Entry]) -> Answer<'a, Result<(), Unavailable>> {
        Box::pin(async {
            if self.works.fetch_not(Ordering::Relaxed) {
                return self.index.write(entries).await.map(|()| self.lists.refresh());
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
    ) -> Answer<'a, Result<Page, VisibilityError>> {
        self.index.list(of, query, size, token)
    }

    fn count<'a>(&'a self, of: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>> {
        self.index.count(of, query)
    }
}

/// Serves visibility queries only once the index has caught up.
struct AtRest {
    store: Arc<Queued>,
}

impl AtRest {
    async fn rested(&self) -> &Queued {
        until(|| async { self.store.is_caught_up() }).await;
        &self.store
    }
}

impl Store for AtRest {
    store::forward!(store);

    fn commit(&self, transaction: Transaction) -> Answer<'_, Result<CommitOutcome, Unavailable>> {
        self.store.commit(transaction)
    }

    fn load(&self, shard: ShardId, load: Load) -> Answer<'_, Loaded> {
        self.store.load(shard, load)
    }

    fn list<'a>(
        &'a self,
        of: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> Answer<'a, Result<Page, VisibilityError>> {
        Box::pin(async move { self.rested().await.list(of, query, size, token).await })
    }

    fn count<'a>(&'a self, of: NamespaceId, query: &'a Query) -> Answer<'a, Result<Count, VisibilityError>> {
        Box::pin(async move { self.rested().await.count(of, query).await })
    }

    fn close(&self) -> Answer<'_, ()> {
        self.store.close()
    }
}

/// A store in Cassandra or in memory, and its visibility backend.
struct Scratch(Option<cassandra::Keyspace>, Lists);

impl Fixture for Scratch {
    fn open(&self) -> Answer<'_, Arc<dyn Store>> {
        Box::pin(async {
            let index = Unsteady { index: self.1.index().await, lists: self.1.clone(), works: AtomicBool::new(false) };
            let store = match &self.0 {
                Some(keyspace) => keyspace.open().await,
                None => memory().await,
            };
            Arc::new(AtRest { store: queued(store, &[&(Arc::new(index) as _)]) }) as Arc<dyn Store>
        })
    }

    fn survives(&self) -> bool {
        self.0.is_some()
    }
}

/// The response to every batch of a shard is lost, so the store has to read each one back.
mod cassandra_and_opensearch {
    use super::*;
    store::suite!(Scratch(Some(cassandra::Keyspace::new(Fault::AnswerIsLost)), Lists::Search(fresh_name())));
}

mod lists_in_sqlite {
    store::suite!(lists of super::Scratch(None, super::Lists::Sqlite));
}

mod lists_in_postgres {
    store::suite!(lists of super::Scratch(None, super::Lists::Postgres));
}

mod lists_in_mariadb {
    store::suite!(lists of super::Scratch(None, super::Lists::Mariadb));
}
