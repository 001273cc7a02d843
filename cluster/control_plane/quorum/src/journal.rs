//! The human-readable journal of decisions.

use std::fmt;

use replicator_types::{
    placement::IdSet,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// The reason of an entry about a failover that bypassed the quorum. Unless the member that reports it knows who ordered
/// it, the requester is that member.
pub const MOVED: &str = "it was moved without the quorum";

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
    /// The workflow IDs concerned.
    pub ids: IdSet,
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
        /// Whether acknowledged writes may be missing in the new active cluster.
        loss: Loss,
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

/// What the in-sync set says about the acknowledged writes of the workflow IDs that fail over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Loss {
    /// Nothing: the namespace has no such set, the failover has bypassed the quorum, or release 0.5 has stored the entry.
    Unjudged,
    /// The target has them all.
    Excluded,
    /// The target may lack some.
    Possible,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailedOver { from, to, version, .. } => {
                write!(f, "failover from {from} to {to}, at version {version}")
            }
            Self::Policy => f.write_str("new policy"),
            Self::Paused => f.write_str("paused"),
            Self::Resumed => f.write_str("resumed"),
            Self::Joined => f.write_str("joined"),
            Self::Left => f.write_str("left"),
            Self::SyncReplicaSet(cluster) => write!(f, "{cluster} is the synchronous replica"),
            Self::SyncReplicaCleared => f.write_str("no synchronous replica"),
            Self::Advised(to) => write!(f, "failover to {to} recommended"),
            Self::Blocked(to) => write!(f, "failover to {to} needs force"),
        }
    }
}

/// How many journal entries are kept.
pub(crate) const MAX_JOURNAL_ENTRIES: usize = 500;
