//! Identifies the server behind a connection.

use sqlx::PgConnection;

use super::trouble::is_refusal;
use crate::{
    server::primary::{Found, Mark},
    table::{Columns as _, counter::Counter},
};

/// Query the server's role and fingerprints.
pub(crate) async fn find(connection: &mut PgConnection) -> Result<Found, sqlx::Error> {
    if number(connection, "SELECT pg_is_in_recovery()::int::bigint").await? != Some(0) {
        return Ok(Found { is_standby: true, marks: Vec::new() });
    }
    let mut marks = Vec::new();
    for (counter, text, is_fallback) in [(Counter::Place, TIMELINE, false), (Counter::Sign, DATABASE, true)] {
        let value = match number(connection, text).await {
            // Managed services withhold some functions. Aurora has no WAL position.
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

/// A server that was promoted, or restored to an earlier point in time, writes a new timeline.
const TIMELINE: &str = "SELECT ('x' || substr(md5(concat_ws('/', c.system_identifier, \
    left(pg_walfile_name(pg_current_wal_lsn()), 8), d.oid)), 1, 15))::bit(60)::bigint \
    FROM pg_control_system() AS c, pg_database AS d WHERE d.datname = current_database()";

/// The same fingerprint without the timeline.
const DATABASE: &str = "SELECT ('x' || substr(md5(concat_ws('/', c.system_identifier, d.oid)), 1, 15))::bit(60)::bigint \
    FROM pg_control_system() AS c, pg_database AS d WHERE d.datname = current_database()";
