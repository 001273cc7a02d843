//! For which namespaces a cluster may answer now. Whoever answers callers asks this before and after.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use replicator_types::{
    ids::NamespaceId,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{Decisions, Governed, Tenancy},
    policy::Durability,
    timing::Steady,
};

/// What one member says of its cluster, at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tenure {
    /// What is decided, and durable here.
    pub decisions: Arc<Decisions>,
    /// The store was restored from a backup, and the quorum has not taken the cluster back yet. So it is not known what was
    /// decided since.
    pub is_lost: bool,
    /// The life of the process that has the member.
    pub incarnation: u64,
    /// Until when a majority keeps its promise.
    pub lease: Option<Steady>,
    /// Namespaces for which the cluster stopped to answer, and at which revision.
    pub yielded: BTreeMap<NamespaceId, u64>,
    /// Namespaces that an operator gave the cluster without the quorum, and under which version.
    pub forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// Namespaces whose writes another cluster has to confirm, as far as every shard here does that already.
    pub paired: BTreeSet<NamespaceId>,
}

/// Why a cluster may not answer for a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Denied {
    /// Another cluster has it.
    Elsewhere(ClusterName),
    /// It is on its way.
    Moving,
    /// The cluster does not reach a majority of the quorum.
    CutOff,
    /// Its store was restored from a backup, and the quorum has not taken it back yet.
    Restored,
    /// Another cluster has to confirm writes, and none does.
    Alone,
}

impl Tenure {
    /// Whether `cluster` may answer for a namespace that is active there under `version` by its own record.
    ///
    /// # Errors
    ///
    /// Why not.
    pub fn check(
        &self,
        cluster: &ClusterName,
        namespace: NamespaceId,
        version: FailoverVersion,
        now: Steady,
    ) -> Result<(), Denied> {
        if self.is_lost {
            return Err(Denied::Restored);
        }
        let Some(governed) = self.decisions.namespaces.get(&namespace) else { return Ok(()) };
        if self.forced.get(&namespace) == Some(&version) {
            return Ok(());
        }
        // The decisions here may be a little older than those by which the cluster yielded.
        if self.yielded.get(&namespace).is_some_and(|yielded| governed.revision <= *yielded) {
            return Err(Denied::Moving);
        }
        if version < governed.version && governed.holder != *cluster {
            return Err(Denied::Elsewhere(governed.holder.clone()));
        }
        if !self.decisions.is_leased(governed) {
            return Ok(());
        }
        let Governed { holder, tenancy, .. } = governed;
        match tenancy {
            _ if holder != cluster => Err(Denied::Elsewhere(holder.clone())),
            Tenancy::Held(incarnation) if *incarnation == self.incarnation => match self.lease {
                Some(until) if now < until => match governed.policy.durability {
                    Durability::RemoteOrWait if !self.paired.contains(&namespace) => Err(Denied::Alone),
                    _ => Ok(()),
                },
                _ => Err(Denied::CutOff),
            },
            _ => Err(Denied::Moving),
        }
    }
}
