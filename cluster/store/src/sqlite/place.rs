//! Detects whether the database file is the same one as when it was last opened. If not, it is a copy, and a new store
//! incarnation starts.
//!
//! A file is identified by its inode number and creation time, both of which differ in a copy, wherever it is. The
//! device number does not help, because a machine may renumber its devices after a reboot.

use std::{os::unix::fs::MetadataExt as _, path::Path};

use replicator_types::ids::Life;
use sqlx::SqliteConnection;

use super::{
    counter, put_counter,
    statement::{Runner, Script},
    writer,
};
use crate::{Failed, group::Trouble, table::counter::Counter};

/// What identifies a file in its file system.
pub(crate) struct Place {
    device: u64,
    file: u64,
    /// The creation time in nanoseconds since 1970; 0 if the file system does not provide it.
    made: u128,
}

impl Place {
    /// Read the identity of a file.
    pub(crate) fn of(path: &Path) -> Result<Self, Failed> {
        let failed = |error: std::io::Error| Failed(format!("{} cannot be inspected: {error}", path.display()));
        let file = std::fs::metadata(path).map_err(failed)?;
        let made = file.created().ok().and_then(|made| made.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(Self { device: file.dev(), file: file.ino(), made: made.unwrap_or_default().as_nanos() })
    }

    /// A fingerprint that differs in a copy. Includes the device number if the creation time is unknown.
    fn number(&self) -> i64 {
        match self.made {
            0 => self.on(self.device),
            made => hash(&format!("{}/{made}", self.file)),
        }
    }

    /// The fingerprint that older releases store, which always includes the device number.
    fn on(&self, device: u64) -> i64 {
        hash(&format!("{device}/{}/{}", self.file, self.made))
    }

    /// Whether an older release stored this fingerprint for the same file, on any device.
    fn was_noted_as(&self, before: i64) -> bool {
        self.on(self.device) == before || self.made != 0 && (0..DEVICES).any(|device| self.on(device) == before)
    }

    /// Add statements that store the fingerprints to a script.
    pub(crate) fn note(&self, script: &mut Script) {
        put_counter(script, Counter::Sign, self.number());
        put_counter(script, Counter::Place, self.on(self.device));
    }
}

/// Upper bound of device numbers: there are 4096 major numbers, and hardly ever more than 256 minor numbers for one.
const DEVICES: u64 = 1 << 20;

fn hash(name: &str) -> i64 {
    farmhash::hash64(name.as_bytes()).cast_signed() | 1
}

/// Determine the store incarnation, which is incremented if the file is a different one than before.
pub(crate) async fn life(connection: &mut SqliteConnection, place: &Place) -> Result<Life, Trouble> {
    let noted = (counter(connection, Counter::Sign, 0).await?, counter(connection, Counter::Place, 0).await?);
    let mut life = counter(connection, Counter::Life, 1).await?;
    if noted != (place.number(), place.on(place.device)) {
        let is_the_same = match noted {
            (0, 0) => true,
            (0, before) => place.was_noted_as(before),
            (before, _) => place.number() == before,
        };
        if !is_the_same {
            life += 1;
            tracing::warn!(
                life,
                "the database is a different file than the one last opened: treating it as restored from a backup"
            );
        }
        let mut script = Script::default();
        put_counter(&mut script, Counter::Life, life);
        place.note(&mut script);
        writer::write(connection, &mut Runner::default(), script).await?;
    }
    Ok(Life::counted(life))
}
