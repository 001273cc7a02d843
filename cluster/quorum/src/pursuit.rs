//! Pending failovers, until they are decided or abandoned. Only the leader drives them.

use replicator_types::{
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{Governed, Tenancy},
    timing::Steady,
};

/// A requested failover that is not decided yet.
#[derive(Clone, Debug)]
pub(crate) struct Pursuit {
    pub(crate) to: ClusterName,
    pub(crate) who: String,
    pub(crate) why: String,
    pub(crate) at: Timestamp,
    pub(crate) ticket: u64,
    /// The highest known failover version.
    pub(crate) version: FailoverVersion,
    /// The revision at which the active cluster stepped down.
    pub(crate) yielded: Option<u64>,
    /// The revision at which the target cluster has every acknowledged write.
    pub(crate) complete: Option<u64>,
    /// The quorum itself initiated the failover, and abandons it once the reason is gone.
    pub(crate) is_own: bool,
    pub(crate) since: Steady,
    /// When the active cluster was last asked to step down, or the failover was last proposed.
    pub(crate) tried: Option<Steady>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Next {
    /// Propose the failover.
    Propose {
        /// Without the active cluster's consent.
        is_seizure: bool,
    },
    /// Ask the active cluster to step down.
    Ask,
}

impl Pursuit {
    /// `is_let_go`: the active cluster's lease has expired.
    pub(crate) fn next(&self, governed: &Governed, is_let_go: bool) -> Next {
        match governed.tenancy {
            _ if self.yielded == Some(governed.revision) => Next::Propose { is_seizure: false },
            Tenancy::Vacant => Next::Propose { is_seizure: false },
            Tenancy::Held(_) if is_let_go => Next::Propose { is_seizure: true },
            Tenancy::Held(_) | Tenancy::Free => Next::Ask,
        }
    }
}
