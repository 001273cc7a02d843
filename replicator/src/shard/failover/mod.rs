//! What a namespace waits for in a shard when its active cluster changes or may change.
//!
//! Each concern has one file for its state and one for the shard's steps that change it: `gates` and `promoting`
//! (failover), `handovers` and `pausing` (graceful failover), `confirmations` and `confirming` (synchronous replication, with
//! `dependencies` and `unconfirmed`), `lag` and `survivors` (what the quorum must know of standbys),
//! `reapplications` and `reapplying` (the inputs of losing branches). `quiescence` tells whether a peer's last writes have arrived.

mod confirmations;
mod confirming;
mod dependencies;
mod gates;
mod handovers;
mod lag;
mod pausing;
mod promoting;
mod quiescence;
mod reapplications;
mod reapplying;
mod survivors;
mod unconfirmed;

use alloc::{collections::BTreeSet, vec::Vec};

use proto::meridian::persistence::v1::ShardRecord;

pub(crate) use self::quiescence::{InboundStreams, WorkflowStreams};
use self::{
    confirmations::Confirmations,
    gates::Gates,
    handovers::{Handovers, is_allowed_while_paused},
    reapplications::Reapplications,
};
use crate::{
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::{Call, Output, RequestId},
    shard::{work::Work, workflows::Slot},
    time::Timestamp,
};

/// The failover state of a shard's namespaces.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// Namespaces that have just failed over, with what remains to be awaited or announced.
    gates: Gates,
    /// Namespaces that are active here and are being handed over.
    handovers: Handovers,
    /// Outputs that are held until another cluster has the writes that they depend on.
    confirmations: Confirmations,
    /// When the shard's task ids were allocated.
    write_times: lag::WriteTimes,
    /// How far the writes of third clusters are known to be here.
    earlier_writes: survivors::EarlierWrites,
    /// How long the reapplication of losing branches' inputs is deferred.
    reapplications: Reapplications,
    /// Namespaces that have just failed over, and whose workflows those of other namespaces may wait for.
    failed_over: BTreeSet<NamespaceId>,
}

impl Failover {
    /// Returns a predicate for the work of the namespace that may currently proceed.
    pub(crate) fn work_filter(&self, namespace: NamespaceId, is_recovering: bool) -> fn(&Work) -> bool {
        if is_recovering {
            // Two clusters that were both restored resync each other.
            |work| matches!(work, Work::Incoming(_) | Work::Resync(..))
        } else if self.gates.is_closed(namespace) {
            |work| matches!(work, Work::Incoming(_))
        } else if self.handovers.is_paused(namespace) {
            is_allowed_while_paused
        } else {
            |_| true
        }
    }

    /// Whether the namespace's tasks wait at their workflows.
    pub(crate) fn holds_tasks(&self, namespace: NamespaceId) -> bool {
        self.gates.is_closed(namespace) || self.is_paused(namespace)
    }

    /// Whether a connected cluster has yet to react to the namespace's failover.
    pub(crate) fn is_unanswered(&self, namespace: NamespaceId) -> bool {
        self.gates.unanswered.range((namespace, ClusterId(0))..).next().is_some_and(|(id, _)| *id == namespace)
    }

    /// Whether the namespace's writes are paused for a handover.
    pub(crate) fn is_paused(&self, namespace: NamespaceId) -> bool {
        self.handovers.is_paused(namespace)
    }

    /// Whether the namespace is active elsewhere and has yet to be announced to peers as quiesced.
    pub(crate) fn is_quiescing(&self, namespace: NamespaceId) -> bool {
        self.gates.is_quiescing(namespace)
    }

    /// Whether a handover or a reply waits for a peer's acknowledgement.
    pub(crate) fn is_urgent(&self) -> bool {
        self.handovers.is_urgent() || self.confirmations.is_urgent()
    }

    /// The earliest deadline of a gate, a pause or a held reply.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        [self.gates.next_due(), self.handovers.next_due(), self.confirmations.next_due()].into_iter().flatten().min()
    }

    /// Records the time of the shard's latest input, from which the timeout of a held reply is measured.
    pub(crate) fn set_time(&mut self, now: Timestamp) {
        self.confirmations.now = now;
    }

    /// Tracks a request whose reply may have to wait for a peer.
    pub(crate) fn track_request(&mut self, request: RequestId, workflow: &WorkflowKey, call: &Call) {
        if let Some(dependency) = dependencies::Dependency::of_call(call) {
            self.confirmations.tracked_requests.insert(request, (workflow.clone(), dependency));
        }
    }

    /// Stops tracking a request whose caller has gone.
    pub(crate) fn untrack_request(&mut self, request: RequestId) {
        self.confirmations.tracked_requests.remove(&request);
    }

    /// Whether replies are waiting until the workflow's event buffer is known to be empty.
    pub(crate) fn has_replies_awaiting_flush(&self, workflow: &WorkflowKey) -> bool {
        self.confirmations.is_awaiting_flush(workflow)
    }

    /// The workflows for which that holds.
    pub(crate) fn workflows_awaiting_flush(&self) -> Vec<WorkflowKey> {
        self.confirmations.awaiting_flush.keys().cloned().collect()
    }

    /// Whether a workflow must not be evicted.
    pub(crate) fn pins_workflow(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        self.confirmations.pins_workflow(workflow, slot)
    }

    /// The next output that no longer waits for a synchronous replica.
    pub(crate) fn poll_released(&mut self) -> Option<Output> {
        self.confirmations.released.pop_front()
    }

    /// Handles the loss of the shard. The writes in flight have unknown outcomes, and all calls are begun again.
    pub(crate) fn on_ownership_lost(&mut self) {
        self.handovers.reset_watermarks();
        self.confirmations.take(|held| matches!(held.output, Output::Call(..) | Output::Outbound(..)));
    }

    /// Handles a new range. Which of the earlier owners' writes are confirmed is unknown.
    pub(crate) fn on_acquired(&mut self, first_task: TaskId) {
        for namespace in Vec::from_iter(self.confirmations.sync_replicas.keys().copied()) {
            self.confirmations.assume_unconfirmed(namespace, first_task);
        }
    }

    /// Records that the namespace's resync has ended. Returns whether reapplications may have been waiting for it.
    pub(crate) fn on_resync_complete(&mut self, namespace: NamespaceId) -> bool {
        self.reapplications.on_resync_complete(namespace)
    }

    /// Whether the workflow's reapplications may still wait for the writer of a losing branch.
    pub(crate) fn may_wait_for_writer(&self, now: Timestamp, workflow: &WorkflowKey) -> bool {
        self.reapplications.writer_deadlines.get(workflow).is_none_or(|deadline| now < *deadline)
    }

    /// Restores the state from the shard record.
    pub(crate) fn restore(&mut self, record: &ShardRecord) {
        self.earlier_writes.restore(record);
    }

    /// Saves the state to the shard record.
    pub(crate) fn save(&self, record: &mut ShardRecord) {
        self.earlier_writes.save(record);
    }

    /// Sets the maximum time for which reapplications are deferred.
    #[cfg(test)]
    pub(crate) fn set_max_reapply_delay(&mut self, max_delay: core::time::Duration) {
        self.reapplications.max_delay = max_delay;
    }
}

#[cfg(test)]
pub(crate) use self::reapplications::MAX_REAPPLY_DELAY;
