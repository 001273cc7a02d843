//! Whether a file is the one that it was when it was last opened. If not it is a copy, and lives another life.
//!
//! A file is recognised by its number in its file system and by the time at which it was created. For a copy both are
//! different, wherever it is. The number of the device does not help, because a machine may number its devices
//! differently after a restart.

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
    /// When it was created, in nanoseconds since 1970; 0 if the file system does not say.
    made: u128,
}

impl Place {
    /// Look at a file.
    pub(crate) fn of(path: &Path) -> Result<Self, Failed> {
        let failed = |error: std::io::Error| Failed(format!("{} cannot be looked at: {error}", path.display()));
        let file = std::fs::metadata(path).map_err(failed)?;
        let made = file.created().ok().and_then(|made| made.duration_since(std::time::UNIX_EPOCH).ok());
        Ok(Self { device: file.dev(), file: file.ino(), made: made.unwrap_or_default().as_nanos() })
    }

    /// A number that is different for a copy. If the time of creation is not known, the device's number is part of it.
    fn number(&self) -> i64 {
        match self.made {
            0 => self.on(self.device),
            made => hash(&format!("{}/{made}", self.file)),
        }
    }

    /// The same as older releases note it, which go by the device as well.
    fn on(&self, device: u64) -> i64 {
        hash(&format!("{device}/{}/{}", self.file, self.made))
    }

    /// Whether an older release stored this number for the same file, on whatever device.
    fn was_noted_as(&self, before: i64) -> bool {
        self.on(self.device) == before || self.made != 0 && (0..DEVICES).any(|device| self.on(device) == before)
    }

    /// Note it in a script.
    pub(crate) fn note(&self, script: &mut Script) {
        put_counter(script, Counter::Sign, self.number());
        put_counter(script, Counter::Place, self.on(self.device));
    }
}

/// Devices have numbers below this: there are 4096 kinds, and hardly ever more than 256 of one.
const DEVICES: u64 = 1 << 20;

fn hash(name: &str) -> i64 {
    farmhash::hash64(name.as_bytes()).cast_signed() | 1
}

/// The life of a database; another one if it is another file than it was.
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
            tracing::warn!(life, "the database is another file than before: it is taken for a backup");
        }
        let mut script = Script::default();
        put_counter(&mut script, Counter::Life, life);
        place.note(&mut script);
        writer::write(connection, &mut Runner::default(), script).await?;
    }
    Ok(Life::counted(life))
}
