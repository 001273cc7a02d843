//! The namespaces of a cluster at one moment.

use alloc::{collections::BTreeMap, sync::Arc};
use core::ops::Index;

use super::Namespace;
use crate::ids::NamespaceId;

/// An immutable set of namespace records. Clones share it, so all shards of a host need only one.
#[derive(Clone, Debug, Default)]
pub struct NamespaceSnapshot(Arc<BTreeMap<NamespaceId, Arc<Namespace>>>);

impl NamespaceSnapshot {
    /// The snapshot that has this record as well, or in place of an earlier one.
    #[must_use]
    pub fn with(&self, namespace: Namespace) -> Self {
        let mut records = BTreeMap::clone(&self.0);
        records.insert(namespace.id, Arc::new(namespace));
        Self(Arc::new(records))
    }

    /// The record of a namespace.
    #[must_use]
    pub fn get(&self, id: &NamespaceId) -> Option<&Namespace> {
        self.0.get(id).map(Arc::as_ref)
    }

    /// Whether the namespace is known.
    #[must_use]
    pub fn contains_key(&self, id: &NamespaceId) -> bool {
        self.0.contains_key(id)
    }

    /// The number of namespaces.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The ids, in order.
    pub fn keys(&self) -> impl Iterator<Item = &NamespaceId> {
        self.0.keys()
    }

    /// The records, in the order of their ids.
    pub fn values(&self) -> impl Iterator<Item = &Namespace> + Clone {
        self.0.values().map(Arc::as_ref)
    }
}

impl Index<&NamespaceId> for NamespaceSnapshot {
    type Output = Namespace;

    fn index(&self, id: &NamespaceId) -> &Namespace {
        &self.0[id]
    }
}
