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

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, btree_set},
        prelude::*,
    };

    use super::*;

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
