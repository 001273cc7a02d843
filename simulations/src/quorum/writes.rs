//! Tracks a cluster's writes: which were made, which other clusters have, and which were acknowledged to callers.

use std::collections::BTreeSet;

use quorum::{NamespaceStatus, SyncReplica};
use replicator::{time::Timestamp, version::ClusterName};

/// The writes of one namespace in one cluster. Writes are numbered, and other clusters receive them in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    /// The synchronous replica, which must have a write before it is acknowledged.
    pub(super) sync_replica: Option<ClusterName>,
    /// The number of writes made before the synchronous replica was set.
    written_before_sync: u64,
    written: u64,
    /// The number of acknowledged writes.
    pub(super) acknowledged: u64,
    /// When the last write was acknowledged, or no caller was waiting.
    acknowledged_at: Timestamp,
    /// The number of writes that each other cluster has confirmed, by cluster number.
    confirmed: Vec<u64>,
    /// The number of writes at the last status check.
    last_checked: u64,
    /// The number of writes that this cluster has received from each other cluster.
    pub(super) received: Vec<u64>,
}

impl Writes {
    pub(super) fn new(clusters: usize) -> Self {
        Self { confirmed: vec![0; clusters], received: vec![0; clusters], ..Self::default() }
    }

    /// Makes one write, and acknowledges the writes that are confirmed.
    pub(super) fn write(&mut self, now: Timestamp, names: &[ClusterName]) {
        self.written += 1;
        let confirmed = match &self.sync_replica {
            None => self.written,
            Some(sync_replica) => self.confirmed_by(sync_replica, names),
        };
        if self.acknowledged < confirmed {
            (self.acknowledged, self.acknowledged_at) = (confirmed, now);
        }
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

    pub(super) fn set_sync_replica(&mut self, sync_replica: Option<ClusterName>) {
        if self.sync_replica != sync_replica {
            (self.sync_replica, self.written_before_sync) = (sync_replica, self.written);
        }
    }

    /// Whether a write was acknowledged recently.
    pub(super) fn is_served(&self, now: Timestamp) -> bool {
        now.since(self.acknowledged_at).as_millis() < 3_000
    }

    pub(super) fn status(&mut self, now: Timestamp, names: &[ClusterName]) -> NamespaceStatus {
        let last_checked = std::mem::replace(&mut self.last_checked, self.written);
        let nearly_caught_up: BTreeSet<_> = names
            .iter()
            .zip(&self.confirmed)
            .filter(|(_, has)| last_checked <= **has)
            .map(|(name, _)| name.clone())
            .collect();
        let sync_replica = self.sync_replica.clone().map(|name| SyncReplica {
            is_complete: self.written_before_sync <= self.confirmed_by(&name, names),
            is_late: self.acknowledged < self.written && now.since(self.acknowledged_at).as_millis() > 1_500,
            name,
        });
        NamespaceStatus { sync_replica, nearly_caught_up, ..NamespaceStatus::default() }
    }
}
