//! One member's log, as storage for `raft`, with its state machine.

use std::sync::Arc;

use raft::{
    Error, GetEntriesContext, RaftState, Result, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

use crate::{command::Command, decisions::Decisions, entry};

/// The log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The state that `raft` needs after a restart.
    pub(crate) hard: HardState,
    /// The voters and learners, according to the applied entries.
    pub(crate) members: ConfState,
    /// The index and term of the entry before the first retained one.
    pub(crate) base: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    /// The index and term of the last entry applied to [`Self::decisions`].
    pub(crate) applied: (u64, u64),
    /// The index of the last applied membership change.
    pub(crate) membership: u64,
    pub(crate) decisions: Arc<Decisions>,
}

impl Log {
    pub(crate) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// The term of a retained entry.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        self.term(index).ok()
    }

    /// Entries that are not applied yet.
    fn pending(&self) -> &[Entry] {
        let applied = usize::try_from(self.applied.0.saturating_sub(self.base.0)).unwrap_or(usize::MAX);
        self.entries.get(applied..).unwrap_or_default()
    }

    /// Commands that are not applied yet, with their indexes.
    pub(crate) fn pending_commands(&self) -> impl Iterator<Item = (u64, Command)> + '_ {
        self.pending().iter().filter_map(|one| Some((one.index, entry::command(one)?)))
    }

    /// Appends entries at their index, replacing any existing entries from there on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = usize::try_from(first.index - self.base.0 - 1).expect("the offset of an in-memory entry fits");
        self.entries.truncate(keep);
        self.entries.extend_from_slice(entries);
    }

    /// Restores the state from the leader's snapshot.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        self.base = (metadata.index, metadata.term);
        self.entries.clear();
        self.applied = self.base;
        self.members = metadata.get_conf_state().clone();
        self.decisions = Arc::new(entry::decisions(snapshot));
        self.membership = self.decisions.index;
        self.hard.commit = self.hard.commit.max(metadata.index);
    }

    /// Discards most applied entries once there are many.
    pub(crate) fn compact(&mut self) {
        let done = usize::try_from(self.applied.0 - self.base.0).unwrap_or(usize::MAX).min(self.entries.len());
        if COMPACTION_THRESHOLD < done {
            let last = &self.entries[done - RETAINED_ENTRIES - 1];
            self.base = (last.index, last.term);
            self.entries.drain(..done - RETAINED_ENTRIES);
        }
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let at = |index: u64| usize::try_from(index - self.base.0 - 1).expect("the offset of an in-memory entry fits");
        // The first entry is sent whatever its size.
        let (wanted, mut room) = (&self.entries[at(low)..at(high)], max_size.into().unwrap_or(u64::MAX));
        let fitting = wanted.iter().take_while(|entry| {
            room = room.saturating_sub(entry.data.len() as u64);
            0 < room
        });
        Ok(wanted[..fitting.count().max(1).min(wanted.len())].to_vec())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        let at = index.checked_sub(self.base.0 + 1).ok_or(Error::Store(StorageError::Compacted))?;
        let found = usize::try_from(at).ok().and_then(|at| self.entries.get(at));
        found.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> Result<Snapshot> {
        let (index, term) = self.applied;
        Ok(entry::snapshot(&self.decisions, index, term, &self.members))
    }
}

/// The number of applied entries that triggers compaction, and how many are retained for slightly lagging members.
const COMPACTION_THRESHOLD: usize = 256;
const RETAINED_ENTRIES: usize = 32;
