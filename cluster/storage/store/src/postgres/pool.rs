//! The connection pool, separate from the writer's connection.

use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor as _, PgPool, Postgres, SqlSafeStr as _, SqlStr, postgres::PgRow};
use tokio::time::timeout;

use super::{
    Options,
    errors::{is_session_over, timed_out, unavailable, unwritten, with_timeout, write_failed},
    value::arguments,
};
use crate::{
    Unavailable,
    group::{WriteError, WriteErrorKind},
    select::{Dialect, Indexes, Statement},
    server::{Connection, Database, connections::Connections, primary::Primary},
    table::{Malformed, Values},
};

/// Connections for reads, and for data shared by all shards.
#[derive(Clone, Debug)]
pub struct Pool {
    connections: Arc<Connections<Postgres>>,
    response_timeout: Duration,
}

/// A transaction on a pooled connection.
pub(crate) struct PoolTransaction {
    transaction: sqlx::Transaction<'static, Postgres>,
    response_timeout: Duration,
}

impl Pool {
    pub(crate) fn new(pool: PgPool, primary: Primary, options: &Options) -> Self {
        Self { connections: Connections::new(pool, primary, options), response_timeout: options.response_timeout() }
    }

    async fn fetch(&self, text: SqlStr, values: Values, is_cached: bool) -> Result<Vec<PgRow>, Unavailable> {
        let query = || sqlx::query_with(text.clone(), arguments(values.clone())).persistent(is_cached);
        let rows = async {
            let mut first = self.connections.check_out().await?;
            let rows = query().fetch_all(&mut *first.connection).await;
            match rows.inspect(|_| self.connections.keep(first)) {
                Err(error) if is_session_over(&error) => {
                    query().fetch_all(&mut *self.connections.acquire_live().await?).await
                }
                rows => rows,
            }
        };
        // Connecting takes a future of 30 KB, which every caller would otherwise hold on its stack several times.
        with_timeout(self.response_timeout, Box::pin(rows)).await
    }
}

impl Database for Pool {
    type Connection = PoolTransaction;
    type Row = PgRow;

    const DIALECT: &'static Dialect = &DIALECT;
    const SIZE: &'static str = "SELECT pg_database_size(current_database())";

    async fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&PgRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let rows = self.fetch(text.into_sql_str(), values, true).await?;
        rows.iter().map(read).collect::<Result<_, _>>().map_err(|error| unavailable(&error))
    }

    async fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&PgRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let rows = self.fetch(AssertSqlSafe(statement.text).into_sql_str(), statement.values, false).await?;
        rows.iter().map(read).collect::<Result<_, _>>().map_err(|error| unavailable(&error))
    }

    async fn execute(&self, text: &'static str, values: Values) -> Result<u64, WriteError> {
        let mut used = before_commit(self.response_timeout, self.connections.check_out()).await?;
        let done = sqlx::query_with(text, arguments(values)).execute(&mut *used.connection);
        let done = timeout(self.response_timeout, done).await.map_err(|_| timed_out(WriteErrorKind::Unknown))?;
        Ok(done.inspect(|_| self.connections.keep(used)).map_err(|error| write_failed(&error))?.rows_affected())
    }

    async fn begin(&self) -> Result<PoolTransaction, WriteError> {
        let transaction = before_commit(self.response_timeout, self.connections.begin()).await?;
        Ok(PoolTransaction { transaction, response_timeout: self.response_timeout })
    }

    async fn close(&self) {
        let _ = timeout(self.response_timeout, self.connections.close()).await;
    }
}

impl Connection for PoolTransaction {
    type Row = PgRow;

    async fn query<T: Send>(
        &mut self,
        text: &'static str,
        values: Values,
        read: impl Fn(&PgRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, WriteError> {
        let rows = sqlx::query_with(text, arguments(values)).fetch_all(&mut *self.transaction);
        let rows = before_commit(self.response_timeout, rows).await?;
        rows.iter().map(read).collect::<Result<_, _>>().map_err(|error| unwritten(&error))
    }

    async fn execute(&mut self, text: &'static str, values: Values) -> Result<u64, WriteError> {
        let done = sqlx::query_with(text, arguments(values)).execute(&mut *self.transaction);
        Ok(before_commit(self.response_timeout, done).await?.rows_affected())
    }

    async fn command(&mut self, text: &'static str) -> Result<(), WriteError> {
        before_commit(self.response_timeout, self.transaction.execute(text)).await.map(drop)
    }

    async fn commit(self) -> Result<(), WriteError> {
        match timeout(self.response_timeout, self.transaction.commit()).await {
            Ok(committed) => committed.map_err(|error| write_failed(&error)),
            Err(_) => Err(timed_out(WriteErrorKind::Unknown)),
        }
    }

    async fn roll_back(self) {
        let _ = timeout(self.response_timeout, self.transaction.rollback()).await;
    }
}

/// Await an operation before the commit, with a timeout.
async fn before_commit<T>(
    response_timeout: Duration,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, WriteError> {
    match timeout(response_timeout, work).await {
        Ok(done) => done.map_err(|error| unwritten(&error)),
        Err(_) => Err(timed_out(WriteErrorKind::Environment)),
    }
}

const DIALECT: Dialect = Dialect {
    indexes: Indexes::Planned,
    numbered: true,
    join: "JOIN",
    run_id: "convert_to(substr(encode(v.run, 'hex'), 1, 8) || '-' || substr(encode(v.run, 'hex'), 9, 4) || '-' \
             || substr(encode(v.run, 'hex'), 13, 4) || '-' || substr(encode(v.run, 'hex'), 17, 4) || '-' \
             || substr(encode(v.run, 'hex'), 21), 'UTF8')",
};
