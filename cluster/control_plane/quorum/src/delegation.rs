//! How the hosts of a multi-host cluster share its member's lease.
//!
//! One host runs the member. Every host, that one included, serves calls by its own copy of the [`LeaseState`], which it
//! renews with the member. A copy is valid for [`LEASE`], counted on the host's clock from when it asked, and its lease
//! never outlasts the cluster's. So a forced takeover needs nothing more.
//!
//! A step-down, or the knowledge that a namespace needs a lease, is *settled* when it is durable and every host has
//! either confirmed it or lost its older copy to expiry. Only then does the member tell the quorum of it.

use std::collections::{BTreeMap, VecDeque};

use proto::meridian::{internal::v1 as internal, quorum::v1 as wire};
use replicator_types::{
    ids::NamespaceId,
    time::{duration, proto_duration},
    version::FailoverVersion,
};

use crate::{
    lease_state::{LeaseState, StepDown},
    timing::{DRIFT, LEASE, MonotonicTime},
    wire::{Malformed, namespace_bytes, namespace_of, placement_of},
};

/// What limits the namespaces that a cluster may serve, apart from its lease.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Restrictions {
    /// The applied log index.
    pub(crate) index: u64,
    pub(crate) stepped_down: BTreeMap<NamespaceId, StepDown>,
}

/// The member's record of the copies that hosts hold.
#[derive(Debug)]
pub(crate) struct Delegations {
    /// Until this time, hosts may hold copies from an earlier process of the member.
    unknown_until: MonotonicTime,
    /// For each host, the sequence number that it has confirmed, and when its last copy expires.
    hosts: BTreeMap<u128, (u64, MonotonicTime)>,
    /// The number of the last change.
    sequence: u64,
    /// The last changes, oldest first, each with the time at which all older copies have expired.
    unsettled: VecDeque<(Restrictions, MonotonicTime)>,
    settled: Restrictions,
}

impl Delegations {
    /// The state of a starting member, whose predecessors have settled the log up to `index`.
    pub(crate) fn new(index: u64, unknown_until: MonotonicTime) -> Self {
        let settled = Restrictions { index, ..Restrictions::default() };
        Self { unknown_until, hosts: BTreeMap::new(), sequence: 0, unsettled: VecDeque::new(), settled }
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn settled(&self) -> &Restrictions {
        &self.settled
    }

    /// Whether an earlier process of the member, or a copy from it, may still have an effect.
    pub(crate) fn has_predecessor(&self, now: MonotonicTime) -> bool {
        now < self.unknown_until
    }

    /// Records that a host has applied the changes up to `confirmed`, and gets a new copy.
    pub(crate) fn renew(&mut self, host: u128, confirmed: u64, now: MonotonicTime) {
        let (known, until) = self.hosts.entry(host).or_default();
        (*known, *until) = (confirmed.max(*known), now + LEASE);
    }

    /// Records the durable restrictions, which every later copy has. Returns whether more of them are settled.
    pub(crate) fn advance(&mut self, durable: Restrictions, now: MonotonicTime) -> bool {
        if *self.unsettled.back().map_or(&self.settled, |(last, _)| last) != durable {
            self.sequence += 1;
            self.unsettled.push_back((durable, now + LEASE));
        }
        self.hosts.retain(|_, (_, until)| now < *until);
        let confirmed = self.hosts.values().map(|(confirmed, _)| *confirmed).min().unwrap_or(self.sequence);
        let before = self.unsettled.len();
        while let Some((oldest, expired_at)) = self.unsettled.front()
            && !self.has_predecessor(now)
            && (*expired_at <= now || self.sequence - (self.unsettled.len() as u64) < confirmed)
        {
            self.settled = oldest.clone();
            self.unsettled.pop_front();
        }
        self.unsettled.len() < before
    }
}

impl LeaseState {
    /// Encodes a copy for a host. `has_decisions`: the host has these decisions already.
    pub(crate) fn to_wire(&self, has_decisions: bool, now: MonotonicTime) -> internal::RenewLeaseResponse {
        let forced = |(id, version): (&NamespaceId, &FailoverVersion)| wire::Accept {
            namespace_id: namespace_bytes(*id),
            failover_version: version.0,
            ..wire::Accept::default()
        };
        internal::RenewLeaseResponse {
            decisions: (!has_decisions).then(|| (&*self.decisions).into()),
            is_awaiting_readmission: self.is_awaiting_readmission,
            may_have_missed_resume: self.may_have_missed_resume,
            incarnation: self.incarnation,
            lease: self.lease.map(|until| proto_duration(until.since(now))),
            stepped_down: self.stepped_down.iter().map(|(id, it)| it.to_wire(*id)).collect(),
            forced: self.forced.iter().map(forced).collect(),
            moved: self
                .moved
                .iter()
                .map(|(id, it)| wire::Accept {
                    by: it.home().cluster.to_string(),
                    version_map: it.to_wire(),
                    ..forced((id, &it.home().version))
                })
                .collect(),
            sync_replicated_namespace_ids: self.sync_replicated.iter().copied().map(namespace_bytes).collect(),
            ..internal::RenewLeaseResponse::default()
        }
    }

    /// The copy that follows this one, from the response to a request that this host sent at `asked_at`.
    ///
    /// # Errors
    ///
    /// If the response is malformed.
    pub fn renewed(&self, response: &internal::RenewLeaseResponse, asked_at: MonotonicTime) -> Result<Self, Malformed> {
        let decisions = response.decisions.as_ref().map(TryFrom::try_from).transpose()?;
        let stepped_down = response.stepped_down.iter().map(StepDown::from_wire);
        let forced = response.forced.iter();
        let forced = forced.map(|it| Ok((namespace_of(&it.namespace_id)?, FailoverVersion(it.failover_version))));
        let moved = response.moved.iter().map(|it| {
            Ok((namespace_of(&it.namespace_id)?, placement_of(&it.by, it.failover_version, &it.version_map)?))
        });
        let sync_replicated = response.sync_replicated_namespace_ids.iter().map(|id| namespace_of(id));
        Ok(Self {
            decisions: decisions.map_or_else(|| self.decisions.clone(), std::sync::Arc::new),
            is_awaiting_readmission: response.is_awaiting_readmission,
            may_have_missed_resume: response.may_have_missed_resume,
            incarnation: response.incarnation,
            lease: response.lease.as_ref().map(|left| asked_at + duration(Some(left)).min(LEASE) - DRIFT),
            copy_expires_at: Some(asked_at + LEASE - DRIFT),
            stepped_down: stepped_down.collect::<Result<_, _>>()?,
            forced: forced.collect::<Result<_, _>>()?,
            moved: moved.collect::<Result<_, _>>()?,
            sync_replicated: sync_replicated.collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Denied;

    fn at(millis: u64) -> MonotonicTime {
        MonotonicTime(Duration::from_millis(millis))
    }

    /// The settled index after the log is durable up to `index`.
    fn settled(delegations: &mut Delegations, index: u64, now: u64) -> u64 {
        delegations.advance(Restrictions { index, ..Restrictions::default() }, at(now));
        delegations.settled().index
    }

    #[test]
    fn a_change_is_settled_when_every_host_has_confirmed_it() {
        let mut delegations = Delegations::new(0, at(0));
        delegations.renew(1, 0, at(0));
        delegations.renew(2, 0, at(0));
        assert_eq!(settled(&mut delegations, 7, 10), 0);
        assert_eq!(settled(&mut delegations, 8, 20), 0);
        delegations.renew(1, 2, at(30));
        assert_eq!(settled(&mut delegations, 8, 30), 0);
        delegations.renew(2, 1, at(40));
        assert_eq!(settled(&mut delegations, 8, 40), 7);
    }

    #[test]
    fn a_host_that_does_not_confirm_delays_a_change_until_its_older_copy_has_expired() {
        let mut delegations = Delegations::new(0, at(0));
        delegations.renew(1, 0, at(0));
        assert_eq!(settled(&mut delegations, 7, 500), 0);
        assert_eq!(settled(&mut delegations, 7, 2_999), 0);
        assert_eq!(settled(&mut delegations, 7, 3_000), 7, "it is silent");

        delegations.renew(1, 1, at(4_000));
        assert_eq!(settled(&mut delegations, 8, 4_000), 7);
        delegations.renew(1, 1, at(6_000));
        assert_eq!(settled(&mut delegations, 8, 6_999), 7);
        assert_eq!(settled(&mut delegations, 8, 7_000), 8, "it asks, and gets no response");
    }

    #[test]
    fn nothing_new_is_settled_while_copies_of_an_earlier_member_may_be_valid() {
        let mut delegations = Delegations::new(5, at(5_000));
        assert_eq!(settled(&mut delegations, 7, 0), 5);
        assert_eq!(settled(&mut delegations, 7, 4_999), 5);
        assert_eq!(settled(&mut delegations, 7, 5_000), 7);
    }

    #[test]
    fn a_copy_counts_from_the_request_on_the_clock_of_its_host() {
        let original = LeaseState { lease: Some(at(902_000)), ..LeaseState::default() };
        let copy = LeaseState::default().renewed(&original.to_wire(false, at(900_000)), at(100)).unwrap();
        assert_eq!(copy.lease, Some(at(2_100) - DRIFT));
        let record = replicator_types::placement::Placement::whole("a".into(), FailoverVersion(1));
        let check = |now| copy.check(&"a".into(), (NamespaceId::from_bytes([1; 16]), &record), None, now);
        assert_eq!(check(at(3_099) - DRIFT), Ok(()));
        assert_eq!(check(at(3_100) - DRIFT), Err(Denied::CopyExpired), "the namespace may have got a policy since");
    }
}
