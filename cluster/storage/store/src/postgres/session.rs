//! Settings of a session.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Executor as _, PgConnection};

use super::{options::Options, pooler::MARK};

/// Settings of a pooled session, which reads, or changes data shared by all shards.
pub(crate) fn pool_settings(options: &Options) -> String {
    let (timeout, pause) = (options.statement_timeout.as_millis(), options.idle_transaction_timeout().as_millis());
    format!(
        "{SETTINGS} SET statement_timeout = {timeout}; SET idle_in_transaction_session_timeout = {pause}; \
         SET tcp_user_timeout = {}; {}",
        TCP_USER_TIMEOUT.as_millis(),
        idle_session_timeout(0)
    )
}

/// Settings of the writer's session.
pub(crate) fn writer_settings(options: &Options) -> String {
    let silence = options.session_timeout.as_millis().max(1);
    format!("{}; {PLANS} {COMPRESSION} SET {MARK} = on; {}", pool_settings(options), idle_session_timeout(silence))
}

/// PostgreSQL 13 lacks this setting. There, only TCP keepalive ends the session of a writer that has disappeared.
fn idle_session_timeout(milliseconds: u128) -> String {
    format!(
        "SELECT set_config('idle_session_timeout', '{milliseconds}', false) \
         WHERE current_setting('idle_session_timeout', true) IS NOT NULL"
    )
}

/// Apply the settings to a session.
pub(crate) async fn prepare(connection: &mut PgConnection, settings: String) -> Result<(), sqlx::Error> {
    connection.execute(AssertSqlSafe(settings)).await.map(drop)
}

/// A commit is durable before it is acknowledged, regardless of the database's own settings. Tables are always read by
/// index, because the planner may still assume that a table is empty. The server soon notices if this machine
/// disappears.
const SETTINGS: &str = "
SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off';
SET default_transaction_isolation = 'read committed';
SET enable_seqscan = off; SET jit = off;
SET tcp_keepalives_idle = 5; SET tcp_keepalives_interval = 3; SET tcp_keepalives_count = 3;";

/// Plan each shape of write once. Unlike an index scan, a bitmap scan visits the same dead rows again and again.
const PLANS: &str = "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_bitmapscan = off; \
    SET plan_cache_mode = force_generic_plan;";

/// How long data sent by the server may remain unacknowledged.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(15);

/// PostgreSQL's own method takes several times as long for large payloads. LZ4 needs version 14, and a build with it.
const COMPRESSION: &str = "SELECT set_config(name, 'lz4', false) FROM pg_settings \
    WHERE name = 'default_toast_compression' AND source = 'default' AND 'lz4' = ANY (enumvals);";
