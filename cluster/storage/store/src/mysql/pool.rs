//! The connection pool, separate from the writer's connection.

use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor as _, MySql, MySqlPool, mysql::MySqlRow};
use tokio::time::timeout;

use super::{
    Options,
    errors::{before_commit, commit_failed, is_session_over, timed_out, unwritten},
    text::translate,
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
    connections: Arc<Connections<MySql>>,
    response_timeout: Duration,
}

/// A transaction on a pooled connection.
pub(crate) struct PoolTransaction {
    transaction: sqlx::Transaction<'static, MySql>,
    response_timeout: Duration,
}

impl Pool {
    pub(crate) fn new(pool: MySqlPool, primary: Primary, options: &Options) -> Self {
        Self { connections: Connections::new(pool, primary, options), response_timeout: options.response_timeout() }
    }

    async fn fetch<T>(
        &self,
        (text, values): (String, Vec<crate::table::Value>),
        is_cached: bool,
        read: impl Fn(&MySqlRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let query = || sqlx::query_with(AssertSqlSafe(text.as_str()), arguments(&values)).persistent(is_cached);
        let rows = async {
            let first = query().fetch_all(&mut *self.connections.acquire().await?).await;
            match first {
                Err(error) if is_session_over(&error) => {
                    query().fetch_all(&mut *self.connections.acquire_live().await?).await
                }
                rows => rows,
            }
        };
        // Connecting takes a future of 30 KB, which every caller would otherwise hold on its stack several times.
        let rows = before_commit(self.response_timeout, Box::pin(rows)).await?;
        rows.iter().map(read).collect::<Result<_, _>>().map_err(|error| unwritten(&error).into())
    }
}

impl Database for Pool {
    type Connection = PoolTransaction;
    type Row = MySqlRow;

    const DIALECT: &'static Dialect = &DIALECT;
    const SIZE: &'static str = "SELECT CAST(COALESCE(SUM(data_length + index_length), 0) AS SIGNED) \
        FROM information_schema.tables WHERE table_schema = DATABASE()";

    async fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&MySqlRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        self.fetch(translate(text, values), true, read).await
    }

    async fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&MySqlRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        self.fetch(translate(&statement.text, statement.values), false, read).await
    }

    async fn execute(&self, text: &'static str, values: Values) -> Result<u64, WriteError> {
        let mut connection = before_commit(self.response_timeout, self.connections.acquire()).await?;
        let (text, values) = translate(text, values);
        let done = sqlx::query_with(AssertSqlSafe(text), arguments(&values)).execute(&mut *connection);
        let done = timeout(self.response_timeout, done).await.map_err(|_| timed_out(WriteErrorKind::Unknown))?;
        Ok(done.map_err(|error| commit_failed(&error))?.rows_affected())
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
    type Row = MySqlRow;

    async fn query<T: Send>(
        &mut self,
        text: &'static str,
        values: Values,
        read: impl Fn(&MySqlRow) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, WriteError> {
        let (text, values) = translate(text, values);
        let rows = sqlx::query_with(AssertSqlSafe(text), arguments(&values)).fetch_all(&mut *self.transaction);
        let rows = before_commit(self.response_timeout, rows).await?;
        rows.iter().map(read).collect::<Result<_, _>>().map_err(|error| unwritten(&error))
    }

    async fn execute(&mut self, text: &'static str, values: Values) -> Result<u64, WriteError> {
        let (text, values) = translate(text, values);
        let done = sqlx::query_with(AssertSqlSafe(text), arguments(&values)).execute(&mut *self.transaction);
        Ok(before_commit(self.response_timeout, done).await?.rows_affected())
    }

    async fn command(&mut self, text: &'static str) -> Result<(), WriteError> {
        before_commit(self.response_timeout, self.transaction.execute(text)).await.map(drop)
    }

    async fn commit(self) -> Result<(), WriteError> {
        match timeout(self.response_timeout, self.transaction.commit()).await {
            Ok(committed) => committed.map_err(|error| commit_failed(&error)),
            Err(_) => Err(timed_out(WriteErrorKind::Unknown)),
        }
    }

    async fn roll_back(self) {
        let _ = timeout(self.response_timeout, self.transaction.rollback()).await;
    }
}

const DIALECT: Dialect = Dialect {
    indexes: Indexes::Absent,
    numbered: true,
    join: "STRAIGHT_JOIN",
    run_id: "CAST(lower(concat_ws('-', substr(hex(v.run), 1, 8), substr(hex(v.run), 9, 4), substr(hex(v.run), 13, 4), \
             substr(hex(v.run), 17, 4), substr(hex(v.run), 21))) AS BINARY)",
};
