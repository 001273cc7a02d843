//! Which synchronous namespaces lack their protection, and why. Status, metrics and `policy` all use this verdict.

use replicator_types::{ids::NamespaceId, placement::IdSet, version::ClusterName};

use crate::{
    evaluation::{Evaluator, Judged},
    governed::Share,
    policy::Durability,
};

/// A namespace whose policy asks for a synchronous replica, and that does not have its protection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unprotected {
    /// The namespace's id.
    pub namespace: NamespaceId,
    /// The namespace's name.
    pub name: String,
    /// The share that is worst off.
    pub ids: IdSet,
    /// A clause, such as "there is no synchronous replica". Other shares whose replica is silent follow it.
    pub reason: String,
    /// Whether the namespace takes no writes for that reason.
    pub blocks_writes: bool,
    /// If its only current copy is lost: a cluster to which an operator can force a failover.
    pub force_target: Option<ClusterName>,
    /// Whether the IDs are [lost](Share::lost).
    pub is_restored: bool,
}

impl Evaluator<'_> {
    pub(crate) fn unprotected(&self) -> Vec<Unprotected> {
        let synchronous = self.decisions.namespaces.iter().filter(|(_, governed)| governed.policy.is_synchronous());
        let worst = |namespace| {
            let parts = Judged::shares(namespace).flat_map(|judged| {
                judged.share.parts().filter_map(move |share| self.judge_protection(Judged { share: &share, ..judged }))
            });
            let mut worst = parts.min_by_key(|it| (it.force_target.is_none(), !it.blocks_writes, it.is_restored))?;
            let others = Judged::shares(namespace).filter(|other| !other.share.ids.overlaps(&worst.ids));
            let silent = Vec::from_iter(others.filter_map(|other| self.describe_silent_replica(other)));
            silent.iter().for_each(|clause| worst.reason += clause);
            Some(worst)
        };
        synchronous.filter_map(worst).collect()
    }

    /// The decisions go on naming a silent replica. So its share would look protected, if only a share that is worse off were described.
    fn describe_silent_replica(&self, judged: Judged<'_>) -> Option<String> {
        let (ids, replica) = (&judged.share.ids, judged.share.sync_replica.as_ref()?);
        let is_silent = self.decisions.is_leased(judged.governed) && self.is_silent(judged, replica);
        is_silent.then(|| format!(". Also, for {ids}, the synchronous replica {replica} does not respond"))
    }

    fn judge_protection(&self, judged: Judged<'_>) -> Option<Unprotected> {
        let Judged { namespace, governed, share } = judged;
        let (is_leased, is_restored) = (self.decisions.is_leased(governed), !share.lost.is_empty());
        let found = |reason: &str, blocks_writes, force_target| {
            let (name, ids) = (governed.name.clone(), share.ids.clone());
            let reason = if ids.is_all() || !is_leased { reason.into() } else { format!("for {ids}, {reason}") };
            Some(Unprotected { namespace, name, ids, reason, blocks_writes, force_target, is_restored })
        };
        if !is_leased {
            return found(
                "automatic failover is paused, so writes wait for a replica only while it answers",
                false,
                None,
            );
        }
        if is_restored {
            let reason = format!("cluster {} was restored from a backup, and no other was in sync", share.cluster);
            return found(&reason, true, self.responding_standby(judged).cloned());
        }
        if let Some(to) = self.force_target(judged) {
            return found(&describe_loss(share, to), true, Some(to.clone()));
        }
        let must_wait = governed.policy.durability == Durability::RemoteOrWait;
        let Some(replica) = &share.sync_replica else {
            return found("there is no synchronous replica", must_wait, None);
        };
        if self.status_in(namespace, &share.cluster).is_some_and(|it| it.is_replica_leaving) {
            return found(&format!("the synchronous replica {replica} is leaving the in-sync set"), false, None);
        }
        if self.is_silent(judged, replica) {
            return found(&format!("the synchronous replica {replica} does not respond"), must_wait, None);
        }
        if !governed.policy.order.contains(replica) {
            return found(
                &format!("the synchronous replica {replica} has left the policy's order, and cannot take over"),
                false,
                None,
            );
        }
        if let Some(obstacle) = self.status_in(namespace, replica).and_then(|status| status.obstacle.as_ref()) {
            return found(&format!("the synchronous replica {replica} cannot take over: {obstacle}"), false, None);
        }
        if !share.unconfirmed.is_empty() {
            let moved = &share.unconfirmed;
            return found(
                &format!("the synchronous replica {replica} may lack the last writes of {moved}"),
                must_wait,
                None,
            );
        }
        None
    }

    fn is_silent(&self, Judged { namespace, share, .. }: Judged<'_>, replica: &ClusterName) -> bool {
        let is_down = self.report_of(replica).is_none_or(|it| it.fault.as_ref().is_some_and(|fault| fault.is_down));
        let heard = self.report_of(&share.cluster).map(|it| &it.heard).filter(|heard| !heard.is_empty());
        let is_cut_off = heard.zip(self.decisions.cluster(replica)).is_some_and(|(heard, it)| !heard.contains(&it.id));
        is_down || is_cut_off || self.status_in(namespace, &share.cluster).is_some_and(|it| it.is_replica_late)
    }

    /// If every cluster of the in-sync set is lost, the first other one that responds.
    fn force_target<'a>(&self, judged: Judged<'a>) -> Option<&'a ClusterName> {
        let Judged { governed, share, .. } = judged;
        let is_lost = |replica| self.report_of(replica).is_none() || self.decisions.has_lost_share(governed, replica);
        let old_sides = share.old_sides.keys().filter_map(|id| Some(&self.decisions.members.get(id)?.name));
        let is_waiting = governed.policy.is_lossless()
            && self.active_fault(judged).is_some_and(|(_, is_down)| is_down)
            && share.sync_replica.iter().chain(old_sides).all(is_lost);
        self.responding_standby(judged).filter(|_| is_waiting)
    }

    fn responding_standby<'a>(&self, judged: Judged<'a>) -> Option<&'a ClusterName> {
        let mut standbys = self.order(judged).into_iter().filter(|name| **name != judged.share.cluster);
        standbys.find(|name| judged.governed.lists(name) && self.report_of(name).is_some())
    }
}

fn describe_loss(share: &Share, to: &ClusterName) -> String {
    let since = share.unprotected_since.filter(|_| share.sync_replica.is_none());
    let since = since.map(|time| prost_types::Timestamp { nanos: 0, ..time.into() });
    format!(
        "cluster {} is lost or was restored, and no other cluster that responds is in sync{}. A forced failover to {to} \
         loses the acknowledged writes that have not reached {to}",
        share.cluster,
        since.map(|time| format!(" (no other cluster has been in sync since {time})")).unwrap_or_default(),
    )
}
