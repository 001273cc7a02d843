//! What was decided, for people.

use replicator_types::{
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// A decision that people want to read about.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Deed {
    /// Its entry.
    pub index: u64,
    /// When it was wanted, by the clock of whoever wanted it.
    pub at: Timestamp,
    /// Who wanted it.
    pub who: String,
    /// Why.
    pub why: String,
    /// The namespace or member that it is about; empty: all.
    pub what: String,
    /// What happened to that.
    pub kind: Kind,
}

/// What was decided.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A namespace has another active cluster.
    Moved {
        /// The one that had it.
        from: ClusterName,
        /// The one that has it.
        to: ClusterName,
        /// Under which version.
        version: FailoverVersion,
    },
    /// It has another policy.
    Policy,
    /// It no longer moves by itself.
    Paused,
    /// It moves by itself again.
    Resumed,
    /// A member joined.
    Joined,
    /// A member left.
    Left,
    /// Another cluster has everything that callers were promised.
    Confirmed(ClusterName),
    /// No other cluster confirms writes any more.
    Alone,
    /// It should be moved there.
    Advised(ClusterName),
}

/// How many deeds are kept.
pub(crate) const KEPT: usize = 500;
