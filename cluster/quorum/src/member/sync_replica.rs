//! Manages the synchronous replicas of this cluster's namespaces, which receive each write before it is acknowledged.
//!
//! The shards first start waiting for a replica. Only when it also has all earlier writes does the quorum record it:
//! from then on no other cluster may take over the namespace automatically. In the other direction, the quorum first
//! decides that there is no synchronous replica, and only then do the shards stop waiting.

use std::collections::BTreeSet;

use replicator_types::{
    defects::{Defect, planted},
    ids::NamespaceId,
    version::ClusterName,
};

use super::{Member, Output, Proposal};
use crate::{
    command::{Action, Command},
    decisions::{Governed, Ownership},
    policy::Durability,
    reports::SyncReplica,
    timing::{MonotonicTime, SYNC_REPLICA_BACKOFF},
};

/// What is known about this cluster's shards, for one namespace.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SyncReplicaState {
    /// The shards are being switched to another synchronous replica.
    is_changing: bool,
    /// How often this cluster has checked the shards since then.
    checks: u8,
    /// The revision at which the replica was proposed to the quorum, which may still commit it.
    proposed_at: Option<u64>,
    /// A synchronous replica was late. None is selected until this time.
    backoff_until: Option<MonotonicTime>,
}

impl SyncReplicaState {
    /// Whether the last check certainly happened after the last change.
    fn is_known(&self) -> bool {
        !self.is_changing && 1 < self.checks
    }
}

/// Whether a synchronous replica has every write that was ever acknowledged.
fn is_complete(sync_replica: &SyncReplica) -> bool {
    sync_replica.is_complete || planted(Defect::PartnerIsNamedTooEarly)
}

impl Member {
    /// Reports that this cluster's shards wait for the synchronous replica that [`Output::SetSyncReplica`] named.
    pub fn handle_sync_replica_set(&mut self, namespace: NamespaceId) {
        let state = self.sync_replica_states.entry(namespace).or_default();
        (state.is_changing, state.checks) = (false, 0);
    }

    fn backoff_until(&self, namespace: NamespaceId) -> Option<MonotonicTime> {
        self.sync_replica_states.get(&namespace).and_then(|state| state.backoff_until)
    }

    /// Counts another check of the shards.
    pub(super) fn count_shard_check(&mut self) {
        for namespace in self.own_report.statuses.keys() {
            let state = self.sync_replica_states.entry(*namespace).or_default();
            state.checks = state.checks.saturating_add(1);
        }
    }

    /// Namespaces whose shards wait for a synchronous replica.
    pub(super) fn sync_replicated(&self) -> BTreeSet<NamespaceId> {
        let known = self.sync_replica_states.iter().filter(|(_, state)| state.is_known());
        known.map(|(namespace, _)| *namespace).filter(|namespace| self.enforced(*namespace).is_some()).collect()
    }

    fn enforced(&self, namespace: NamespaceId) -> Option<&SyncReplica> {
        self.own_report.statuses.get(&namespace)?.sync_replica.as_ref()
    }

    /// Reconciles the shards and the quorum with the desired synchronous replica.
    pub(super) fn reconcile_sync_replicas(&mut self) {
        if self.me.versions.is_none() {
            return;
        }
        let decisions = self.decisions().clone();
        for (id, governed) in &decisions.namespaces {
            let is_leased = decisions.is_leased(governed);
            let is_accepted = governed.ownership == Ownership::Held(self.incarnation) || !is_leased;
            let is_known = self.sync_replica_states.get(id).is_some_and(SyncReplicaState::is_known);
            if governed.active_cluster != self.me.name
                || !is_accepted
                || !is_known
                || self.stepped_down.contains_key(id)
            {
                continue;
            }
            let enforced = self.enforced(*id).cloned();
            if enforced.as_ref().is_some_and(|sync_replica| sync_replica.is_late)
                && let Some(state) = self.sync_replica_states.get_mut(id)
            {
                state.backoff_until = Some(self.now + SYNC_REPLICA_BACKOFF);
            }
            let desired = if is_leased { self.desired_sync_replica(*id, governed, enforced.as_ref()) } else { None };
            let name = enforced.as_ref().map(|sync_replica| &sync_replica.name);
            let is_proposed =
                self.sync_replica_states.get(id).is_some_and(|state| state.proposed_at == Some(governed.revision));
            match (&governed.sync_replica, &enforced) {
                // The shards disagree with the quorum, whose record is what callers were guaranteed.
                (Some(sync_replica), _) if name != Some(sync_replica) => {
                    self.change_sync_replica(*id, Some(sync_replica.clone()))
                }
                (Some(sync_replica), _) if desired.as_ref() != Some(sync_replica) => {
                    self.propose_sync_replica(*id, governed, None)
                }
                (Some(_), _) => {}
                (None, _) if name != desired.as_ref() && is_proposed => self.propose_sync_replica(*id, governed, None),
                (None, _) if name != desired.as_ref() => self.change_sync_replica(*id, desired),
                (None, Some(sync_replica)) if is_complete(sync_replica) && !sync_replica.is_late => {
                    self.propose_sync_replica(*id, governed, desired);
                }
                (None, _) => {}
            }
        }
    }

    fn change_sync_replica(&mut self, namespace: NamespaceId, sync_replica: Option<ClusterName>) {
        let state = self.sync_replica_states.entry(namespace).or_default();
        (state.is_changing, state.checks) = (true, 0);
        self.outbox.push_now(Output::SetSyncReplica(namespace, sync_replica));
    }

    /// The desired synchronous replica: the current one while it is healthy and in the policy, otherwise the first
    /// eligible cluster.
    fn desired_sync_replica(
        &self,
        id: NamespaceId,
        governed: &Governed,
        enforced: Option<&SyncReplica>,
    ) -> Option<ClusterName> {
        let durability = governed.policy.durability;
        if durability == Durability::Local {
            return None;
        }
        let evaluator = self.evaluator();
        let enforced = enforced.filter(|sync_replica| governed.policy.order.contains(&sync_replica.name));
        let is_healthy =
            |name: &ClusterName| *name != self.me.name && evaluator.replica_problem(id, governed, name).is_none();
        let known = enforced
            .filter(|sync_replica| !sync_replica.is_late && is_healthy(&sync_replica.name))
            .map(|sync_replica| &sync_replica.name);
        let near = self.own_report.statuses.get(&id).map(|status| &status.nearly_caught_up);
        let is_backing_off = self.backoff_until(id).is_some_and(|until| self.now < until);
        let mut order = governed.policy.order.iter();
        let next =
            order.find(|name| !is_backing_off && near.is_some_and(|near| near.contains(name)) && is_healthy(name));
        match known.or(next) {
            // Waiting for an unavailable replica is better than waiting for none.
            None if durability == Durability::RemoteOrWait => {
                let first = governed.policy.order.iter().find(|name| **name != self.me.name);
                enforced.map(|sync_replica| &sync_replica.name).or(first).cloned()
            }
            found => found.cloned(),
        }
    }

    fn propose_sync_replica(&mut self, namespace: NamespaceId, governed: &Governed, sync_replica: Option<ClusterName>) {
        let (revision, ours) = (governed.revision, sync_replica.clone());
        let action = Action::SetSyncReplica { namespace, revision, sync_replica: ours };
        if self.proposals.values().any(|proposal: &Proposal| proposal.command.action == action) {
            return;
        }
        if sync_replica.is_some()
            && let Some(state) = self.sync_replica_states.get_mut(&namespace)
        {
            state.proposed_at = Some(revision);
        }
        let reason = match &sync_replica {
            Some(_) => "it has everything that was acknowledged".to_owned(),
            None => {
                format!("cluster {} no longer confirms writes", governed.sync_replica.as_ref().unwrap_or(&self.me.name))
            }
        };
        let (at, requester, ticket) = (self.wall, self.me.name.to_string(), self.entropy.next_u64() | 1);
        self.enqueue_proposal(Command { at, requester, reason, ticket, action }, false, false);
    }
}
