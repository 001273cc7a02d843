//! The checksums of a run's rows.
//!
//! The record is [sealed](crate::seal), and holds the sum of the checksums of the run's items. So one read of a run shows
//! whether a byte has changed, and whether an item is missing or left over. An earlier release drops both numbers when it
//! writes the record. Such a record is checked with the digest that it has.

use alloc::{collections::BTreeMap, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1 as wire;

use super::encoding::MalformedRun;
use crate::{
    history::event::HistoryEvent,
    ids::RunKey,
    io::{ItemKey, ItemKind, StoredRun},
    seal::{self, Opened},
    version::VersionHistories,
    workflow::MutableState,
};

/// The checksums of the items that the store has of a run.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ItemChecksums {
    /// Without the start, which never changes.
    by_key: BTreeMap<ItemKey, u64>,
    sum: u64,
}

impl ItemChecksums {
    /// The checksums of these rows.
    #[must_use]
    pub fn of(items: &[(ItemKey, Bytes)]) -> Self {
        let mut checksums = Self::default();
        checksums.update(items, &[]);
        checksums
    }

    /// Accounts for a write.
    pub fn update(&mut self, upserts: &[(ItemKey, Bytes)], deletes: &[ItemKey]) {
        for (key, value) in upserts {
            let checksum = seal::place(&[&[key.kind as u8], &key.key, value]);
            let replaced = (key.kind != ItemKind::Start).then(|| self.by_key.insert(key.clone(), checksum)).flatten();
            self.sum = self.sum.wrapping_add(checksum).wrapping_sub(replaced.unwrap_or(0));
        }
        for key in deletes {
            self.sum = self.sum.wrapping_sub(self.by_key.remove(key).unwrap_or(0));
        }
    }

    /// Their estimated size in memory, in bytes. The nodes of a map are about half full.
    #[must_use]
    pub fn estimated_size(&self) -> usize {
        self.by_key.len() * 2 * size_of::<(ItemKey, u64)>()
    }
}

impl MutableState {
    /// The record to store, if the store then has these items.
    #[must_use]
    pub fn sealed_record(&self, items: &ItemChecksums) -> Bytes {
        let record = wire::Run { items_checksum: Some(items.sum), ..self.record() };
        seal::seal_message(&record, place_of(&self.run))
    }

    /// Checks a stored run, and decodes it.
    ///
    /// # Errors
    ///
    /// [`MalformedRun`], naming the part that is damaged.
    pub fn read(stored: StoredRun) -> Result<Self, MalformedRun> {
        let items = ItemChecksums::of(&stored.items);
        Self::read_with(stored, &items)
    }

    /// Like [`Self::read`], for a caller that has the checksums of the stored items.
    pub(crate) fn read_with(stored: StoredRun, items: &ItemChecksums) -> Result<Self, MalformedRun> {
        let record = open_record(&stored.run, stored.state.clone())?;
        let expected_items = record.items_checksum;
        if expected_items.is_some_and(|expected| expected != items.sum) {
            return Err(MalformedRun("its items do not match their checksum"));
        }
        let state = Self::from_record(record, stored)?;
        let has_only_a_digest = expected_items.is_none() && state.local.digest != 0;
        if has_only_a_digest && state.local.digest != state.digest() {
            return Err(MalformedRun("it does not match its digest"));
        }
        Ok(state)
    }
}

/// What a run's record says without its items.
#[derive(Clone, Debug, PartialEq)]
pub struct Outline {
    /// The branches.
    pub histories: VersionHistories,
    /// The checksum of each branch's events.
    checksums: Vec<u64>,
    /// The events that this cluster has buffered.
    pub buffered: Vec<HistoryEvent>,
    /// The events that peers have buffered.
    pub peer_events: Vec<HistoryEvent>,
}

impl Outline {
    /// Checks a run's record, and reads it.
    ///
    /// # Errors
    ///
    /// [`MalformedRun`], naming the part that is damaged.
    pub fn read(run: &RunKey, record: Bytes) -> Result<Self, MalformedRun> {
        let record = open_record(run, record)?;
        let histories = VersionHistories::from_wire(&record.histories.unwrap_or_default());
        let histories = histories.ok_or(MalformedRun("version histories"))?;
        Ok(Self { histories, checksums: record.contents, buffered: record.buffered, peer_events: record.peer_signals })
    }

    /// The outline of a decoded run.
    #[must_use]
    pub fn of(state: &MutableState) -> Self {
        Self {
            histories: state.histories.clone(),
            checksums: state.local.branch_checksums.all().to_vec(),
            buffered: state.local.buffered.clone(),
            peer_events: state.local.peer_events.clone(),
        }
    }

    /// Whether this is the sum of the checksums of a branch's batches. Without a stored checksum, any sum is.
    #[must_use]
    pub fn has_checksum(&self, branch: usize, sum: u64) -> bool {
        self.checksums.get(branch).is_none_or(|expected| [sum, 0].contains(expected))
    }

    /// Whether this copy of a run has every event of another copy.
    #[must_use]
    pub fn has_all_events_of(&self, other: &Self) -> bool {
        other.histories.all().iter().all(|branch| self.histories.containing(branch.versions.last()).is_some())
    }
}

fn open_record(run: &RunKey, stored: Bytes) -> Result<wire::Run, MalformedRun> {
    const MISMATCH: MalformedRun = MalformedRun("its record does not match its checksum");
    let decode = |record| wire::Run::decode(record).map_err(|_| MalformedRun("record"));
    match seal::open(stored, place_of(run)) {
        Opened::Intact(record) => decode(record),
        // The two checksums are written together, so the seal's tag has changed.
        Opened::Unsealed(record) => Some(decode(record)?).filter(|it| it.items_checksum.is_none()).ok_or(MISMATCH),
        Opened::Damaged => Err(MISMATCH),
    }
}

fn place_of(run: &RunKey) -> u64 {
    seal::place(&[run.workflow.workflow.as_str().as_bytes(), run.run.as_bytes()])
}
