//! Settings of a session.

use sqlx::{AssertSqlSafe, Executor as _, MySqlConnection};

use super::options::Options;

/// Settings of every session. Values that do not fit are refused, not cut off.
/// Statements have a time limit. And if this machine disappears, the server notices soon.
pub(crate) fn settings(options: &Options) -> String {
    let seconds = options.statement_timeout.as_secs().max(1);
    let (silence, pause) = (options.silence.as_secs().max(1), options.pause().as_secs().max(1));
    format!(
        "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', innodb_lock_wait_timeout = {seconds}, \
         max_sort_length = {SORTED_BYTES}, net_read_timeout = {silence}, net_write_timeout = {silence}, \
         wait_timeout = {silence} /*M! , max_statement_time = {seconds}, idle_transaction_timeout = {pause} */ \
         /*!80000 , max_execution_time = {seconds}000 */"
    )
}

/// Give a session its settings. A statement sees what was committed before it.
pub(crate) async fn prepare(connection: &mut MySqlConnection, settings: String) -> Result<(), sqlx::Error> {
    connection.execute(AssertSqlSafe(settings)).await?;
    connection.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await.map(drop)
}

/// As many bytes of a text as its columns have are looked at when rows are sorted.
const SORTED_BYTES: usize = 1024;
