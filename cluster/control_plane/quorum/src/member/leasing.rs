//! A member's status reports, and the lease of its cluster.

use std::collections::BTreeMap;

use proto::meridian::quorum::{v1 as wire, v1::packet::Body};
use replicator_types::{
    ids::NamespaceId,
    placement::{Assignment, Placement},
    version::ClusterName,
};

use super::Member;
use crate::{
    governed::Governed,
    peer::MemberId,
    proposals::{Origin, Proposal},
    timing::LEASE,
};

impl Member {
    /// Requests a lease renewal, and sends this member's report.
    pub(super) fn renew(&mut self) {
        self.own_report.applied = self.settled_index();
        let clusters = self.decisions().members.values().filter(|peer| peer.versions.is_some());
        let granted =
            clusters.map(|peer| peer.name.clone()).filter(|name| self.grants.blocks_takeover(name, u64::MAX, self.now));
        self.own_report.granted_to = granted.collect();
        self.own_report.heard = self.links.heard(self.now);
        for (id, status) in &mut self.own_report.statuses {
            let governed = self.outbox.decided.namespaces.get(id);
            let active = governed.map(|it| it.placement.versions().only(&it.placement.share_of(&self.me.name)));
            status.active_versions = active.unwrap_or_default();
            status.is_replica_leaving = self.replicas.is_replica_leaving(*id);
        }
        let reports = self.may_report || self.decisions().namespaces.is_empty();
        if reports {
            self.reports.record(self.me.id, self.now, self.own_report.clone());
        }
        let others: Vec<_> = self.decisions().members.keys().copied().filter(|id| *id != self.me.id).collect();
        let renewal = wire::Renewal {
            cluster: self.me.name.to_string(),
            number: self.lease.request(self.now),
            applied: self.outbox.decided.index,
        };
        let asks = self.should_request_lease();
        if asks && self.is_voter(self.me.id) && self.would_grant(&renewal) {
            self.grants.grant(&self.me.name, renewal.applied, self.now);
            self.lease.handle_grant(self.me.id, renewal.number, self.now);
        }
        for other in others {
            if asks && self.is_voter(other) {
                self.send_now(other, Body::Renewal(renewal.clone()));
            }
            if reports {
                self.send_now(other, Body::Report((&self.own_report).into()));
            }
        }
    }

    /// The failovers that other clusters report, and that this one cannot store.
    pub(super) fn reported_failovers(&self) -> BTreeMap<NamespaceId, Placement> {
        let (stored, evaluator) = (&self.outbox.decided, self.evaluator());
        let newest = |(id, governed): (&NamespaceId, &Governed)| {
            let others = stored.members.values().map(|peer| &peer.name).filter(|name| **name != self.me.name);
            let reported = others.filter_map(|name| {
                let versions = &evaluator.status_in(*id, name)?.active_versions;
                Some(versions.map(|version| Assignment { version: *version, cluster: name.clone() }))
            });
            let newest = reported.fold(governed.placement.clone(), |all, it| all.merge(&it));
            (newest != governed.placement).then_some((*id, newest))
        };
        stored.namespaces.iter().take_while(|_| self.own_report.fault.is_some()).filter_map(newest).collect()
    }

    /// A cluster whose store is down cannot apply the log, so it may not understand a request to step down. It lets its
    /// lease expire instead, so that the quorum can take over its namespaces.
    fn should_request_lease(&self) -> bool {
        let is_dead = self.own_report.fault.as_ref().is_some_and(|trouble| trouble.is_down && LEASE <= trouble.lasted);
        self.me.versions.is_some() && !is_dead
    }

    pub(super) fn handle_renewal(&mut self, from: MemberId, renewal: &wire::Renewal) {
        let cluster = self.decisions().members.get(&from).filter(|peer| peer.name.as_str() == renewal.cluster);
        let Some(cluster) = cluster.map(|peer| peer.name.clone()) else { return };
        if self.would_grant(renewal) {
            self.grants.grant(&cluster, renewal.applied, self.now);
            self.send_now(from, Body::Grant(wire::Grant { number: renewal.number }));
        }
    }

    /// Whether a cluster has applied enough of the log to know of all takeovers from it, and the current voters.
    pub(super) fn would_grant(&self, renewal: &wire::Renewal) -> bool {
        let (log, cluster) = (self.node.store(), ClusterName::from(renewal.cluster.as_str()));
        let mut needed = log.decisions.last_takeover.get(&cluster).copied().unwrap_or(0);
        for (index, command) in log.pending_commands() {
            if command.taken_over_from() == Some(&cluster) || command.is_membership() {
                needed = needed.max(index);
            }
        }
        if let Some((index, received_at)) = self.blocked_takeovers.get(&cluster)
            && self.now.since(*received_at) < 2 * LEASE
        {
            needed = needed.max(*index);
        }
        needed.max(log.membership) <= renewal.applied
    }

    /// Sends this cluster's pending proposals to the leader.
    pub(super) fn resend(&mut self) {
        for ticket in self.proposals.expired(self.now) {
            let text = match self.leader() {
                Some(_) => "the quorum did not decide in time; check whether it decided later",
                None => "the quorum has no majority now, so nothing can be decided",
            };
            self.complete_proposal(ticket, Err(text.to_owned()));
        }
        let Some(leader) = self.leader().map(|leader| leader.id) else { return };
        let is_ready = |proposal: &&Proposal| self.may_send(proposal) && self.rules_allow(&proposal.command.action);
        for Proposal { command, origin, .. } in Vec::from_iter(self.proposals.due(self.now).filter(is_ready).cloned()) {
            self.proposals.on_sent(command.ticket, self.now);
            let has_stepped_down = origin == Origin::Handover;
            if leader == self.me.id {
                self.handle_proposal(leader, command, has_stepped_down);
                continue;
            }
            let wish =
                wire::Wish { ticket: command.ticket, order: Some((&command).into()), is_yielded: has_stepped_down };
            match has_stepped_down {
                true => self.send(leader, Body::Wish(wish)),
                false => self.send_now(leader, Body::Wish(wish)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use replicator_types::{ids::ClusterId, time::Timestamp, version::FailoverVersion};

    use super::*;
    use crate::{
        governed::Ownership,
        member::Identity,
        peer::{Peer, Versions},
        policy::{Mode, Policy},
        timing::MonotonicTime,
    };

    fn peer(id: u64, name: &str) -> Peer {
        Peer { id: MemberId(id), name: name.into(), address: String::new(), versions: None, joined: 0 }
    }

    #[test]
    fn a_cluster_accepts_a_lease_only_when_a_restart_would_not_forget_that_it_needs_one() {
        let me = Peer { versions: Some(Versions { initial: ClusterId(1), increment: 10 }), ..peer(1, "a") };
        let mut member = Member::new(
            Identity { me, store_incarnation: 1, is_restored: false, is_multi_host: false },
            None,
            7,
            MonotonicTime::default(),
        )
        .unwrap();
        member.bootstrap();
        let (id, placement) = (NamespaceId::from_bytes([1; 16]), Placement::whole("a".into(), FailoverVersion(1)));
        let policy = Policy { mode: Mode::Automatic, ..Policy::default() };
        let governed = Governed::new("shop".into(), policy, placement.clone(), 2, Timestamp::ZERO);
        Arc::make_mut(&mut member.node.mut_store().decisions).namespaces.insert(id, governed);
        member.handle_record(id, Some(placement));
        assert_eq!(member.decisions().namespaces[&id].home().ownership, Ownership::Unleased);
        member.outbox.decided = member.decisions().clone();
        member.accept();
        assert_eq!(member.decisions().namespaces[&id].home().ownership, Ownership::Held(member.incarnation));
    }

    #[test]
    fn a_grant_counts_from_its_response_however_long_ago_the_last_tick_was() {
        let identity =
            Identity { me: peer(1, "witness"), store_incarnation: 1, is_restored: false, is_multi_host: false };
        let mut member = Member::new(identity, None, 7, MonotonicTime::default()).unwrap();
        member.bootstrap();
        Arc::make_mut(&mut member.node.mut_store().decisions).members.insert(MemberId(2), peer(2, "a"));
        let body = Some(Body::Renewal(wire::Renewal { cluster: "a".into(), number: 1, applied: 5 }));
        let asked = MonotonicTime(Duration::from_secs(10));
        member
            .handle_packet(asked, &wire::Packet { group: member.group.id, from: 2, to: 1, body, ..Default::default() })
            .unwrap();
        assert!(member.grants.blocks_takeover(&"a".into(), 6, asked + (LEASE - Duration::from_millis(1))));
    }
}
