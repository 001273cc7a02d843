//! Which namespaces a cluster may currently serve. Request handlers check this before and after serving a call.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::NamespaceId,
    namespace::Namespace,
    placement::{IdSet, Placement, Position},
    version::{ClusterName, FailoverVersion},
};

use crate::{
    decisions::Decisions,
    governed::Ownership,
    policy::{Durability, Mode},
    timing::MonotonicTime,
    wire::{Malformed, ids_of, namespace_bytes, namespace_of},
};

/// A snapshot of a cluster's lease state, as its member sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeaseState {
    /// The decisions that are committed, and durable here.
    pub decisions: Arc<Decisions>,
    /// The store was restored from a backup, and the quorum has not readmitted the cluster yet. So decisions made since
    /// the backup are unknown.
    pub is_awaiting_readmission: bool,
    /// The member has not caught up with a majority since it started. So a pause in its decisions may have ended while it was
    /// down, after a failover.
    pub may_have_missed_resume: bool,
    /// The incarnation under which the cluster holds its namespaces.
    pub incarnation: u64,
    /// When the lease that a majority has granted expires.
    pub lease: Option<MonotonicTime>,
    /// In a multi-host cluster: when this host's copy of the state expires.
    pub copy_expires_at: Option<MonotonicTime>,
    /// Namespaces for which the cluster has stepped down.
    pub stepped_down: BTreeMap<NamespaceId, StepDown>,
    /// Namespaces that an operator made active in the cluster without the quorum, with their failover versions.
    pub forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// Failovers that the new active cluster has reported, and that are not durable here, as when the disk is full.
    pub moved: BTreeMap<NamespaceId, Placement>,
    /// Namespaces whose writes a synchronous replica can be expected to confirm.
    pub sync_replicated: BTreeSet<NamespaceId>,
}

/// A cluster's promise not to serve some workflow IDs until there is a newer decision about its share.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StepDown {
    /// The revision of the share.
    pub revision: u64,
    /// The IDs.
    pub ids: IdSet,
}

impl StepDown {
    /// Whether it promises all that the other one does.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.revision <= self.revision && self.ids.includes(&other.ids)
    }

    pub(crate) fn to_wire(&self, namespace: NamespaceId) -> wire::Yield {
        wire::Yield { namespace_id: namespace_bytes(namespace), revision: self.revision, ids: self.ids.to_wire() }
    }

    pub(crate) fn from_wire(message: &wire::Yield) -> Result<(NamespaceId, Self), Malformed> {
        Ok((namespace_of(&message.namespace_id)?, Self { revision: message.revision, ids: ids_of(&message.ids)? }))
    }
}

/// Why a cluster may not serve a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Denied {
    /// Another cluster is active.
    Elsewhere(ClusterName),
    /// A failover is in progress.
    FailingOver,
    /// The cluster cannot reach a majority of the quorum.
    CutOff,
    /// The cluster's store was restored from a backup, and the quorum has not readmitted it yet.
    Restored,
    /// A restore has replaced the only current copy of the workflow ID, and no operator has accepted the loss yet.
    Lost,
    /// A synchronous replica is required, and there is none.
    NoSyncReplica,
    /// This host cannot reach the host that runs the cluster's member.
    CopyExpired,
}

impl LeaseState {
    /// Checks whether `cluster` may serve a workflow ID that is active there according to its own `record`. Without a
    /// position, any ID of its share is enough.
    ///
    /// # Errors
    ///
    /// The reason why it may not.
    pub fn check(
        &self,
        cluster: &ClusterName,
        (namespace, record): (NamespaceId, &Placement),
        position: Option<Position<'_>>,
        now: MonotonicTime,
    ) -> Result<(), Denied> {
        let undisputed = if position.is_none() { self.undisputed(cluster, namespace, record) } else { IdSet::NONE };
        let position = position.or(undisputed.first()).unwrap_or(Position::HOME);
        self.check_decisions(cluster, namespace, (position, record.value_at(position).version), now)?;
        if self.copy_expires_at.is_some_and(|until| until <= now) { Err(Denied::CopyExpired) } else { Ok(()) }
    }

    /// Checks that the shards wait for the replica that the log names. The record, which tells them so, may have gone back in time or
    /// been fetched from a peer.
    ///
    /// # Errors
    ///
    /// [`Denied::FailingOver`], until the member has mended the record.
    pub fn check_enforced(&self, cluster: &ClusterName, record: &Namespace) -> Result<(), Denied> {
        let share = self.decisions.synchronous(record.id).and_then(|governed| governed.shares.get(cluster));
        let Some(logged) = share.and_then(|it| it.sync_replica.as_ref()) else { return Ok(()) };
        let is_enforced = record.sync_replica.iter().chain(&record.next_sync_replica).any(|name| name == logged);
        if is_enforced || self.forced.contains_key(&record.id) { Ok(()) } else { Err(Denied::FailingOver) }
    }

    /// The IDs of the cluster's share that no move concerns or, if there are none, all of them.
    fn undisputed(&self, cluster: &ClusterName, namespace: NamespaceId, record: &Placement) -> IdSet {
        let own = record.share_of(cluster);
        let Some(share) = self.decisions.namespaces.get(&namespace).and_then(|it| it.shares.get(cluster)) else {
            return own;
        };
        let leaving = self.stepped_down.get(&namespace).map_or(IdSet::NONE, |it| it.ids.clone());
        let unprotected = share.unconfirmed.union(&share.arriving()).union(&share.lost);
        let staying = own.intersection(&share.ids).without(&unprotected).without(&leaving);
        if staying.is_empty() { own } else { staying }
    }

    fn check_decisions(
        &self,
        cluster: &ClusterName,
        namespace: NamespaceId,
        (position, version): (Position<'_>, FailoverVersion),
        now: MonotonicTime,
    ) -> Result<(), Denied> {
        if self.is_awaiting_readmission {
            return Err(Denied::Restored);
        }
        let Some(governed) = self.decisions.namespaces.get(&namespace) else { return Ok(()) };
        if self.forced.get(&namespace) == Some(&version) {
            return Ok(());
        }
        let has_moved = |placement: &Placement| {
            let newer = Some(placement.value_at(position)).filter(|it| version < it.version && it.cluster != *cluster);
            newer.map_or(Ok(()), |it| Err(Denied::Elsewhere(it.cluster.clone())))
        };
        self.moved.get(&namespace).map_or(Ok(()), has_moved)?;
        let share = governed.share_at(position);
        // These decisions may be slightly older than those under which the cluster stepped down.
        if self
            .stepped_down
            .get(&namespace)
            .is_some_and(|it| share.revision <= it.revision && *it.ids.value_at(position))
        {
            return Err(Denied::FailingOver);
        }
        has_moved(&governed.placement)?;
        if !self.decisions.is_leased(governed) {
            let is_paused = governed.policy.mode == Mode::Automatic;
            return if is_paused && self.may_have_missed_resume { Err(Denied::CutOff) } else { Ok(()) };
        }
        let is_held = match share.ownership {
            Ownership::Held(incarnation) => incarnation == self.incarnation,
            // A multi-host cluster may have to wait for a lost host before it accepts. It serves meanwhile, which is safe
            // because its step-downs are always durable.
            Ownership::Unleased => self.copy_expires_at.is_some(),
            Ownership::Vacant => false,
        };
        let is_replicated = || self.sync_replicated.contains(&namespace) && !share.unconfirmed.value_at(position);
        match governed.policy.durability {
            _ if share.cluster != *cluster => Err(Denied::Elsewhere(share.cluster.clone())),
            _ if *share.lost.value_at(position) => Err(Denied::Lost),
            _ if !is_held || share.old_sides.values().any(|ids| *ids.value_at(position)) => Err(Denied::FailingOver),
            _ if self.lease.is_none_or(|until| until <= now) => Err(Denied::CutOff),
            Durability::RemoteOrWait if !is_replicated() => Err(Denied::NoSyncReplica),
            _ => Ok(()),
        }
    }
}
