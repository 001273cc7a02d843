//! Advisory locks that show which processes use a database.
//!
//! Every writer holds a lock for the lifetime of its session: an exclusive one if it needs exclusive use of the
//! database, otherwise one shared with the other hosts of its cluster. `meridian schema restored` holds both locks
//! while it runs.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection};
use tokio::time::timeout;

use super::{
    options::Options,
    trouble::{is_given_up, silent, unwritten},
};
use crate::{
    group::{Trouble, TroubleKind},
    server::writer::IN_USE,
};

/// Take the lock for using a database. The server waits, up to the statement timeout, for a process that has just
/// exited to release it.
pub(crate) async fn join(connection: &mut PgConnection, options: &Options) -> Result<(), Trouble> {
    let text = if options.exclusive { format!("SELECT pg_advisory_lock({ALONE})") } else { TOGETHER.to_owned() };
    match timeout(options.patience(), connection.execute(AssertSqlSafe(text))).await {
        Ok(Err(error)) if is_given_up(&error) => {
            Err(Trouble { text: IN_USE.into(), kind: TroubleKind::World, reconnect: true })
        }
        Ok(joined) => joined.map(drop).map_err(|error| unwritten(&error)),
        Err(_) => Err(silent(TroubleKind::World)),
    }
}

/// Lock out all other processes until the session ends. Returns whether the database was unused.
pub(crate) async fn keep_out(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    let text = format!("SET lock_timeout = '3s'; SELECT pg_advisory_lock({ALONE}), {ALL}; SET lock_timeout = 0");
    match connection.execute(AssertSqlSafe(text)).await {
        Err(error) if is_given_up(&error) => Ok(false),
        done => done.map(|_| true),
    }
}

/// The key of the exclusive-use lock: "Mrdo" in ASCII.
const ALONE: i64 = 0x4d72_646f;

/// Hosts share a lock that is keyed by their schema's version table.
const TOGETHER: &str = "SELECT pg_advisory_lock_shared(1, to_regclass('meridian_schema')::oid::int)";
const ALL: &str = "pg_advisory_lock(1, to_regclass('meridian_schema')::oid::int)";
