//! A database that is only read, such as one that was restored from a backup. It may be a standby, and have an earlier schema.

use std::sync::Arc;

use replicator_types::ids::StoreIncarnation;

use super::{Database, ServerStore, writer::Writers};
use crate::{
    Unavailable,
    copy::CopyableStore,
    group::{WriteError, WriteErrorKind},
    select::{Dialect, Statement},
    table::{Malformed, Values, column, counter::Counter},
};

/// A store that refuses every write. Unlike a server's, it does not record that the database is a copy.
pub(crate) async fn open<D: Database>(
    database: ReadOnly<D>,
    connections: u32,
) -> Result<Arc<dyn CopyableStore>, Unavailable> {
    let store_incarnation = recorded_incarnation(&database).await?;
    Ok(Arc::new(ServerStore::new(Writers::none(), database, connections, store_incarnation)))
}

/// The store incarnation as it is recorded. Whether the database is a copy is left for a server to find out.
pub(super) async fn recorded_incarnation<D: Database>(database: &D) -> Result<StoreIncarnation, Unavailable> {
    let mut values = Values::default();
    values.add(Counter::StoreIncarnation.number());
    let found = database.query("SELECT value FROM counter WHERE counter = $1", values, |row| column(row, 0)).await?;
    let number = found.first().copied().ok_or_else(|| Unavailable("a counter is missing".into()))?;
    Ok(StoreIncarnation::from_number(number))
}

/// Passes on only the reads.
#[derive(Clone)]
pub(crate) struct ReadOnly<D> {
    pub(crate) database: D,
    /// See [`Database::has_documents`].
    pub(crate) has_documents: bool,
}

impl<D: Database> Database for ReadOnly<D> {
    type Connection = D::Connection;
    type Row = D::Row;

    const DIALECT: &'static Dialect = D::DIALECT;
    const SIZE: &'static str = D::SIZE;

    fn has_documents(&self) -> bool {
        self.has_documents
    }

    async fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        self.database.query(text, values, read).await
    }

    async fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&Self::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        self.database.filtered(statement, read).await
    }

    async fn execute(&self, _: &'static str, _: Values) -> Result<u64, WriteError> {
        Err(refused())
    }

    async fn begin(&self) -> Result<D::Connection, WriteError> {
        Err(refused())
    }

    async fn close(&self) {
        self.database.close().await;
    }
}

fn refused() -> WriteError {
    WriteError { text: "the database is open for reading".into(), kind: WriteErrorKind::Environment, reconnect: false }
}
