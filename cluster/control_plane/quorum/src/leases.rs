//! The lease grants that this member has issued, and those that its cluster has received. The crate documentation
//! explains why leases are safe.

use std::collections::{BTreeMap, VecDeque};

use replicator_types::{
    defects::{Defect, planted},
    version::ClusterName,
};

use crate::{
    blame::Answered,
    peer::MemberId,
    timing::{DRIFT, LEASE, MonotonicTime},
};

/// The lease grants that this member has issued.
#[derive(Debug)]
pub(crate) struct LeaseGrants {
    /// For each cluster, when its grant expires and its applied index at the time of the grant. The cluster knows of
    /// all takeovers up to that index.
    given: BTreeMap<ClusterName, (MonotonicTime, u64)>,
    /// Until this time, the member must assume that any cluster holds a grant.
    unknown_until: MonotonicTime,
}

impl LeaseGrants {
    /// The state of a starting member, which does not remember its earlier grants.
    pub(crate) fn new(now: MonotonicTime) -> Self {
        let unknown_until = if planted(Defect::RestartForgetsLeaseGrant) { now } else { now + LEASE };
        Self { given: BTreeMap::new(), unknown_until }
    }

    /// Handles a change of voters. Leases that the previous voters granted remain valid for a while.
    pub(crate) fn handle_voter_change(&mut self, now: MonotonicTime) {
        self.unknown_until = self.unknown_until.max(now + LEASE);
    }

    pub(crate) fn grant(&mut self, to: &ClusterName, applied: u64, now: MonotonicTime) {
        self.given.insert(to.clone(), (now + LEASE, applied));
    }

    /// Whether a forced takeover from a cluster, in the entry at `index`, would violate a lease grant.
    pub(crate) fn blocks_takeover(&self, to: &ClusterName, index: u64, now: MonotonicTime) -> bool {
        let is_given = self.given.get(to).is_some_and(|(until, applied)| now < *until && *applied < index);
        now < self.unknown_until || is_given
    }
}

/// The lease grants that this cluster has received.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The numbers and send times of the latest lease requests.
    requests: VecDeque<(u64, MonotonicTime)>,
    next: u64,
    /// For each member, the send time of the latest request that it granted.
    granted: BTreeMap<MemberId, MonotonicTime>,
    /// For each member, when its latest grant arrived.
    heard: BTreeMap<MemberId, MonotonicTime>,
}

impl Lease {
    /// The state of a starting process. `first` must differ from the request numbers of other processes, because
    /// responses to those may still arrive.
    pub(crate) fn new(first: u64) -> Self {
        Self { requests: VecDeque::new(), next: first, granted: BTreeMap::new(), heard: BTreeMap::new() }
    }

    /// Starts a new lease request and returns its number.
    pub(crate) fn request(&mut self, now: MonotonicTime) -> u64 {
        self.next = self.next.wrapping_add(1);
        self.requests.push_back((self.next, now));
        if MAX_REQUESTS < self.requests.len() {
            self.requests.pop_front();
        }
        self.next
    }

    pub(crate) fn handle_grant(&mut self, from: MemberId, number: u64, now: MonotonicTime) {
        let Some((_, asked)) = self.requests.iter().find(|(asked, _)| *asked == number) else { return };
        let since = if planted(Defect::LeaseOutlastsGrant) { now } else { *asked };
        let known = self.granted.entry(from).or_default();
        *known = since.max(*known);
        self.heard.insert(from, now);
    }

    /// The latest grants of a majority of the voters.
    pub(crate) fn answered(&self, voters: &[u64]) -> Option<Answered> {
        Some(Answered { asked_at: of_majority(&self.granted, voters)?, heard_at: of_majority(&self.heard, voters)? })
    }

    /// When the lease that a majority of the voters has granted expires.
    pub(crate) fn until(&self, voters: &[u64]) -> Option<MonotonicTime> {
        of_majority(&self.granted, voters).map(|since| since + (LEASE - DRIFT))
    }
}

/// The latest time that enough voters for a lease have reached.
fn of_majority(times: &BTreeMap<MemberId, MonotonicTime>, voters: &[u64]) -> Option<MonotonicTime> {
    let mut times = Vec::from_iter(voters.iter().filter_map(|voter| times.get(&MemberId(*voter)).copied()));
    times.sort_unstable_by(|one, other| other.cmp(one));
    // Of two voters, each is in every majority, so one grant blocks a takeover.
    let needed = if voters.len() == 2 { 1 } else { voters.len() / 2 + 1 };
    times.get(needed - 1).copied()
}

/// How many requests may still be granted: more than are sent within one lease duration.
const MAX_REQUESTS: usize = 16;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(millis: u64) -> MonotonicTime {
        MonotonicTime(Duration::from_millis(millis))
    }

    #[test]
    fn a_lease_runs_from_the_request_that_a_majority_granted() {
        let mut lease = Lease::new(u64::MAX);
        let (first, second) = (lease.request(at(100)), lease.request(at(600)));
        let until = |lease: &Lease| lease.until(&[1, 2, 3]);
        lease.handle_grant(MemberId(1), second, at(600));
        assert_eq!(until(&lease), None, "one of three is no majority");
        lease.handle_grant(MemberId(2), first, at(900));
        assert_eq!(until(&lease), Some(at(100) + (LEASE - DRIFT)));
        lease.handle_grant(MemberId(3), second, at(700));
        assert_eq!(until(&lease), Some(at(600) + (LEASE - DRIFT)));
        lease.handle_grant(MemberId(2), 99, at(800));
        assert_eq!(until(&lease), Some(at(600) + (LEASE - DRIFT)), "nobody asked that");
    }

    #[test]
    fn a_grant_to_an_earlier_process_is_ignored() {
        let (mut before, mut after) = (Lease::new(7), Lease::new(70_000));
        let late = before.request(at(100));
        after.request(at(9_000));
        after.handle_grant(MemberId(1), late, at(9_001));
        assert_eq!(after.until(&[1]), None);
    }

    #[test]
    fn a_starting_member_may_have_granted_any_lease() {
        let (a, mut grants) = ("a".into(), LeaseGrants::new(at(0)));
        assert!(grants.blocks_takeover(&a, 7, at(2_999)) && !grants.blocks_takeover(&a, 7, at(3_000)));
        grants.grant(&a, 6, at(3_500));
        assert!(grants.blocks_takeover(&a, 7, at(6_499)) && !grants.blocks_takeover(&a, 7, at(6_500)));
        assert!(!grants.blocks_takeover(&a, 6, at(3_500)), "the cluster knows that it was seized");
        assert!(!grants.blocks_takeover(&"b".into(), 7, at(3_500)));
    }
}
