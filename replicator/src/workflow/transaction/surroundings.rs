//! What the other parts of a shard know about a workflow. A draft decides by these facts besides its runs.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::{
    ids::{ClusterId, RunId, WorkflowId},
    namespace::Namespace,
    version::{FailoverVersion, Gap},
    workflow::{MutableState, conflicts::clock::RunClock},
};

/// The failover versions under which this store may write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum VersionFloor {
    /// None: the store was restored from a backup, and may lack events that it has written.
    Recovering,
    /// None yet: the store was restored, and the namespace has not been resumed.
    Undecided,
    /// Its own versions from this one on.
    At(FailoverVersion),
}

/// What the tombstones say about the erased runs of the workflow.
#[derive(Clone, Copy, Debug, Default)]
pub struct ErasedRuns {
    /// The highest version of those runs.
    pub highest_version: Option<FailoverVersion>,
    /// Whether one of those runs expired before every cluster had its close.
    pub has_expired_run: bool,
    /// The clock of the newest run that a caller deleted while it was current. No older closed run can be current. If a
    /// resync only reports that a run has a removed successor, this is the next clock after that run's.
    pub deleted_clock: Option<RunClock>,
    /// The newest such run that has a tombstone.
    pub deleted_run: Option<RunId>,
}

/// Work on the workflow's runs that the shard has begun and not finished.
#[derive(Clone, Copy, Debug)]
pub struct PendingWork<'a> {
    /// The runs that have a reapplication task, as far as the shard holds those tasks.
    pub unsettled_runs: &'a [RunId],
    /// By run, the gap most recently fetched from a peer, until the fetched events have closed it.
    pub fetched_gaps: &'a BTreeMap<RunId, Gap>,
    /// Runs with quarantined tasks that may be applied at any moment.
    pub quarantined: &'a BTreeSet<RunId>,
}

/// Tells whether a peer's writes have all arrived.
pub trait Quiescence: core::fmt::Debug {
    /// Whether the peer has stopped writing for a workflow as of its present failover version, and this shard has
    /// everything that the peer wrote for it.
    fn is_quiesced(&self, peer: ClusterId, namespace: &Namespace, workflow: &WorkflowId) -> bool;

    /// Whether that is also so for every cluster that has left the namespace.
    fn are_former_members_quiesced(&self, _namespace: &Namespace, _workflow: &WorkflowId) -> bool {
        true
    }

    /// Whether a stream from the peer is open.
    fn is_connected(&self, _peer: ClusterId) -> bool {
        true
    }

    /// Whether the peer has received a run's close, and its own stream has caught up since.
    fn has_caught_up_with(&self, _peer: ClusterId, _state: &MutableState) -> bool {
        true
    }

    /// Whether a peer is known to have been restored from a backup. It has quiesced without the writes that it lost.
    fn has_restored_peer(&self) -> bool {
        false
    }

    /// Whether this cluster's store was ever restored from a backup.
    fn is_restored(&self) -> bool {
        false
    }
}
