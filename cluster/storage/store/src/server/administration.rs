//! What an operator does with the schema of a PostgreSQL or MySQL database.

use sqlx::Connection as _;

use super::{
    Options,
    schema::{self, SchemaState},
};
use crate::{Failed, StoreFuture};

/// What these operations need of one kind of server. It is implemented for the connection options of the server's driver.
pub trait Driver: Send + Sync + Sized {
    /// A connection outside the pool.
    type Connection: sqlx::Connection;

    /// The schema version of this binary.
    fn latest() -> i64;

    /// Connects, and checks the server's version.
    fn connect(options: &Options<Self>) -> StoreFuture<'_, Result<Self::Connection, Failed>>;

    /// Inspects the database.
    fn read_state<'a>(
        connection: &'a mut Self::Connection,
        options: &'a Options<Self>,
    ) -> StoreFuture<'a, Result<SchemaState, Failed>>;

    /// Locks out all servers. Returns whether no server was using the database, or the text of an error.
    fn lock_all(connection: &mut Self::Connection) -> StoreFuture<'_, Result<bool, String>>;

    /// Executes a statement. Returns the integer that it selects, if any, or the text of an error.
    fn execute(connection: &mut Self::Connection, statement: String) -> StoreFuture<'_, Result<Option<i64>, String>>;

    /// Runs the migrations, starting at the version that `from` derives from the state of the schema.
    fn migrate(
        options: &Options<Self>,
        from: fn(&Options<Self>, SchemaState) -> Result<i64, Failed>,
    ) -> StoreFuture<'_, Result<i64, Failed>>;
}

/// Inspect a database without changing it.
///
/// # Errors
///
/// The database is unreachable or cannot be read.
pub fn inspect<D: Driver>(options: &Options<D>) -> StoreFuture<'_, Result<SchemaState, Failed>> {
    Box::pin(async move {
        let mut connection = D::connect(options).await?;
        let found = D::read_state(&mut connection, options).await;
        let _ = connection.close().await;
        found
    })
}

/// Create the schema in an empty database, or leave an existing one of ours unchanged. Returns the schema version.
///
/// # Errors
///
/// The database is unreachable, cannot be changed, is not ours, or has another schema version.
pub fn setup<D: Driver>(options: &Options<D>) -> StoreFuture<'_, Result<i64, Failed>> {
    D::migrate(options, |options, found| match found {
        SchemaState::Empty | SchemaState::Ours(0) => Ok(0),
        found => check_version(options, found),
    })
}

/// Upgrade the schema to that of this binary. From the store's `VERSION` on, servers may be running. Returns the resulting version.
///
/// # Errors
///
/// The database is unreachable, cannot be changed, is not ours, or has no schema yet.
pub fn update<D: Driver>(options: &Options<D>) -> StoreFuture<'_, Result<i64, Failed>> {
    D::migrate(options, |options, found| match found {
        SchemaState::Ours(version) if (1..D::latest()).contains(&version) => Ok(version),
        found => check_version(options, found),
    })
}

/// Start a new store incarnation after the database was restored from a backup. Returns its number.
///
/// # Errors
///
/// The database is unreachable, cannot be changed, is in use, or has no schema of this version.
pub fn restored<D: Driver>(options: &Options<D>) -> StoreFuture<'_, Result<i64, Failed>> {
    Box::pin(async move {
        let failed = |why: String| Failed(format!("{options} cannot be changed: {why}"));
        let mut connection = connect_exclusive(options).await?;
        let read = D::execute(&mut connection, "SELECT value FROM counter WHERE counter = 5".into());
        let before = read.await.map_err(failed)?.ok_or_else(|| failed("the table counter lacks a row".into()))?;
        let store_incarnation = crate::incarnation::after_restore(before);
        let write = format!("UPDATE counter SET value = {store_incarnation} WHERE counter = 5");
        D::execute(&mut connection, write).await.map_err(failed)?;
        let _ = connection.close().await;
        Ok(store_incarnation)
    })
}

/// Check that no server is using the database.
///
/// # Errors
///
/// The database is in use, is unreachable, or is not ours.
pub fn check_unused<D: Driver>(options: &Options<D>) -> StoreFuture<'_, Result<(), Failed>> {
    Box::pin(async move {
        let _ = connect_exclusive(options).await?.close().await;
        Ok(())
    })
}

/// Open a connection that locks out all servers.
async fn connect_exclusive<D: Driver>(options: &Options<D>) -> Result<D::Connection, Failed> {
    let mut connection = D::connect(options).await?;
    check_version(options, D::read_state(&mut connection, options).await?)?;
    match D::lock_all(&mut connection).await {
        Ok(true) => Ok(connection),
        Ok(false) => Err(Failed(format!("{options} is in use by another process"))),
        Err(why) => Err(Failed(format!("{options} cannot be locked: {why}"))),
    }
}

/// Returns the schema version if this binary supports it, and otherwise the reason.
pub(crate) fn check_version<D: Driver>(options: &Options<D>, found: SchemaState) -> Result<i64, Failed> {
    match found {
        // MySQL cannot create tables in a transaction.
        SchemaState::Ours(0) => Err(Failed(format!(
            "{options} has an incomplete schema, because setup was interrupted: run meridian schema setup --store URL again"
        ))),
        found => schema::check_version(options, found, D::latest()),
    }
}
