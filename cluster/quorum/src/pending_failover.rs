//! Pending failovers, until they are decided or abandoned. Only the leader drives them.

use replicator_types::{
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{Governed, Ownership},
    timing::MonotonicTime,
};

/// A requested failover that is not decided yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingFailover {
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
    /// The quorum itself initiated the failover, and abandons it once the reason is gone.
    pub(crate) is_automatic: bool,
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

impl PendingFailover {
    /// `is_lease_expired`: the active cluster's lease has expired.
    pub(crate) fn next(&self, governed: &Governed, is_lease_expired: bool) -> Next {
        match governed.ownership {
            _ if self.stepped_down == Some(governed.revision) => Next::Propose { is_forced_takeover: false },
            Ownership::Vacant => Next::Propose { is_forced_takeover: false },
            Ownership::Held(_) if is_lease_expired => Next::Propose { is_forced_takeover: true },
            Ownership::Held(_) | Ownership::Unleased => Next::RequestStepDown,
        }
    }
}
