//! Advisory locks that show which processes use a database.
//!
//! Every writer holds a lock for the lifetime of its session. There is one lock for a process that needs exclusive use.
//! Hosts of one cluster each take a lock of their own, because MySQL has no shared locks. `meridian schema restored`
//! holds all of them while it runs.

use sqlx::{AssertSqlSafe, MySqlConnection};

use super::{digest, errors::before_commit, options::Options};
use crate::{
    group::{WriteError, WriteErrorKind},
    server::writer::IN_USE,
    table::Columns as _,
};

/// Take the lock for using a database. The server waits, up to the statement timeout, for a process that has just
/// exited to release it.
pub(crate) async fn join(connection: &mut MySqlConnection, options: &Options) -> Result<(), WriteError> {
    if !options.exclusive {
        // If all host locks are taken, the host proceeds without one.
        let host = host(&before_commit(options.response_timeout(), digest::of_database(connection)).await?);
        let free = format!("{HOSTS} SELECT host FROM hosts WHERE GET_LOCK({host}, 0) = 1 LIMIT 1");
        let taken = sqlx::query(AssertSqlSafe(free)).fetch_optional(connection);
        return before_commit(options.response_timeout(), taken).await.map(drop);
    }
    let seconds = i64::try_from(options.statement_timeout.as_secs()).unwrap_or(1).max(1) - 1;
    let in_use = WriteError { text: IN_USE.into(), kind: WriteErrorKind::Environment, reconnect: true };
    match before_commit(options.response_timeout(), lock_exclusive(connection, seconds)).await? {
        true => Ok(()),
        false => Err(in_use),
    }
}

/// Lock out all other processes until the session ends. Returns whether the database was unused.
pub(crate) async fn lock_all(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let host = host(&digest::of_database(connection).await?);
    let used = format!("{HOSTS} SELECT host FROM hosts WHERE GET_LOCK({host}, 3) <> 1 LIMIT 1");
    Ok(lock_exclusive(connection, 3).await?
        && sqlx::query(AssertSqlSafe(used)).fetch_optional(connection).await?.is_none())
}

/// Take the exclusive-use lock. Returns whether it was acquired.
async fn lock_exclusive(connection: &mut MySqlConnection, seconds: i64) -> Result<bool, sqlx::Error> {
    let database = digest::of_database(connection).await?;
    let take = format!("SELECT CAST(GET_LOCK('meridian {database}', {seconds}) AS SIGNED)");
    let row = sqlx::query(AssertSqlSafe(take)).fetch_one(connection).await?;
    Ok(row.integer(0)? == Some(1))
}

/// The SQL expression for the name of a host's lock, in the database with this digest.
fn host(database: &str) -> String {
    format!("CONCAT('meridian ', host, ' {database}')")
}

/// One row per host lock.
const HOSTS: &str = "WITH RECURSIVE hosts (host) AS (SELECT 0 UNION ALL SELECT host + 1 FROM hosts WHERE host < 255)";
