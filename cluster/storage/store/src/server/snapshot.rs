//! Whole-database operations: support for copies, and a consistent snapshot of a database that is in use.

use std::sync::Arc;

use tokio::sync::Mutex;
use uuid::Uuid;

use super::{Connection, Database, ServerStore, read_only::recorded_incarnation, shared, writer::Writers};
use crate::{
    Identity, StoreFuture, Unavailable,
    copy::{self, CopyableStore, Counters, Inventory},
    group::{WriteError, WriteErrorKind},
    select::{Dialect, Statement},
    table::{Malformed, Values, column, id_bytes},
};

impl<D: Database> CopyableStore for ServerStore<D> {
    fn inventory(&self) -> StoreFuture<'_, Result<Inventory, Unavailable>> {
        Box::pin(async {
            let text = "SELECT i.id, c.value FROM identity AS i, counter AS c WHERE c.counter = 3";
            let identity = self.database.query(text, Values::default(), |row| {
                Ok(Identity { id: Uuid::from_bytes(id_bytes(row, 0)?), incarnation: column(row, 1)? })
            });
            let identity = identity.await?.pop();
            let shards = self.database.query(copy::SHARDS, Values::default(), copy::shard).await?;
            let names = if self.database.has_documents() {
                self.database.query("SELECT name FROM document", Values::default(), |row| column(row, 0)).await?
            } else {
                Vec::new()
            };
            Ok(Inventory {
                identity,
                shards: shards.into_iter().collect(),
                documents: names.into_iter().collect(),
                writes: 0,
            })
        })
    }

    fn set_counters(&self, counters: Counters) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(async move {
            let mut connection = self.database.begin().await?;
            for (counter, value) in counters.entries() {
                shared::set_counter(&mut connection, counter, value).await?;
            }
            Ok(connection.commit().await?)
        })
    }
}

/// A store that changes only what all shards share. It takes no lock, so servers may be using the database.
pub(crate) async fn without_writers<D: Database>(
    database: D,
    connections: u32,
) -> Result<Arc<dyn CopyableStore>, Unavailable> {
    let store_incarnation = recorded_incarnation(&database).await?;
    Ok(Arc::new(ServerStore::new(Writers::none(), database, connections, store_incarnation)))
}

/// A read-only store over a snapshot of the database. The statements in `begin` turn a transaction into that snapshot.
pub(crate) async fn snapshot<D: Database>(
    database: D,
    begin: &[&'static str],
) -> Result<Arc<dyn CopyableStore>, Unavailable> {
    let store_incarnation = recorded_incarnation(&database).await?;
    let mut connection = database.begin().await?;
    for text in begin {
        connection.command(text).await?;
    }
    let snapshot = Snapshot { database, connection: Arc::new(Mutex::new(Some(connection))) };
    Ok(Arc::new(ServerStore::new(Writers::none(), snapshot, u16::MAX.into(), store_incarnation)))
}

/// All reads go through one transaction.
struct Snapshot<D: Database> {
    database: D,
    connection: Arc<Mutex<Option<D::Connection>>>,
}

impl<D: Database> Clone for Snapshot<D> {
    fn clone(&self) -> Self {
        Self { database: self.database.clone(), connection: self.connection.clone() }
    }
}

impl<D: Database> Database for Snapshot<D> {
    type Connection = D::Connection;
    type Row = <D::Connection as Connection>::Row;

    const DIALECT: &'static Dialect = D::DIALECT;
    const SIZE: &'static str = D::SIZE;

    async fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let mut connection = self.connection.lock().await;
        Ok(connection.as_mut().ok_or_else(crate::reads::closed)?.query(text, values, read).await?)
    }

    async fn filtered<T: Send>(
        &self,
        _: Statement,
        _: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        Err(Unavailable("a snapshot does not support visibility queries".into()))
    }

    async fn execute(&self, _: &'static str, _: Values) -> Result<u64, WriteError> {
        Err(read_only())
    }

    async fn begin(&self) -> Result<D::Connection, WriteError> {
        Err(read_only())
    }

    async fn close(&self) {
        drop(self.connection.lock().await.take());
        self.database.close().await;
    }
}

fn read_only() -> WriteError {
    WriteError { text: "a snapshot cannot be changed".into(), kind: WriteErrorKind::Environment, reconnect: false }
}
