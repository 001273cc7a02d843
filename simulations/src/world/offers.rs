//! A task that the matching of a cluster offers. Workers and batch jobs keep the offer, to repeat it later.

use replicator::ids::{EventId, RunKey};

/// A task in the matching of one incarnation of a cluster.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) cluster: usize,
    pub(super) incarnation: u64,
    pub(super) run: RunKey,
    pub(super) scheduled: EventId,
    /// Under which it waits in matching.
    pub(super) ticket: u64,
}
