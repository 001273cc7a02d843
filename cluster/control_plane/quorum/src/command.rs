//! The commands in the log.

use replicator_types::{
    ids::NamespaceId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    peer::{MemberId, Peer, Rules},
    policy::Policy,
};

/// A command in the log. Every member applies it with the same result ([`crate::Decisions`]).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Command {
    /// When the command was requested.
    pub at: Timestamp,
    /// Who requested it.
    pub requester: String,
    /// The reason given.
    pub reason: String,
    /// The number by which the requester recognizes the command.
    pub ticket: u64,
    /// The action to perform.
    pub action: Action,
}

/// The action of a command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// Sets the policy of a namespace.
    SetPolicy {
        /// The namespace's id.
        namespace: NamespaceId,
        /// The namespace's name.
        name: String,
        /// The policy.
        policy: Policy,
        /// The active cluster, according to the cluster that received the request.
        active_cluster: ClusterName,
        /// The failover version.
        version: FailoverVersion,
    },
    /// A cluster starts serving a namespace, for as long as it holds a lease.
    Accept {
        /// The namespace.
        namespace: NamespaceId,
        /// The expected revision. If there is a newer one, the command has no effect.
        revision: u64,
        /// The cluster.
        by: ClusterName,
        /// Its member, which fills this in. Release 0.3 does not.
        member: Option<MemberId>,
        /// The cluster's process incarnation.
        incarnation: u64,
        /// The cluster's failover version for the namespace.
        version: FailoverVersion,
    },
    /// Fails a namespace over to another cluster.
    Failover(Failover),
    /// Sets the synchronous replica of a namespace: a cluster that has every acknowledged write, and receives every
    /// later write before it is acknowledged.
    SetSyncReplica {
        /// The namespace.
        namespace: NamespaceId,
        /// The expected revision. If there is a newer one, the command has no effect.
        revision: u64,
        /// The replica; `None` if from here on no other cluster is guaranteed to have every write.
        sync_replica: Option<ClusterName>,
        /// The member of that cluster whose store has the writes. Release 0.3 names none.
        member: Option<MemberId>,
    },
    /// Pauses or resumes automatic failover for one namespace or for all.
    Pause {
        /// `None` for all namespaces.
        namespace: Option<NamespaceId>,
        /// Whether to pause or to resume.
        is_paused: bool,
    },
    /// Adds a member as a learner.
    Join(Peer),
    /// Promotes a learner to voter.
    Promote(MemberId),
    /// Removes a member.
    Leave(MemberId),
    /// Switches to newer rules, which every member knows.
    Upgrade(Rules),
    /// Leaves a failover to an operator: in mode `recommend`, or because it could lose acknowledged writes.
    Advise {
        /// The namespace.
        namespace: NamespaceId,
        /// The target cluster.
        to: ClusterName,
    },
}

/// The failover of a namespace to another cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failover {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The expected revision. If there is a newer one, the command has no effect.
    pub revision: u64,
    /// The active cluster.
    pub from: ClusterName,
    /// The target cluster.
    pub to: ClusterName,
    /// The highest known failover version of the namespace.
    pub version: FailoverVersion,
    /// Whether this is a forced takeover, without the active cluster's consent. See the crate documentation.
    pub is_forced_takeover: bool,
    /// Whether the target cluster has every write that the old one acknowledged.
    pub is_complete: bool,
    /// Whether no operator has forced it. It is then refused if it may lose writes that the policy protects.
    pub is_automatic: bool,
}

impl Command {
    /// The cluster that loses a namespace, if the command is a forced takeover.
    pub(crate) fn taken_over_from(&self) -> Option<&ClusterName> {
        match &self.action {
            Action::Failover(Failover { from, is_forced_takeover: true, .. }) => Some(from),
            _ => None,
        }
    }

    /// Whether the command changes the membership.
    pub(crate) fn is_membership(&self) -> bool {
        matches!(self.action, Action::Join(_) | Action::Promote(_) | Action::Leave(_))
    }
}
