//! Keeps reads of runs from taking all pooled connections. Leases, probes and checkpoints use the same pool, and a
//! cluster whose probe waits behind its callers would be taken for failed.

use std::sync::Arc;

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

use super::{CONNECT_TIMEOUT, Database};
use crate::{
    Unavailable,
    group::WriteError,
    select::{Dialect, Statement},
    table::{Malformed, Values},
};

/// A pool whose reads leave some connections free.
#[derive(Clone)]
pub(super) struct RunReads<D> {
    database: D,
    reads: Arc<Semaphore>,
    /// Lists and counts may be slow, so they get only half of the reads.
    lists: Arc<Semaphore>,
}

impl<D> RunReads<D> {
    pub(super) fn new(database: D, connections: u32) -> Self {
        let reads = (connections - RESERVED_CONNECTIONS.min(connections / 2)) as usize;
        Self { database, reads: Arc::new(Semaphore::new(reads)), lists: Arc::new(Semaphore::new(reads.div_ceil(2))) }
    }
}

impl<D: Database> Database for RunReads<D> {
    type Connection = D::Connection;
    type Row = D::Row;

    const DIALECT: &'static Dialect = D::DIALECT;
    const SIZE: &'static str = D::SIZE;

    async fn query<T: Send>(
        &self,
        text: &'static str,
        values: Values,
        read: impl Fn(&D::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let _permit = acquire(&self.reads).await?;
        self.database.query(text, values, read).await
    }

    async fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&D::Row) -> Result<T, Malformed> + Send,
    ) -> Result<Vec<T>, Unavailable> {
        let _permits = (acquire(&self.lists).await?, acquire(&self.reads).await?);
        self.database.filtered(statement, read).await
    }

    async fn execute(&self, text: &'static str, values: Values) -> Result<u64, WriteError> {
        self.database.execute(text, values).await
    }

    async fn begin(&self) -> Result<D::Connection, WriteError> {
        self.database.begin().await
    }

    async fn close(&self) {
        self.database.close().await;
    }
}

async fn acquire(permits: &Semaphore) -> Result<SemaphorePermit<'_>, Unavailable> {
    let permit = timeout(CONNECT_TIMEOUT, permits.acquire()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| Unavailable("the database request timed out waiting for a connection".into()))
}

const RESERVED_CONNECTIONS: u32 = 3;
