//! Identifies the server behind a connection.

use sqlx::PgConnection;

use super::errors::is_unsupported;
use crate::{
    server::primary::{Fingerprint, ServerInfo},
    table::{Columns as _, counter::Counter},
};

/// Query the server's role and fingerprints.
pub(crate) async fn identify(connection: &mut PgConnection) -> Result<ServerInfo, sqlx::Error> {
    if number(connection, "SELECT pg_is_in_recovery()::int::bigint").await? != Some(0) {
        return Ok(ServerInfo { is_standby: true, fingerprints: Vec::new() });
    }
    let mut fingerprints = Vec::new();
    for (counter, text, is_fallback) in
        [(Counter::Fingerprint, TIMELINE, false), (Counter::SecondFingerprint, DATABASE, true)]
    {
        let value = match number(connection, text).await {
            // Managed services withhold some functions. Aurora has no WAL position.
            Err(error) if is_unsupported(&error) => None,
            value => value?,
        };
        fingerprints.push(Fingerprint { counter, value, is_fallback });
    }
    Ok(ServerInfo { is_standby: false, fingerprints })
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
