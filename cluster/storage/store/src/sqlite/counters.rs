//! Reads and writes the store's counters.

use sqlx::SqliteConnection;

use crate::{
    group::WriteError,
    sqlite::{runner::unwritten, statement::Script},
    table,
    table::{column, counter::Counter},
};

pub(crate) async fn counter(
    connection: &mut SqliteConnection,
    counter: Counter,
    fresh: i64,
) -> Result<i64, WriteError> {
    let read = sqlx::query("SELECT value FROM counter WHERE counter = ?").bind(counter.number());
    let row = read.fetch_optional(connection).await.map_err(|error| unwritten(&error))?;
    row.map_or(Ok(fresh), |row| column(&row, 0).map_err(|error| unwritten(&error)))
}

pub(crate) fn put_counter(script: &mut Script, counter: Counter, value: i64) {
    script.put([table::counter::Row { counter: counter.number(), value }].into_iter());
}
