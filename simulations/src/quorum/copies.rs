//! Tracks a cluster's writes: which were made, which other clusters have, and which were acknowledged to callers.

use std::collections::BTreeSet;

use quorum::{Partner, Standing};
use replicator::{time::Timestamp, version::ClusterName};

/// The writes of one namespace in one cluster. Writes are numbered, and other clusters receive them in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Copies {
    /// The synchronous replica, which must have a write before it is acknowledged.
    pub(super) partner: Option<ClusterName>,
    /// The number of writes made before the synchronous replica was set.
    before: u64,
    written: u64,
    /// The number of acknowledged writes.
    pub(super) told: u64,
    /// When the last write was acknowledged, or no caller was waiting.
    told_at: Timestamp,
    /// The number of writes that each other cluster has confirmed, by cluster number.
    confirmed: Vec<u64>,
    /// The number of writes at the last status check.
    looked: u64,
    /// The number of writes that this cluster has received from each other cluster.
    pub(super) heard: Vec<u64>,
}

impl Copies {
    pub(super) fn new(clusters: usize) -> Self {
        Self { confirmed: vec![0; clusters], heard: vec![0; clusters], ..Self::default() }
    }

    /// Makes one write, and acknowledges the writes that are confirmed.
    pub(super) fn write(&mut self, now: Timestamp, names: &[ClusterName]) {
        self.written += 1;
        let confirmed = match &self.partner {
            None => self.written,
            Some(partner) => self.of(partner, names),
        };
        if self.told < confirmed {
            (self.told, self.told_at) = (confirmed, now);
        }
    }

    fn of(&self, partner: &ClusterName, names: &[ClusterName]) -> u64 {
        names.iter().position(|name| name == partner).map_or(0, |number| self.confirmed[number])
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn confirm(&mut self, by: usize, written: u64) {
        self.confirmed[by] = self.confirmed[by].max(written);
    }

    pub(super) fn pair(&mut self, partner: Option<ClusterName>) {
        if self.partner != partner {
            (self.partner, self.before) = (partner, self.written);
        }
    }

    /// Whether a write was acknowledged recently.
    pub(super) fn is_served(&self, now: Timestamp) -> bool {
        now.since(self.told_at).as_millis() < 3_000
    }

    pub(super) fn standing(&mut self, now: Timestamp, names: &[ClusterName]) -> Standing {
        let looked = std::mem::replace(&mut self.looked, self.written);
        let near: BTreeSet<_> = names
            .iter()
            .zip(&self.confirmed)
            .filter(|(_, has)| looked <= **has)
            .map(|(name, _)| name.clone())
            .collect();
        let partner = self.partner.clone().map(|name| Partner {
            is_complete: self.before <= self.of(&name, names),
            is_late: self.told < self.written && now.since(self.told_at).as_millis() > 1_500,
            name,
        });
        Standing { obstacle: None, partner, near }
    }
}
