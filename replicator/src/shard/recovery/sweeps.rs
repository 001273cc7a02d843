//! The progress of a restored shard's search for open runs that have been removed since the backup.

use alloc::collections::BTreeMap;

use crate::{
    ids::RunKey,
    io::{LoadId, StreamKey},
    shard::timers::RETRY_DELAY,
    stream::resync::ResyncCursor,
    time::Timestamp,
    version::VersionHistory,
};

/// A paged scan over the runs of a namespace. It is not stored, and begins again when the shard is reacquired.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The last run of the pages that were read.
    pub(super) cursor: Option<ResyncCursor>,
    pub(super) is_last_page: bool,
    /// The read of the next page.
    pub(super) page: Read,
    /// The runs of the present page that are undecided.
    pub(super) checks: BTreeMap<RunKey, Check>,
}

impl Sweep {
    pub(super) fn is_done(&self) -> bool {
        self.is_last_page && self.checks.is_empty()
    }

    /// When the next read is retried.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.checks.values().map(|check| &check.read).chain([&self.page]).filter_map(|read| read.retry_at).min()
    }
}

/// The check of one run: its state is read, then a peer is asked for it.
#[derive(Debug, Default)]
pub(super) struct Check {
    pub(super) read: Read,
    pub(super) asked: Option<Question>,
}

/// Asks a peer whether it still has a run.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) peer: StreamKey,
    /// The run's current branch.
    pub(super) versions: VersionHistory,
}

/// A read that is retried with exponential backoff.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) in_flight: Option<LoadId>,
    retry_at: Option<Timestamp>,
    retries: u32,
}

impl Read {
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.in_flight.is_none() && self.retry_at.is_none_or(|due| due <= now)
    }

    pub(super) fn begin(&mut self, id: LoadId) {
        (self.in_flight, self.retry_at) = (Some(id), None);
    }

    /// Schedules another attempt. Returns whether the attempts so far have taken less than about a minute.
    pub(super) fn retry(&mut self, now: Timestamp) -> bool {
        (self.in_flight, self.retry_at) = (None, Some(now + RETRY_DELAY * (1 << self.retries.min(MAX_DOUBLINGS))));
        self.retries += 1;
        self.retries <= MAX_RETRIES
    }
}

const MAX_DOUBLINGS: u32 = 5;
const MAX_RETRIES: u32 = 24;
