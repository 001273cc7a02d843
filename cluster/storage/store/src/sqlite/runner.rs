//! The connection that writes.
//!
//! A script is executed as a whole on a blocking thread, so a commit costs one hand-off in each direction. The driver of
//! the other connections would wake the runtime for each statement.

use std::{collections::HashMap, path::PathBuf};

use rusqlite::{
    Connection, ErrorCode, OpenFlags, params_from_iter,
    types::{ToSqlOutput, ValueRef},
};

use super::statement::{Script, Text};
use crate::{
    group::{WriteError, WriteErrorKind},
    sqlite::tuning::{BUSY_TIMEOUT, Tuning},
    table::Value,
};

/// Executes scripts. It connects for the first, and again after a failure that leaves the connection in doubt.
pub(crate) struct Runner {
    target: Target,
    session: Option<Session>,
}

/// A database that exists.
#[derive(Clone)]
pub(crate) enum Target {
    File(PathBuf, Tuning),
    /// The URI under which another connection has it open.
    Memory(String),
}

struct Session {
    connection: Connection,
    texts: HashMap<Text, String>,
}

impl Runner {
    pub(crate) fn new(target: Target) -> Self {
        Self { target, session: None }
    }

    /// Execute a script in one transaction, which is rolled back on failure.
    pub(crate) async fn write(&mut self, script: Script) -> Result<(), WriteError> {
        if script.is_empty() {
            return Ok(());
        }
        let session = self.session.take().ok_or_else(|| self.target.clone());
        #[allow(clippy::disallowed_methods, reason = "no simulation uses SQLite, which has threads of its own anyway")]
        let done = tokio::task::spawn_blocking(move || match session.or_else(Session::open) {
            Ok(mut session) => {
                let written = session.write(script);
                let is_usable = session.connection.is_autocommit() && !written.as_ref().is_err_and(|it| it.reconnect);
                (is_usable.then_some(session), written)
            }
            Err(error) => (None, Err(write_error(&error, false))),
        });
        let (session, written) = done.await.map_err(|error| WriteError {
            text: format!("the database request failed: {error}"),
            kind: WriteErrorKind::Unknown,
            reconnect: true,
        })?;
        self.session = session;
        written
    }
}

impl Session {
    fn open(target: Target) -> rusqlite::Result<Self> {
        let connection = match target {
            Target::File(path, tuning) => open_file(path, &tuning)?,
            Target::Memory(name) => Connection::open(name)?,
        };
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.set_prepared_statement_cache_capacity(STATEMENT_CACHE_CAPACITY);
        connection.pragma_update(None, "temp_store", "MEMORY")?;
        Ok(Self { connection, texts: HashMap::new() })
    }

    fn write(&mut self, script: Script) -> Result<(), WriteError> {
        let executed = self.execute(script).map_err(|error| write_error(&error, false));
        let written = executed.and_then(|()| self.command("COMMIT").map_err(|error| write_error(&error, true)));
        if written.is_err() {
            // Most errors have already rolled the transaction back. This then fails, which is harmless.
            let _ = self.command("ROLLBACK");
        }
        written
    }

    fn execute(&mut self, Script { steps, values }: Script) -> rusqlite::Result<()> {
        self.command("BEGIN IMMEDIATE")?;
        let values = Vec::from_iter(values);
        let mut values = values.iter().map(|value| {
            ToSqlOutput::Borrowed(match value {
                Value::Null => ValueRef::Null,
                Value::Integer(number) => ValueRef::Integer(*number),
                Value::Text(text) => ValueRef::Text(text.as_bytes()),
                Value::Blob(bytes) => ValueRef::Blob(bytes),
            })
        });
        for (text, count) in steps {
            let sql = self.texts.entry(text).or_insert_with(|| text.sql());
            self.connection.prepare_cached(sql)?.execute(params_from_iter(values.by_ref().take(count)))?;
        }
        Ok(())
    }

    fn command(&self, sql: &str) -> rusqlite::Result<()> {
        self.connection.prepare_cached(sql)?.execute([]).map(drop)
    }
}

fn open_file(path: PathBuf, tuning: &Tuning) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::default() - OpenFlags::SQLITE_OPEN_CREATE;
    let connection = match sqlite_vfs::register() {
        Some(vfs) => Connection::open_with_flags_and_vfs(path, flags, vfs),
        None => Connection::open_with_flags(path, flags),
    }?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    // Otherwise the payloads of erased runs stay readable in free pages.
    connection.pragma_update(None, "secure_delete", "ON")?;
    // The VFS relies on this.
    connection.pragma_update(None, "cache_spill", "OFF")?;
    connection.pragma_update(None, "wal_autocheckpoint", tuning.checkpoint_pages)?;
    connection.pragma_update(None, "journal_size_limit", MAX_WAL_BYTES)?;
    if let Some(pages) = tuning.max_pages {
        connection.pragma_update(None, "max_page_count", pages)?;
    }
    Ok(connection)
}

fn write_error(error: &rusqlite::Error, is_committing: bool) -> WriteError {
    use ErrorCode::{
        CannotOpen, DatabaseBusy, DatabaseCorrupt, DatabaseLocked, DiskFull, NotADatabase, OperationInterrupted,
        OutOfMemory, ReadOnly, SystemIoFailure,
    };
    let failed = || format!("the database request failed: {error}");
    let (kind, text) = match error.sqlite_error_code() {
        // SQLite reports these before the commit reaches the WAL.
        Some(DatabaseBusy | DatabaseLocked) => (WriteErrorKind::Environment, LOCKED.to_owned()),
        Some(DiskFull) => (WriteErrorKind::Environment, "the disk that holds the database is full".to_owned()),
        _ if is_committing => (WriteErrorKind::Unknown, failed()),
        Some(
            OutOfMemory | ReadOnly | OperationInterrupted | SystemIoFailure | DatabaseCorrupt | CannotOpen
            | NotADatabase,
        ) => (WriteErrorKind::Environment, failed()),
        _ => (WriteErrorKind::InvalidRow, failed()),
    };
    WriteError { text, kind, reconnect: kind == WriteErrorKind::Unknown }
}

/// A read failed, so nothing was written.
pub(super) fn unwritten(error: &sqlx::Error) -> WriteError {
    let code = error.as_database_error().and_then(|cause| cause.code()?.parse::<i32>().ok());
    // The low byte is the primary result code: busy, or locked.
    let text = match code.map(|code| code & 0xff) {
        Some(5 | 6) => LOCKED.to_owned(),
        _ => format!("the database request failed: {error}"),
    };
    WriteError { text, kind: WriteErrorKind::Environment, reconnect: code.is_none() }
}

const LOCKED: &str = "the database is locked by another program";

/// A WAL that grew beyond this size, because a reader held it open, is truncated when it is reset.
const MAX_WAL_BYTES: u32 = 64 << 20;

/// Enough for every table with every row count.
const STATEMENT_CACHE_CAPACITY: usize = 768;
