//! Namespaces that wait because the store was restored from a backup.

use alloc::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{
    ids::{ClusterId, NamespaceId},
    time::Timestamp,
};

/// Namespaces that wait because the store lost their latest state.
#[derive(Debug, Default)]
pub(super) struct Recoveries(pub(super) BTreeMap<NamespaceId, Recovery>);

impl Recoveries {
    /// Read from the shard's record.
    pub(super) fn of(record: &ShardRecord) -> Self {
        let read = |row: &stored::Recovery| {
            let id = NamespaceId::from_bytes(row.namespace.as_ref().try_into().ok()?);
            Some((id, Recovery { unasked: row.unasked.iter().copied().map(ClusterId).collect(), waits: None }))
        };
        Self(record.recovering.iter().filter_map(read).collect())
    }

    /// Put them into the shard's record.
    pub(super) fn store(&self, record: &mut ShardRecord) {
        let write = |(id, recovery): (&NamespaceId, &Recovery)| stored::Recovery {
            namespace: Bytes::copy_from_slice(id.as_bytes()),
            unasked: recovery.unasked.iter().map(|cluster| cluster.0).collect(),
        };
        record.recovering = self.0.iter().map(write).collect();
    }

    /// These clusters got a namespace after the backup was made. They may have what no other one has.
    pub(super) fn ask_too(&mut self, namespace: NamespaceId, clusters: impl Iterator<Item = ClusterId>) {
        if let Some(recovery) = self.0.get_mut(&namespace) {
            recovery.unasked.extend(clusters);
        }
    }

    /// Whether nothing may be decided for a namespace.
    pub(super) fn hold(&self, namespace: NamespaceId) -> bool {
        self.0.contains_key(&namespace)
    }
}

#[derive(Debug)]
pub(super) struct Recovery {
    /// Clusters that were not asked yet, because it is not known how many shards they have.
    pub(super) unasked: BTreeSet<ClusterId>,
    /// Until when it waits for tasks in quarantine.
    pub(super) waits: Option<Timestamp>,
}
