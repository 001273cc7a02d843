//! A member's status reports, and the lease of its cluster.

use proto::meridian::quorum::v1::{self as wire, packet::Body};
use replicator_types::{
    defects::{Defect, planted},
    version::ClusterName,
};

use super::{Member, Wish};
use crate::{
    decisions::{MemberId, Tenancy},
    order::{Move, Order, What},
    timing::{AGAIN, LEASE, YIELDED},
};

impl Member {
    /// Requests a lease renewal, and sends this member's report.
    pub(super) fn renew(&mut self) {
        self.own.applied = self.outbox.decided.index;
        let clusters = self.decisions().members.values().filter(|peer| peer.versions.is_some());
        let promised =
            clusters.map(|peer| peer.name.clone()).filter(|name| self.promises.bind(name, u64::MAX, self.now));
        self.own.promised = promised.collect();
        self.reports.hear(self.me.id, self.now, self.own.clone());
        let others: Vec<_> = self.decisions().members.keys().copied().filter(|id| *id != self.me.id).collect();
        let renewal = wire::Renewal {
            cluster: self.me.name.to_string(),
            number: self.lease.ask(self.now),
            applied: self.outbox.decided.index,
        };
        let asks = self.wants_lease();
        if asks && self.is_voter(self.me.id) && self.would_promise(&renewal) {
            self.promises.give(&self.me.name, renewal.applied, self.now);
            self.lease.grant(self.me.id, renewal.number, self.now);
        }
        for other in others {
            if asks && self.is_voter(other) {
                self.tell(other, Body::Renewal(renewal.clone()));
            }
            self.tell(other, Body::Report((&self.own).into()));
        }
    }

    /// A cluster whose store is down cannot apply the log, so it may not understand a request to step down. It lets its
    /// lease expire instead, so that the quorum can take over its namespaces.
    fn wants_lease(&self) -> bool {
        let is_dead = self.own.trouble.as_ref().is_some_and(|trouble| trouble.is_down && LEASE <= trouble.lasted);
        self.me.versions.is_some() && (!is_dead || planted(Defect::LeaseOutlivesTheStore))
    }

    pub(super) fn answer(&mut self, from: MemberId, renewal: &wire::Renewal) {
        let cluster = self.decisions().members.get(&from).filter(|peer| peer.name.as_str() == renewal.cluster);
        let Some(cluster) = cluster.map(|peer| peer.name.clone()) else { return };
        if self.would_promise(renewal) {
            self.promises.give(&cluster, renewal.applied, self.now);
            self.tell(from, Body::Grant(wire::Grant { number: renewal.number }));
        }
    }

    /// Whether a cluster has applied enough of the log to know of all takeovers from it, and the current voters.
    pub(super) fn would_promise(&self, renewal: &wire::Renewal) -> bool {
        if planted(Defect::StaleMemberIsBelieved) {
            return true;
        }
        let (log, cluster) = (self.node.store(), ClusterName::from(renewal.cluster.as_str()));
        let mut needed = log.decisions.deposed.get(&cluster).copied().unwrap_or(0);
        for (index, order) in log.waiting() {
            if order.seized_from() == Some(&cluster) || order.is_membership() {
                needed = needed.max(index);
            }
        }
        if let Some((index, heard)) = self.sought.get(&cluster)
            && self.now.since(*heard) < 2 * LEASE
        {
            needed = needed.max(*index);
        }
        needed.max(log.membership) <= renewal.applied
    }

    /// Accepts the namespaces for which this cluster is active, or is active again.
    pub(super) fn accept(&mut self) {
        if self.group == 0 || self.me.versions.is_none() {
            return;
        }
        let decisions = self.decisions().clone();
        for (id, governed) in &decisions.namespaces {
            let Some((active, version)) = self.records.get(id) else { continue };
            // Once the cluster has accepted, the namespace may be taken over. So the need for a lease must survive a
            // restart.
            let durable = self.outbox.decided.namespaces.get(id);
            let is_stored = durable.is_some_and(|durable| durable.governed_from == governed.governed_from);
            if !is_stored && !planted(Defect::LeaseIsAcceptedEarly) {
                continue;
            }
            let is_here = *active == self.me.name;
            let is_known = governed.holder == self.me.name && governed.version == *version;
            let given_up = self.yielded.get(id).map(|(_, since)| self.now.since(*since));
            let is_held = !decisions.is_leased(governed) || governed.tenancy == Tenancy::Held(self.incarnation);
            let is_settled = is_known && is_held && given_up.is_none();
            // If no cluster takes over a namespace after this one stepped down, this one reclaims it.
            if !is_here || *version < governed.version || is_settled || given_up.is_some_and(|ago| ago < YIELDED) {
                continue;
            }
            let is_wanted = |wish: &Wish| match &wish.order.what {
                What::Accept { namespace, revision, .. } | What::Move(Move { namespace, revision, .. }) => {
                    namespace == id && *revision == governed.revision
                }
                _ => false,
            };
            if self.wishes.values().any(is_wanted) {
                continue;
            }
            let (namespace, revision, version) = (*id, governed.revision, *version);
            let is_taken = governed.holder != self.me.name && governed.tenancy != Tenancy::Free;
            let what = match is_taken {
                // The namespace was failed over without the quorum.
                true => What::Move(Move {
                    namespace,
                    revision,
                    from: governed.holder.clone(),
                    to: self.me.name.clone(),
                    version,
                    is_seizure: false,
                    // An operator ordered the failover.
                    is_complete: true,
                }),
                false => What::Accept {
                    namespace,
                    revision,
                    by: self.me.name.clone(),
                    incarnation: self.incarnation,
                    version,
                },
            };
            let why = if is_known { String::new() } else { "it was moved without the quorum".to_owned() };
            let (at, who, ticket) = (self.wall, self.me.name.to_string(), self.entropy.next_u64() | 1);
            self.want(Order { at, who, why, ticket, what }, false, false);
        }
    }

    /// Sends this cluster's pending proposals to the leader.
    pub(super) fn resend(&mut self) {
        let late: Vec<u64> =
            self.wishes.iter().filter(|(_, wish)| wish.until <= self.now).map(|(ticket, _)| *ticket).collect();
        for ticket in late {
            let led = self.leader().is_some();
            let text = match led {
                true => "the quorum did not decide in time; check whether it decided later",
                false => "the quorum has no majority now, so nothing can be decided",
            };
            self.settle(ticket, Err(text.to_owned()));
        }
        let Some(leader) = self.leader().map(|leader| leader.id) else { return };
        let due = |wish: &Wish| wish.sent.is_none_or(|sent| AGAIN <= self.now.since(sent));
        let due: Vec<Wish> = self.wishes.values().filter(|wish| due(wish)).cloned().collect();
        for wish in due {
            if let Some(known) = self.wishes.get_mut(&wish.order.ticket) {
                known.sent = Some(self.now);
            }
            if leader == self.me.id {
                self.consider(leader, wish.order, wish.is_yielded);
            } else {
                let order = Some((&wish.order).into());
                let body = wire::Wish { ticket: wish.order.ticket, order, is_yielded: wish.is_yielded };
                match wish.is_yielded {
                    true => self.send(leader, Body::Wish(body)),
                    false => self.tell(leader, Body::Wish(body)),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use replicator_types::{
        ids::{ClusterId, NamespaceId},
        time::Timestamp,
        version::FailoverVersion,
    };

    use super::*;
    use crate::{
        decisions::{Governed, Peer, Versions},
        member::Identity,
        policy::{Mode, Policy},
        timing::Steady,
    };

    fn peer(id: u64, name: &str) -> Peer {
        Peer { id: MemberId(id), name: name.into(), address: String::new(), versions: None, joined: 0 }
    }

    #[test]
    fn a_cluster_accepts_a_lease_only_when_a_restart_would_not_forget_that_it_needs_one() {
        let me = Peer { versions: Some(Versions { initial: ClusterId(1), increment: 10 }), ..peer(1, "a") };
        let mut member = Member::new(Identity { me, life: 1, is_restored: false }, None, 7, Steady::default()).unwrap();
        member.found();
        let (id, version) = (NamespaceId::from_bytes([1; 16]), FailoverVersion(1));
        let governed = Governed {
            name: "shop".into(),
            policy: Policy { mode: Mode::Automatic, ..Policy::default() },
            holder: "a".into(),
            version,
            revision: 2,
            tenancy: Tenancy::Free,
            since: Timestamp::ZERO,
            is_paused: false,
            governed_from: 2,
            partner: None,
        };
        Arc::make_mut(&mut member.node.mut_store().decisions).namespaces.insert(id, governed);
        member.handle_record(id, Some(("a".into(), version)));
        assert_eq!(member.decisions().namespaces[&id].tenancy, Tenancy::Free);
        member.outbox.decided = member.decisions().clone();
        member.accept();
        assert_eq!(member.decisions().namespaces[&id].tenancy, Tenancy::Held(member.incarnation));
    }

    #[test]
    fn a_promise_counts_from_its_answer_however_long_ago_the_last_tick_was() {
        let identity = Identity { me: peer(1, "witness"), life: 1, is_restored: false };
        let mut member = Member::new(identity, None, 7, Steady::default()).unwrap();
        member.found();
        Arc::make_mut(&mut member.node.mut_store().decisions).members.insert(MemberId(2), peer(2, "a"));
        let body = Some(Body::Renewal(wire::Renewal { cluster: "a".into(), number: 1, applied: 5 }));
        let asked = Steady(Duration::from_secs(10));
        member.handle_packet(asked, &wire::Packet { group: member.group, from: 2, to: 1, body, sender: None }).unwrap();
        assert!(member.promises.bind(&"a".into(), 6, asked + (LEASE - Duration::from_millis(1))));
    }
}
