//! Which synchronous namespaces lack their protection, and why. Status, metrics and `policy` all use this verdict.

use replicator_types::{ids::NamespaceId, version::ClusterName};

use crate::{decisions::Governed, evaluation::Evaluator, policy::Durability};

/// A namespace whose policy asks for a synchronous replica, and that does not have its protection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unprotected {
    /// The namespace's id.
    pub namespace: NamespaceId,
    /// The namespace's name.
    pub name: String,
    /// A clause, such as "there is no synchronous replica".
    pub reason: String,
    /// Whether the namespace takes no writes for that reason.
    pub blocks_writes: bool,
    /// If its only current copy is lost: a cluster to which an operator can force a failover.
    pub force_target: Option<ClusterName>,
}

impl Evaluator<'_> {
    pub(crate) fn unprotected(&self) -> Vec<Unprotected> {
        let synchronous = self.decisions.namespaces.iter().filter(|(_, governed)| governed.policy.is_synchronous());
        synchronous.filter_map(|(id, governed)| self.judge_protection(*id, governed)).collect()
    }

    fn judge_protection(&self, namespace: NamespaceId, governed: &Governed) -> Option<Unprotected> {
        let found = |reason: &str, blocks_writes, force_target| {
            Some(Unprotected {
                namespace,
                name: governed.name.clone(),
                reason: reason.into(),
                blocks_writes,
                force_target,
            })
        };
        if !self.decisions.is_leased(governed) {
            return found("automatic failover is paused, so writes wait for no synchronous replica", false, None);
        }
        if let Some(to) = self.force_target(namespace, governed) {
            return found(&describe_loss(governed, to), true, Some(to.clone()));
        }
        let must_wait = governed.policy.durability == Durability::RemoteOrWait;
        let Some(replica) = &governed.sync_replica else {
            return found("there is no synchronous replica", must_wait, None);
        };
        if self.is_silent(namespace, governed, replica) {
            return found(&format!("the synchronous replica {replica} does not respond"), must_wait, None);
        }
        if self.decisions.has_in_sync_sets() { None } else { found(NOT_UPGRADED, false, None) }
    }

    fn is_silent(&self, namespace: NamespaceId, governed: &Governed, replica: &ClusterName) -> bool {
        let is_down = self.report_of(replica).is_none_or(|it| it.fault.as_ref().is_some_and(|fault| fault.is_down));
        let heard = self.report_of(&governed.active_cluster).map(|it| &it.heard).filter(|heard| !heard.is_empty());
        let is_cut_off = heard.zip(self.decisions.cluster(replica)).is_some_and(|(heard, it)| !heard.contains(&it.id));
        is_down
            || is_cut_off
            || self.status_in(namespace, &governed.active_cluster).is_some_and(|it| it.is_replica_late)
    }

    /// If every cluster of the in-sync set is lost, the first other one that responds.
    fn force_target<'a>(&self, namespace: NamespaceId, governed: &'a Governed) -> Option<&'a ClusterName> {
        let is_waiting = self.decisions.has_in_sync_sets()
            && governed.policy.is_lossless()
            && self.active_fault((namespace, governed)).is_some_and(|(_, is_down)| is_down)
            && governed.sync_replica.as_ref().is_none_or(|replica| self.report_of(replica).is_none());
        let mut others = governed.policy.order.iter().filter(|name| is_waiting && **name != governed.active_cluster);
        others.find(|name| self.report_of(name).is_some())
    }
}

fn describe_loss(governed: &Governed, to: &ClusterName) -> String {
    let since = governed.unprotected_since.filter(|_| governed.sync_replica.is_none());
    let since = since.map(|time| prost_types::Timestamp { nanos: 0, ..time.into() });
    format!(
        "cluster {} is lost or was restored, and no other that responds is in sync{}. A forced failover to {to} loses the \
         acknowledged writes that have not reached it",
        governed.active_cluster,
        since.map(|time| format!(" (none has been since {time})")).unwrap_or_default(),
    )
}

const NOT_UPGRADED: &str =
    "the quorum needs three voters, and every member must run release 0.4 and have finalized its upgrade";
