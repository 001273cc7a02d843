//! Pending failovers, until they are decided or abandoned. Only the leader drives them.

use proto::meridian::placement::v1::Purpose;
use replicator_types::{
    ids::NamespaceId,
    placement::IdSet,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    command::Failover,
    decisions::Decisions,
    governed::{Governed, Ownership, Share},
    timing::MonotonicTime,
    transitions::STALE_REVISION,
};

/// A requested failover that is not decided yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingFailover {
    pub(crate) namespace: NamespaceId,
    pub(crate) ids: IdSet,
    pub(crate) to: ClusterName,
    pub(crate) requester: String,
    pub(crate) reason: String,
    pub(crate) at: Timestamp,
    pub(crate) ticket: u64,
    /// The highest known failover version.
    pub(crate) version: FailoverVersion,
    /// The revision at which the active cluster stepped down.
    pub(crate) stepped_down: Option<u64>,
    /// The revision at which the target cluster has every acknowledged write.
    pub(crate) complete: Option<u64>,
    pub(crate) cause: Cause,
    pub(crate) purpose: Purpose,
    pub(crate) since: MonotonicTime,
    /// When the active cluster was last asked to step down, or the failover was last proposed.
    pub(crate) tried: Option<MonotonicTime>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Next {
    /// Propose the failover.
    Propose {
        /// Without the active cluster's consent.
        is_forced_takeover: bool,
    },
    /// Ask the active cluster to step down.
    RequestStepDown,
}

/// What keeps the active cluster from serving after a failover, unless it steps down.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fence {
    /// Nothing yet. The cluster can still step down, or its lease can still expire.
    Pending,
    LeaseExpired,
    /// Nothing ever will: the cluster is silent, and needs no lease, because automatic failover is paused.
    Impossible,
}

/// Why a namespace is to fail over. Only an operator's force may lose acknowledged writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Cause {
    /// The leader has detected a fault.
    Fault,
    Handover,
    /// The target of a handover has not accepted the namespace in time.
    TakeBack,
    Force,
}

impl Cause {
    pub(crate) fn of_proposal(request: &Failover) -> Self {
        match (request.is_automatic, request.is_complete) {
            (false, _) => Self::Force,
            (true, true) => Self::Handover,
            (true, false) => Self::TakeBack,
        }
    }

    /// Why such a failover must not happen, or no longer. `is_complete`: the target has all writes of the active cluster.
    pub(crate) fn check(
        self,
        decisions: &Decisions,
        (governed, share): (&Governed, &Share),
        to: &ClusterName,
        is_complete: bool,
    ) -> Result<(), String> {
        match self {
            Self::Force => Ok(()),
            // Another decision has voided the step-down. The target may be in sync, but the old side would not become its replica.
            // So the old side steps down again.
            Self::Handover if !is_complete => Err(STALE_REVISION.into()),
            Self::TakeBack if matches!(share.ownership, Ownership::Held(_)) => {
                Err(format!("cluster {} has accepted the namespace", share.cluster))
            }
            _ if decisions.keeps_writes(governed, share, to, is_complete) => Ok(()),
            _ => Err(format!("cluster {to} may lack acknowledged writes; only a forced failover accepts that")),
        }
    }
}

impl PendingFailover {
    /// Whether it concerns any of these IDs.
    pub(crate) fn overlaps(&self, namespace: NamespaceId, ids: &IdSet) -> bool {
        self.namespace == namespace && self.ids.overlaps(ids)
    }

    pub(crate) fn next(&self, share: &Share, fence: Fence) -> Next {
        match share.ownership {
            _ if self.stepped_down == Some(share.revision) => Next::Propose { is_forced_takeover: false },
            Ownership::Vacant => Next::Propose { is_forced_takeover: false },
            Ownership::Held(_) if fence == Fence::LeaseExpired => Next::Propose { is_forced_takeover: true },
            // As under the mode `manual`, the operator accepts that the old side may still be serving.
            Ownership::Unleased if fence == Fence::Impossible && self.cause == Cause::Force => {
                Next::Propose { is_forced_takeover: false }
            }
            Ownership::Held(_) | Ownership::Unleased => Next::RequestStepDown,
        }
    }
}
