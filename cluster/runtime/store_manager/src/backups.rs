//! The file of a backup, and the record of a cluster's last backup.
//!
//! The record is a document in the database that was backed up. So a backup job needs no address or credentials of a server.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use prost::Message as _;
use proto::meridian::doctor::v1::Backup;
use replicator::time::Timestamp;
use store::{Failed, Store, Unavailable, sqlite};

/// Has `write` create a backup under a temporary name, and renames the backup to `file` once it is complete.
pub async fn write_file(file: &Path, write: impl AsyncFnOnce(&Path) -> Result<(), Failed>) -> Result<(), Failed> {
    let failed = |error: io::Error| Failed(format!("{} cannot be written: {error}", file.display()));
    if file.exists() {
        return Err(Failed(format!("{} already exists", file.display())));
    }
    let folder = PathBuf::from(format!("{}.{}.partial", file.display(), std::process::id()));
    fs::DirBuilder::new().mode(0o700).create(&folder).map_err(failed)?;
    let written = async {
        let partial = folder.join("backup");
        write(&partial).await?;
        // A cluster that starts from the backup must fetch later writes from its peers.
        sqlite::restored(&partial).await?;
        fs::File::open(&partial).and_then(|partial| partial.sync_all()).map_err(failed)?;
        fs::rename(partial, file).and_then(|()| fs::File::open(folder.join(".."))?.sync_all()).map_err(failed)
    };
    let written = written.await;
    let _ = fs::remove_dir_all(folder);
    written
}

/// The last recorded backup. It has no time if none is recorded.
pub async fn last(store: &dyn Store) -> Result<Backup, Unavailable> {
    let stored = store.document(DOCUMENT).await?.unwrap_or_default().1;
    Backup::decode(stored).map_err(|error| Unavailable(format!("document {DOCUMENT}: {error}")))
}

/// A backup that is to be recorded.
pub struct Taken {
    backup: Backup,
    now: Timestamp,
}

impl Taken {
    /// A backup that `tool` began at `time`. The errors name the options of `meridian store record-backup`.
    pub fn new(tool: &str, time: Timestamp, now: Timestamp) -> Result<Self, Failed> {
        if tool.trim().is_empty() || MAX_TOOL_CHARS < tool.chars().count() {
            return Err(Failed(format!("--tool must have 1 to {MAX_TOOL_CHARS} characters")));
        }
        if now < time {
            return Err(Failed(format!("--time {} is in the future", time.to_rfc3339())));
        }
        Ok(Self { backup: Backup { time: Some(time.into()), tool: tool.into() }, now })
    }

    /// Records the backup, unless a later one is recorded. Servers may be using the store.
    pub async fn record(&self, store: &dyn Store) -> Result<(), Failed> {
        for _ in 0..MAX_ATTEMPTS {
            let (version, stored) = store.document(DOCUMENT).await?.unzip();
            if store.put_document(DOCUMENT, version, self.or_later(stored)).await?.is_some() {
                return Ok(());
            }
        }
        Err(Failed("other commands keep recording backups; try again".into()))
    }

    /// Like [`Self::record`], for a SQLite file, which only its server may open as a store.
    pub async fn record_in_file(&self, path: &Path) -> Result<(), Failed> {
        sqlite::change_document(path, DOCUMENT, |stored| self.or_later(stored)).await
    }

    /// A stored time in the future came from a wrong clock. It is replaced, because it would hide all backups until then.
    fn or_later(&self, stored: Option<Bytes>) -> Bytes {
        let time = |backup: &Backup| backup.time.map(Timestamp::from);
        let stored = stored.and_then(|bytes| Backup::decode(bytes).ok());
        let later = stored.filter(|it| time(&self.backup) < time(it) && time(it) <= Some(self.now));
        later.as_ref().unwrap_or(&self.backup).encode_to_vec().into()
    }
}

const DOCUMENT: &str = "last backup";
const MAX_TOOL_CHARS: usize = 100;
const MAX_ATTEMPTS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_backup_is_kept_unless_its_time_is_in_the_future() {
        let at = Timestamp::from_millis;
        let taken = Taken::new("new", at(5_000), at(9_000)).unwrap();
        for (stored, expected) in [(4_000, "new"), (6_000, "stored"), (10_000, "new")] {
            let stored = Backup { time: Some(at(stored).into()), tool: "stored".into() };
            let kept = Backup::decode(taken.or_later(Some(stored.encode_to_vec().into()))).unwrap();
            assert_eq!(kept.tool, expected);
        }
    }
}
