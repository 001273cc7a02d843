//! What the log knows of one namespace: its policy, where each workflow ID is active, and each cluster's share.
//!
//! An ordinary namespace has one share, with all IDs. Leases, revisions and in-sync sets belong to a share, so a decision
//! about one cluster's share does not disturb the others.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use replicator_types::{
    placement::{ClusterMap, IdSet, Placement, Position},
    time::Timestamp,
    version::ClusterName,
};

use crate::{peer::MemberId, policy::Policy};

/// A namespace that the quorum governs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Governed {
    /// The namespace's name.
    pub name: String,
    /// The failover policy.
    pub policy: Policy,
    /// The active cluster and the failover version of each workflow ID.
    pub placement: Placement,
    /// The share of each cluster that the placement names.
    pub shares: BTreeMap<ClusterName, Share>,
    /// If an operator has split the namespace: the cluster to which each ID fails back. Automatic failovers leave this
    /// unchanged.
    pub placed: ClusterMap,
    /// The IDs that a canary or a drill has moved. They do not fail back, because the move has an owner that returns them.
    pub temporary: IdSet,
    /// The namespace's clusters; `None` until an entry has named them.
    pub clusters: Option<ClusterList>,
    /// Whether automatic failover is paused.
    pub is_paused: bool,
    /// The log index of the last change to whether the namespace needs a lease. A cluster that has not applied that
    /// entry must not become active.
    pub governed_from: u64,
}

/// The clusters of a namespace, as the log has them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClusterList {
    /// Their names.
    pub names: Vec<ClusterName>,
    /// The config version of the record from which the list was derived. A record with a higher one is newer than the list.
    pub config_version: i64,
}

/// The workflow IDs that are active in one cluster, or some of them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Share {
    /// The active cluster.
    pub cluster: ClusterName,
    /// The IDs.
    pub ids: IdSet,
    /// The log index of the last change to the IDs, to who serves them, or to their replica. A command that names
    /// another revision is stale.
    pub revision: u64,
    /// Who may serve them.
    pub ownership: Ownership,
    /// When the last of them moved here.
    pub since: Timestamp,
    /// The synchronous replica, if there is a cluster that is guaranteed to have every acknowledged write.
    pub sync_replica: Option<ClusterName>,
    /// The in-sync set.
    pub in_sync: BTreeSet<MemberId>,
    /// The exception to that guarantee: IDs that have moved here, and whose earlier writes the replica may lack.
    pub unconfirmed: IdSet,
    /// The members that have handed IDs over to this share, for which no replica counts yet. The cluster does not serve those
    /// IDs, so each member still has all their writes, and can take them back.
    pub old_sides: BTreeMap<MemberId, IdSet>,
    /// IDs whose only current copy a restore has replaced. No cluster is in sync for them, and none serves them until an
    /// operator accepts the loss.
    pub lost: IdSet,
    /// When the share last lost its synchronous replica. Only for messages.
    pub unprotected_since: Option<Timestamp>,
}

/// Who may serve a share.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ownership {
    /// The active cluster, possibly without a lease: it may not know yet that it needs one.
    Unleased,
    /// No cluster, until the active cluster accepts the share.
    Vacant,
    /// This process incarnation of the active cluster, while it holds a lease.
    Held(u64),
}

impl Governed {
    /// A namespace that comes under a policy with the entry at `index`.
    #[must_use]
    pub fn new(name: String, policy: Policy, placement: Placement, index: u64, at: Timestamp) -> Self {
        let share =
            |(cluster, ids): (ClusterName, _)| (cluster.clone(), Share { ids, ..Share::new(cluster, index, at) });
        let (shares, placed) = (placement.shares_of(&IdSet::ALL).map(share).collect(), ClusterMap::default());
        let (temporary, clusters, is_paused) = (IdSet::NONE, None, false);
        let mut governed =
            Self { name, policy, placement, shares, placed, temporary, clusters, is_paused, governed_from: index };
        governed.record_placement(&IdSet::ALL);
        governed
    }

    /// Whether the namespace is replicated to a cluster, as far as the log knows.
    #[must_use]
    pub fn lists(&self, cluster: &ClusterName) -> bool {
        self.clusters.as_ref().is_none_or(|list| list.names.contains(cluster))
    }

    /// The share of whatever has no workflow ID. It is the only one of an ordinary namespace.
    #[must_use]
    pub fn home(&self) -> &Share {
        self.share_at(Position::HOME)
    }

    /// The share that has a workflow ID.
    #[must_use]
    pub fn share_at(&self, position: Position<'_>) -> &Share {
        &self.shares[&self.placement.value_at(position).cluster]
    }

    /// These IDs with the state of their share; `None` unless they are all in one.
    #[must_use]
    pub fn part(&self, ids: &IdSet) -> Option<Share> {
        let share = self.share_at(ids.first()?);
        share.ids.includes(ids).then(|| share.only(ids))
    }

    /// The revision that a cluster names when it accepts its share, together with IDs that it has taken without the
    /// quorum; `None` if there are neither.
    #[must_use]
    pub fn revision_of(&self, cluster: &ClusterName, taken: &IdSet) -> Option<u64> {
        self.shares.values().filter(|it| it.cluster == *cluster || it.ids.overlaps(taken)).map(|it| it.revision).max()
    }

    /// The cluster to which each ID fails back.
    #[must_use]
    pub fn preferred(&self) -> ClusterMap {
        self.placed.map(|it| it.as_ref().or(self.policy.order.first()).cloned())
    }

    /// The clusters that the shards of a standby wait for, so that either may be its replica after a handover.
    pub(crate) fn prepared_replicas(&self) -> impl Iterator<Item = &ClusterName> {
        self.shares.keys().take(2)
    }

    /// Replaces the placement with the entry at `index`. Each cluster that it names must have an entry in `shares`.
    pub(crate) fn set_placement(&mut self, placement: Placement, index: u64) {
        self.shares.retain(|cluster, share| {
            let ids = placement.share_of(cluster);
            if ids != share.ids {
                *share = Share { revision: index, ids: ids.clone(), ..share.only(&ids) };
            }
            if share.unconfirmed.union(&share.lost) == share.ids {
                share.drop_replica();
            }
            !share.ids.is_empty()
        });
        self.placement = placement;
    }

    /// Records that an operator wants these IDs where they are now.
    pub(crate) fn record_placement(&mut self, ids: &IdSet) {
        let present = self.placement.zip(ids, |it, is_moved| (it.cluster.clone(), *is_moved));
        let placed = self.placed.zip(&present, |placed, (cluster, is_moved)| {
            Some(placed.as_ref().filter(|_| !is_moved).unwrap_or(cluster).clone())
        });
        self.placed = if self.placement.is_split() { placed } else { ClusterMap::default() };
        self.temporary = self.temporary.without(ids);
    }

    /// The parts of a share that fail back to other clusters, each with its target.
    pub(crate) fn failbacks(&self, share: &Share) -> Vec<(ClusterName, Share)> {
        let (preferred, share) = (self.preferred(), share.only(&self.temporary.complement()));
        let targets = BTreeSet::from_iter(preferred.values().flatten().filter(|it| **it != share.cluster));
        let part = |to: &ClusterName| (to.clone(), share.only(&preferred.map(|it| it.as_ref() == Some(to))));
        targets.into_iter().map(part).filter(|(_, part)| !part.ids.is_empty()).collect()
    }
}

impl Share {
    /// A share that has no IDs yet, and that its cluster has not accepted.
    pub(crate) fn new(cluster: ClusterName, index: u64, at: Timestamp) -> Self {
        Self {
            cluster,
            ids: IdSet::NONE,
            revision: index,
            ownership: Ownership::Unleased,
            since: at,
            sync_replica: None,
            in_sync: BTreeSet::new(),
            unconfirmed: IdSet::NONE,
            old_sides: BTreeMap::new(),
            lost: IdSet::NONE,
            unprotected_since: None,
        }
    }

    /// The part that is among these IDs.
    #[must_use]
    pub fn only(&self, ids: &IdSet) -> Self {
        let (unconfirmed, lost) = (self.unconfirmed.intersection(ids), self.lost.intersection(ids));
        let old_sides = self.old_sides.iter().map(|(member, handed_over)| (*member, handed_over.intersection(ids)));
        let old_sides = old_sides.filter(|(_, ids)| !ids.is_empty()).collect();
        Self { ids: self.ids.intersection(ids), unconfirmed, old_sides, lost, ..self.clone() }
    }

    /// The IDs that the cluster does not serve yet, because only their [old side](Self::old_sides) protects them.
    #[must_use]
    pub fn arriving(&self) -> IdSet {
        self.old_sides.values().fold(IdSet::NONE, |all, ids| all.union(ids))
    }

    /// The lost IDs and the others, as far as there are any. The quorum judges each part by itself.
    pub fn parts(&self) -> impl Iterator<Item = Cow<'_, Self>> {
        let parts = match self.lost.is_empty() {
            true => [Some(Cow::Borrowed(self)), None],
            false => [self.lost.complement(), self.lost.clone()].map(|ids| Some(Cow::Owned(self.only(&ids)))),
        };
        parts.into_iter().flatten().filter(|part| !part.ids.is_empty())
    }

    /// The replica, if it has the writes of all the IDs.
    #[must_use]
    pub fn complete_replica(&self) -> Option<&ClusterName> {
        self.sync_replica.as_ref().filter(|_| self.unconfirmed.is_empty() && self.lost.is_empty())
    }

    pub(crate) fn drop_replica(&mut self) {
        (self.sync_replica, self.unconfirmed) = (None, IdSet::NONE);
    }

    /// Records that the cluster may write without any other member, or has done so.
    pub(crate) fn drop_protection(&mut self) {
        self.drop_replica();
        self.old_sides.clear();
    }
}

/// How messages name some workflow IDs of a namespace: `namespace shop`, or `namespace shop (prefix "eu-")`.
pub(crate) fn describe(name: &str, ids: &IdSet) -> String {
    if ids.is_all() { format!("namespace {name}") } else { format!("namespace {name} ({ids})") }
}
