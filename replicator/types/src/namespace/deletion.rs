//! A deletion that can be taken back.
//!
//! The namespace gives up its name at once, and then behaves like a [soft-deleted](super::soft_deletion) one: its runs are
//! kept and replicated, and nothing runs. At a stated time it is [removed](super::removal), which erases the runs.

use alloc::{format, string::String};

use proto::meridian::replication::v1 as wire;

use crate::{search::datetime, time::Timestamp};

/// The latest deletion or restore of a namespace. The greater value wins a merge, and decides the namespace's name. It is no
/// setting, because a record of Temporal replaces all settings.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Deletion {
    /// Counts the deletions and restores.
    pub sequence: u32,
    /// What becomes of the runs.
    pub fate: Fate,
    /// When the deletion or the restore was asked for.
    pub time: Timestamp,
    /// The name that the namespace had when it was deleted, or got when it was restored.
    pub name: String,
}

/// What becomes of the runs of a deleted namespace. Of two concurrent decisions, the one that keeps them longer wins.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Fate {
    /// They are erased at this time.
    ErasedAt(Timestamp),
    /// They go on.
    Restored,
}

/// What the description of a deleted namespace says of its deletion.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Restorable {
    /// When the runs are erased.
    pub until: Timestamp,
    /// The name that the namespace had.
    pub name: String,
}

impl Deletion {
    /// Encodes it.
    #[must_use]
    pub fn to_wire(&self) -> wire::Deletion {
        let erase_time = match self.fate {
            Fate::ErasedAt(time) => Some(time.0),
            Fate::Restored => None,
        };
        wire::Deletion { sequence: self.sequence, erase_time, time: self.time.0, name: self.name.clone() }
    }

    /// Decodes it.
    #[must_use]
    pub fn from_wire(deletion: &wire::Deletion) -> Self {
        Self {
            sequence: deletion.sequence,
            fate: deletion.erase_time.map_or(Fate::Restored, |time| Fate::ErasedAt(Timestamp(time))),
            time: Timestamp(deletion.time),
            name: deletion.name.clone(),
        }
    }
}

impl Restorable {
    /// The entry of the description's data, with a value such as `2027-01-06T14:05:00Z shop`. It is derived, and never stored.
    pub const KEY: &str = "meridian.restorable-until";

    /// The header of `RestoreNamespace` with the name under which the namespace is restored.
    pub const NEW_NAME_HEADER: &str = "meridian-new-name-bin";

    /// The value of the entry.
    #[must_use]
    pub fn to_value(&self) -> String {
        format!("{} {}", self.until.to_rfc3339(), self.name)
    }

    /// Reads the value of the entry.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        let (time, name) = value.split_once(' ')?;
        Some(Self { until: Timestamp(datetime::parse(time)?), name: name.into() })
    }
}
