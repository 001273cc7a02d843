//! A task that a cluster's matching offers. Workers and batch jobs keep the offer, to retry it later.

use replicator::ids::{EventId, RunKey};

/// A task in the matching of one process incarnation of a cluster.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) cluster: usize,
    pub(super) incarnation: u64,
    pub(super) run: RunKey,
    pub(super) scheduled: EventId,
    /// The task's ticket in matching.
    pub(super) ticket: u64,
}
