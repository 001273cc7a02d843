//! The human-readable journal of decisions.

use replicator_types::{
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// A decision that is of interest to operators.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct JournalEntry {
    /// The log index of the decision.
    pub index: u64,
    /// When the decision was requested, by the requester's clock.
    pub at: Timestamp,
    /// Who requested it.
    pub requester: String,
    /// The reason given.
    pub reason: String,
    /// The namespace or member concerned; empty for all.
    pub subject: String,
    /// What happened to the subject.
    pub kind: Kind,
}

/// What was decided.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A namespace failed over.
    FailedOver {
        /// The previously active cluster.
        from: ClusterName,
        /// The new active cluster.
        to: ClusterName,
        /// The new failover version.
        version: FailoverVersion,
    },
    /// The policy changed.
    Policy,
    /// Automatic failover was paused.
    Paused,
    /// Automatic failover was resumed.
    Resumed,
    /// A member joined.
    Joined,
    /// A member left.
    Left,
    /// This cluster became the synchronous replica: it has every acknowledged write.
    SyncReplicaSet(ClusterName),
    /// The namespace no longer has a synchronous replica.
    SyncReplicaCleared,
    /// A failover to this cluster is recommended.
    Advised(ClusterName),
    /// The only current copy is lost. The namespace waits for it, or for a forced failover, such as to this cluster.
    Blocked(ClusterName),
}

/// How many journal entries are kept.
pub(crate) const MAX_JOURNAL_ENTRIES: usize = 500;
