//! The parts of a run's state that are stored as items, one row each: pending work, and entries kept for deduplication.
//!
//! Each kind of item has its own file, which defines how its items are stored, what they contribute to the run's
//! digest, their estimated size, when they are due, and what happens to them when the run closes. The `list` macro
//! in `mutable_state.rs` is the only list of kinds.

use alloc::vec::Vec;
use core::any::Any;

use bytes::Bytes;

use super::{
    encoding::MalformedRun,
    table::{Item, Table},
};
use crate::{
    history::event::Attributes,
    io::{ItemKey, ItemKind},
};

/// A run's items of one kind.
pub trait ItemCollection {
    /// The key that identifies an item.
    type Key: Ord + Clone;
    /// An item.
    type Item: Item<Self::Key> + PartialEq;

    /// The kind of the rows that store the items.
    const ITEM_KIND: ItemKind;
    /// Whether the items are part of the digest that clusters compare.
    const DIGEST_POLICY: DigestPolicy;

    /// The table of items.
    fn table(&self) -> &Table<Self::Key, Self::Item>;

    /// The table of items, mutably.
    fn table_mut(&mut self) -> &mut Table<Self::Key, Self::Item>;

    /// Encode the key of an item's row.
    fn encode_key(key: &Self::Key) -> Bytes;

    /// Encode the value of an item's row.
    fn encode(item: &Self::Item) -> Bytes;

    /// Decode a row.
    ///
    /// # Errors
    ///
    /// [`MalformedRun`] if the row cannot be decoded.
    fn decode(key: &[u8], value: Bytes) -> Result<(Self::Key, Self::Item), MalformedRun>;

    /// Insert an item loaded from the store.
    fn restore(&mut self, key: Self::Key, item: Self::Item) {
        self.table_mut().restore(key, item);
    }

    /// Mark or unmark the item that a buffered event ends. While the event is buffered, the item counts as ended
    /// although the history does not show it yet.
    fn set_end_buffered(&mut self, _event: &Attributes, _is_buffered: bool) {}

    /// How many more events the items can produce without any further request.
    fn max_future_events(&self) -> usize {
        0
    }

    /// Called when the run closes, to drop the items that no longer matter.
    fn on_run_closed(&mut self) {}
}

/// Whether the items of a kind are part of the run's digest.
///
/// A newly added kind must count only in runs that have such items. Otherwise the digests of all other runs change, and
/// clusters on different releases report those runs as diverged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DigestPolicy {
    /// Always included, even when empty. The kind is as old as the digest.
    Always,
    /// Included only in runs that have such items. Other runs keep the digest that is stored with them.
    IfAny,
    /// Not included: the items are cluster-local, or derived from state that is already compared.
    Never,
}

/// The object-safe interface to an [`ItemCollection`].
pub(in crate::workflow) trait AnyItemCollection: Any {
    fn item_kind(&self) -> ItemKind;
    /// The rows changed since the last call. A row without a value must be deleted.
    fn take_changed(&mut self) -> Vec<(ItemKey, Option<Bytes>)>;
    /// All rows, changed or not.
    fn rows(&self) -> Vec<(ItemKey, Bytes)>;
    fn load_row(&mut self, key: &[u8], value: Bytes) -> Result<(), MalformedRun>;
    /// Recompute the changed rows, given that the store holds the rows of `stored`.
    fn diff_against_stored(&mut self, stored: &dyn AnyItemCollection);
    fn digest(&self) -> Option<u64>;
    fn estimated_size(&self) -> usize;
    fn set_end_buffered(&mut self, event: &Attributes, is_buffered: bool);
    fn max_future_events(&self) -> usize;
    fn on_run_closed(&mut self);
}

impl<K: ItemCollection + Any> AnyItemCollection for K {
    fn item_kind(&self) -> ItemKind {
        K::ITEM_KIND
    }

    fn take_changed(&mut self) -> Vec<(ItemKey, Option<Bytes>)> {
        let changed = self.table_mut().take_changed().into_iter();
        let row =
            |key| (ItemKey { kind: K::ITEM_KIND, key: K::encode_key(&key) }, self.table().get(&key).map(K::encode));
        changed.map(row).collect()
    }

    fn rows(&self) -> Vec<(ItemKey, Bytes)> {
        let row = |(key, item)| (ItemKey { kind: K::ITEM_KIND, key: K::encode_key(key) }, K::encode(item));
        self.table().iter().map(row).collect()
    }

    fn load_row(&mut self, key: &[u8], value: Bytes) -> Result<(), MalformedRun> {
        let (key, item) = K::decode(key, value)?;
        self.restore(key, item);
        Ok(())
    }

    fn diff_against_stored(&mut self, stored: &dyn AnyItemCollection) {
        let stored: &K =
            (stored as &dyn Any).downcast_ref().expect("all runs list their collections in the same order");
        self.table_mut().diff_against_stored(stored.table());
    }

    fn digest(&self) -> Option<u64> {
        let digest = self.table().digest();
        match K::DIGEST_POLICY {
            DigestPolicy::Always => Some(digest),
            DigestPolicy::IfAny => Some(digest).filter(|digest| *digest != 0),
            DigestPolicy::Never => None,
        }
    }

    fn estimated_size(&self) -> usize {
        self.table().estimated_size()
    }

    fn set_end_buffered(&mut self, event: &Attributes, is_buffered: bool) {
        ItemCollection::set_end_buffered(self, event, is_buffered);
    }

    fn max_future_events(&self) -> usize {
        ItemCollection::max_future_events(self)
    }

    fn on_run_closed(&mut self) {
        ItemCollection::on_run_closed(self);
    }
}
