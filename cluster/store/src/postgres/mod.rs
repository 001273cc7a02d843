//! The store over PostgreSQL, 15 and later.
//!
//! Several hosts may use one database. Each has one writer. All transactions that wait for it share its next statement,
//! which is a transaction of the database (`writer`, `script`, `statement`). The statement does nothing unless every
//! shard in it still has the range under which the transactions were decided. So what the writer remembers of workflows
//! is valid for as long as its writes succeed.

use std::{future::ready, sync::Arc, time::Duration};

use sqlx::postgres::PgPoolOptions;
use tokio::sync::mpsc;

mod options;
pub mod schema;
mod value;

mod lock;
mod look_up;
mod pool;
mod primary;
mod script;
mod session;
mod statement;
mod trouble;
mod writer;

use self::writer::Writer;
pub use self::{options::Options, pool::Pool};
use crate::{
    Failed, Spawner,
    copy::Whole,
    group::{self, Queue},
    server::{self, CONNECT_TIMEOUT, ServerStore, primary::Primary, shared},
};

/// The store.
pub type PostgresStore = ServerStore<Pool>;

/// Open a database whose tables are prepared ([`schema::setup`]), and start its writer on `spawner`.
///
/// # Errors
///
/// The database cannot be reached. Or its tables are missing, belong to another program, or have a version that this
/// release does not know. Or another process has exclusive use of it.
pub async fn open(options: &Options, spawner: &Spawner) -> Result<PostgresStore, Failed> {
    schema::known(options, schema::inspect(options).await?)?;
    let primary = Primary::new(options.fence.clone());
    let pool = connections(options, &primary);
    let (jobs, queue) = mpsc::channel(group::QUEUE);
    let mut writer = Writer::new(options.clone(), primary.clone());
    writer.open().await?;
    spawner(Box::pin(server::writer::run(writer, Queue::new(queue), options.silence)));
    let pool = Pool::new(pool, options.patience());
    let life =
        shared::life(&pool, &primary).await.map_err(|cause| Failed(format!("{options} cannot be read: {cause}")))?;
    Ok(ServerStore::new(jobs, pool, life))
}

/// Open a database to read it as it is now, whoever writes to it.
///
/// # Errors
///
/// As [`open`].
pub async fn snapshot(options: &Options) -> Result<Arc<dyn Whole>, Failed> {
    schema::known(options, schema::inspect(options).await?)?;
    let begin = [
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
        "SET idle_in_transaction_session_timeout = 600000",
    ];
    let primary = Primary::new(None);
    let pool = Pool::new(connections(options, &primary), options.patience());
    Ok(server::whole::snapshot(pool, &primary, &begin).await?)
}

fn connections(options: &Options, primary: &Primary) -> sqlx::PgPool {
    let (settings, admits, trusts) = (session::reading(options), primary.clone(), primary.clone());
    PgPoolOptions::new()
        .max_connections(options.max_connections.saturating_sub(1).max(1))
        .acquire_timeout(CONNECT_TIMEOUT)
        .idle_timeout(IDLE)
        .max_lifetime(options.max_lifetime)
        // A broken connection fails when it is used, and is then replaced.
        .test_before_acquire(false)
        .before_acquire(move |_, age| Box::pin(ready(Ok(trusts.trusts(age.age)))))
        .after_connect(move |connection, _| {
            let (settings, primary) = (settings.clone(), admits.clone());
            Box::pin(async move {
                session::prepare(connection, settings).await?;
                primary.admit(primary::find(connection).await?).map_err(|why| sqlx::Error::Protocol(why.into()))
            })
        })
        .connect_lazy_with(options.connecting())
}

/// How long an unused connection is kept.
const IDLE: Duration = Duration::from_secs(60);
