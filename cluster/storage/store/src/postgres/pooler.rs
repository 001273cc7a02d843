//! Detects a connection pooler in transaction mode.
//!
//! Such a pooler runs each transaction in any of its sessions. The session that has this process's lock and settings may
//! serve others, or end. A commit in a session without those settings may be acknowledged before it is durable.

use std::time::Duration;

use sqlx::{ConnectOptions as _, Connection as _, Executor as _, PgConnection, postgres::PgConnectOptions};
use tokio::time::timeout;

use crate::table::Columns as _;

pub(crate) const TRANSACTION_MODE: &str = "a connection pooler must be in session mode, not in transaction mode";

/// A setting that a session has only if a writer has prepared it, and so has made its commits durable.
pub(crate) const MARK: &str = "meridian.writer";

/// An expression that fails in a session without [`MARK`]. A writer's commits, shard acquisitions and heartbeats have the
/// expression, because a pooler's mode can change. In a session that a pooler has reset, the setting is empty, and the cast fails.
pub(crate) const IN_OWN_SESSION: &str = "current_setting('meridian.writer')::boolean";

/// Whether a connection shares a session with a second connection, or changes its session.
pub(crate) async fn shares_sessions(own: &mut PgConnection, options: &PgConnectOptions) -> Result<bool, sqlx::Error> {
    let before = session_id(own).await?;
    let second = async {
        let mut other = options.connect().await.ok()?;
        let id = session_id(&mut other).await.ok()?;
        let _ = other.close().await;
        id
    };
    // The server, or a pooler in session mode, may have no second session to spare.
    let other = timeout(SECOND_SESSION_TIMEOUT, second).await.ok().flatten();
    Ok(other == before || session_id(own).await? != before)
}

async fn session_id(connection: &mut PgConnection) -> Result<Option<i64>, sqlx::Error> {
    connection.fetch_one("SELECT pg_backend_pid()::bigint").await?.integer(0)
}

const SECOND_SESSION_TIMEOUT: Duration = Duration::from_secs(1);
