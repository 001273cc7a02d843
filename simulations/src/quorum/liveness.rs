//! Checks that the quorum's namespaces are served after the last fault.

use std::time::Duration;

use quorum::{Durability, Governed, Ownership, Share};

use super::{
    BEGIN, Event, HEALTHY_PERIOD, LIVENESS_CHECKS, LIVENESS_INTERVAL, QuorumWorld,
    host::Host,
    namespace,
    parts::{PARTS, ids_of, position_of},
    regions,
};
use crate::exemption::Exemption;

impl QuorumWorld {
    /// One of at least three members has been down for a while, so every namespace with automatic failover must be
    /// served.
    pub(super) fn check_liveness(&mut self, mut silent: Vec<[u32; PARTS]>) {
        // The majority is that of the newest configuration: a member that is behind counts too few voters.
        let writable = self.hosts.iter().filter(|host| host.can_write());
        let living = writable.rev().max_by_key(|host| host.decisions().map(|decisions| decisions.index));
        let Some(decisions) = living.and_then(Host::decisions) else {
            return self.coverage.exemptions.hit(Exemption::QuorumWithoutMajority);
        };
        // Members that lost their disks do not count, even if their processes are up.
        let votes = |id| living.is_some_and(|host| host.knows_voter(id));
        let present = self.hosts.iter().filter(|host| host.can_write() && host.id().is_some_and(votes)).count();
        let has_majority = decisions.members.keys().filter(|id| votes(**id)).count() < 2 * present;
        self.coverage.exemptions.hit_if(!has_majority, Exemption::QuorumWithoutMajority);
        if !has_majority || !living.is_some_and(Host::has_leader) {
            if has_majority {
                self.fail(IS_SERVED, "the quorum has no leader, though a majority of its members is up".into());
            }
            return;
        }
        for (number, part) in self.all_parts() {
            let Some(governed) = decisions.namespaces.get(&namespace(number)) else { continue };
            let (silent, share) =
                (&mut silent[number][part], &governed.share_at(position_of(part)).only(&ids_of(part)));
            // If the store with the only current copy was replaced, the namespace waits for an operator.
            let is_in_sync =
                |host: &Host| share.lost.is_empty() && host.id().is_some_and(|id| share.in_sync.contains(&id));
            let has_lost_writes = !share.lost.is_empty() || decisions.has_lost_share(governed, &share.cluster);
            // The same if the final sleep has taken the replica out of the in-sync set before the store died.
            let death = BEGIN + self.plan.duration + HEALTHY_PERIOD;
            let died_unprotected = governed.policy.is_lossless()
                && self.has_replica_overslept(governed, share)
                && share
                    .unprotected_since
                    .zip(self.plan.store_dies)
                    .is_some_and(|(since, later)| since <= death && death.since(since) <= later)
                && self.hosts.iter().any(|it| it.name == share.cluster && it.has_lost_store);
            let is_lost = (has_lost_writes || died_unprotected)
                && !self
                    .hosts
                    .iter()
                    .any(|it| it.can_write() && is_in_sync(it) && governed.policy.order.contains(&it.name));
            let possible_copies =
                self.hosts.iter().filter(|it| it.can_write() && governed.policy.order.contains(&it.name));
            let may_wait = governed.policy.durability == Durability::RemoteOrWait && possible_copies.count() < 2
                || self.needs_evacuated(&decisions, (governed, share), has_lost_writes)
                || is_lost;
            if !decisions.is_leased(governed) || share.ownership == Ownership::Unleased || may_wait {
                self.coverage.exemptions.hit_if(decisions.is_leased(governed), Exemption::QuorumNamespaceMayWait);
                continue;
            }
            self.coverage.hit("path: quorum survives a lost member");
            let stray = share.sync_replica.as_ref().filter(|replica| !governed.policy.order.contains(replica));
            let is_served = (0..self.plan.clusters).any(|cluster| {
                let host = &self.hosts[cluster];
                host.can_write()
                    && host.serving_version(number, part, self.now).is_some()
                    && host.writes[number].is_served(part, self.now)
            });
            let is_apart = self.is_apart_from_group(&decisions, governed);
            *silent = if is_served && stray.is_none() && !is_apart { 0 } else { *silent + 1 };
            // A namespace that is failing over is served a moment later.
            if let Some(stray) = stray.filter(|_| LIVENESS_CHECKS <= *silent) {
                self.fail(
                    REPLICA_IS_IN_ORDER,
                    format!("{stray} confirms the writes of namespace {number}: {governed:?}"),
                );
            } else if is_apart && LIVENESS_CHECKS <= *silent {
                self.fail(
                    regions::GROUP_MOVES_AS_ONE,
                    format!("namespace {number} is not with its group: {decisions:?}"),
                );
            } else if LIVENESS_CHECKS <= *silent {
                let why: Vec<String> =
                    self.hosts.iter().map(|host| host.explain_unserved(number, part, self.now)).collect();
                self.fail(IS_SERVED, format!("no cluster serves namespace {number}: {governed:?}; {why:?}"));
            }
        }
        if self.plan.faults.is_empty() && self.failovers > self.requested_failovers + self.plan.namespaces as u64 {
            let text = format!("{} failovers, of which {} were requested", self.failovers, self.requested_failovers);
            self.fail(NO_NEEDLESS_FAILOVER, text);
        }
        self.events.put(self.now + LIVENESS_INTERVAL, Event::CheckLiveness(silent));
    }

    /// Whether the final sleep has given the active cluster a reason to drop its replica: a standby has slept for about the replica's
    /// timeout while a majority was awake.
    fn has_replica_overslept(&self, governed: &Governed, share: &Share) -> bool {
        let mut sleeps = Vec::from_iter(self.hosts.iter().map(|host| host.final_sleep));
        sleeps.sort_unstable();
        let majority_wakes = sleeps[sleeps.len() / 2];
        // A majority that is silent for less than that cannot be told from one that is awake.
        let blameless = if majority_wakes <= UNNOTICED_SILENCE { Duration::ZERO } else { majority_wakes };
        let mut standbys =
            self.hosts.iter().filter(|it| it.name != share.cluster && governed.policy.order.contains(&it.name));
        standbys.any(|host| blameless + governed.policy.replica_timeout() <= host.final_sleep + CONFIRMATION_TIME)
    }
}

/// The quorum's timeout of a link.
const UNNOTICED_SILENCE: Duration = Duration::from_millis(1_200);
/// From a replica's waking until the active cluster has seen its confirmation, and from a write until the replica's sleep.
const CONFIRMATION_TIME: Duration = Duration::from_millis(1_000);

const IS_SERVED: &str = "a namespace with automatic failover is served while a majority of the members is up";
const REPLICA_IS_IN_ORDER: &str = "a cluster that leaves a policy stops being its synchronous replica";
const NO_NEEDLESS_FAILOVER: &str = "no namespace fails over without a reason";
