//! The clusters with which a namespace was registered.
//!
//! Every write of the namespace has a replication task for these clusters, so they need no resync of it. Without this record, each
//! of thousands of shards would ask its peers for the runs of each new namespace, and store that it has done so.

use alloc::collections::BTreeMap;

use crate::ids::{ClusterId, StoreIncarnation};

/// The initial members of a namespace, each with the store that it had then. Empty if they are not known.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct InitialMembers(BTreeMap<ClusterId, StoreIncarnation>);

impl InitialMembers {
    /// The clusters.
    pub fn clusters(&self) -> impl Iterator<Item = ClusterId> + '_ {
        self.0.keys().copied()
    }

    /// Whether a cluster is among them, with any store.
    #[must_use]
    pub fn has_cluster(&self, cluster: ClusterId) -> bool {
        self.0.contains_key(&cluster)
    }

    /// Whether a cluster is among them with this store. A store that replaces it lacks what the cluster has acknowledged. A restored
    /// store never counts, because it recovers every namespace that it learns of.
    #[must_use]
    pub fn has_store(&self, cluster: ClusterId, store: StoreIncarnation) -> bool {
        self.0.get(&cluster) == Some(&store) && !store.is_restored()
    }

    pub(super) fn to_wire(&self) -> BTreeMap<i32, i64> {
        self.0.iter().map(|(cluster, store)| (cluster.0, store.number().cast_signed())).collect()
    }

    pub(super) fn from_wire(members: &BTreeMap<i32, i64>) -> Self {
        members.iter().map(|(cluster, store)| (ClusterId(*cluster), StoreIncarnation::from_number(*store))).collect()
    }
}

impl FromIterator<(ClusterId, StoreIncarnation)> for InitialMembers {
    fn from_iter<I: IntoIterator<Item = (ClusterId, StoreIncarnation)>>(members: I) -> Self {
        Self(members.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_store_of_the_registration_counts_and_only_if_it_was_never_restored() {
        let (original, replacement) = (StoreIncarnation::of_new_store(7), StoreIncarnation::of_new_store(8));
        let restored = original.after_restore(9);
        let members = InitialMembers::from_iter([(ClusterId(1), original), (ClusterId(2), restored)]);
        assert_eq!(InitialMembers::from_wire(&members.to_wire()), members);
        assert_eq!(
            [original, replacement, restored].map(|it| members.has_store(ClusterId(1), it)),
            [true, false, false]
        );
        assert!(!members.has_store(ClusterId(2), restored) && !members.has_store(ClusterId(3), original));
    }
}
