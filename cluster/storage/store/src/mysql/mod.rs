//! The MariaDB and MySQL store. It is tested with MariaDB 10.11.
//!
//! Several hosts may use one database. A group of transactions is one database transaction (`writer`, `script`,
//! `statement`). It first locks the rows of its shards, so what it reads stays valid until it commits. A host that has
//! lost a shard can write nothing, whenever its write was sent. Text is stored as bytes, because these databases
//! compare text by language-specific collations.

use std::{future::ready, sync::Arc};

use environment::Spawner;

mod options;
pub mod schema;
mod text;
mod value;

mod digest;
mod errors;
mod lock;
mod look_up;
mod pool;
mod primary;
mod script;
mod session;
mod statement;
mod writer;

use self::writer::Writer;
pub use self::{options::Options, pool::Pool};
use crate::{
    Failed, StoreFuture,
    copy::CopyableStore,
    server,
    server::{ServerStore, primary::Primary, read_only::ReadOnly, shared, writer::Writers},
};

/// The store.
pub type MysqlStore = ServerStore<Pool>;

/// Open a database whose schema is set up ([`schema::setup`]), and start its writers on `spawner`.
///
/// # Errors
///
/// The database is unreachable; its schema is missing, belongs to another application, or has a version that this
/// release does not support; another process has exclusive use of it; or it is configured so that it could lose
/// commits.
pub fn open<'a>(options: &'a Options, spawner: &'a Spawner) -> StoreFuture<'a, Result<MysqlStore, Failed>> {
    Box::pin(async move {
        schema::check_version(options, schema::inspect(options).await?)?;
        schema::add_fingerprint_sequences(options).await;
        let primary = Primary::new(options.fence.clone());
        let pool = connections(options, &primary).await?;
        let mut writer = Writer::new(options.clone(), primary.clone());
        writer.open().await?;
        let writers = Writers::start(writer, |options| Writer::new(options, primary.clone()), options, spawner);
        let store_incarnation = shared::store_incarnation(&pool, &primary)
            .await
            .map_err(|cause| Failed(format!("{options} cannot be read: {cause}")))?;
        Ok(ServerStore::new(writers, pool, options.pool_size(), store_incarnation))
    })
}

/// Open a read-only snapshot of a database, unaffected by concurrent writes. The database may be a standby.
///
/// # Errors
///
/// As [`open`].
pub fn snapshot(options: &Options) -> StoreFuture<'_, Result<Arc<dyn CopyableStore>, Failed>> {
    Box::pin(async move {
        schema::check_version(options, schema::inspect(options).await?)?;
        let begin =
            ["COMMIT", "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ", "START TRANSACTION READ ONLY"];
        let pool = connections(options, &Primary::or_standby()).await?;
        Ok(server::snapshot::snapshot(pool, &begin).await?)
    })
}

/// Open a database without ever writing to it. It may be a standby, and have the schema of an earlier release.
///
/// # Errors
///
/// The database is unreachable, or its schema is missing, belongs to another application, or is too new.
pub fn open_read_only(options: &Options) -> StoreFuture<'_, Result<Arc<dyn CopyableStore>, Failed>> {
    Box::pin(async move {
        let found = schema::inspect(options).await?;
        let version = server::schema::check_readable(options, found, schema::FIRST_RELEASED, schema::latest())?;
        let database = connections(options, &Primary::or_standby()).await?;
        let database = ReadOnly { database, has_documents: schema::WITH_DOCUMENTS <= version };
        Ok(server::read_only::open(database, options.pool_size()).await?)
    })
}

/// Open a database beside its servers, to change its documents. The store has no writers, so it commits no runs.
///
/// # Errors
///
/// The database is unreachable, is a standby, or has no schema that this release supports.
pub fn open_documents(options: &Options) -> StoreFuture<'_, Result<Arc<dyn CopyableStore>, Failed>> {
    Box::pin(async move {
        schema::check_version(options, schema::inspect(options).await?)?;
        // A privileged user could write even to a standby, and would make it diverge from its primary.
        let database = connections(options, &Primary::new(None)).await?;
        Ok(server::snapshot::without_writers(database, options.pool_size()).await?)
    })
}

async fn connections(options: &Options, primary: &Primary) -> Result<Pool, Failed> {
    let connect =
        options.connect_options().await.map_err(|why| Failed(format!("{options} cannot be opened: {why}")))?;
    let (settings, admits, trusts) = (session::settings(options), primary.clone(), primary.clone());
    // The server ends a session that has been idle for `session_timeout`.
    let idle = options.session_timeout / 2;
    let pool = server::connections::pool_options::<sqlx::MySql>(options)
        .before_acquire(move |_, age| Box::pin(ready(Ok(trusts.trusts(age.age) && age.idle_for < idle))))
        .after_connect(move |connection, _| {
            let (settings, primary) = (settings.clone(), admits.clone());
            Box::pin(async move {
                session::prepare(connection, settings).await?;
                primary.admit(primary::identify(connection).await?).map_err(|why| sqlx::Error::Protocol(why.into()))
            })
        })
        .connect_lazy_with(connect);
    Ok(Pool::new(pool, primary.clone(), options))
}
