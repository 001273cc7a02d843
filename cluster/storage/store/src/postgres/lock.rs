//! Advisory locks that show which processes use a database.
//!
//! Every writer holds a lock for the lifetime of its session: an exclusive one if it needs exclusive use of the
//! database, otherwise one shared with the other hosts of its cluster. `meridian schema restored` holds both locks
//! while it runs.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection};
use tokio::time::timeout;

use super::{
    errors::{is_timeout, timed_out, unwritten},
    options::Options,
};
use crate::{
    group::{WriteError, WriteErrorKind},
    server::writer::IN_USE,
};

/// Take the lock for using a database. The server waits, up to the statement timeout, for a process that has just
/// exited to release it.
pub(crate) async fn join(connection: &mut PgConnection, options: &Options) -> Result<(), WriteError> {
    let text = if options.exclusive {
        format!("SELECT pg_advisory_lock({EXCLUSIVE_LOCK_KEY})")
    } else {
        TAKE_SHARED_LOCK.to_owned()
    };
    match timeout(options.response_timeout(), connection.execute(AssertSqlSafe(text))).await {
        Ok(Err(error)) if is_timeout(&error) => {
            Err(WriteError { text: IN_USE.into(), kind: WriteErrorKind::Environment, reconnect: true })
        }
        Ok(joined) => joined.map(drop).map_err(|error| unwritten(&error)),
        Err(_) => Err(timed_out(WriteErrorKind::Environment)),
    }
}

/// Lock out all other processes until the session ends. Returns whether the database was unused.
pub(crate) async fn lock_all(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let text = format!(
        "SET lock_timeout = '3s'; SELECT pg_advisory_lock({EXCLUSIVE_LOCK_KEY}), {LOCK_OUT_HOSTS}; SET lock_timeout = 0"
    );
    match connection.execute(AssertSqlSafe(text)).await {
        Err(error) if is_timeout(&error) => Ok(false),
        done => done.map(|_| true),
    }
}

/// The key of the exclusive-use lock: "Mrdo" in ASCII.
const EXCLUSIVE_LOCK_KEY: i64 = 0x4d72_646f;

/// Hosts share a lock that is keyed by their schema's version table.
const TAKE_SHARED_LOCK: &str = "SELECT pg_advisory_lock_shared(1, to_regclass('meridian_schema')::oid::int)";
const LOCK_OUT_HOSTS: &str = "pg_advisory_lock(1, to_regclass('meridian_schema')::oid::int)";
