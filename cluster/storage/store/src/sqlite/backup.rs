//! Whole-file operations: support for copies, online backup, and duplicates of a backup.

use std::{
    fs, io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use sqlx::{ConnectOptions as _, Connection as _, sqlite::SqliteConnectOptions};
use uuid::Uuid;

use super::{SqliteStore, read, schema, statement::Script};
use crate::{
    Failed, Identity, StoreFuture, Unavailable, copy,
    copy::{CopyableStore, Counters, Inventory},
    sqlite::{counters::put_counter, tuning::BUSY_TIMEOUT},
    table::{Values, column, id_bytes},
};

impl CopyableStore for SqliteStore {
    fn inventory(&self) -> StoreFuture<'_, Result<Inventory, Unavailable>> {
        Box::pin(async {
            let text = "SELECT i.value, c.value FROM counter AS i, counter AS c WHERE i.counter = 4 AND c.counter = 3";
            let identity = read::table(&self.readers, text, Values::default(), |row| {
                Ok(Identity { id: Uuid::from_bytes(id_bytes(row, 0)?), incarnation: column(row, 1)? })
            });
            let identity = identity.await?.pop();
            let shards = read::table(&self.readers, copy::SHARDS, Values::default(), copy::shard).await?;
            let names =
                read::table(&self.readers, "SELECT name FROM document", Values::default(), |row| column(row, 0))
                    .await?;
            Ok(Inventory {
                identity,
                shards: shards.into_iter().collect(),
                documents: names.into_iter().collect(),
                writes: 0,
            })
        })
    }

    fn set_counters(&self, counters: Counters) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.idempotent(move |_, runner| {
            let mut script = Script::default();
            counters.entries().for_each(|(counter, value)| put_counter(&mut script, counter, value));
            Box::pin(runner.write(script))
        }))
    }
}

/// Create an empty file that only its owner may read or write. SQLite gives a file's journals the same mode.
///
/// # Errors
///
/// The file exists, or cannot be created.
pub fn create_private(path: &Path) -> io::Result<fs::File> {
    fs::File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Replace a document of a file with what `change` makes of it. A server may be using the file.
///
/// # Errors
///
/// The file is missing, is not ours, or cannot be written.
pub fn change_document<'a>(
    path: &'a Path,
    name: &'a str,
    change: impl FnOnce(Option<Bytes>) -> Bytes + Send + 'a,
) -> StoreFuture<'a, Result<(), Failed>> {
    Box::pin(async move {
        let failed = |error: sqlx::Error| Failed(format!("{} cannot be changed: {error}", path.display()));
        let options = SqliteConnectOptions::new().filename(path).busy_timeout(BUSY_TIMEOUT).disable_statement_logging();
        // The server decides when the WAL is checkpointed.
        let mut connection = options.pragma("wal_autocheckpoint", "0").connect().await.map_err(failed)?;
        schema::inspect(&mut connection, path).await?;
        let mut transaction = connection.begin_with("BEGIN IMMEDIATE").await.map_err(failed)?;
        let read = sqlx::query_scalar("SELECT record FROM document WHERE name = ?").bind(name);
        let stored: Option<Vec<u8>> = read.fetch_optional(&mut *transaction).await.map_err(failed)?;
        let put = "INSERT INTO document VALUES (?, 1, ?) \
                   ON CONFLICT (name) DO UPDATE SET version = version + 1, record = excluded.record";
        let put = sqlx::query(put).bind(name).bind(change(stored.map(Bytes::from)).to_vec());
        put.execute(&mut *transaction).await.map_err(failed)?;
        transaction.commit().await.map_err(failed)?;
        connection.close().await.map_err(failed)
    })
}

/// Read a document of a file. A server may be using the file.
///
/// # Errors
///
/// The file cannot be read, or is not ours.
pub fn read_document<'a>(path: &'a Path, name: &'a str) -> StoreFuture<'a, Result<Option<Bytes>, Failed>> {
    Box::pin(async move {
        let failed = |error: sqlx::Error| Failed(format!("{} cannot be read: {error}", path.display()));
        let options = SqliteConnectOptions::new().filename(path).busy_timeout(BUSY_TIMEOUT).disable_statement_logging();
        let mut connection = options.connect().await.map_err(failed)?;
        schema::inspect(&mut connection, path).await?;
        // The first schema has no documents.
        let has_table = sqlx::query_scalar("SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'document')");
        let mut stored: Option<Vec<u8>> = None;
        if has_table.fetch_one(&mut connection).await.map_err(failed)? {
            let read = sqlx::query_scalar("SELECT record FROM document WHERE name = ?").bind(name);
            stored = read.fetch_optional(&mut connection).await.map_err(failed)?;
        }
        connection.close().await.map_err(failed)?;
        Ok(stored.map(Bytes::from))
    })
}

/// Write a snapshot of a file to a new one, which only its owner may read. A server may be using the source.
///
/// # Errors
///
/// The file is not ours, or the new one cannot be written.
pub fn back_up<'a>(from: &'a Path, to: &'a Path) -> StoreFuture<'a, Result<(), Failed>> {
    Box::pin(async move {
        let failed = |error: sqlx::Error| Failed(format!("{} cannot be backed up: {error}", from.display()));
        let options = SqliteConnectOptions::new().filename(from).busy_timeout(BUSY_TIMEOUT).disable_statement_logging();
        let mut connection = options.connect().await.map_err(failed)?;
        schema::inspect(&mut connection, from).await?;
        create_private(to).map_err(|error| Failed(format!("{} cannot be written: {error}", to.display())))?;
        sqlx::query("VACUUM INTO ?")
            .bind(to.to_string_lossy().into_owned())
            .execute(&mut connection)
            .await
            .map_err(failed)?;
        connection.close().await.map_err(failed)
    })
}

/// Copy the bytes of a file that no server is using, and of its WAL. Even a read by SQLite would create files beside it,
/// and would stop at the first damaged page.
///
/// # Errors
///
/// A server is using the file, it is not ours, or the new one cannot be written.
pub fn duplicate<'a>(from: &'a Path, to: &'a Path) -> StoreFuture<'a, Result<(), Failed>> {
    Box::pin(async move {
        let failed =
            |error: io::Error| Failed(format!("{} cannot be copied to {}: {error}", from.display(), to.display()));
        let source = from.canonicalize().map_err(failed)?;
        // While this is held, no server starts on the file.
        let lock = fs::File::open(with_suffix(&source, ".lock")).ok();
        if lock.as_ref().is_some_and(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock))) {
            return Err(Failed(format!(
                "{} is in use by a server: back it up with meridian store backup",
                from.display()
            )));
        }
        // `fs::copy` would make the duplicate of a read-only file read-only too.
        let copy = |suffix| {
            let mut bytes = fs::File::open(with_suffix(&source, suffix))?;
            io::copy(&mut bytes, &mut create_private(&with_suffix(to, suffix))?)
        };
        copy("").map_err(failed)?;
        if with_suffix(&source, "-wal").exists() {
            copy("-wal").map_err(failed)?;
        }
        let unreadable = |error: sqlx::Error| Failed(format!("{} cannot be read: {error}", from.display()));
        let options = SqliteConnectOptions::new().filename(to).disable_statement_logging();
        let mut connection = options.connect().await.map_err(unreadable)?;
        schema::inspect(&mut connection, from).await?;
        connection.close().await.map_err(unreadable)
    })
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
