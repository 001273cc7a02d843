//! Checks what the quorum does about evacuated clusters and groups of namespaces.

use quorum::{Decisions, Durability, Governed, Kind, Share};
use replicator::version::ClusterName;

use super::{QuorumWorld, namespace};

impl QuorumWorld {
    /// Checks the failovers that the quorum has decided by itself since `before`.
    pub(super) fn check_automatic_failovers(&mut self, before: &Decisions, decisions: &Decisions) {
        for entry in decisions.journal.iter().filter(|it| before.index < it.index && it.requester == "the quorum") {
            if let Kind::FailedOver { to, .. } = &entry.kind {
                // A cluster that still has a share of the namespace takes the share of a restored cluster, evacuated or not.
                let has_share =
                    before.namespaces.values().any(|it| it.name == entry.subject && it.shares.contains_key(to));
                // So does a replica that a third cluster could have succeeded.
                let was_last_replica = before.namespaces.values().filter(|it| it.name == entry.subject).any(|it| {
                    let mut sources = it.shares.values().filter(|share| share.ids.overlaps(&entry.ids));
                    let is_replica = sources.any(|share| before.is_in_sync(&share.only(&entry.ids), to));
                    it.policy.is_lossless() && 3 <= it.policy.order.len() && is_replica
                });
                if !(was_last_replica || has_share && entry.reason.ends_with("was restored from a backup")) {
                    self.check_target(to);
                }
                if entry.reason.starts_with("its group") {
                    self.coverage.hit("path: quorum failover of a group");
                }
            }
        }
    }

    /// Checks a cluster to which the quorum moves a namespace, or has it handed over.
    pub(super) fn check_target(&mut self, to: &ClusterName) {
        if self.plan.evacuated.is_some_and(|cluster| self.hosts[cluster].name == *to) {
            self.fail(EVACUATED_GETS_NOTHING, format!("the quorum moves a namespace to {to}"));
        }
    }

    /// Whether the cluster of a namespace is lost, and only the evacuated one could take it over, or what its group needs.
    pub(super) fn needs_evacuated(
        &self,
        decisions: &Decisions,
        (governed, share): (&Governed, &Share),
        has_lost_writes: bool,
    ) -> bool {
        let Some(evacuated) = self.plan.evacuated.map(|cluster| &self.hosts[cluster].name) else { return false };
        let is_up = |name: &ClusterName| self.hosts.iter().any(|host| host.name == *name && host.can_write());
        let mut targets = governed
            .policy
            .order
            .iter()
            .filter(|it| *it != evacuated && is_up(it) && decisions.may_promote(governed, share, it));
        let mut successors = governed.policy.order.iter().filter(|it| **it != share.cluster && *it != evacuated);
        let takes_over = governed.policy.is_lossless()
            && is_up(evacuated)
            && decisions.is_in_sync(share, evacuated)
            && successors.any(|it| is_up(it) && !decisions.has_lost_share(governed, it));
        !takes_over && (has_lost_writes || !is_up(&share.cluster)) && targets.all(|it| *it == share.cluster)
    }

    /// Whether a namespace is in another cluster than its group, although nothing keeps it from there.
    pub(super) fn is_apart_from_group(&self, decisions: &Decisions, governed: &Governed) -> bool {
        let Some(first) = decisions.namespaces.get(&namespace(0)).filter(|_| self.plan.is_grouped) else {
            return false;
        };
        let to = &first.home().cluster;
        let is_open = self
            .hosts
            .iter()
            .enumerate()
            .any(|(number, host)| host.name == *to && host.can_write() && Some(number) != self.plan.evacuated);
        let may_follow = decisions.is_leased(first) && is_open && governed.policy.order.contains(to);
        may_follow && governed.policy.durability == Durability::Local && governed.home().cluster != *to
    }
}

pub(super) const GROUP_MOVES_AS_ONE: &str = "the namespaces of a group end up in one cluster";
const EVACUATED_GETS_NOTHING: &str = "the quorum gives an evacuated cluster no namespace";
