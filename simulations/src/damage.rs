//! Damage to the rows of a simulated store.
//!
//! The store keeps what was written, and readers are shown something else until the row is written again. So the checkers still
//! know the truth, and can tell whether a shard has served, sent or built on damage.

use std::collections::BTreeMap;

use bytes::Bytes;
use replicator::{
    history::Branch,
    ids::{BranchId, EventId, RecordVersion, RunKey},
    io::{ItemKey, ItemKind, RunChange, StoredRun, Transaction},
    task::{HistoryTask, TaskKey},
    version::histories::BranchHistory,
    workflow::MutableState,
};
use serde::{Deserialize, Serialize};

/// What happens to a run.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Damage {
    /// A byte of its record changes.
    ChangeRecord,
    /// A byte of an item changes.
    ChangeItem,
    /// A byte of its first batch changes.
    ChangeEvents,
    /// An item is lost.
    DropItem,
    /// Its first batch is lost.
    DropEvents,
    /// A task is lost.
    DropTask,
    /// Its record and items are those that it had before its last write.
    RollBack,
}

impl Damage {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::ChangeRecord,
        Self::ChangeItem,
        Self::ChangeEvents,
        Self::DropItem,
        Self::DropEvents,
        Self::DropTask,
        Self::RollBack,
    ];
}

/// The damage in a store, by run.
#[derive(Clone, Debug, Default)]
pub struct DamagedRows {
    rows: BTreeMap<RunKey, Row>,
    /// Every run that was ever damaged, and how.
    pub ever: BTreeMap<RunKey, Damage>,
    /// The branches whose first batch is damaged, which they stay after a repair.
    spoiled: BTreeMap<BranchId, Damage>,
}

#[derive(Clone, Debug)]
enum Row {
    Record,
    /// With whether it is lost, and not just changed.
    Item(ItemKey, bool),
    Task(TaskKey),
    Earlier(StoredRun),
}

impl DamagedRows {
    /// Damages a run, unless it has no such row. `earlier`: what a rollback goes back to. Returns whether it did.
    pub fn inflict(&mut self, stored: &StoredRun, damage: Damage, earlier: Option<StoredRun>) -> bool {
        let state = MutableState::decode(stored.clone()).expect("a shard wrote it");
        let items = stored.items.iter().filter(|(_, value)| !value.is_empty());
        let item = items.max_by_key(|(key, _)| key.kind != ItemKind::Start).map(|(key, _)| key.clone());
        let row = match damage {
            Damage::ChangeRecord => Some(Row::Record),
            Damage::ChangeItem | Damage::DropItem => item.map(|key| Row::Item(key, damage == Damage::DropItem)),
            Damage::ChangeEvents | Damage::DropEvents => {
                let mut ranges = state.histories.current().branch.ranges(EventId::FIRST, state.next_event_id());
                self.spoiled.extend(ranges.next().map(|first| (first.branch, damage)));
                self.ever.insert(stored.run.clone(), damage);
                return true;
            }
            Damage::DropTask => state.outstanding().next().map(|(_, key)| Row::Task(key)),
            Damage::RollBack => earlier.map(Row::Earlier),
        };
        let Some(row) = row else { return false };
        self.ever.insert(stored.run.clone(), damage);
        self.rows.insert(stored.run.clone(), row);
        true
    }

    /// Whether a run is damaged now. The runs that resets have created share their first batch.
    #[must_use]
    pub fn affects(&self, state: &MutableState) -> bool {
        let is_spoiled =
            |it: &BranchHistory| self.spoils(&it.branch, EventId::FIRST, it.versions.last().event_id.next());
        self.rows.contains_key(&state.run) || state.histories.all().iter().any(is_spoiled)
    }

    /// What a reader gets in the place of a run's rows.
    #[must_use]
    pub fn show(&self, mut stored: StoredRun) -> StoredRun {
        match self.rows.get(&stored.run) {
            Some(Row::Record) => stored.state = changed(&stored.state),
            Some(Row::Item(lost, true)) => stored.items.retain(|(key, _)| key != lost),
            Some(Row::Item(of, false)) => {
                stored.items.iter_mut().filter(|(key, _)| key == of).for_each(|(_, value)| *value = changed(value));
            }
            Some(Row::Earlier(earlier)) => return earlier.clone(),
            Some(Row::Task(_)) | None => {}
        }
        stored
    }

    /// The version of a record that was rolled back.
    #[must_use]
    pub fn record_version(&self, run: &RunKey) -> Option<RecordVersion> {
        if let Row::Earlier(earlier) = self.rows.get(run)? { Some(earlier.record) } else { None }
    }

    /// Whether a task's row is lost.
    #[must_use]
    pub fn has_lost(&self, task: &HistoryTask) -> bool {
        matches!(self.rows.get(&task.run), Some(Row::Task(key)) if *key == task.key)
    }

    /// Whether a range of events has a damaged batch.
    #[must_use]
    pub fn spoils(&self, branch: &Branch, first: EventId, end: EventId) -> bool {
        self.damage_in(branch, first, end).is_some()
    }

    /// What has happened to the first batch of a range of events, if anything.
    #[must_use]
    pub fn damage_in(&self, branch: &Branch, first: EventId, end: EventId) -> Option<Damage> {
        let range = branch.ranges(first, end).next().filter(|range| range.begin == EventId::FIRST)?;
        self.spoiled.get(&range.branch).copied()
    }

    /// Ends the damage of the rows that a transaction replaces.
    pub fn on_write(&mut self, transaction: &Transaction) {
        for write in &transaction.runs {
            let is_replaced = match (self.rows.get(&write.run), &write.change) {
                (None, _) => false,
                (_, RunChange::Delete { .. }) | (Some(Row::Record | Row::Earlier(_)), _) => true,
                (Some(Row::Item(key, _)), RunChange::Put { upserts, deletes, .. }) => {
                    is_repair(transaction) || deletes.contains(key) || upserts.iter().any(|(written, _)| written == key)
                }
                (Some(Row::Task(key)), _) => transaction.completed.iter().any(|(_, completed)| completed == key),
            };
            if is_replaced {
                self.rows.remove(&write.run);
            }
        }
    }
}

/// Whether a transaction is the repair of a stored run. Nothing else writes a run's start a second time.
#[must_use]
pub fn is_repair(transaction: &Transaction) -> bool {
    transaction.runs.iter().any(|write| match &write.change {
        RunChange::Put { upserts, .. } => {
            write.expected.is_some() && upserts.iter().any(|(key, _)| key.kind == ItemKind::Start)
        }
        RunChange::Delete { .. } => false,
    })
}

/// The same bytes, except for one bit of the last.
#[must_use]
pub fn changed(bytes: &Bytes) -> Bytes {
    let mut changed = bytes.to_vec();
    changed.last_mut().into_iter().for_each(|last| *last ^= 1);
    changed.into()
}
