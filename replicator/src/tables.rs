//! The tables in which a shard has an entry for every namespace.
//!
//! Thousands of shards could not afford one each. But once a change has reached all shards, their tables are equal. So a
//! table is copied when it is written, and afterwards replaced by an equal one from the host's [`TablePool`].

use alloc::{
    collections::VecDeque,
    sync::{Arc, Weak},
    vec::Vec,
};
use core::fmt;

use crate::{
    ids::{ClusterId, NamespaceId},
    placement::VersionMap,
};

/// The tables that the shards of a host have written last, by type.
#[derive(Debug, Default)]
pub struct TablePool {
    pub(crate) namespaces: Recent<NamespaceId, ()>,
    pub(crate) members: Recent<(NamespaceId, ClusterId), ()>,
    pub(crate) versions: Recent<NamespaceId, VersionMap>,
}

/// Most recently used first.
type Recent<K, V> = VecDeque<Weak<Vec<(K, V)>>>;

/// A map in a sorted vector, for tables that are read often and rarely change.
#[derive(Clone)]
pub(crate) struct Table<K, V> {
    entries: Arc<Vec<(K, V)>>,
    /// Whether it was written since it was last shared.
    is_changed: bool,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { entries: Arc::default(), is_changed: false }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.entries.iter().map(|(key, value)| (key, value))).finish()
    }
}

impl<K: Copy + Ord, V: Clone + PartialEq> Table<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().map(|index| &self.entries[index].1)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.find(&key) {
            Ok(index) if self.entries[index].1 == value => {}
            Ok(index) => self.write()[index].1 = value,
            Err(index) => self.write().insert(index, (key, value)),
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.find(key).ok().map(|index| self.write().remove(index).1)
    }

    /// The keys from this one on.
    pub(crate) fn keys_from(&self, key: K) -> impl Iterator<Item = K> {
        self.entries[self.entries.partition_point(|(other, _)| *other < key)..].iter().map(|(key, _)| *key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.entries.iter().map(|(key, _)| *key)
    }

    /// Whether [`Self::share`] may save memory.
    pub(crate) fn is_own(&self) -> bool {
        self.is_changed
    }

    /// Replaces the table by an equal one, or offers it to other shards.
    pub(crate) fn share(&mut self, recent: &mut Recent<K, V>) {
        if !core::mem::take(&mut self.is_changed) {
            return;
        }
        recent.retain(|table| 0 < table.strong_count());
        let equal =
            |(index, table): (usize, &Weak<_>)| Some((index, table.upgrade().filter(|it| *it == self.entries)?));
        if let Some((index, entries)) = recent.iter().enumerate().find_map(equal) {
            self.entries = entries;
            recent.remove(index);
        }
        recent.push_front(Arc::downgrade(&self.entries));
        recent.truncate(MAX_RECENT);
    }

    fn write(&mut self) -> &mut Vec<(K, V)> {
        self.is_changed = true;
        Arc::make_mut(&mut self.entries)
    }

    fn find(&self, key: &K) -> Result<usize, usize> {
        self.entries.binary_search_by(|(other, _)| other.cmp(key))
    }
}

/// Tables differ by peer, and while changes are on their way.
const MAX_RECENT: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_last_value_of_each_key_in_order() {
        let mut map = Table::default();
        [(5, 'a'), (1, 'b'), (9, 'c'), (5, 'd'), (7, 'e')].into_iter().for_each(|(key, value)| map.insert(key, value));
        assert_eq!((map.remove(&7), map.remove(&7), map.get(&5)), (Some('e'), None, Some(&'d')));
        assert_eq!((Vec::from_iter(map.keys()), Vec::from_iter(map.keys_from(2))), ([1, 5, 9].into(), [5, 9].into()));
    }

    #[test]
    fn equal_tables_are_held_once_and_written_separately() {
        let (mut recent, mut tables) = (Recent::new(), [(); 3].map(|()| Table::default()));
        for (table, value) in tables.iter_mut().zip(['a', 'b', 'a']) {
            table.insert(1, value);
            table.share(&mut recent);
        }
        assert_eq!(tables.each_ref().map(|table| Arc::strong_count(&table.entries)), [2, 1, 2]);
        tables[0].insert(1, 'b');
        assert_eq!(tables.each_ref().map(|table| table.get(&1).copied()), ['b', 'b', 'a'].map(Some));
        tables[0].share(&mut recent);
        assert_eq!(tables.each_ref().map(|table| Arc::strong_count(&table.entries)), [2, 2, 1]);
    }
}
