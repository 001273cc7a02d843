//! The namespaces of which this shard may have missed tasks while it did not know them.
//!
//! An [initial member](crate::namespace::InitialMembers) of a namespace needs no resync, because every task of the namespace is
//! addressed to it. But a task can be lost before the namespace's record arrives: the peer deletes its backlog, or this shard stops
//! waiting for the record. The loss is stored before the task is acknowledged, and the namespace is then resynced like any other.

use alloc::collections::BTreeSet;

use bytes::Bytes;
use proto::meridian::persistence::v1::MissedNamespaces;

use crate::{ids::NamespaceId, stream::resync::parse_id};

/// A set of namespaces.
#[derive(Clone, Debug)]
pub(super) enum Missed {
    These(BTreeSet<NamespaceId>),
    /// It is not known which, so no later namespace is spared its resync either.
    All,
}

impl Default for Missed {
    fn default() -> Self {
        Self::These(BTreeSet::new())
    }
}

impl Missed {
    pub(super) fn from_stored(stored: Option<&MissedNamespaces>) -> Self {
        match stored {
            None => Self::default(),
            Some(stored) if stored.is_all => Self::All,
            Some(stored) => Self::These(stored.namespaces.iter().filter_map(parse_id).collect()),
        }
    }

    /// The stored form of these namespaces and `others`.
    pub(super) fn to_stored(&self, others: impl Iterator<Item = NamespaceId>) -> Option<MissedNamespaces> {
        let Self::These(ids) = self else { return Some(MissedNamespaces { is_all: true, ..Default::default() }) };
        let namespaces = ids.iter().copied().chain(others).map(|id| Bytes::copy_from_slice(id.as_bytes()));
        let stored = MissedNamespaces { namespaces: namespaces.collect(), is_all: false };
        (!stored.namespaces.is_empty()).then_some(stored)
    }

    pub(super) fn contains(&self, id: NamespaceId) -> bool {
        match self {
            Self::These(ids) => ids.contains(&id),
            Self::All => true,
        }
    }

    pub(super) fn insert(&mut self, id: NamespaceId) {
        if let Self::These(ids) = self {
            ids.insert(id);
            if MAX_NAMESPACES < ids.len() {
                *self = Self::All;
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        match other {
            Self::These(ids) => ids.iter().for_each(|id| self.insert(*id)),
            Self::All => *self = Self::All,
        }
    }

    /// Removes a namespace that has become known. Returns whether it was in the set.
    pub(super) fn take(&mut self, id: NamespaceId) -> bool {
        match self {
            Self::These(ids) => ids.remove(&id),
            Self::All => true,
        }
    }
}

/// Bounds the shard record. A namespace whose record never arrives stays in the set.
const MAX_NAMESPACES: usize = 1_024;
