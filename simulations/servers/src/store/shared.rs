//! What all shards of a cluster share: namespaces, their replication queue, clusters, and this cluster's identity.

use std::collections::BTreeMap;

use bytes::Bytes;
use replicator::ids::NamespaceId;
use scenario::Table;
use store::{
    ClusterRecord, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite, NamespacesWritten,
    copy::{Counters, Inventory},
};
use uuid::Uuid;

/// The cluster-wide tables.
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    notification: i64,
    namespaces: BTreeMap<NamespaceId, NamespaceRecord>,
    messages: BTreeMap<i64, Bytes>,
    /// The number of messages ever appended.
    appended: i64,
    acks: BTreeMap<String, i64>,
    clusters: BTreeMap<String, (i64, Bytes)>,
    documents: BTreeMap<String, (i64, Bytes)>,
    members: BTreeMap<Uuid, MemberRecord>,
    identity: Option<Identity>,
}

impl Shared {
    pub(super) fn namespaces(&self) -> NamespaceTable {
        NamespaceTable { notification: self.notification, namespaces: self.namespaces.values().cloned().collect() }
    }

    pub(super) fn namespace(&self, id: NamespaceId) -> Option<NamespaceRecord> {
        self.namespaces.get(&id).cloned()
    }

    pub(super) fn write_namespaces(
        &mut self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> NamespacesWritten {
        if self.notification != expected {
            return NamespacesWritten::Conflict;
        }
        self.notification += 1;
        let notification = self.notification;
        for write in writes {
            match write {
                NamespaceWrite::Put(id, record) => {
                    self.namespaces.insert(id, NamespaceRecord { id, record, notification });
                }
                NamespaceWrite::Delete(id) => drop(self.namespaces.remove(&id)),
            }
        }
        self.publish(publish);
        NamespacesWritten::Committed { notification }
    }

    pub(super) fn publish(&mut self, messages: Vec<Bytes>) -> i64 {
        for message in messages {
            self.messages.insert(self.appended, message);
            self.appended += 1;
        }
        self.last_published()
    }

    pub(super) fn published(&self, after: i64, limit: usize) -> Vec<(i64, Bytes)> {
        let above = self.messages.range(after.saturating_add(1)..).take(limit);
        above.map(|(id, message)| (*id, message.clone())).collect()
    }

    pub(super) fn last_published(&self) -> i64 {
        self.appended - 1
    }

    pub(super) fn published_acks(&self) -> BTreeMap<String, i64> {
        self.acks.clone()
    }

    pub(super) fn ack_published(&mut self, cluster: &str, id: Option<i64>) {
        let Some(id) = id else {
            self.acks.remove(cluster);
            return;
        };
        let known = self.acks.entry(cluster.to_owned()).or_insert(id);
        *known = id.max(*known);
    }

    pub(super) fn forget_published(&mut self, id: i64) {
        self.messages = self.messages.split_off(&id.saturating_add(1));
    }

    pub(super) fn clusters(&self) -> Vec<ClusterRecord> {
        let record = |(name, (version, record)): (&String, &(i64, Bytes))| ClusterRecord {
            name: name.clone(),
            version: *version,
            record: record.clone(),
        };
        self.clusters.iter().map(record).collect()
    }

    pub(super) fn put_cluster(&mut self, name: &str, expected: Option<i64>, record: Bytes) -> Option<i64> {
        let before = self.clusters.get(name).map(|(version, _)| *version);
        if before != expected {
            return None;
        }
        let version = before.unwrap_or(0) + 1;
        self.clusters.insert(name.to_owned(), (version, record));
        Some(version)
    }

    pub(super) fn document(&self, name: &str) -> Option<(i64, Bytes)> {
        self.documents.get(name).cloned()
    }

    pub(super) fn put_document(&mut self, name: &str, expected: Option<i64>, record: Bytes) -> Option<i64> {
        let before = self.documents.get(name).map(|(version, _)| *version);
        if before != expected {
            return None;
        }
        let version = before.unwrap_or(0) + 1;
        self.documents.insert(name.to_owned(), (version, record));
        Some(version)
    }

    pub(super) fn delete_cluster(&mut self, name: &str) -> bool {
        self.clusters.remove(name).is_some()
    }

    pub(super) fn members(&self) -> Vec<MemberRecord> {
        self.members.values().cloned().collect()
    }

    pub(super) fn put_member(&mut self, member: MemberRecord) {
        self.members.insert(member.id, member);
    }

    pub(super) fn remove_members(&mut self, ids: &[Uuid]) {
        ids.iter().for_each(|id| drop(self.members.remove(id)));
    }

    /// Replaces one of these tables by that of `source`. The counters are in a table of their own, and stay.
    pub(super) fn replace_table(&mut self, table: Table, source: &Self) {
        match table {
            Table::Namespaces => self.namespaces.clone_from(&source.namespaces),
            Table::NamespaceMessages => self.messages.clone_from(&source.messages),
            Table::Clusters => self.clusters.clone_from(&source.clusters),
            Table::Documents => self.documents.clone_from(&source.documents),
            Table::Members => self.members.clone_from(&source.members),
            other => unreachable!("{other:?} is a table of shards"),
        }
    }

    /// Takes the last byte off each row of one of these tables.
    pub(super) fn truncate_rows(&mut self, table: Table) {
        let rows: Vec<&mut Bytes> = match table {
            Table::Namespaces => self.namespaces.values_mut().map(|it| &mut it.record).collect(),
            Table::NamespaceMessages => self.messages.values_mut().collect(),
            Table::Clusters => self.clusters.values_mut().map(|(_, record)| record).collect(),
            Table::Documents => self.documents.values_mut().map(|(_, record)| record).collect(),
            other => unreachable!("the parser refuses to cut the rows of {other:?} short"),
        };
        rows.into_iter().for_each(|row| row.truncate(row.len().saturating_sub(1)));
    }

    /// What a copy has to know of these tables.
    pub(super) fn inventory(&self) -> Inventory {
        Inventory { identity: self.identity, documents: self.documents.keys().cloned().collect(), ..Default::default() }
    }

    pub(super) fn set_counters(&mut self, counters: Counters) {
        self.appended = counters.last_message + 1;
        self.identity = self.identity.map(|identity| Identity { incarnation: counters.incarnation, ..identity });
    }

    pub(super) fn begin_incarnation(&mut self, fresh: Uuid) -> Identity {
        let next = self.identity.map_or(Identity { id: fresh, incarnation: 1 }, |identity| Identity {
            incarnation: identity.incarnation + 1,
            ..identity
        });
        self.identity = Some(next);
        next
    }
}
