//! A map in a sorted vector. Each shard has some tables with an entry for every namespace, and thousands of shards could
//! not afford the nodes of a B-tree.

use alloc::vec::Vec;
use core::fmt;

/// A map for tables that are read often and rarely grow.
#[derive(Clone, PartialEq)]
pub(crate) struct SortedMap<K, V>(Vec<(K, V)>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.0.iter().map(|(key, value)| (key, value))).finish()
    }
}

impl<K: Copy + Ord, V> SortedMap<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.find(key).ok().map(|index| &self.0[index].1)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_ok()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.find(&key) {
            Ok(index) => self.0[index].1 = value,
            Err(index) => {
                if self.0.len() == self.0.capacity() {
                    self.0.reserve_exact(self.0.len() / 8 + 1);
                }
                self.0.insert(index, (key, value));
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.find(key).ok().map(|index| self.0.remove(index).1)
    }

    /// The keys from this one on.
    pub(crate) fn keys_from(&self, key: K) -> impl Iterator<Item = K> {
        self.0[self.0.partition_point(|(other, _)| *other < key)..].iter().map(|(key, _)| *key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.0.iter().map(|(key, _)| *key)
    }

    fn find(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_last_value_of_each_key_in_order() {
        let mut map = SortedMap::default();
        [(5, 'a'), (1, 'b'), (9, 'c'), (5, 'd'), (7, 'e')].into_iter().for_each(|(key, value)| map.insert(key, value));
        assert_eq!((map.remove(&7), map.remove(&7), map.get(&5)), (Some('e'), None, Some(&'d')));
        assert_eq!((Vec::from_iter(map.keys()), Vec::from_iter(map.keys_from(2))), ([1, 5, 9].into(), [5, 9].into()));
    }
}
