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
    proposals::Origin,
    replica_choice::{Candidate, Choice, Confirmations, Situation, Standing},
    reports::NamespaceStatus,
};

impl Member {
    /// Reports that this cluster's shards wait for the replicas that [`Output::SetSyncReplica`] named.
    pub fn handle_sync_replica_set(&mut self, namespace: NamespaceId) {
        self.replicas.on_change_ended(namespace);
    }

    /// Counts another check of the shards.
    pub(super) fn count_shard_check(&mut self) {
        for (namespace, status) in &self.own_report.statuses {
            if self.replicas.on_check(*namespace, status.is_replica_late, self.now) {
                // The answer to this renewal shows whose fault the delay is.
                self.renewed = None;
            }
        }
    }

    /// Records that a proposal of this process has taken effect. Its new revision voids all earlier ones.
    pub(super) fn on_own_entry(&mut self, action: &Action) {
        if let Action::Accept(Accept { namespace, .. }) | Action::SetSyncReplica(SetSyncReplica { namespace, .. }) =
            action
        {
            self.replicas.on_own_entry(*namespace);
        }
    }

    /// Whether the replica is late through no fault of this cluster's network.
    fn is_replica_to_blame(&self, Judged { namespace, governed, .. }: Judged<'_>) -> bool {
        let late_since = self.replicas.late_since(namespace);
        let timeout = governed.policy.replica_timeout();
        late_since.is_some_and(|since| blame(self.now, since, timeout, self.contact) == Blame::Replica)
    }

    /// The last check of the shards, if it certainly began after the last change.
    fn checked_status(&self, namespace: NamespaceId) -> Option<&NamespaceStatus> {
        if self.replicas.is_checked(namespace) { self.own_report.statuses.get(&namespace) } else { None }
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
        let since = self.replicas.on_arriving(id, is_waiting, self.now);
        governed.policy.durability == Durability::Remote
            && since.is_some_and(|since| ENTRY_TIME + governed.policy.replica_timeout() <= self.now.since(since))
    }

    fn next_replica_step(&self, id: NamespaceId, governed: &Governed) -> Option<Step> {
        let (decisions, status) = (self.decisions(), self.checked_status(id)?);
        let enforce = |enforced: Enforced| (enforced != status.enforced).then_some(Step::Enforce(enforced));
        if self.records.is_forced(id) {
            return enforce(Enforced::default());
        }
        if !decisions.is_leased(governed) {
            return enforce(Enforced::only(self.replica_during_pause(governed, status)));
        }
        let Some(share) = governed.shares.get(&self.me.name) else {
            // A standby prepares for a handover, after which the old side is its replica.
            let is_demoted = self.records.get(id).is_some_and(|it| it.values().all(|it| it.cluster != self.me.name));
            let mut prepared = governed.prepared_replicas().cloned();
            return match (is_demoted, governed.policy.is_synchronous()) {
                (false, _) => None,
                (true, false) => enforce(Enforced::default()),
                (true, true) => enforce(Enforced { replica: prepared.next(), next: prepared.next() }),
            };
        };
        let (judged, logged) = (Judged { namespace: id, governed, share }, share.sync_replica.as_ref());
        if share.ownership == Ownership::Vacant && logged.is_some() {
            return if status.enforced.covers(logged) { None } else { enforce(Enforced::only(logged)) };
        }
        if share.ownership != Ownership::Held(self.incarnation) || self.step_downs.get(id).is_some() {
            return None;
        }
        // A cluster that cannot write gains nothing by dropping its replica, which could then not take over.
        if self.own_report.fault.as_ref().is_some_and(|fault| fault.is_down) {
            return None;
        }
        let desired = self.choose_sync_replica(judged, status).replica();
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
            is_fenced: self.replicas.is_fenced(id),
        };
        // A replica that has come back stays only if an entry voids the proposal to drop it.
        let is_leaving = self.replicas.is_replica_leaving(id);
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
        self.replicas.on_change_begun(namespace);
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

    /// Gathers the evidence for [the choice](crate::replica_choice).
    fn choose_sync_replica<'a>(&self, judged: Judged<'a>, status: &'a NamespaceStatus) -> Choice<'a> {
        let Judged { namespace, governed, share } = judged;
        let policy = &governed.policy;
        let logged = share.sync_replica.as_ref().filter(|name| !self.has_withdrawn(namespace, name));
        let candidate = |name: &'a ClusterName| Candidate {
            name,
            standing: match (policy.order.contains(name), governed.lists(name) && !status.evacuated.contains(name)) {
                (true, true) => Standing::Eligible,
                (true, false) => Standing::Departing,
                (false, _) => Standing::Unnamed,
            },
        };
        let confirmations = match logged {
            Some(_) if self.is_replica_to_blame(judged) => Confirmations::Overdue,
            Some(_) if self.is_replica_missing(judged) => Confirmations::Missing,
            // A cluster that is only entering may be given up at once, because the log does not count on it.
            None if status.is_replica_late => Confirmations::Overdue,
            Some(_) | None => Confirmations::Timely,
        };
        let successors = || {
            // The cluster that is entering keeps its turn while it confirms writes.
            let entering = status.enforced.clusters().filter(|it| !status.is_replica_late && policy.order.contains(it));
            let caught_up =
                self.evaluator().order(judged).into_iter().filter(|it| status.nearly_caught_up.contains(it));
            let others = entering.chain(caught_up).filter(|it| Some(*it) != logged);
            others.filter(|it| self.may_enter(judged, it)).map(candidate).collect()
        };
        let (is_all_lost, present) = (share.lost == share.ids, logged.map(candidate));
        Situation { durability: policy.durability, is_all_lost, present, confirmations }.choice(successors)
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
        if self.proposals.actions().any(|proposed| *proposed == action) {
            return;
        }
        self.proposals.abandon_replica_changes(namespace);
        self.replicas.on_proposal(namespace, drops_replica);
        if drops_replica {
            // The members hear of it before they can commit it.
            self.renew();
        }
        let (at, requester, ticket) = (self.wall, self.me.name.to_string(), self.entropy.next_u64() | 1);
        self.enqueue_proposal(Command { at, requester, reason, ticket, action }, Origin::Member);
    }
}

/// A healthy replica enters the in-sync set within a few checks of the shards.
const ENTRY_TIME: Duration = Duration::from_secs(2);
