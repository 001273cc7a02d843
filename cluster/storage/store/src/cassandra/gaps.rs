//! Range deletes that keep tombstones from accumulating.
//!
//! Cassandra rejects a read that scans 100,000 tombstones, and a busy queue deletes that many rows in minutes. So a
//! record is deleted together with the whole gap between its surviving neighbours. That range tombstone covers all
//! earlier ones in the gap. A read then scans about as many tombstones as live records, however many were deleted.

use std::collections::BTreeSet;

use super::{
    keys::{self, Key, Kind},
    records::Changes,
};

/// Widen the deletions of one kind to range deletes. `stored` must contain at least the stored neighbours of each
/// deleted key, and is updated as if the changes had been written.
pub(super) fn widen(changes: &mut Changes, kind: Kind, stored: &mut BTreeSet<Key>) {
    let mut deleted = Vec::new();
    for ((_, key), record) in changes.records.range((kind, Key::new())..(kind + 1, Key::new())) {
        if record.is_some() {
            stored.insert(key.clone());
        } else {
            stored.remove(key);
            deleted.push(key.clone());
        }
    }
    for key in deleted {
        if !changes.cleared.last().is_some_and(|(of, gap)| *of == kind && gap.contains(&key)) {
            let start =
                stored.range::<Key, _>(..&key).next_back().map_or(keys::all().start, |before| keys::next(before));
            let end = stored.range::<Key, _>(&key..).next().cloned().unwrap_or(keys::all().end);
            changes.cleared.push((kind, start..end));
        }
        changes.records.remove(&(kind, key));
    }
}

/// The first keys of a queue. Most deletions are near its front, and need no read to find their neighbours.
pub(super) struct FirstKeys {
    keys: BTreeSet<Key>,
    /// `keys` has every stored key up to this one; `None`: all.
    through: Option<Key>,
}

impl FirstKeys {
    /// How many are kept.
    pub(super) const LIMIT: usize = 1024;

    /// `keys` are the first [`Self::LIMIT`] of the queue, or all.
    pub(super) fn new(keys: Vec<Key>) -> Self {
        Self { through: keys.last().filter(|_| Self::LIMIT <= keys.len()).cloned(), keys: keys.into_iter().collect() }
    }

    /// Whether so few are left that they should be read again.
    pub(super) fn is_depleted(&self) -> bool {
        self.through.is_some() && self.keys.len() < Self::LIMIT / 8
    }

    pub(super) fn has_neighbours(&self, key: &Key) -> bool {
        self.through.is_none() || self.keys.last().is_some_and(|last| key < last)
    }

    /// As [`widen`]. `neighbours` are those of the deleted keys for which [`Self::has_neighbours`] does not hold.
    pub(super) fn widen(&mut self, changes: &mut Changes, kind: Kind, neighbours: impl IntoIterator<Item = Key>) {
        self.keys.extend(neighbours);
        widen(changes, kind, &mut self.keys);
        if let Some(through) = &self.through {
            self.keys.split_off(&keys::next(through));
        }
        while Self::LIMIT < self.keys.len() {
            self.keys.pop_last();
            self.through = self.keys.last().cloned();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, btree_set},
        prelude::*,
    };

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_long_queue_loses_only_what_is_deleted(
            writes in proptest::collection::vec(btree_map(1000..1060_u16, any::<bool>(), 1..12), 1..20),
        ) {
            let key = |number: u16| [[1].as_slice(), &number.to_be_bytes()].concat();
            let mut stored: BTreeSet<Key> = (0..1040).map(key).collect();
            let mut first = FirstKeys::new(stored.iter().take(FirstKeys::LIMIT).cloned().collect());
            for write in writes {
                let (mut changes, mut neighbours, mut expected) = (Changes::default(), Vec::new(), stored.clone());
                for (key, is_put) in write.into_iter().map(|(number, is_put)| (key(number), is_put)) {
                    if !is_put && !first.has_neighbours(&key) {
                        neighbours.extend(stored.range::<Key, _>(..&key).next_back().cloned());
                        neighbours.extend(stored.range(keys::next(&key)..).next().cloned());
                    }
                    changes.records.insert((1, key.clone()), is_put.then(Default::default));
                    if is_put { expected.insert(key) } else { expected.remove(&key) };
                }
                first.widen(&mut changes, 1, neighbours);
                stored.extend(changes.records.keys().map(|(_, key)| key.clone()));
                stored.retain(|key| changes.cleared.iter().all(|(_, gap)| !gap.contains(key)));
                prop_assert!(stored == expected && first.keys.len() <= FirstKeys::LIMIT);
            }
        }
    }

    proptest! {
        #[test]
        fn gaps_cover_what_is_deleted_and_nothing_else(
            stored in btree_set(0..30_u8, 0..20), is_put in btree_map(0..30_u8, any::<bool>(), 0..20),
        ) {
            let mut changes = Changes::default();
            let mut neighbours = BTreeSet::new();
            for (&key, &is_put) in &is_put {
                changes.records.insert((1, vec![key]), is_put.then(Default::default));
                let around = stored.range(..key).next_back().into_iter().chain(stored.range(key + 1..).next());
                neighbours.extend(around.filter(|_| !is_put).map(|key| vec![*key]));
            }
            widen(&mut changes, 1, &mut neighbours);
            for key in stored.iter().chain(is_put.keys()) {
                let gaps = changes.cleared.iter().filter(|(_, gap)| gap.contains(&vec![*key])).count();
                prop_assert_eq!(gaps, usize::from(is_put.get(key) == Some(&false)));
            }
        }
    }
}
