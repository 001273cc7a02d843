//! Classifies PostgreSQL errors by what they mean for a write.

use std::{future::Future, time::Duration};

use sqlx::{
    ConnectOptions as _, PgConnection,
    postgres::{PgConnectOptions, PgDatabaseError, PgSeverity},
};
use tokio::time::timeout;

use super::{
    Options,
    pooler::{MARK, TRANSACTION_MODE},
};
use crate::{
    Unavailable,
    group::{WriteError, WriteErrorKind},
    server::CONNECT_TIMEOUT,
};

/// Connect, or return the reason for the failure.
pub(crate) async fn connect(options: &Options) -> Result<PgConnection, String> {
    connect_to(&options.connect_options().await?).await
}

/// Like [`connect`], with a password that is known already.
pub(crate) async fn connect_to(options: &PgConnectOptions) -> Result<PgConnection, String> {
    match timeout(CONNECT_TIMEOUT, options.connect()).await {
        Ok(connected) => connected.map_err(|error| text(&error)),
        Err(_) => Err(format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

/// A read failed, so nothing was written.
pub(crate) fn unwritten(error: &sqlx::Error) -> WriteError {
    WriteError { text: unavailable(error).0, kind: WriteErrorKind::Environment, reconnect: is_connection_lost(error) }
}

/// Classify the error of an autocommitted write.
pub(crate) fn write_failed(error: &sqlx::Error) -> WriteError {
    let kind = match class(error).as_deref() {
        // The commit may have been in progress, or complete.
        _ if !is_rolled_back(error) => WriteErrorKind::Unknown,
        // Invalid data, constraint violations, exceeded limits.
        Some("22" | "23" | "54") => WriteErrorKind::InvalidRow,
        _ => WriteErrorKind::Environment,
    };
    WriteError { text: unavailable(error).0, kind, reconnect: is_connection_lost(error) }
}

/// Whether the server reports that it rolled the statement back and the session continues. If the session has ended
/// (`PANIC`, `FATAL`), the statement may have committed first. The same holds for pooler or system errors about a
/// broken connection.
fn is_rolled_back(error: &sqlx::Error) -> bool {
    let Some(cause) = server_error(error) else { return false };
    let is_outcome_unknown = ["08", "40003", "57P", "58", "XX"].iter().any(|code| cause.code().starts_with(code));
    matches!(cause.severity(), PgSeverity::Error) && !is_outcome_unknown
}

/// Whether the server cancelled a statement because of a statement or lock timeout.
pub(crate) fn is_timeout(error: &sqlx::Error) -> bool {
    server_error(error).is_some_and(|cause| matches!(cause.code(), "57014" | "55P03"))
}

/// Whether the server, or something in between, has ended the session.
pub(crate) fn is_session_over(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(_))
        || server_error(error).is_some_and(|cause| matches!(cause.severity(), PgSeverity::Fatal))
}

/// Whether the server can never execute a statement, because a function, privilege or setting is missing.
pub(crate) fn is_unsupported(error: &sqlx::Error) -> bool {
    let is_permanent = matches!(class(error).as_deref(), Some("0A" | "42" | "55" | "XX"));
    is_permanent
        && !is_timeout(error)
        && server_error(error).is_some_and(|cause| matches!(cause.severity(), PgSeverity::Error))
}

/// The error for a server that did not respond in time.
pub(crate) fn timed_out(kind: WriteErrorKind) -> WriteError {
    WriteError { text: "the database request timed out".into(), kind, reconnect: true }
}

/// Await a response, with a timeout. A connection with an outstanding response cannot be reused.
pub(crate) async fn with_timeout<T>(
    response_timeout: Duration,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, Unavailable> {
    match timeout(response_timeout, work).await {
        Ok(done) => done.map_err(|error| unavailable(&error)),
        Err(_) => Err(Unavailable("the database request timed out".into())),
    }
}

/// The error for a failed call.
pub(crate) fn unavailable(error: &sqlx::Error) -> Unavailable {
    let text = match class(error).as_deref() {
        Some("53") => format!("the database is out of resources: {}", text(error)),
        Some("57") => format!("the database is stopping or too busy: {}", text(error)),
        Some("25") => format!("the database cannot be written to: {}", text(error)),
        _ => format!("the database request failed: {}", text(error)),
    };
    Unavailable(text)
}

/// The server's or the connection's error message on one line, without our prefix.
pub(crate) fn text(error: &sqlx::Error) -> String {
    match error {
        sqlx::Error::Database(cause) if is_foreign_session(error) => format!("{}; {TRANSACTION_MODE}", cause.message()),
        sqlx::Error::Database(cause) => cause.message().to_owned(),
        sqlx::Error::Io(cause) => cause.to_string(),
        other => other.to_string(),
    }
}

/// Whether a statement has run in a session that is not the connection's own.
fn is_foreign_session(error: &sqlx::Error) -> bool {
    server_error(error).is_some_and(|cause| match cause.code() {
        // A prepared statement exists twice, or not at all. PgBouncer 1.24 and later prevent that.
        "42P05" | "26000" => true,
        // A setting is unknown.
        "42704" => cause.message().contains(MARK),
        // The setting is empty. No other statement casts text to a boolean.
        "22P02" => cause.message().contains("boolean"),
        _ => false,
    })
}

/// The error of the server or of a pooler, if it came from one.
fn server_error(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    match error {
        sqlx::Error::Database(cause) => cause.try_downcast_ref::<PgDatabaseError>(),
        _ => None,
    }
}

/// The SQLSTATE class: the first two characters of the code.
fn class(error: &sqlx::Error) -> Option<String> {
    server_error(error).map(|cause| cause.code().chars().take(2).collect())
}

/// Whether the connection is unusable: it is broken or has lost its session, or the server is shutting down or
/// read-only.
fn is_connection_lost(error: &sqlx::Error) -> bool {
    !matches!(error, sqlx::Error::RowNotFound | sqlx::Error::ColumnDecode { .. })
        && (!is_rolled_back(error) || is_foreign_session(error) || matches!(class(error).as_deref(), Some("25" | "57")))
}
