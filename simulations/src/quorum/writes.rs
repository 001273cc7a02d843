//! Tracks a cluster's writes: which were made, which other clusters have, and which were acknowledged to callers.

use std::collections::BTreeSet;

use quorum::{Enforced, NamespaceStatus};
use replicator::{time::Timestamp, version::ClusterName};

use super::parts::PARTS;

/// The writes of one namespace in one cluster. Writes are numbered, and other clusters receive them in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    /// The synchronous replicas, which must have a write before it is acknowledged.
    enforced: Enforced,
    /// The number of writes made before the synchronous replica was set.
    written_before_sync: u64,
    written: u64,
    /// For each part of the namespace, the number of writes that were acknowledged while the cluster served it.
    pub(super) acknowledged: [u64; PARTS],
    /// When the last of them was acknowledged.
    acknowledged_at: [Timestamp; PARTS],
    /// The number of writes that each other cluster has confirmed, by cluster number.
    confirmed: Vec<u64>,
    /// The number of writes at the last status check.
    last_checked: u64,
    /// A write that the replicas have not confirmed, and since when it has been waiting.
    waiting: Option<(u64, Timestamp)>,
    /// The number of writes that this cluster has received from each other cluster.
    pub(super) received: Vec<u64>,
}

impl Writes {
    pub(super) fn new(clusters: usize) -> Self {
        Self { confirmed: vec![0; clusters], received: vec![0; clusters], ..Self::default() }
    }

    /// Makes one write to some parts, and acknowledges the writes that are confirmed.
    pub(super) fn write(&mut self, now: Timestamp, parts: &[usize], names: &[ClusterName]) {
        self.written += 1;
        let confirmed = self.confirmed_by_replicas(names);
        for part in parts.iter().copied() {
            if self.acknowledged[part] < confirmed {
                (self.acknowledged[part], self.acknowledged_at[part]) = (confirmed, now);
            }
        }
    }

    fn confirmed_by_replicas(&self, names: &[ClusterName]) -> u64 {
        self.enforced.clusters().map(|name| self.confirmed_by(name, names)).fold(self.written, u64::min)
    }

    fn confirmed_by(&self, sync_replica: &ClusterName, names: &[ClusterName]) -> u64 {
        names.iter().position(|name| name == sync_replica).map_or(0, |number| self.confirmed[number])
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn confirm(&mut self, by: usize, written: u64) {
        self.confirmed[by] = self.confirmed[by].max(written);
    }

    pub(super) fn set_sync_replica(&mut self, enforced: Enforced) {
        if self.enforced != enforced {
            (self.enforced, self.written_before_sync) = (enforced, self.written);
        }
    }

    /// Whether a write was acknowledged recently.
    pub(super) fn is_served(&self, part: usize, now: Timestamp) -> bool {
        now.since(self.acknowledged_at[part]).as_millis() < 3_000
    }

    pub(super) fn status(&mut self, now: Timestamp, names: &[ClusterName]) -> NamespaceStatus {
        let last_checked = std::mem::replace(&mut self.last_checked, self.written);
        let nearly_caught_up: BTreeSet<_> = names
            .iter()
            .zip(&self.confirmed)
            .filter(|(_, has)| last_checked <= **has)
            .map(|(name, _)| name.clone())
            .collect();
        let confirmed = self.confirmed_by_replicas(names);
        self.waiting =
            [self.waiting, Some((self.written, now))].into_iter().flatten().find(|(write, _)| confirmed < *write);
        let newest = self.enforced.clusters().last();
        NamespaceStatus {
            enforced: self.enforced.clone(),
            is_replica_complete: newest.is_some_and(|name| self.written_before_sync <= self.confirmed_by(name, names)),
            is_replica_late: self.waiting.is_some_and(|(_, since)| now.since(since).as_millis() > 2_000),
            nearly_caught_up,
            ..NamespaceStatus::default()
        }
    }
}
