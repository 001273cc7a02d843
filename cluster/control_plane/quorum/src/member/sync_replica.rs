//! Chooses the synchronous replicas of this cluster's shares, and takes the steps of [`crate::in_sync`].

use std::{collections::BTreeSet, time::Duration};

use replicator_types::{ids::NamespaceId, version::ClusterName};

use super::Member;
use crate::{
    blame::{Blame, blame},
    command::{Accept, Action, Command, MovedIds, SetSyncReplica},
    evaluation::Judged,
    governed::{Governed, Ownership, Share},
    in_sync::{Enforced, Replicas, Step},
    member::outbox::Output,
    policy::Durability,
    reports::NamespaceStatus,
};

impl Member {
    /// Reports that this cluster's shards wait for the replicas that [`Output::SetSyncReplica`] named.
    pub fn handle_sync_replica_set(&mut self, namespace: NamespaceId) {
        let state = self.sync_replica_states.entry(namespace).or_default();
        (state.is_changing, state.checks) = (false, 0);
    }

    /// Counts another check of the shards.
    pub(super) fn count_shard_check(&mut self) {
        for (namespace, status) in &self.own_report.statuses {
            let state = self.sync_replica_states.entry(*namespace).or_default();
            state.checks = state.checks.saturating_add(1);
            if status.is_replica_late && state.late_since.is_none() {
                // The answer to this renewal shows whose fault that is.
                self.renewed = None;
            }
            state.late_since = status.is_replica_late.then(|| state.late_since.unwrap_or(self.now));
        }
    }

    /// Records that a proposal of this process has taken effect. Its new revision voids all earlier ones.
    pub(super) fn on_own_entry(&mut self, action: &Action) {
        if let Action::Accept(Accept { namespace, .. }) | Action::SetSyncReplica(SetSyncReplica { namespace, .. }) =
            action
        {
            let state = self.sync_replica_states.entry(*namespace).or_default();
            (state.is_fenced, state.is_leaving) = (true, false);
        }
    }

    /// Whether the replica is late through no fault of this cluster's network.
    fn is_replica_to_blame(&self, Judged { namespace, governed, .. }: Judged<'_>) -> bool {
        let late_since = self.sync_replica_states.get(&namespace).and_then(|state| state.late_since);
        let timeout = governed.policy.replica_timeout();
        late_since.is_some_and(|since| blame(self.now, since, timeout, self.contact) == Blame::Replica)
    }

    /// The last check of the shards, if it certainly began after the last change.
    fn checked_status(&self, namespace: NamespaceId) -> Option<&NamespaceStatus> {
        self.sync_replica_states.get(&namespace).filter(|state| !state.is_changing && 1 < state.checks)?;
        self.own_report.statuses.get(&namespace)
    }

    /// The namespaces whose writes a synchronous replica can be expected to confirm.
    pub(super) fn sync_replicated(&self) -> BTreeSet<NamespaceId> {
        let is_replicated = |namespace: NamespaceId, governed: &Governed| {
            governed.shares.get(&self.me.name).is_some_and(|share| {
                share.sync_replica.is_some() && !self.is_replica_missing(Judged { namespace, governed, share })
            })
        };
        self.decisions().namespaces.iter().filter(|(id, it)| is_replicated(**id, it)).map(|(id, _)| *id).collect()
    }

    fn is_replica_missing(&self, Judged { namespace, governed, share }: Judged<'_>) -> bool {
        let replica = share.sync_replica.as_ref().and_then(|name| self.decisions().cluster(name));
        let silence = replica.and_then(|peer| self.last_report(peer.id)).map(|(_, ago)| ago);
        self.own_report.statuses.get(&namespace).is_some_and(|status| status.is_replica_late)
            || silence.is_some_and(|ago| governed.policy.fault_timeout() + governed.policy.replica_timeout() < ago)
    }

    /// Whether this cluster would wait for the synchronous replica from its first write after a promotion. The
    /// promotion must be durable, or a restarted member could take itself for a standby, and change what is enforced.
    pub(super) fn is_ready_to_accept(&self, id: NamespaceId, governed: &Governed, share: &Share) -> bool {
        let logged = share.sync_replica.as_ref().filter(|_| share.ownership == Ownership::Vacant);
        let versions = governed.placement.versions().only(&share.ids);
        let is_durable =
            self.outbox.decided.namespaces.get(&id).is_some_and(|it| it.placement.versions().covers(&versions));
        logged.is_none() || is_durable && self.checked_status(id).is_some_and(|status| status.enforced.covers(logged))
    }

    /// Reconciles the shards and the log with the desired synchronous replicas.
    pub(super) fn reconcile_sync_replicas(&mut self) {
        if self.me.versions.is_none() {
            return;
        }
        for (id, governed) in &self.decisions().clone().namespaces {
            let has_waited_enough = self.note_arriving_ids(*id, governed);
            match (self.next_replica_step(*id, governed), governed.shares.get(&self.me.name)) {
                (Some(Step::Enforce(enforced)), _) => self.enforce(*id, enforced),
                (Some(Step::Propose(replica)), Some(share)) => {
                    self.propose_sync_replica(*id, share, replica, MovedIds::Unchanged);
                }
                (Some(Step::ConfirmMovedIds), Some(share)) => {
                    self.propose_sync_replica(*id, share, share.sync_replica.clone(), MovedIds::Confirmed);
                }
                (None, Some(share)) if has_waited_enough => {
                    self.propose_sync_replica(*id, share, share.sync_replica.clone(), MovedIds::Released);
                }
                _ => {}
            }
        }
    }

    /// Returns whether IDs that have moved here have waited for a replica for as long as the policy wants them to.
    fn note_arriving_ids(&mut self, id: NamespaceId, governed: &Governed) -> bool {
        let own = governed.shares.get(&self.me.name).filter(|it| it.ownership == Ownership::Held(self.incarnation));
        // A cluster that cannot write, or is cut off, would gain nothing, and the old side could no longer take the IDs back.
        let is_down = self.own_report.fault.as_ref().is_some_and(|fault| fault.is_down);
        let is_waiting = own.is_some_and(|it| !it.old_sides.is_empty()) && !is_down && self.contact.is_some();
        let since = &mut self.sync_replica_states.entry(id).or_default().arriving_since;
        *since = is_waiting.then(|| since.unwrap_or(self.now));
        governed.policy.durability == Durability::Remote
            && since.is_some_and(|since| ENTRY_TIME + governed.policy.replica_timeout() <= self.now.since(since))
    }

    fn next_replica_step(&self, id: NamespaceId, governed: &Governed) -> Option<Step> {
        let (decisions, status) = (self.decisions(), self.checked_status(id)?);
        let enforce = |enforced: Enforced| (enforced != status.enforced).then_some(Step::Enforce(enforced));
        if self.forced.contains_key(&id) {
            return enforce(Enforced::default());
        }
        if !decisions.is_leased(governed) {
            return enforce(Enforced::only(self.replica_during_pause(governed, status)));
        }
        let Some(share) = governed.shares.get(&self.me.name) else {
            // A standby prepares for a handover, after which the old side is its replica.
            let is_demoted = self.records.get(&id).is_some_and(|it| it.values().all(|it| it.cluster != self.me.name));
            let mut replicas = governed.prepared_replicas().filter(|_| governed.policy.is_synchronous()).cloned();
            let prepared = Enforced { replica: replicas.next(), next: replicas.next() };
            return enforce(prepared).filter(|_| is_demoted);
        };
        let (judged, logged) = (Judged { namespace: id, governed, share }, share.sync_replica.as_ref());
        if share.ownership == Ownership::Vacant && logged.is_some() {
            return enforce(Enforced::only(logged)).filter(|_| !status.enforced.covers(logged));
        }
        if share.ownership != Ownership::Held(self.incarnation) || self.stepped_down.contains_key(&id) {
            return None;
        }
        // A cluster that cannot write gains nothing by dropping its replica, which could then not take over.
        if self.own_report.fault.as_ref().is_some_and(|fault| fault.is_down) {
            return None;
        }
        let desired = self.desired_sync_replica(judged, status);
        // IDs may have moved in since the shards were checked. This cluster may have written to them in an earlier stay.
        let is_current = governed.placement.as_uniform().is_some() && share.unconfirmed.is_empty()
            || status.complete_versions.covers(&governed.placement.versions().only(&share.ids));
        let is_complete = status.is_replica_complete && is_current;
        let replicas = Replicas {
            logged,
            desired,
            enforced: &status.enforced,
            has_unconfirmed_ids: !share.unconfirmed.is_empty(),
            is_complete: is_complete && desired.is_some_and(|name| self.may_enter(judged, name)),
            is_fenced: self.sync_replica_states.get(&id).is_some_and(|state| state.is_fenced),
        };
        // A replica that has come back stays only if an entry voids the proposal to drop it.
        let is_leaving = self.sync_replica_states.get(&id).is_some_and(|state| state.is_leaving);
        replicas.next_step().or_else(|| is_leaving.then(|| Step::Propose(logged.cloned())))
    }

    /// The cluster for which writes wait while automatic failover is paused. The log names no replica then, so nothing rests on
    /// this choice, and it needs no majority. The present replica stays for as long as it answers.
    fn replica_during_pause<'a>(&self, governed: &'a Governed, status: &'a NamespaceStatus) -> Option<&'a ClusterName> {
        let policy = &governed.policy;
        if !policy.is_synchronous() || status.is_replica_late {
            return None;
        }
        let answers = |name: &&ClusterName| {
            let is_listed = **name != self.me.name && policy.order.contains(name) && governed.lists(name);
            is_listed && self.evaluator().report_of(name).is_some_and(|report| report.fault.is_none())
        };
        let caught_up = policy.order.iter().filter(|name| status.nearly_caught_up.contains(name));
        status.enforced.clusters().chain(caught_up).find(answers)
    }

    pub(super) fn enforce(&mut self, namespace: NamespaceId, enforced: Enforced) {
        let state = self.sync_replica_states.entry(namespace).or_default();
        (state.is_changing, state.checks) = (true, 0);
        self.outbox.push_now(Output::SetSyncReplica(namespace, enforced));
    }

    /// Whether a cluster is healthy, and has the writes of the clusters that were active before this one.
    fn may_enter(&self, Judged { namespace: id, governed, share }: Judged<'_>, name: &ClusterName) -> bool {
        let (evaluator, versions) = (self.evaluator(), governed.placement.versions().only(&share.ids));
        let has_earlier_writes = evaluator.status_in(id, name).is_some_and(|it| it.complete_versions.covers(&versions));
        *name != self.me.name
            && governed.lists(name)
            && has_earlier_writes
            && evaluator.replica_problem(id, governed, name).is_none()
    }

    /// The replica that the log should name. The present one stays until a write has waited too long for it, or until it
    /// cannot take over and another cluster can.
    fn desired_sync_replica<'a>(&self, judged: Judged<'a>, status: &'a NamespaceStatus) -> Option<&'a ClusterName> {
        let policy = &judged.governed.policy;
        let logged = judged.share.sync_replica.as_ref().filter(|name| !self.has_withdrawn(judged.namespace, name));
        let needs_replica = policy.is_synchronous() && judged.share.lost != judged.share.ids;
        // A cluster that is only entering may be given up at once, because the log does not count on it.
        let has_waited_enough =
            if logged.is_some() { self.is_replica_to_blame(judged) } else { status.is_replica_late };
        if !needs_replica || policy.durability == Durability::Remote && has_waited_enough {
            return None;
        }
        let is_eligible = |name: &&ClusterName| {
            policy.order.contains(name) && judged.governed.lists(name) && !status.evacuated.contains(name)
        };
        if logged.filter(is_eligible).is_some() && !self.is_replica_missing(judged) {
            return logged;
        }
        // The cluster that is entering keeps its turn while it confirms writes.
        let entering = status.enforced.clusters().filter(|name| !status.is_replica_late && policy.order.contains(name));
        let caught_up =
            self.evaluator().order(judged).into_iter().filter(|name| status.nearly_caught_up.contains(name));
        let candidates = entering.chain(caught_up).filter(|it| Some(*it) != logged && self.may_enter(judged, it));
        let candidates = Vec::from_iter(candidates);
        let eligible_successor = candidates.iter().copied().find(is_eligible);
        // Without such a successor, a replica that works is better than a change, and any change is better than a missing replica.
        let working_replica = logged.filter(|name| policy.order.contains(name) && !self.is_replica_missing(judged));
        let any_successor = candidates.first().copied();
        let must_wait = policy.durability == Durability::RemoteOrWait;
        let awaited_replica = logged.filter(|name| must_wait || policy.order.contains(name));
        eligible_successor.or(working_replica).or(any_successor).or(awaited_replica)
    }

    fn has_withdrawn(&self, namespace: NamespaceId, replica: &ClusterName) -> bool {
        self.evaluator().status_in(namespace, replica).is_some_and(|status| status.has_withdrawn)
    }

    fn propose_sync_replica(
        &mut self,
        namespace: NamespaceId,
        share: &Share,
        sync_replica: Option<ClusterName>,
        moved_ids: MovedIds,
    ) {
        let reason = match (&share.sync_replica, &sync_replica) {
            (Some(old), None) if self.has_withdrawn(namespace, old) => {
                format!("cluster {old} gives up writes of a damaged run")
            }
            (Some(old), None) => format!("cluster {old} no longer confirms writes"),
            _ if moved_ids == MovedIds::Released => "no replica has confirmed the move in time".to_owned(),
            (old, new) if old == new && moved_ids == MovedIds::Unchanged => String::new(),
            _ => "it has everything that was acknowledged".to_owned(),
        };
        let member = sync_replica.as_ref().and_then(|name| self.decisions().cluster(name)).map(|peer| peer.id);
        let drops_replica = share.sync_replica.is_some() && sync_replica.is_none();
        let request = SetSyncReplica { sync_replica, member, moved_ids, ..SetSyncReplica::none(namespace, share) };
        let action = Action::SetSyncReplica(request);
        if self.proposals.values().any(|proposal| proposal.command.action == action) {
            return;
        }
        // An earlier proposal about the replica may still commit, but is not sent again.
        self.proposals.retain(|_, earlier| {
            let is_replaced =
                matches!(&earlier.command.action, Action::SetSyncReplica(it) if it.namespace == namespace);
            earlier.has_waiter || !is_replaced
        });
        let state = self.sync_replica_states.entry(namespace).or_default();
        (state.is_fenced, state.is_leaving) = (false, state.is_leaving || drops_replica);
        if drops_replica {
            // The members hear of it before they can commit it.
            self.renew();
        }
        let (at, requester, ticket) = (self.wall, self.me.name.to_string(), self.entropy.next_u64() | 1);
        self.enqueue_proposal(Command { at, requester, reason, ticket, action }, false, false);
    }
}

/// A healthy replica enters the in-sync set within a few checks of the shards.
const ENTRY_TIME: Duration = Duration::from_secs(2);
