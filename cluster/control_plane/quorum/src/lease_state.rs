//! Which namespaces a cluster may currently serve. Request handlers check this before and after serving a call.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use replicator_types::{
    ids::NamespaceId,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{Decisions, Governed, Ownership},
    policy::Durability,
    timing::MonotonicTime,
};

/// A snapshot of a cluster's lease state, as its member sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeaseState {
    /// The decisions that are committed, and durable here.
    pub decisions: Arc<Decisions>,
    /// The store was restored from a backup, and the quorum has not readmitted the cluster yet. So decisions made since
    /// the backup are unknown.
    pub is_awaiting_readmission: bool,
    /// The incarnation under which the cluster holds its namespaces.
    pub incarnation: u64,
    /// When the lease that a majority has granted expires.
    pub lease: Option<MonotonicTime>,
    /// In a multi-host cluster: when this host's copy of the state expires.
    pub copy_expires_at: Option<MonotonicTime>,
    /// Namespaces for which the cluster has stepped down, and at which revision.
    pub stepped_down: BTreeMap<NamespaceId, u64>,
    /// Namespaces that an operator made active in the cluster without the quorum, with their failover versions.
    pub forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// Failovers that the new active cluster has reported, and that are not durable here, as when the disk is full.
    pub moved: BTreeMap<NamespaceId, (ClusterName, FailoverVersion)>,
    /// Namespaces whose writes a synchronous replica can be expected to confirm.
    pub sync_replicated: BTreeSet<NamespaceId>,
}

/// Why a cluster may not serve a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Denied {
    /// Another cluster is active.
    Elsewhere(ClusterName),
    /// A failover is in progress.
    FailingOver,
    /// The cluster cannot reach a majority of the quorum.
    CutOff,
    /// The cluster's store was restored from a backup, and the quorum has not readmitted it yet.
    Restored,
    /// A synchronous replica is required, and there is none.
    NoSyncReplica,
    /// This host cannot reach the host that runs the cluster's member.
    CopyExpired,
}

impl LeaseState {
    /// Checks whether `cluster` may serve a namespace that, according to its own record, is active there at `version`.
    ///
    /// # Errors
    ///
    /// The reason why it may not.
    pub fn check(
        &self,
        cluster: &ClusterName,
        namespace: NamespaceId,
        version: FailoverVersion,
        now: MonotonicTime,
    ) -> Result<(), Denied> {
        self.check_decisions(cluster, namespace, version, now)?;
        if self.copy_expires_at.is_some_and(|until| until <= now) { Err(Denied::CopyExpired) } else { Ok(()) }
    }

    fn check_decisions(
        &self,
        cluster: &ClusterName,
        namespace: NamespaceId,
        version: FailoverVersion,
        now: MonotonicTime,
    ) -> Result<(), Denied> {
        if self.is_awaiting_readmission {
            return Err(Denied::Restored);
        }
        let Some(governed) = self.decisions.namespaces.get(&namespace) else { return Ok(()) };
        if self.forced.get(&namespace) == Some(&version) {
            return Ok(());
        }
        if let Some((active, _)) = self.moved.get(&namespace).filter(|(_, moved)| version < *moved) {
            return Err(Denied::Elsewhere(active.clone()));
        }
        // These decisions may be slightly older than those under which the cluster stepped down.
        if self.stepped_down.get(&namespace).is_some_and(|stepped_down| governed.revision <= *stepped_down) {
            return Err(Denied::FailingOver);
        }
        if version < governed.version && governed.active_cluster != *cluster {
            return Err(Denied::Elsewhere(governed.active_cluster.clone()));
        }
        if !self.decisions.is_leased(governed) {
            return Ok(());
        }
        let Governed { active_cluster, ownership, .. } = governed;
        let is_held = match ownership {
            Ownership::Held(incarnation) => *incarnation == self.incarnation,
            // A multi-host cluster may have to wait for a lost host before it accepts. It serves meanwhile, which is safe
            // because its step-downs are always durable.
            Ownership::Unleased => self.copy_expires_at.is_some(),
            Ownership::Vacant => false,
        };
        match governed.policy.durability {
            _ if active_cluster != cluster => Err(Denied::Elsewhere(active_cluster.clone())),
            _ if !is_held => Err(Denied::FailingOver),
            _ if self.lease.is_none_or(|until| until <= now) => Err(Denied::CutOff),
            Durability::RemoteOrWait if !self.sync_replicated.contains(&namespace) => Err(Denied::NoSyncReplica),
            _ => Ok(()),
        }
    }
}
