//! What the commands of `meridian store` print.

use std::fmt;

use reports::text::Text;
use serde::Serialize;

/// The output of `copy` and `backup`.
#[derive(Debug, Serialize)]
pub struct Copied {
    /// The source.
    pub from: Text,
    /// The target.
    pub to: Text,
    /// The number of runs copied; `None` for a backup.
    pub runs: Option<u64>,
    /// The number of shards that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

/// The output of `record-backup`.
#[derive(Debug, Serialize)]
pub struct Recorded {
    /// The database that was backed up.
    pub store: Text,
    /// What took the backup.
    pub tool: Text,
    /// When the backup began.
    pub time: String,
}

/// The advice after a backup that could not be recorded.
pub const RECORD_LATER: &str =
    "For `meridian doctor` to know of it, run `meridian store record-backup` as a user who may write to the primary.";

impl fmt::Display for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recorded that {} backed up {} at {}.", self.tool, self.store, self.time)
    }
}

impl fmt::Display for Copied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { from, to, runs: None, .. } => write!(f, "{to} is a backup of {from}"),
            Self { from, to, runs: Some(runs), shards } => {
                write!(f, "Copied {runs} runs from {from} to {to}. Do not start a server on the source again.")?;
                shards.map_or(Ok(()), |shards| write!(f, " Set persistence.numHistoryShards to {shards}."))
            }
        }
    }
}
