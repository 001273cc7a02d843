//! Moves that are wanted, until they are decided or given up. Only the member that leads pursues them.

use replicator_types::{
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{Governed, Tenancy},
    timing::Steady,
};

/// A move that is wanted.
#[derive(Clone, Debug)]
pub(crate) struct Pursuit {
    pub(crate) to: ClusterName,
    pub(crate) who: String,
    pub(crate) why: String,
    pub(crate) at: Timestamp,
    pub(crate) ticket: u64,
    /// The highest failover version that is known.
    pub(crate) version: FailoverVersion,
    /// The revision at which the cluster that has the namespace stopped to answer for it.
    pub(crate) yielded: Option<u64>,
    /// At this revision the new cluster has everything that callers were promised.
    pub(crate) complete: Option<u64>,
    /// The quorum itself wants it, and no longer than there is a reason.
    pub(crate) is_own: bool,
    pub(crate) since: Steady,
    /// When the cluster was last asked, or the move put into the log.
    pub(crate) tried: Option<Steady>,
}

/// What to do next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Next {
    /// Put the move into the log.
    Propose {
        /// Without having asked the cluster that has the namespace.
        is_seizure: bool,
    },
    /// Ask the cluster that has the namespace to answer for it no more.
    Ask,
}

impl Pursuit {
    /// `is_let_go`: no lease of the cluster that has the namespace runs any more.
    pub(crate) fn next(&self, governed: &Governed, is_let_go: bool) -> Next {
        match governed.tenancy {
            _ if self.yielded == Some(governed.revision) => Next::Propose { is_seizure: false },
            Tenancy::Vacant => Next::Propose { is_seizure: false },
            Tenancy::Held(_) if is_let_go => Next::Propose { is_seizure: true },
            Tenancy::Held(_) | Tenancy::Free => Next::Ask,
        }
    }
}
