//! What a run keeps as items, each stored in a row of its own: what is pending, and what must be recognised again.
//!
//! Each kind has a file, which says all that is particular to it: how its items are stored, what they add to the run's
//! digest, what they weigh, when they are due, and what becomes of them when the run closes. `list` below is the only
//! list of kinds.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{
    encoding::MalformedRun,
    table::{Item, Table},
};
use crate::{
    history::event::Attributes,
    io::{ItemKey, ItemKind},
    workflow::MutableState,
};

/// The kinds of items that a run has, in the order in which they are stored and digested. A new one goes to the end.
macro_rules! list {
    ($state:expr $(, $mut:tt)?) => {
        [
            & $($mut)? $state.activities,
            & $($mut)? $state.timers,
            & $($mut)? $state.signals,
            & $($mut)? $state.reapplied,
            & $($mut)? $state.local.fates,
            & $($mut)? $state.ties,
            & $($mut)? $state.updates,
            & $($mut)? $state.operations,
            & $($mut)? $state.callbacks,
        ]
    };
}

/// The items of one kind that a run has.
pub trait Kind {
    /// What tells its items apart.
    type Key: Ord + Clone;
    /// An item.
    type Item: Item<Self::Key> + PartialEq;

    /// The rows that hold them.
    const ROWS: ItemKind;
    /// Whether clusters compare them.
    const COMPARED: Compared;

    /// They are this part of the state.
    fn of(state: &MutableState) -> &Self;

    /// All of them.
    fn table(&self) -> &Table<Self::Key, Self::Item>;

    /// All of them, to be changed.
    fn table_mut(&mut self) -> &mut Table<Self::Key, Self::Item>;

    /// The key of an item's row.
    fn key(key: &Self::Key) -> Bytes;

    /// The value of an item's row.
    fn encode(item: &Self::Item) -> Bytes;

    /// Read a row.
    ///
    /// # Errors
    ///
    /// When it cannot be read.
    fn decode(key: &[u8], value: Bytes) -> Result<(Self::Key, Self::Item), MalformedRun>;

    /// An item was loaded.
    fn restore(&mut self, key: Self::Key, item: Self::Item) {
        self.table_mut().restore(key, item);
    }

    /// An event ends an item, and is buffered, or no longer is. Meanwhile the item is over, though no event says so.
    fn set_over(&mut self, _event: &Attributes, _is_over: bool) {}

    /// How many events they can still lead to without anybody's request.
    fn events_to_come(&self) -> usize {
        0
    }

    /// The run is closed, and they no longer matter.
    fn abandon(&mut self) {}
}

/// Whether the items of a kind are part of the run's digest.
///
/// A later kind that is to be compared counts only in runs that have items of it. Otherwise the digests of all other runs
/// change, and clusters of two releases take them for diverged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Compared {
    /// They are. The kind is as old as the digest, and counts even if there are none.
    Always,
    /// They are, in runs that have any. Runs without them have the digest that earlier releases calculate.
    IfAny,
    /// They are only known to the cluster that has them, or follow from what is compared already.
    Never,
}

/// Any of the kinds.
pub(in crate::workflow) trait AnyKind {
    fn rows(&self) -> ItemKind;
    /// Rows to be written, and without a value those to be deleted, since the last call.
    fn take_changed(&mut self) -> Vec<(ItemKey, Option<Bytes>)>;
    fn read(&mut self, key: &[u8], value: Bytes) -> Result<(), MalformedRun>;
    /// The rows of `stored` are in the store.
    fn rest_on(&mut self, stored: &MutableState);
    fn digest(&self) -> Option<u64>;
    fn weight(&self) -> usize;
    fn set_over(&mut self, event: &Attributes, is_over: bool);
    fn events_to_come(&self) -> usize;
    fn abandon(&mut self);
}

impl<K: Kind> AnyKind for K {
    fn rows(&self) -> ItemKind {
        K::ROWS
    }

    fn take_changed(&mut self) -> Vec<(ItemKey, Option<Bytes>)> {
        let changed = self.table_mut().take_changed().into_iter();
        let row = |key| (ItemKey { kind: K::ROWS, key: K::key(&key) }, self.table().get(&key).map(K::encode));
        changed.map(row).collect()
    }

    fn read(&mut self, key: &[u8], value: Bytes) -> Result<(), MalformedRun> {
        let (key, item) = K::decode(key, value)?;
        self.restore(key, item);
        Ok(())
    }

    fn rest_on(&mut self, stored: &MutableState) {
        self.table_mut().rest_on(K::of(stored).table());
    }

    fn digest(&self) -> Option<u64> {
        let digest = self.table().digest();
        match K::COMPARED {
            Compared::Always => Some(digest),
            Compared::IfAny => Some(digest).filter(|digest| *digest != 0),
            Compared::Never => None,
        }
    }

    fn weight(&self) -> usize {
        self.table().weight()
    }

    fn set_over(&mut self, event: &Attributes, is_over: bool) {
        Kind::set_over(self, event, is_over);
    }

    fn events_to_come(&self) -> usize {
        Kind::events_to_come(self)
    }

    fn abandon(&mut self) {
        Kind::abandon(self);
    }
}

impl MutableState {
    /// All kinds of items that the run has.
    pub(in crate::workflow) fn kinds(&self) -> impl Iterator<Item = &dyn AnyKind> {
        let kinds: [&dyn AnyKind; _] = list!(self);
        kinds.into_iter()
    }

    /// The same, to be changed.
    pub(in crate::workflow) fn kinds_mut(&mut self) -> impl Iterator<Item = &mut dyn AnyKind> {
        let kinds: [&mut dyn AnyKind; _] = list!(self, mut);
        kinds.into_iter()
    }
}
