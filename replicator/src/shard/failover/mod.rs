//! What a namespace waits for in a shard when its active cluster changes or may change.
//!
//! Each state has a file, and so have the shard's steps that change it: `gates` and `promoting` (a failover), `handovers`
//! and `pausing` (a graceful one), `recoveries` and `recovering` (a restored store), `confirmations` and `confirming`
//! (synchronous replication), `reapplications` and `reapplying` (the inputs of losing branches).

mod confirmations;
mod confirming;
mod gates;
mod handovers;
mod pausing;
mod promoting;
mod reapplications;
mod reapplying;
mod recoveries;
mod recovering;

use proto::meridian::persistence::v1::ShardRecord;

use self::{
    confirmations::Confirmations,
    gates::Gates,
    handovers::{Handovers, goes_on},
    reapplications::Reapplications,
    recoveries::Recoveries,
};
use crate::{
    ids::{ClusterId, NamespaceId, WorkflowKey},
    io::RequestId,
    shard::{work::Work, workflows::Slot},
    time::Timestamp,
};

/// The failover state of a shard's namespaces.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// Namespaces that have just moved, and what that leaves to wait for and to say.
    gates: Gates,
    /// Namespaces that are active here and are being handed over.
    handovers: Handovers,
    /// Namespaces that wait because the store was restored from a backup.
    recoveries: Recoveries,
    /// Answers that wait until another cluster has what they promise.
    confirmations: Confirmations,
    /// Until when the inputs of losing branches wait.
    reapplications: Reapplications,
}

impl Failover {
    /// Which work of a namespace goes on now.
    pub(crate) fn passage(&self, namespace: NamespaceId) -> fn(&Work) -> bool {
        if self.recoveries.hold(namespace) {
            // Two clusters that were both restored resend to each other.
            |work| matches!(work, Work::Incoming(_) | Work::Seed(..))
        } else if self.gates.hold(namespace) {
            |work| matches!(work, Work::Incoming(_))
        } else if self.handovers.holds(namespace) {
            goes_on
        } else {
            |_| true
        }
    }

    /// Whether a namespace decides nothing because the store was restored.
    pub(crate) fn is_recovering(&self, namespace: NamespaceId) -> bool {
        self.recoveries.hold(namespace)
    }

    /// Whether the writes of a namespace are held back for a handover.
    pub(crate) fn is_paused(&self, namespace: NamespaceId) -> bool {
        self.handovers.holds(namespace)
    }

    /// Whether a namespace has moved away, and peers are not told yet that this shard writes no more for it.
    pub(crate) fn is_settling(&self, namespace: NamespaceId) -> bool {
        self.gates.is_settling(namespace)
    }

    /// Whether a handover or a reply waits for a peer's acknowledgement.
    pub(crate) fn is_urgent(&self) -> bool {
        self.handovers.is_urgent() || self.confirmations.is_urgent()
    }

    /// When the next wait ends.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        [self.gates.next_due(), self.handovers.next_due(), self.confirmations.next_due()].into_iter().flatten().min()
    }

    /// The time of the shard's latest input, from which the wait of a reply counts.
    pub(crate) fn note_time(&mut self, now: Timestamp) {
        self.confirmations.note_time(now);
    }

    /// A request has come whose reply may have to wait for a peer.
    pub(crate) fn expect_reply(&mut self, request: RequestId, workflow: &WorkflowKey) {
        self.confirmations.expect(request, workflow);
    }

    /// A caller no longer waits.
    pub(crate) fn forget_caller(&mut self, request: RequestId) {
        self.confirmations.forget(request);
    }

    /// Whether replies wait until the buffer of a workflow is known to be empty.
    pub(crate) fn has_replies_at(&self, workflow: &WorkflowKey) -> bool {
        self.confirmations.waits_at(workflow)
    }

    /// Whether a workflow must not be evicted.
    pub(crate) fn needs_in_memory(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        self.confirmations.needs(workflow, slot)
    }

    /// The shard was lost: the outcome of the writes under way is unknown.
    pub(crate) fn forget_marks(&mut self) {
        self.handovers.forget_marks();
    }

    /// If a namespace is recovering, it waits for these clusters, too.
    pub(crate) fn recover_from(&mut self, namespace: NamespaceId, clusters: impl Iterator<Item = ClusterId>) {
        self.recoveries.ask_too(namespace, clusters);
    }

    /// The full resend of a namespace has ended. Answers whether inputs of losing branches may have waited for that.
    pub(crate) fn on_resent(&mut self, namespace: NamespaceId) -> bool {
        self.reapplications.on_resent(namespace)
    }

    /// The shard's record was read.
    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        self.recoveries = Recoveries::of(record);
    }

    /// Put its state into the shard's record.
    pub(crate) fn store(&self, record: &mut ShardRecord) {
        self.recoveries.store(record);
    }

    /// Inputs of losing branches wait so long, and no longer.
    #[cfg(test)]
    pub(crate) fn limit_reapplications(&mut self, patience: core::time::Duration) {
        self.reapplications.patience = patience;
    }
}

#[cfg(test)]
pub(crate) use self::reapplications::PATIENCE;
