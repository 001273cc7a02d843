//! Classifies MariaDB errors by what they mean for a write.

use std::{future::Future, time::Duration};

use sqlx::{ConnectOptions as _, MySqlConnection, mysql::MySqlDatabaseError};
use tokio::time::timeout;

use super::Options;
use crate::{
    Unavailable,
    group::{WriteError, WriteErrorKind},
    server::CONNECT_TIMEOUT,
};

/// Connect, or return the reason for the failure.
pub(crate) async fn connect(options: &Options) -> Result<MySqlConnection, String> {
    match timeout(CONNECT_TIMEOUT, options.connect_options().await?.connect()).await {
        Ok(connected) => connected.map_err(|error| text(&error)),
        Err(_) => Err(format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// Classify an error that occurred before the commit, so nothing was written.
pub(crate) fn unwritten(error: &sqlx::Error) -> WriteError {
    let kind = match server_error(error) {
        // A value too large for a column or a packet, or a constraint violation.
        Some(cause) if cause.number() == TOO_LARGE || is_data_error(cause) => WriteErrorKind::InvalidRow,
        _ => WriteErrorKind::Environment,
    };
    WriteError { text: unavailable(error).0, kind, reconnect: is_connection_lost(error) }
}

/// Classify the error of a failed commit. Unless the server reports a rollback, the outcome is unknown: the end of the
/// session or the server, a timeout, and any proxy error about a broken connection may all come after the commit.
pub(crate) fn commit_failed(error: &sqlx::Error) -> WriteError {
    let is_rolled_back = |code: &str| code.starts_with("40") && code != "40003";
    let kind = match server_error(error).and_then(MySqlDatabaseError::code) {
        Some(code) if is_rolled_back(code) => WriteErrorKind::Environment,
        _ => WriteErrorKind::Unknown,
    };
    WriteError { text: unavailable(error).0, kind, reconnect: true }
}

/// The error for a server that did not respond in time.
pub(crate) fn timed_out(kind: WriteErrorKind) -> WriteError {
    WriteError { text: "the database request timed out".into(), kind, reconnect: true }
}

/// Await an operation before the commit, with a timeout. A connection with an outstanding response cannot be reused.
pub(crate) async fn before_commit<T>(
    response_timeout: Duration,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, WriteError> {
    match timeout(response_timeout, work).await {
        Ok(done) => done.map_err(|error| unwritten(&error)),
        Err(_) => Err(timed_out(WriteErrorKind::Environment)),
    }
}

/// The error for a failed call.
pub(crate) fn unavailable(error: &sqlx::Error) -> Unavailable {
    let text = match server_error(error).map(MySqlDatabaseError::number) {
        Some(1021 | 1041 | 1114) => format!("the database is out of space or memory: {}", text(error)),
        Some(1040 | 1053 | 1205 | 1213 | 1317 | 1927 | 1969 | 3024) => {
            format!("the database is stopping or too busy: {}", text(error))
        }
        Some(1290 | 1792 | 1836) => format!("the database cannot be written to: {}", text(error)),
        _ => format!("the database request failed: {}", text(error)),
    };
    Unavailable(text)
}

/// The server's or the connection's error message on one line, without our prefix.
pub(crate) fn text(error: &sqlx::Error) -> String {
    match error {
        sqlx::Error::Database(cause) => cause.message().to_owned(),
        sqlx::Error::Io(cause) => cause.to_string(),
        other => other.to_string(),
    }
}

/// Whether the server, or something in between, has ended the session.
pub(crate) fn is_session_over(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(_))
        || server_error(error).is_some_and(|cause| matches!(cause.number(), 1053 | 1927 | 4031))
}

/// The server's error, if it came from the server.
fn server_error(error: &sqlx::Error) -> Option<&MySqlDatabaseError> {
    match error {
        sqlx::Error::Database(cause) => cause.try_downcast_ref::<MySqlDatabaseError>(),
        _ => None,
    }
}

/// Whether the error is invalid data or a constraint violation.
fn is_data_error(cause: &MySqlDatabaseError) -> bool {
    cause.code().is_some_and(|code| code.starts_with("22") || code.starts_with("23"))
}

/// Whether the connection is unusable: it is broken, or the server is shutting down or read-only.
fn is_connection_lost(error: &sqlx::Error) -> bool {
    match server_error(error) {
        // SQLSTATE class 08 is a broken connection. Numbers from 2000 are client errors, which proxies pass through.
        Some(cause) => {
            matches!(cause.number(), 1053 | TOO_LARGE | 1290 | 1792 | 1836 | 1927 | 2000..3000 | 4031)
                || cause.code().is_some_and(|code| code.starts_with("08"))
        }
        None => !matches!(error, sqlx::Error::RowNotFound | sqlx::Error::ColumnDecode { .. }),
    }
}

/// A packet is larger than the server accepts.
const TOO_LARGE: u16 = 1153;
