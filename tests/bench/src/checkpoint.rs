//! Accounts for the writes that a server has deferred.
//!
//! SQLite writes a page to its WAL first, and to the database when the WAL is full. A one-second load fills the WAL
//! once or not at all. Without a checkpoint, a server's written bytes therefore vary by a quarter, depending on how
//! full the WAL was before.

use std::{fs, path::Path, process};

use anyhow::{Context, ensure};
use sqlx::{Connection as _, Row as _, SqliteConnection, sqlite::SqliteConnectOptions};

use crate::usage::Usage;

/// Checkpoint all databases in a server's folder. Returns the number of bytes written.
pub(crate) async fn all(folder: &Path) -> anyhow::Result<f64> {
    let before = Usage::of(process::id())?;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if let Some(database) = path.to_str().and_then(|path| path.strip_suffix("-wal")) {
                one(database).await.with_context(|| format!("checkpoint of {database}"))?;
            }
        }
    }
    Ok(Usage::of(process::id())?.since(before).bytes_written)
}

async fn one(database: &str) -> anyhow::Result<()> {
    let mut connection = SqliteConnection::connect_with(&SqliteConnectOptions::new().filename(database)).await?;
    let outcome = sqlx::query("PRAGMA wal_checkpoint(RESTART)").fetch_one(&mut connection).await?;
    ensure!(!outcome.try_get::<bool, _>("busy")?, "the database is busy");
    Ok(connection.close().await?)
}
