//! Settings of a session.

use sqlx::{AssertSqlSafe, Executor as _, MySqlConnection};

use super::options::Options;

/// Settings of every session. Values that do not fit are rejected rather than truncated, statements have a timeout, and
/// the server soon notices if this machine disappears.
pub(crate) fn settings(options: &Options) -> String {
    let seconds = options.statement_timeout.as_secs().max(1);
    let (silence, pause) =
        (options.session_timeout.as_secs().max(1), options.idle_transaction_timeout().as_secs().max(1));
    format!(
        "SET SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', innodb_lock_wait_timeout = {seconds}, \
         max_sort_length = {SORTED_BYTES}, net_read_timeout = {silence}, net_write_timeout = {silence}, \
         autocommit = 1, wait_timeout = {silence} \
         /*M! , max_statement_time = {seconds}, idle_transaction_timeout = {pause} */ \
         /*!80000 , max_execution_time = {seconds}000 */"
    )
}

/// Apply the settings to a session, and set its isolation level to read committed.
pub(crate) async fn prepare(connection: &mut MySqlConnection, settings: String) -> Result<(), sqlx::Error> {
    connection.execute(AssertSqlSafe(settings)).await?;
    connection.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await.map(drop)
}

/// The number of bytes of a value that sorting compares: the full width of the text columns.
const SORTED_BYTES: usize = 1024;
