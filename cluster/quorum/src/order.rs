//! Entries of the log.

use replicator_types::{
    ids::NamespaceId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::{MemberId, Peer},
    policy::Policy,
};

/// An entry of the log. Every member draws the same conclusion from it ([`crate::Decisions`]).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Order {
    /// When it was wanted.
    pub at: Timestamp,
    /// Who wants it.
    pub who: String,
    /// Why.
    pub why: String,
    /// Whoever wants it knows it again by this number.
    pub ticket: u64,
    /// What is to happen.
    pub what: What,
}

/// What is to happen.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum What {
    /// A namespace gets a policy.
    SetPolicy {
        /// Which one.
        namespace: NamespaceId,
        /// Its name.
        name: String,
        /// The policy.
        policy: Policy,
        /// Where it is, as far as the asked cluster knows.
        holder: ClusterName,
        /// Under which version.
        version: FailoverVersion,
    },
    /// A cluster answers for a namespace from now on, while it has a lease.
    Accept {
        /// Which one.
        namespace: NamespaceId,
        /// The revision that it knows. If there is a newer one, the order does nothing.
        revision: u64,
        /// The cluster.
        by: ClusterName,
        /// This life of it.
        incarnation: u64,
        /// The failover version that it has.
        version: FailoverVersion,
    },
    /// A namespace gets another active cluster.
    Move(Move),
    /// A cluster has everything of a namespace that callers were promised, and every later write before they are told of
    /// it.
    Pair {
        /// Which one.
        namespace: NamespaceId,
        /// The revision that is known. If there is a newer one, the order does nothing.
        revision: u64,
        /// The cluster; `None`: perhaps none has everything from now on.
        partner: Option<ClusterName>,
    },
    /// A namespace, or none at all, moves by itself.
    Pause {
        /// `None`: all.
        namespace: Option<NamespaceId>,
        /// Whether it stops doing so.
        is_paused: bool,
    },
    /// A member follows the log.
    Join(Peer),
    /// And has a vote.
    Enfranchise(MemberId),
    /// A member leaves.
    Leave(MemberId),
    /// A namespace should be moved.
    Advise {
        /// Which one.
        namespace: NamespaceId,
        /// Where to.
        to: ClusterName,
    },
}

/// A namespace gets another active cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Move {
    /// Which one.
    pub namespace: NamespaceId,
    /// The revision that is known. If there is a newer one, the order does nothing.
    pub revision: u64,
    /// The cluster that has it.
    pub from: ClusterName,
    /// The cluster that gets it.
    pub to: ClusterName,
    /// The highest failover version that is known of it.
    pub version: FailoverVersion,
    /// The cluster that has it was not asked. See the crate's comment.
    pub is_seizure: bool,
    /// The new cluster has everything that callers of the old one were promised.
    pub is_complete: bool,
}

impl Order {
    /// The cluster from which it takes something without asking, if it does.
    pub(crate) fn seized_from(&self) -> Option<&ClusterName> {
        match &self.what {
            What::Move(Move { from, is_seizure: true, .. }) => Some(from),
            _ => None,
        }
    }

    /// Whether it changes the members.
    pub(crate) fn is_membership(&self) -> bool {
        matches!(self.what, What::Join(_) | What::Enfranchise(_) | What::Leave(_))
    }
}
