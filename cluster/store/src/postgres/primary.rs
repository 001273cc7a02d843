//! Which server a connection leads to.

use sqlx::PgConnection;

use super::trouble::is_refusal;
use crate::{
    server::primary::{Found, Mark},
    table::{Columns as _, counter::Counter},
};

/// Ask the server.
pub(crate) async fn find(connection: &mut PgConnection) -> Result<Found, sqlx::Error> {
    if number(connection, "SELECT pg_is_in_recovery()::int::bigint").await? != Some(0) {
        return Ok(Found { is_standby: true, marks: Vec::new() });
    }
    let mut marks = Vec::new();
    for (counter, text, is_fallback) in [(Counter::Place, TIMELINE, false), (Counter::Sign, DATABASE, true)] {
        let value = match number(connection, text).await {
            // Hosted servers withhold some functions. Aurora has no position in the log.
            Err(error) if is_refusal(&error) => None,
            value => value?,
        };
        marks.push(Mark { counter, value, is_fallback });
    }
    Ok(Found { is_standby: false, marks })
}

async fn number(connection: &mut PgConnection, text: &'static str) -> Result<Option<i64>, sqlx::Error> {
    sqlx::query(text).persistent(false).fetch_one(connection).await?.integer(0)
}

/// A server that took over from another one, or was restored to an earlier moment, writes another timeline.
const TIMELINE: &str = "SELECT ('x' || substr(md5(concat_ws('/', c.system_identifier, \
    left(pg_walfile_name(pg_current_wal_lsn()), 8), d.oid)), 1, 15))::bit(60)::bigint \
    FROM pg_control_system() AS c, pg_database AS d WHERE d.datname = current_database()";

/// The same without the timeline.
const DATABASE: &str = "SELECT ('x' || substr(md5(concat_ws('/', c.system_identifier, d.oid)), 1, 15))::bit(60)::bigint \
    FROM pg_control_system() AS c, pg_database AS d WHERE d.datname = current_database()";
