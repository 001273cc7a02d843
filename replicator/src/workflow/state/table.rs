//! A table of pending items with change tracking. It maintains the sum of their digests and an index of their
//! deadlines, so a transaction's cost depends on what changed, not on how much is pending.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{time::Timestamp, version::FailoverVersion};

/// What a table needs to know about its items.
pub trait Item<K> {
    /// Digest of the item's replicated state, including its key.
    fn digest(&self, key: &K) -> u64;

    /// When the item is due, if ever.
    fn deadline(&self) -> Option<Timestamp>;

    /// The version under which the item last changed, if its kind tracks one.
    fn version(&self) -> Option<FailoverVersion> {
        None
    }

    /// Estimated bytes that the item and its key use beyond their inline size.
    fn estimated_size(&self, key: &K) -> usize;
}

/// Items by key.
///
/// Borrowing an item mutably removes it from the aggregates and indexes below, until [`Table::take_changed`] adds it
/// back. In between the item is `stale`, and queries inspect it directly. There are never more stale items than one
/// transaction changed.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    /// Boxed, because a map node allocates space for eleven entries even if it holds one.
    items: BTreeMap<K, Box<Slot<V>>>,
    /// Keys that were added, changed or removed since [`Table::take_changed`].
    changed: BTreeSet<K>,
    /// Present keys whose items are not part of `digest` and `deadlines`.
    stale: BTreeSet<K>,
    /// Sum of the digests of all items that are not stale.
    digest: u64,
    /// Sum of the estimated sizes of all items that are not stale.
    estimated_size: usize,
    /// Deadlines of all items that are not stale.
    deadlines: BTreeSet<(Timestamp, K)>,
    /// For each version, the number of items that have it and are not stale.
    versions: BTreeMap<FailoverVersion, usize>,
}

#[derive(Clone, Debug)]
struct Slot<V> {
    value: V,
    digest: u64,
    estimated_size: usize,
    deadline: Option<Timestamp>,
    version: Option<FailoverVersion>,
}

impl<K: Ord + Clone, V: Item<K>> Table<K, V> {
    /// An item.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.items.get(key).map(|slot| &slot.value)
    }

    /// An item, mutably. Marks it as changed.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let slot = self.items.get_mut(key)?;
        if self.stale.insert(key.clone()) {
            self.digest = self.digest.wrapping_sub(slot.digest);
            self.estimated_size -= slot.estimated_size;
            if let Some(deadline) = slot.deadline {
                self.deadlines.remove(&(deadline, key.clone()));
            }
            remove_version(&mut self.versions, slot.version);
        }
        self.changed.insert(key.clone());
        Some(&mut slot.value)
    }

    /// Add or replace an item.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let old = self.remove(&key);
        self.changed.insert(key.clone());
        self.restore(key, value);
        old
    }

    /// Remove an item.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let slot = self.items.remove(key)?;
        if !self.stale.remove(key) {
            self.digest = self.digest.wrapping_sub(slot.digest);
            self.estimated_size -= slot.estimated_size;
            if let Some(deadline) = slot.deadline {
                self.deadlines.remove(&(deadline, key.clone()));
            }
            remove_version(&mut self.versions, slot.version);
        }
        self.changed.insert(key.clone());
        Some(slot.value)
    }

    /// All items in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.items.iter().map(|(key, slot)| (key, &slot.value))
    }

    /// All keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.items.keys()
    }

    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether the table is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Keys that changed since the last [`Table::take_changed`].
    pub fn changed(&self) -> impl Iterator<Item = &K> {
        self.changed.iter()
    }

    /// Returns the keys that changed since the last call. Present keys must be stored, absent ones deleted.
    pub fn take_changed(&mut self) -> BTreeSet<K> {
        for key in core::mem::take(&mut self.stale) {
            let slot = self.items.get_mut(&key).expect("stale keys are present");
            slot.digest = slot.value.digest(&key);
            slot.deadline = slot.value.deadline();
            slot.estimated_size = estimated_size(&key, &slot.value);
            slot.version = slot.value.version();
            add_version(&mut self.versions, slot.version);
            self.digest = self.digest.wrapping_add(slot.digest);
            self.estimated_size += slot.estimated_size;
            if let Some(deadline) = slot.deadline {
                self.deadlines.insert((deadline, key));
            }
        }
        core::mem::take(&mut self.changed)
    }

    /// Insert an item loaded from the store, without marking it as changed. The key must be new.
    pub fn restore(&mut self, key: K, value: V) {
        let (digest, deadline, weight) = (value.digest(&key), value.deadline(), estimated_size(&key, &value));
        let version = value.version();
        let slot = Box::new(Slot { value, digest, estimated_size: weight, deadline, version });
        add_version(&mut self.versions, slot.version);
        self.digest = self.digest.wrapping_add(slot.digest);
        self.estimated_size += slot.estimated_size;
        if let Some(deadline) = slot.deadline {
            self.deadlines.insert((deadline, key.clone()));
        }
        self.items.insert(key, slot);
    }

    /// Recompute the changed keys, given that the store holds the items of `stored`: only items that differ must be
    /// written, and those missing from this table must be deleted.
    pub fn diff_against_stored(&mut self, stored: &Self)
    where
        V: PartialEq,
    {
        for (key, value) in stored.iter() {
            if self.get(key) == Some(value) && !stored.changed.contains(key) {
                self.changed.remove(key);
            } else {
                self.changed.insert(key.clone());
            }
        }
    }

    /// Sum of the digests of all items, so that their order does not matter.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.stale().fold(self.digest, |sum, (key, value)| sum.wrapping_add(value.digest(key)))
    }

    /// The lowest and the highest version of all items, if any has one.
    #[must_use]
    pub fn versions(&self) -> Option<(FailoverVersion, FailoverVersion)> {
        let known = [self.versions.first_key_value(), self.versions.last_key_value()];
        let known = known.into_iter().flatten().map(|(version, _)| *version);
        let all = || known.clone().chain(self.stale().filter_map(|(_, value)| value.version()));
        all().min().zip(all().max())
    }

    /// Estimated size of the items in bytes, excluding those that a transaction is changing.
    #[must_use]
    pub fn estimated_size(&self) -> usize {
        self.estimated_size
    }

    /// Like [`Self::estimated_size`], but including the items that a transaction is changing.
    #[must_use]
    pub fn estimated_size_with_changes(&self) -> usize {
        self.estimated_size + self.stale().map(|(key, value)| estimated_size(key, value)).sum::<usize>()
    }

    /// The earliest deadline, and the item that has it.
    #[must_use]
    pub fn earliest(&self) -> Option<(Timestamp, K)> {
        let stale = self.stale().filter_map(|(key, value)| Some((value.deadline()?, key.clone())));
        stale.chain(self.deadlines.first().cloned()).min()
    }

    /// Items that have a deadline, in no particular order.
    pub fn with_deadline(&self) -> impl Iterator<Item = &K> {
        let stale = self.stale().filter(|(_, value)| value.deadline().is_some()).map(|(key, _)| key);
        stale.chain(self.deadlines.iter().map(|(_, key)| key))
    }

    /// Items whose deadline is not after `now`, in the order of their deadlines, then keys.
    #[must_use]
    pub fn due(&self, now: Timestamp) -> Vec<(Timestamp, K)> {
        let stale = self.stale().filter_map(|(key, value)| Some((value.deadline()?, key.clone())));
        let known = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now).cloned();
        let mut due: Vec<_> = stale.filter(|(deadline, _)| *deadline <= now).chain(known).collect();
        due.sort();
        due
    }

    fn stale(&self) -> impl Iterator<Item = (&K, &V)> {
        self.stale.iter().map(|key| (key, self.get(key).expect("stale keys are present")))
    }
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            changed: BTreeSet::new(),
            stale: BTreeSet::new(),
            digest: 0,
            estimated_size: 0,
            deadlines: BTreeSet::new(),
            versions: BTreeMap::new(),
        }
    }
}

fn add_version(versions: &mut BTreeMap<FailoverVersion, usize>, version: Option<FailoverVersion>) {
    if let Some(version) = version {
        *versions.entry(version).or_default() += 1;
    }
}

fn remove_version(versions: &mut BTreeMap<FailoverVersion, usize>, version: Option<FailoverVersion>) {
    if let Some(version) = version
        && let Some(count) = versions.get_mut(&version)
    {
        *count -= 1;
        if *count == 0 {
            versions.remove(&version);
        }
    }
}

/// An item's estimated size in the table: its own size, its key, a second copy of the key in the deadline index, and
/// the maps' spare capacity.
fn estimated_size<K, V: Item<K>>(key: &K, value: &V) -> usize {
    (size_of::<Slot<V>>() + 2 * size_of::<K>() + size_of::<Timestamp>()) * 3 / 2 + value.estimated_size(key)
}

/// Two tables are equal if their items are equal, regardless of change tracking.
impl<K: PartialEq, V: PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.items.len() == other.items.len()
            && self.items.iter().zip(&other.items).all(|(a, b)| a.0 == b.0 && a.1.value == b.1.value)
    }
}

/// Size of an entry in a map from names to keys, excluding the name.
pub(in crate::workflow) const NAME_INDEX_OVERHEAD: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, Debug, PartialEq)]
    struct Note(u64);

    impl Item<i64> for Note {
        fn digest(&self, key: &i64) -> u64 {
            self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ *key as u64
        }

        fn deadline(&self) -> Option<Timestamp> {
            (!self.0.is_multiple_of(3)).then_some(Timestamp((self.0 / 3) as i64))
        }

        fn version(&self) -> Option<FailoverVersion> {
            (self.0 > 3).then_some(FailoverVersion((self.0 / 4) as i64))
        }

        fn estimated_size(&self, _: &i64) -> usize {
            self.0 as usize
        }
    }

    #[test]
    fn only_items_that_differ_from_the_store_are_written() {
        let table = |items: [(i64, u64); 3]| {
            let mut table = Table::default();
            for (key, value) in items {
                table.insert(key, Note(value));
            }
            table
        };
        let mut stored = table([(1, 7), (2, 8), (3, 9)]);
        stored.take_changed();
        let mut rebuilt = table([(1, 7), (2, 80), (4, 9)]);
        rebuilt.diff_against_stored(&stored);
        assert_eq!(rebuilt.take_changed(), BTreeSet::from([2, 3, 4]));
        let unwritten = table([(1, 7), (2, 8), (3, 9)]);
        let mut rebuilt = table([(1, 7), (2, 8), (3, 9)]);
        rebuilt.take_changed();
        rebuilt.diff_against_stored(&unwritten);
        assert_eq!(rebuilt.take_changed(), BTreeSet::from([1, 2, 3]), "it is not stored yet");
    }

    proptest! {
        /// After any sequence of changes, the aggregates and indexes match the items.
        #[test]
        fn aggregates_and_indexes_match_the_items(steps in prop::collection::vec((0u8..5, 0i64..6, 0u64..30), 0..60)) {
            let mut table = Table::<i64, Note>::default();
            for (operation, key, value) in steps {
                match operation {
                    0 | 1 => drop(table.insert(key, Note(value))),
                    2 => drop(table.remove(&key)),
                    3 => if let Some(note) = table.get_mut(&key) { note.0 = value },
                    _ => drop(table.take_changed()),
                }
                let sum = table.iter().fold(0u64, |sum, (key, note)| sum.wrapping_add(note.digest(key)));
                prop_assert_eq!(table.digest(), sum);
                let versions = || table.iter().filter_map(|(_, note)| note.version());
                prop_assert_eq!(table.versions(), versions().min().zip(versions().max()));
                let stale: Vec<i64> = table.stale().map(|(key, _)| *key).collect();
                let counted = table.iter().filter(|(key, _)| !stale.contains(key));
                prop_assert_eq!(table.estimated_size(), counted.map(|(key, note)| estimated_size(key, note)).sum::<usize>());
                let mut all: Vec<_> =
                    table.iter().filter_map(|(key, note)| Some((note.deadline()?, *key))).collect();
                all.sort();
                prop_assert_eq!(table.earliest(), all.first().copied());
                all.retain(|(deadline, _)| *deadline <= Timestamp(5));
                prop_assert_eq!(table.due(Timestamp(5)), all);
            }
        }
    }
}
