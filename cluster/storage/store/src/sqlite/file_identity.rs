//! Detects whether the database file is the same one as when it was last opened. If not, it is a copy, and a new store
//! incarnation starts.
//!
//! A file is identified by its inode number and creation time, both of which differ in a copy, wherever it is. The
//! device number does not help, because a machine may renumber its devices after a reboot.

use std::{os::unix::fs::MetadataExt as _, path::Path};

use replicator_types::identity::{Comparison, Database, Evidence};
use replicator_types::ids::StoreIncarnation;
use sqlx::SqliteConnection;

use super::{runner::Runner, statement::Script};
use crate::{
    Failed,
    group::WriteError,
    sqlite::counters::{counter, put_counter},
    table::counter::Counter,
};

/// What identifies a file in its file system.
pub(crate) struct FileIdentity {
    device: u64,
    file: u64,
    /// The creation time in nanoseconds since 1970; 0 if the file system does not provide it.
    created: u128,
}

impl FileIdentity {
    /// Read the identity of a file.
    pub(crate) fn of(path: &Path) -> Result<Self, Failed> {
        let failed = |error: std::io::Error| Failed(format!("{} cannot be inspected: {error}", path.display()));
        let file = std::fs::metadata(path).map_err(failed)?;
        let created = file.created().ok().and_then(|created| created.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(Self { device: file.dev(), file: file.ino(), created: created.unwrap_or_default().as_nanos() })
    }

    /// A fingerprint that differs in a copy. Includes the device number if the creation time is unknown.
    fn fingerprint(&self) -> i64 {
        match self.created {
            0 => self.legacy_fingerprint(self.device),
            created => hash(&format!("{}/{created}", self.file)),
        }
    }

    /// The fingerprint that older releases have stored, which always includes the device number.
    fn legacy_fingerprint(&self, device: u64) -> i64 {
        hash(&format!("{device}/{}/{}", self.file, self.created))
    }

    /// Whether an older release stored this fingerprint for the same file, on any device.
    fn matches_legacy_fingerprint(&self, before: i64) -> bool {
        self.legacy_fingerprint(self.device) == before
            || self.created != 0 && (0..DEVICES).any(|device| self.legacy_fingerprint(device) == before)
    }

    /// Add the statement that stores the fingerprint to a script.
    pub(crate) fn store_fingerprint(&self, script: &mut Script) {
        put_counter(script, Counter::SecondFingerprint, self.fingerprint());
    }
}

/// Upper bound of device numbers: there are 4096 major numbers, and hardly ever more than 256 minor numbers for one.
const DEVICES: u64 = 1 << 20;

fn hash(name: &str) -> i64 {
    farmhash::hash64(name.as_bytes()).cast_signed() | 1
}

/// At least how often a process has started on the store. A witness before release 0.4 did not count its starts, but its
/// state is a document.
async fn starts(connection: &mut SqliteConnection) -> Result<i64, WriteError> {
    let counted = counter(connection, Counter::Incarnation, 0).await?;
    let document = sqlx::query("SELECT 1 FROM document LIMIT 1").fetch_optional(connection).await;
    Ok(counted.max(document.map_err(|error| super::runner::unwritten(&error))?.is_some().into()))
}

/// Determine the store incarnation, which is incremented if the file is a different one than before.
pub(crate) async fn store_incarnation(
    connection: &mut SqliteConnection,
    runner: &mut Runner,
    identity: &FileIdentity,
) -> Result<StoreIncarnation, WriteError> {
    let stored = (
        counter(connection, Counter::SecondFingerprint, 0).await?,
        counter(connection, Counter::Fingerprint, 0).await?,
    );
    let recorded = counter(connection, Counter::StoreIncarnation, 1).await?;
    let mut store_incarnation = crate::incarnation::identified(recorded, starts(connection).await?);
    if store_incarnation != recorded || stored.0 != identity.fingerprint() {
        let fingerprint = match stored {
            (0, 0) => Comparison::Unavailable,
            (0, before) => Comparison::agrees_if(identity.matches_legacy_fingerprint(before)),
            (before, _) => Comparison::of(&before, &identity.fingerprint()),
        };
        if (Evidence { fingerprint, ..Evidence::of_own_database() }).verdict() == Database::Copy {
            store_incarnation = crate::incarnation::after_restore(store_incarnation);
            tracing::warn!(
                life = store_incarnation,
                "the database is a different file than the one last opened: treating it as restored from a backup"
            );
        }
        let mut script = Script::default();
        put_counter(&mut script, Counter::StoreIncarnation, store_incarnation);
        identity.store_fingerprint(&mut script);
        runner.write(script).await?;
    }
    Ok(StoreIncarnation::from_number(store_incarnation))
}
