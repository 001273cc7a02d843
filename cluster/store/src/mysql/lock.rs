//! Locks that show who uses a database.
//!
//! Every writer holds a lock for as long as its session exists. A process that needs the database for itself has one
//! lock for that. Hosts of one cluster each have a lock of their own, because locks cannot be shared here. `meridian
//! schema restored` holds all of them meanwhile.

use sqlx::{AssertSqlSafe, MySqlConnection};

use super::{digest, options::Options, trouble::before};
use crate::{
    group::{Trouble, TroubleKind},
    server::writer::IN_USE,
    table::Columns as _,
};

/// Use a database. The server waits for a process that has just ended, as long as it may wait for anything.
pub(crate) async fn join(connection: &mut MySqlConnection, options: &Options) -> Result<(), Trouble> {
    if !options.exclusive {
        // If all of them are taken, the host goes on without one.
        let host = host(&before(options.patience(), digest::of_database(connection)).await?);
        let free = format!("{HOSTS} SELECT host FROM hosts WHERE GET_LOCK({host}, 0) = 1 LIMIT 1");
        let taken = sqlx::query(AssertSqlSafe(free)).fetch_optional(connection);
        return before(options.patience(), taken).await.map(drop);
    }
    let seconds = i64::try_from(options.statement_timeout.as_secs()).unwrap_or(1).max(1) - 1;
    let in_use = Trouble { text: IN_USE.into(), kind: TroubleKind::World, reconnect: true };
    match before(options.patience(), alone(connection, seconds)).await? {
        true => Ok(()),
        false => Err(in_use),
    }
}

/// Lock out everybody until the session ends. Answers whether the database was unused.
pub(crate) async fn keep_out(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let host = host(&digest::of_database(connection).await?);
    let used = format!("{HOSTS} SELECT host FROM hosts WHERE GET_LOCK({host}, 3) <> 1 LIMIT 1");
    Ok(alone(connection, 3).await? && sqlx::query(AssertSqlSafe(used)).fetch_optional(connection).await?.is_none())
}

/// Take the lock for a single user. Answers whether that worked.
async fn alone(connection: &mut MySqlConnection, seconds: i64) -> Result<bool, sqlx::Error> {
    let database = digest::of_database(connection).await?;
    let take = format!("SELECT CAST(GET_LOCK('meridian {database}', {seconds}) AS SIGNED)");
    let row = sqlx::query(AssertSqlSafe(take)).fetch_one(connection).await?;
    Ok(row.integer(0)? == Some(1))
}

/// The lock of a host, in a database with this digest.
fn host(database: &str) -> String {
    format!("CONCAT('meridian ', host, ' {database}')")
}

/// As many as there are locks for.
const HOSTS: &str = "WITH RECURSIVE hosts (host) AS (SELECT 0 UNION ALL SELECT host + 1 FROM hosts WHERE host < 255)";
