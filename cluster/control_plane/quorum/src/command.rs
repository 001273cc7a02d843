//! The commands in the log.

use proto::meridian::placement::v1::Purpose;
use replicator_types::{
    ids::NamespaceId,
    placement::{IdSet, Placement, VersionMap},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    governed::{ClusterList, Share},
    peer::{MemberId, Peer, Rules},
    policy::Policy,
};

/// The requester of automatic decisions.
pub const QUORUM: &str = "the quorum";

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
        /// Where it is active, according to the cluster that received the request.
        placement: Placement,
    },
    /// A cluster starts serving its share of a namespace, for as long as it holds a lease.
    Accept(Accept),
    /// Fails workflow IDs over to another cluster.
    Failover(Failover),
    /// Sets the synchronous replica of a share: a cluster that has every acknowledged write, and receives every later
    /// write before it is acknowledged.
    SetSyncReplica(SetSyncReplica),
    /// Sets the clusters of a namespace.
    SetClusters(SetClusters),
    /// Gives all workflow IDs of a namespace its highest failover version. The in-sync set stays as it is.
    Coalesce {
        /// The namespace.
        namespace: NamespaceId,
        /// The expected revision of its only share. If there is a newer one, the command has no effect.
        revision: u64,
    },
    /// Ends the temporary move of a namespace, and leaves its IDs where they are.
    Place(NamespaceId),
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
    /// Switches a stored log to newer rules.
    Upgrade(Rules),
    /// Leaves a failover to an operator: in mode `recommend`, or because it could lose acknowledged writes.
    Advise {
        /// The namespace.
        namespace: NamespaceId,
        /// The workflow IDs that should move.
        ids: IdSet,
        /// The target cluster.
        to: ClusterName,
    },
}

/// A cluster's acceptance of its share.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Accept {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The expected revision ([`crate::Governed::revision_of`]). If there is a newer one, the command has no effect.
    pub revision: u64,
    /// The cluster.
    pub by: ClusterName,
    /// Its member, which fills this in. A stored entry may lack it.
    pub member: Option<MemberId>,
    /// The cluster's process incarnation.
    pub incarnation: u64,
    /// The failover versions in the cluster's record, and zero outside its share.
    pub versions: VersionMap,
}

/// The change of a share's synchronous replica.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetSyncReplica {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The cluster whose share it is; `None` unless the namespace is split.
    pub cluster: Option<ClusterName>,
    /// The expected revision. If there is a newer one, the command has no effect.
    pub revision: u64,
    /// The replica; `None` if from here on no other cluster is guaranteed to have every write.
    pub sync_replica: Option<ClusterName>,
    /// The member of that cluster whose store has the writes. A stored entry may lack it.
    pub member: Option<MemberId>,
    /// What becomes of the IDs that have moved into the share, if the replica stays the same.
    pub moved_ids: MovedIds,
}

/// What a [`SetSyncReplica`] says of the IDs that have moved into a share.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MovedIds {
    /// Nothing.
    Unchanged,
    /// The replica has their earlier writes by now.
    Confirmed,
    /// The cluster no longer waits for that. It serves the IDs, so their old side leaves the in-sync set.
    Released,
}

/// The change of a namespace's clusters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetClusters {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Its clusters.
    pub clusters: ClusterList,
    /// Whether a record has the list already, so that refusing it would prevent nothing.
    pub is_recorded: bool,
}

impl SetSyncReplica {
    /// The command that leaves a share without a replica.
    #[must_use]
    pub fn none(namespace: NamespaceId, share: &Share) -> Self {
        let (cluster, revision) = ((!share.ids.is_all()).then_some(share.cluster.clone()), share.revision);
        Self { namespace, cluster, revision, sync_replica: None, member: None, moved_ids: MovedIds::Unchanged }
    }
}

/// The failover of a share, or of a part of it, to another cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failover {
    /// The namespace.
    pub namespace: NamespaceId,
    /// The workflow IDs.
    pub ids: IdSet,
    /// The expected revision of their share. If there is a newer one, the command has no effect.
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
    /// Why an operator moves the IDs.
    pub purpose: Purpose,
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
