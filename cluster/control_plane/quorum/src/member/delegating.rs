//! A member whose cluster has several hosts: their copies of its lease state, and what waits for them.

use proto::meridian::internal::v1::RenewLeaseResponse;
use replicator_types::ids::NamespaceId;

use super::Member;
use crate::{
    command::Action,
    delegation::{Delegations, Restrictions},
    lease_state::StepDown,
    proposals::{Origin, Proposal},
    timing::MonotonicTime,
};

/// What a host has applied, from the last response to its renewals.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Confirmation {
    /// The process incarnation of the member that responded.
    pub member_incarnation: u64,
    /// The number of that member's last change.
    pub sequence: u64,
    /// The log index of the host's decisions.
    pub decisions_index: u64,
}

impl Member {
    /// Gives a host of the cluster a new copy of the lease state.
    pub fn handle_host(&mut self, now: MonotonicTime, host: u128, known: Confirmation) -> RenewLeaseResponse {
        self.now = self.now.max(now);
        let (is_ours, sequence) = (known.member_incarnation == self.process, self.sequence());
        if let Some(delegations) = &mut self.delegations {
            delegations.renew(host, if is_ours { known.sequence.min(sequence) } else { 0 }, self.now);
        }
        let has_decisions = is_ours && known.decisions_index == self.outbox.decided.index;
        let copy = self.lease_state().to_wire(has_decisions, self.now);
        RenewLeaseResponse { member_incarnation: self.process, sequence, ..copy }
    }

    /// The number of the last change that hosts must confirm.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.delegations.as_ref().map_or(0, Delegations::sequence)
    }

    /// Settles what the hosts have confirmed, and sends the proposals that waited for it.
    pub(super) fn settle(&mut self) {
        let Some(delegations) = &mut self.delegations else { return };
        let before = delegations.settled().index;
        let durable =
            Restrictions { index: self.outbox.decided.index, stepped_down: self.step_downs.durable().clone() };
        if delegations.advance(durable, self.now) {
            if before < delegations.settled().index {
                self.outbox.mark_changed();
            }
            self.resend();
        }
    }

    /// The log index that every process of the cluster has applied, if it may serve at all.
    pub(super) fn settled_index(&self) -> u64 {
        self.delegations.as_ref().map_or(self.outbox.decided.index, |delegations| delegations.settled().index)
    }

    /// Whether the cluster's step-down is in effect in all its processes.
    pub(super) fn is_step_down_settled(&self, namespace: NamespaceId, step_down: &StepDown) -> bool {
        self.delegations
            .as_ref()
            .is_none_or(|it| it.settled().stepped_down.get(&namespace).is_some_and(|it| it.covers(step_down)))
    }

    /// Whether what a proposal claims about the cluster holds for all its processes.
    pub(super) fn may_send(&self, proposal: &Proposal) -> bool {
        let Some(delegations) = &self.delegations else { return true };
        let governed = |namespace| self.decisions().namespaces.get(namespace);
        match &proposal.command.action {
            Action::Accept(accept) => {
                governed(&accept.namespace).is_none_or(|governed| governed.governed_from <= self.settled_index())
            }
            // A stale revision has no effect.
            Action::Failover(failover) if proposal.origin == Origin::Handover => {
                let step_down = StepDown { revision: failover.revision, ids: failover.ids.clone() };
                let source = governed(&failover.namespace).and_then(|it| it.shares.get(&failover.from));
                self.is_step_down_settled(failover.namespace, &step_down)
                    || failover.revision <= self.decisions().index
                        && source.is_none_or(|it| failover.revision < it.revision)
            }
            // The predecessor may still be clearing the replica in the namespace's record.
            Action::SetSyncReplica(set) if set.sync_replica.is_some() => !delegations.has_predecessor(self.now),
            _ => true,
        }
    }
}
