//! Whole-file operations: support for copies, and online backup.

use std::path::Path;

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

/// Write a snapshot of a file to a new one. A server may be using the source.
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
        sqlx::query("VACUUM INTO ?")
            .bind(to.to_string_lossy().into_owned())
            .execute(&mut connection)
            .await
            .map_err(failed)?;
        connection.close().await.map_err(failed)
    })
}
