//! Brings the log in line with this cluster's records: accepts its shares, and reports the moves that bypassed the quorum.

use proto::meridian::placement::v1::Purpose;
use replicator_types::{
    ids::NamespaceId,
    placement::{IdSet, Placement},
    version::ClusterName,
};

use super::{Member, Unlogged};
use crate::{
    command::{Accept, Action, Command, Failover},
    governed::{Governed, Ownership, Share},
    journal::MOVED,
    proposals::Origin,
};

impl Member {
    /// Accepts the shares for which this cluster is active, or is active again.
    pub(super) fn accept(&mut self) {
        if self.group.id == 0 || self.me.versions.is_none() {
            return;
        }
        let decisions = self.decisions().clone();
        for (id, governed) in &decisions.namespaces {
            // The time to take IDs over counts from when the quorum can know of the step-down.
            if self.step_downs.get(*id).is_some_and(|it| !self.is_step_down_settled(*id, it)) {
                self.step_downs.on_unsettled(*id, self.now);
            }
            let Some(record) = self.records.get(*id).cloned() else { continue };
            // Once the cluster has accepted, the share may be taken over. So the need for a lease must survive a restart.
            let durable = self.outbox.decided.namespaces.get(id);
            let is_stored = durable.is_some_and(|durable| durable.governed_from == governed.governed_from);
            if is_stored && !self.step_downs.awaits_takeover(*id, self.now) {
                self.claim(*id, governed, &record);
            }
        }
    }

    /// Reports the failovers without the quorum whose target cannot do that itself, because it has fallen silent.
    pub(super) fn report_failovers_to_lost_clusters(&mut self) {
        for Unlogged { namespace, ids, to, .. } in self.unlogged_failovers() {
            let (governed, record) =
                (self.decisions().namespaces[&namespace].clone(), self.records.placements()[&namespace].clone());
            if to != self.me.name && self.leader().is_some() && self.evaluator().report_of(&to).is_none() {
                let ids = ids.intersection(&record.share_of(&to));
                for source in governed.shares.values().filter(|it| it.cluster != to) {
                    self.report_failover(namespace, source.only(&ids), &to, &record);
                }
            }
        }
    }

    /// Proposes a failover that an operator has made without the quorum.
    fn report_failover(&mut self, namespace: NamespaceId, source: Share, to: &ClusterName, record: &Placement) {
        let Share { cluster: from, ids, revision, .. } = source;
        if ids.is_empty() || self.is_proposed(namespace, revision, &ids) {
            return;
        }
        let failover = Failover {
            namespace,
            version: record.version_of(&ids),
            ids,
            revision,
            from,
            to: to.clone(),
            is_forced_takeover: false,
            // An operator ordered the failover.
            is_complete: true,
            is_automatic: false,
            purpose: Purpose::Unspecified,
        };
        self.propose_claim(namespace, Claim::Moved, Action::Failover(failover));
    }

    fn claim(&mut self, namespace: NamespaceId, governed: &Governed, record: &Placement) {
        let (me, logged, recorded) = (self.me.name.clone(), governed.placement.versions(), record.versions());
        let own = governed.shares.get(&me);
        let mut ids = record.share_of(&me);
        if ids.is_empty() || logged.ahead_of(&recorded).overlaps(&own.map_or(ids.clone(), |it| it.ids.union(&ids))) {
            return;
        }
        // These IDs were failed over without the quorum. A cluster that may serve them under a lease must be fenced.
        let is_leased_elsewhere = |it: &&Share| it.cluster != me && it.ownership != Ownership::Unleased;
        for source in governed.shares.values().filter(is_leased_elsewhere) {
            self.report_failover(namespace, source.only(&ids), &me, record);
            ids = ids.without(&source.ids);
        }
        let raised = recorded.ahead_of(&logged).intersection(&ids);
        let Some(revision) = governed.revision_of(&me, &raised).filter(|_| !ids.is_empty()) else { return };
        let needs_acceptance = |own: &Share| {
            let is_held = !self.decisions().is_leased(governed) || own.ownership == Ownership::Held(self.incarnation);
            (!is_held || self.step_downs.get(namespace).is_some()) && self.is_ready_to_accept(namespace, governed, own)
        };
        let awaits_takeover = |own: &Share| {
            self.decisions().has_lost_writes(governed, own, self.me.id)
                && !self.decisions().may_accept_as_lost(governed, own, self.me.id)
        };
        if (!raised.is_empty() || own.is_some_and(needs_acceptance))
            && !own.is_some_and(awaits_takeover)
            && !self.is_proposed(namespace, revision, &ids)
        {
            let (member, incarnation, versions) = (Some(self.me.id), self.incarnation, recorded.only(&ids));
            let accept = Accept { namespace, revision, by: me, member, incarnation, versions };
            let claim = if raised.is_empty() { Claim::AsDecided } else { Claim::Moved };
            self.propose_claim(namespace, claim, Action::Accept(accept));
        }
    }

    /// Whether this cluster awaits a decision about these IDs at this revision.
    fn is_proposed(&self, namespace: NamespaceId, revision: u64, ids: &IdSet) -> bool {
        self.proposals.actions().any(|action| match action {
            Action::Accept(it) => (it.namespace, it.revision) == (namespace, revision),
            Action::Failover(it) => (it.namespace, it.revision) == (namespace, revision) && it.ids.overlaps(ids),
            _ => false,
        })
    }

    fn propose_claim(&mut self, namespace: NamespaceId, claim: Claim, action: Action) {
        let (operator, reason) = match claim {
            Claim::AsDecided => (None, ""),
            Claim::Moved => (self.records.requester(namespace), MOVED),
        };
        let requester = operator.unwrap_or(self.me.name.as_str()).to_owned();
        let (at, ticket) = (self.wall, self.entropy.next_u64() | 1);
        self.enqueue_proposal(Command { at, requester, reason: reason.into(), ticket, action }, Origin::Member);
    }
}

/// Why a cluster tells the log that it is active.
#[derive(Clone, Copy)]
enum Claim {
    /// The log has made it so.
    AsDecided,
    /// An operator has moved workflow IDs without the quorum.
    Moved,
}
