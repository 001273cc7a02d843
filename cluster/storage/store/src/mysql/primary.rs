//! Identifies the server behind a connection.

use sqlx::{Executor as _, MySqlConnection};

use super::digest;
use crate::{
    server::primary::{Fingerprint, ServerInfo},
    table::{Columns as _, counter::Counter},
};

/// Query the server's role and fingerprints.
pub(crate) async fn identify(connection: &mut MySqlConnection) -> Result<ServerInfo, sqlx::Error> {
    if is_standby(connection).await? {
        return Ok(ServerInfo { is_standby: true, fingerprints: Vec::new() });
    }
    let mut fingerprints = Vec::new();
    let all = [
        (Counter::ContentFingerprint, ARIA_SEQUENCE, false),
        (Counter::SecondFingerprint, SEQUENCE, true),
        (Counter::Fingerprint, TABLE, true),
        (Counter::ServerFingerprint, SERVER, false),
    ];
    for (counter, text, is_fallback) in all {
        let row = connection.fetch_optional(text).await?;
        let text = row.as_ref().map(|row| row.blob(0)).transpose()?.flatten();
        fingerprints.push(Fingerprint { counter, value: Some(text.map_or(0, digest::number)), is_fallback });
    }
    Ok(ServerInfo { is_standby: false, fingerprints })
}

/// Checked repeatedly, because a primary can become a standby without closing its connections.
pub(crate) async fn is_standby(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    Ok(sqlx::query(READ_ONLY).fetch_one(connection).await?.integer(0)? != Some(0))
}

const READ_ONLY: &str = "SELECT CAST(CONCAT(@@read_only) NOT IN ('0', 'OFF') OR @@innodb_read_only AS SIGNED)";

/// When the Aria sequence was created, which its file records, and when that file was last written. Importing a dump changes both,
/// and copying the files back changes the second. `chown` changes neither.
const ARIA_SEQUENCE: &str = "SELECT CAST(CONCAT_WS('/', UNIX_TIMESTAMP(create_time), UNIX_TIMESTAMP(update_time)) AS BINARY) \
    FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = 'meridian_fingerprint'";

/// What InnoDB calls the creation time of the sequence is the `ctime` of a file. Every restore changes it, but so does `chown`.
/// A store that has no fingerprint of the Aria sequence yet has this one.
const SEQUENCE: &str = "SELECT CAST(CONCAT(create_time) AS BINARY) FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name = 'meridian_sign'";

/// The creation time of a table, which also changes when the table is optimized. MySQL has no sequences.
const TABLE: &str = "SELECT CAST(CONCAT(create_time) AS BINARY) FROM information_schema.tables \
    WHERE table_schema = DATABASE() AND table_name = 'meridian_schema'";

/// A replica may have created its tables in the same second as its primary, but the two never have the same server id.
const SERVER: &str = "SELECT CAST(CONCAT(@@server_id /*!80000 , @@server_uuid */) AS BINARY)";
